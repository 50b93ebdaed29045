//! Keeps fence's own pool from being unencrypted by accident.
//!
//! A service on another driver turns on that driver's TLS, which does not apply to fence's sqlx.
//! fence turns on none itself, because a second rustls provider can make other clients panic.

use std::net::IpAddr;

use crate::{
    base::error::{Error, ErrorKind},
    db::{Purpose, connection::connector::Connector, hidden_sqlx},
};

const HAS_OTHER_DRIVER: bool = cfg!(any(
    feature = "deadpool-postgres",
    feature = "diesel-async",
    feature = "sqlx08",
    feature = "sqlx08-mysql"
));

/// Fails if a connection would cross the network unencrypted, although no option asks for that.
pub(super) fn check(connector: &Connector) -> Result<(), Error> {
    let dialect = connector.dialect();
    if !HAS_OTHER_DRIVER || hidden_sqlx::has_tls() {
        return Ok(());
    }
    for purpose in [Purpose::Setup, Purpose::Renewal] {
        let endpoint = connector.pool.endpoint(purpose);
        if let Some(tls) = endpoint.optional_tls()
            && !is_local(tls.host)
        {
            let message = format!(
                "fence's own connections to {} ({}) would be unencrypted, because sqlx 0.9 does \
                 not share the TLS features of your driver. Enable one on sqlx 0.9, such as \
                 `tls-rustls`, or add `{}` to the URL if the network is trusted",
                dialect.name(),
                endpoint.address(),
                tls.turn_off
            );
            return Err(Error::new(ErrorKind::Config, message));
        }
    }
    Ok(())
}

fn is_local(host: &str) -> bool {
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    let is_socket = host.starts_with('/');
    is_socket
        || host.eq_ignore_ascii_case("localhost")
        || address.is_ok_and(|it| it.to_canonical().is_loopback())
}

#[cfg(test)]
mod tests {
    use super::is_local;

    #[test]
    fn only_loopback_and_sockets_are_local() {
        for host in ["localhost", "LOCALHOST", "127.0.0.1", "127.8.0.1", "::1", "[::1]", "/run/pg"]
        {
            assert!(is_local(host), "{host}");
        }
        for host in ["db", "localhost.example", "192.0.2.1", "[2001:db8::1]", ""] {
            assert!(!is_local(host), "{host}");
        }
    }
}

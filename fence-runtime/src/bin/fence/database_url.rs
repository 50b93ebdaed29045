//! Checks the database URL, so that none of it is ignored silently or shown in an error.

use std::{fs, path, time::Duration};

use fence_runtime::Backend;
use sqlx::{Pool, pool::PoolOptions};
use url::Url;

use crate::{
    exit::{Exit, Failure, Result},
    output::log,
};

/// The parameters that sqlx reads.
const COMMON_PARAMETERS: &[&str] = &[
    "sslmode",
    "ssl-mode",
    "ssl-ca",
    "sslcert",
    "ssl-cert",
    "sslkey",
    "ssl-key",
    "statement-cache-capacity",
];
const POSTGRES_PARAMETERS: &[&str] = &[
    "sslrootcert",
    "ssl-root-cert",
    "host",
    "hostaddr",
    "port",
    "dbname",
    "user",
    "password",
    "application_name",
    "options",
];
const MYSQL_PARAMETERS: &[&str] =
    &["sslca", "tls-sni-servername", "charset", "collation", "socket", "timezone", "time-zone"];

/// The URL from the option, the environment or `.env`.
pub(crate) fn given(url: Option<&str>) -> Result<&str> {
    let file = path::absolute(".env").unwrap_or_else(|_| ".env".into());
    let cause = match url {
        Some(url) if url.starts_with(['"', '\'']) => {
            return Err(invalid_url("it begins with a quotation mark, so remove the quotes"));
        }
        Some("") => "DATABASE_URL or --database-url is empty".to_owned(),
        Some(url) => return Ok(url),
        None if file.exists() => format!("DATABASE_URL is not in the environment or in {file:?}"),
        None => format!("DATABASE_URL is not in the environment, and there is no file {file:?}"),
    };
    Err(Exit::Usage.because(format!("no database: {cause}. Set it, or give --database-url")))
}

/// Does not connect yet.
pub(crate) fn server<DB: Backend>(url: &str, timeout: Duration) -> Result<Pool<DB>> {
    if has_several_hosts(url) {
        return Err(invalid_url(
            "it has several hosts, but sqlx takes only one. Use a proxy or a DNS name that leads \
             to the primary",
        ));
    }
    // With an unescaped `/`, `?` or `#`, parts of a password would become the port and the
    // database's name, which errors quote.
    let has_stray_at = |url: &Url| {
        let in_query = url.path().is_empty() && url.query().is_some_and(|it| it.contains('@'));
        in_query || url.path().contains('@') || url.fragment().is_some()
    };
    let fix = "Percent-encode / ? # and @ in the password";
    let parsed = Url::parse(url).map_err(|error| invalid_url(format!("{error}. {fix}")))?;
    if has_stray_at(&parsed) {
        return Err(invalid_url(format!("it has @ or # after the host. {fix}")));
    }
    // The driver would report a missing file as a network error.
    for (name, path) in parsed.query_pairs() {
        if matches!(&*name.replace('-', ""), "sslrootcert" | "sslca" | "sslcert" | "sslkey")
            && !path.trim_start().starts_with("-----BEGIN")
            && let Err(error) = fs::metadata(&*path)
        {
            return Err(invalid_url(format!("the file in `{name}` is not accessible: {error}")));
        }
    }
    check_parameters(&parsed)?;
    // sqlx's error would quote the value, which a missing `&` can join to a password.
    let pool = PoolOptions::new().acquire_timeout(timeout).connect_lazy(url);
    pool.map_err(|_| invalid_url("a parameter has an unsupported value. Check those after `?`"))
}

/// sqlx ignores a parameter that it does not know. No value is shown, because it may be a password.
fn check_parameters(url: &Url) -> Result<()> {
    let is_postgres = url.scheme().starts_with("postgres");
    let of_driver = if is_postgres { POSTGRES_PARAMETERS } else { MYSQL_PARAMETERS };
    let has_mode = url.query_pairs().any(|(name, _)| name.replace('-', "") == "sslmode");
    for (name, value) in url.query_pairs() {
        let mut known = COMMON_PARAMETERS.iter().chain(of_driver);
        if known.any(|it| *it == name) || (is_postgres && name.starts_with("options[")) {
            continue;
        }
        // A password with an unescaped `&` continues in what looks like the next name.
        let is_name =
            !value.is_empty() && name.chars().all(|c| c.is_ascii_alphabetic() || "_-.".contains(c));
        let shown =
            if is_name { format!("`{name:.40}`") } else { "one of its parameters".to_owned() };
        let lower = name.to_ascii_lowercase();
        let is_off = ["false", "0", "no", "off", "disable", "disabled"]
            .contains(&&*value.to_ascii_lowercase());
        if lower.ends_with("schema") || lower.replace('_', "") == "searchpath" {
            return Err(invalid_url(format!("sqlx ignores {shown}. Remove it, and use --schema")));
        }
        if (lower.contains("ssl") || lower.contains("tls")) && !is_off && !has_mode {
            let modes = if is_postgres {
                "require` or `sslmode=verify-full"
            } else {
                "required` or `sslmode=verify_identity"
            };
            return Err(invalid_url(format!(
                "sqlx ignores {shown}, so the connection would not be protected as you expect. \
                 Replace it with `sslmode={modes}`"
            )));
        }
        log(&format!("warning: in the database URL, sqlx ignores {shown}"));
    }
    Ok(())
}

/// libpq and JDBC accept a list such as `a:5432,b:5432`. A password can have commas too.
fn has_several_hosts(url: &str) -> bool {
    let Some((_, rest)) = url.split_once("://") else { return false };
    let after_login = rest.rsplit('@').next().unwrap_or_default();
    let hosts = after_login.split(['/', '?', '#', '&']).next().unwrap_or_default();
    // What follows the last `@` can also be the value of a parameter.
    let has_one_host = |url: Url| url.host_str().is_none_or(|host| !host.contains(','));
    hosts.contains(',') && !Url::parse(url).is_ok_and(has_one_host)
}

pub(crate) fn invalid_url(why: impl std::fmt::Display) -> Failure {
    Exit::Usage.because(format!("the database URL is invalid: {why}"))
}

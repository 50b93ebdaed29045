//! fence's own pool is unencrypted only on this machine, or if its URL says so.

use fence_runtime::{
    Admin, Backend, ErrorKind, Fence, Isolation,
    sqlx::{MySql, Pool, Postgres, migrate::Migrate},
};

/// The resolver turns this into 127.0.0.1, but fence takes it for the name of a remote host.
const REMOTE: &str = "127.1";

async fn check<DB: Backend<Connection: Migrate>>(local: &str, turn_off: &str) {
    let pool = |url: &str| Pool::<DB>::connect_lazy(url).unwrap();
    let builder = |url: &str| Fence::builder(pool(url)).isolation(Isolation::ReadCommitted);
    let remote = local.replace("127.0.0.1", REMOTE);
    assert_ne!(remote, local, "the test server must be at 127.0.0.1");

    for error in [
        builder(&remote).migrate().build().await.unwrap_err(),
        builder(local).direct(remote.parse().unwrap()).build().await.unwrap_err(),
        builder(local).keeper_options(remote.parse().unwrap()).build().await.unwrap_err(),
        Admin::builder(pool(&remote)).build().await.unwrap_err(),
    ] {
        assert_eq!(error.kind(), ErrorKind::Config, "{error}");
        let message = error.to_string();
        assert!(message.contains("`tls-rustls`") && message.contains(turn_off), "{message}");
    }
    builder(local).migrate().build().await.unwrap();
    builder(&format!("{remote}?{turn_off}")).build().await.unwrap();
}

#[tokio::test]
async fn a_remote_server_needs_tls_or_a_decision() {
    let url = std::env::var("DATABASE_URL").unwrap();
    let url = url.split('?').next().unwrap();
    if url.starts_with("postgres") {
        check::<Postgres>(url, "sslmode=disable").await;
    } else {
        check::<MySql>(url, "sslmode=disabled").await;
    }
}

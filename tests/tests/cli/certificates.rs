//! `fence dashboard` outlives its client certificate.

use std::{fs, path::Path, process::Stdio};

use fence_runtime::Fence;
use fence_tests::{
    app::eventually,
    servers::{Cluster, Node},
    stepper::within,
};
use sqlx::ConnectOptions;
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::TcpStream,
    process::Command,
};

use crate::support::command;

/// Replaces the client's files by a new self-signed certificate, and restarts the server so that it
/// accepts only that one. The server also uses it as its own.
async fn rotate(server: &Node, folder: &Path) {
    let arguments = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1 \
                     -subj /CN=postgres -keyout client.key -out client.crt";
    let mut openssl = Command::new("openssl");
    let made = openssl.args(arguments.split_whitespace()).current_dir(folder).output().await;
    let made = made.expect("to run this test, install `openssl`");
    assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
    for extension in ["key", "crt"] {
        let pem = fs::read_to_string(folder.join("client").with_extension(extension)).unwrap();
        let lines = format!("SELECT unnest(string_to_array('{pem}', chr(10)))");
        let program = format!("umask 077; cat > server.{extension}");
        server.sql(&format!("COPY ({lines}) TO PROGRAM '{program}'")).await;
    }
    server.sql("ALTER SYSTEM SET ssl = on").await;
    server.sql("ALTER SYSTEM SET ssl_ca_file = 'server.crt'").await;
    server.stop().await;
    server.start().await;
}

async fn get(url: &str) -> String {
    let (address, path) = url.strip_prefix("http://").unwrap().split_once('/').unwrap();
    let request = format!("GET /{path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    response
}

#[tokio::test]
async fn the_dashboard_logs_an_outage_and_reads_new_certificates() {
    let cluster = Cluster::start_primary().await;
    let server = &cluster.primary;
    let fence = Fence::builder(server.pool("a")).migrate().build().await.unwrap();
    fence.shutdown(std::time::Duration::ZERO).await;
    let folder = tempfile::tempdir().unwrap();
    rotate(server, folder.path()).await;

    let mut url = server.options("dashboard").to_url_lossy();
    url.set_query(Some("sslmode=require&sslcert=client.crt&sslkey=client.key"));
    let arguments = "dashboard --json --port 0 --metrics-address 127.0.0.1:0";
    let mut dashboard = Command::from(command(url.as_str(), arguments));
    dashboard.current_dir(folder.path()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut dashboard = dashboard.kill_on_drop(true).spawn().unwrap();
    let mut output = BufReader::new(dashboard.stdout.take().unwrap()).lines();
    let mut log = BufReader::new(dashboard.stderr.take().unwrap()).lines();
    let urls = output.next_line().await.unwrap().expect("the dashboard starts");
    let urls: serde_json::Value = serde_json::from_str(&urls).unwrap();

    for route in ["metrics_url", "url"] {
        let url = urls[route].as_str().unwrap();
        assert!(get(url).await.starts_with("HTTP/1.1 200"));
        rotate(server, folder.path()).await;

        let outage = get(url).await;
        assert!(outage.starts_with("HTTP/1.1 503"), "{outage}");
        let logged = within("the cause is logged", log.next_line()).await.unwrap().unwrap();
        assert!(logged.contains("the dashboard cannot read the database; error: "), "{logged}");
        if route == "metrics_url" {
            let body = "\r\n\r\nthe database could not be read: the dashboard's log shows why\n";
            assert!(outage.ends_with(body), "{outage}");
        }
        eventually("it recovers", async || get(url).await.starts_with("HTTP/1.1 200")).await;
    }

    // The dashboard keeps the key that it has read if the file is now empty, as a pipe would be.
    fs::write(folder.path().join("client.key"), "").unwrap();
    let url = urls["url"].as_str().unwrap();
    server.stop().await;
    assert!(get(url).await.starts_with("HTTP/1.1 503"));
    server.start().await;
    assert!(get(url).await.starts_with("HTTP/1.1 200"));
}

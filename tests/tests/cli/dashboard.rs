//! `fence dashboard`.

use std::process::Stdio;

use fence_tests::{
    jobs::token_of,
    servers::{TestDb, sqlite},
};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::TcpStream,
    process::Command,
};

use crate::support::{command, fence};

/// Returns the response to a request for the form that pauses `billing`.
async fn request(address: &str, method: &str, body: &str) -> String {
    let request = format!(
        "{method} /?lease=billing&action=pause HTTP/1.1\r\nHost: {address}\r\n\
         Origin: http://{address}\r\nConnection: close\r\nContent-Length: {}\r\n\
         Content-Type: application/x-www-form-urlencoded\r\n\r\n{body}",
        body.len()
    );
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    response
}

#[tokio::test]
async fn the_history_names_the_dashboard() {
    let db = sqlite().await;
    db.fence().await.run(token_of("billing")).await.unwrap();
    let mut server = Command::from(command(db.url(), "dashboard --actions --port 0"));
    let mut server = server.stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
    let mut line = String::new();
    BufReader::new(server.stdout.take().unwrap()).read_line(&mut line).await.unwrap();
    let address = line.split('/').nth(2).unwrap();

    let form = request(address, "GET", "").await;
    let shown = form.split_once(r#"name="shown" value=""#).unwrap().1.split('"').next().unwrap();
    request(address, "POST", &format!("reason=why&shown={shown}")).await;
    fence(db.url(), "history billing", 0).has(&["paused", "dashboard of on-call"]);
}

#[cfg(feature = "servers")]
mod servers {
    use fence_tests::{
        app::eventually,
        conformance,
        proxy::{Mode, Proxy},
    };

    use super::*;

    conformance! { on postgres, mysql: it_starts_while_the_database_is_down }

    async fn it_starts_while_the_database_is_down<D: TestDb>(db: D) {
        db.fence().await.run(token_of("billing")).await.unwrap();
        let server = db.url().rsplit('@').next().unwrap().split('/').next().unwrap();
        let proxy = Proxy::to(server).await.unwrap();
        proxy.set(Mode::Cut);
        let url = db.url().replace(server, &format!("127.0.0.1:{}", proxy.port()));
        let mut server = Command::from(command(&url, "dashboard --actions --port 0"));
        let mut server = server.stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
        let mut line = String::new();
        BufReader::new(server.stdout.take().unwrap()).read_line(&mut line).await.unwrap();
        let address = line.split('/').nth(2).expect("it serves");

        let page = request(address, "GET", "").await;
        assert!(page.starts_with("HTTP/1.1 503") && page.contains("Status unknown"), "{page}");
        proxy.set(Mode::Pass);
        let has_form = async || request(address, "GET", "").await.contains("Pause this lease?");
        eventually("the dashboard has connected", has_form).await;
    }
}

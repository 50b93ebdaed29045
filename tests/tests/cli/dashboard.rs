//! Actions in `fence dashboard`.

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

#[tokio::test]
async fn the_history_names_the_dashboard() {
    let db = sqlite().await;
    db.fence().await.run(token_of("billing")).await.unwrap();
    let mut server = Command::from(command(db.url(), "dashboard --actions --port 0"));
    let mut server = server.stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
    let mut line = String::new();
    BufReader::new(server.stdout.take().unwrap()).read_line(&mut line).await.unwrap();
    let address = line.split('/').nth(2).unwrap();

    let request = format!(
        "POST /?lease=billing&action=pause HTTP/1.1\r\nHost: {address}\r\n\
         Origin: http://{address}\r\nConnection: close\r\nContent-Length: 10\r\n\
         Content-Type: application/x-www-form-urlencoded\r\n\r\nreason=why"
    );
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    stream.read_to_end(&mut Vec::new()).await.unwrap();
    fence(db.url(), "history billing", 0).has(&["paused", "dashboard of on-call"]);
}

//! The fault proxy.

use std::time::{Duration, Instant};

use fence_tests::proxy::{Mode, Proxy};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

const SOON: Duration = Duration::from_secs(10);
const NEVER: Duration = Duration::from_millis(150);

/// Answers every byte with its double, `n` bytes in one piece.
async fn doubler() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            tokio::spawn(async move {
                let mut buffer = [0; 64];
                while let Ok(length @ 1..) = client.read(&mut buffer).await {
                    buffer[..length].iter_mut().for_each(|byte| *byte *= 2);
                    client.write_all(&buffer[..length]).await.unwrap();
                }
            });
        }
    });
    address
}

async fn start() -> (Proxy, TcpStream) {
    let proxy = Proxy::to(doubler().await).await.unwrap();
    let client = TcpStream::connect(("127.0.0.1", proxy.port())).await.unwrap();
    (proxy, client)
}

async fn answer(client: &mut TcpStream, limit: Duration) -> Option<Result<u8, std::io::Error>> {
    tokio::time::timeout(limit, client.read_u8()).await.ok()
}

async fn ask(client: &mut TcpStream, byte: u8) -> u8 {
    client.write_u8(byte).await.unwrap();
    answer(client, SOON).await.expect("an answer").unwrap()
}

#[tokio::test]
async fn it_passes_and_counts_round_trips() {
    let (proxy, mut client) = start().await;
    for n in 1..=5 {
        assert_eq!(ask(&mut client, n).await, 2 * n);
        assert_eq!(proxy.round_trips(), u64::from(n));
    }
    // A burst of two requests that one answer follows is one round trip.
    client.write_all(&[6, 7]).await.unwrap();
    let mut both = [0; 2];
    client.read_exact(&mut both).await.unwrap();
    assert_eq!((both, proxy.round_trips(), proxy.connections()), ([12, 14], 6, 1));
    let mut other = TcpStream::connect(("127.0.0.1", proxy.port())).await.unwrap();
    assert_eq!((ask(&mut other, 1).await, proxy.round_trips(), proxy.connections()), (2, 7, 2));
}

#[tokio::test]
async fn it_delays_both_ways() {
    let (proxy, mut client) = start().await;
    proxy.set(Mode::Delay(Duration::from_millis(40)));
    let begin = Instant::now();
    assert_eq!(ask(&mut client, 3).await, 6);
    assert!(begin.elapsed() >= Duration::from_millis(80), "{:?}", begin.elapsed());
}

#[tokio::test]
async fn it_holds_and_loses_nothing() {
    let (proxy, mut client) = start().await;
    proxy.set(Mode::Hold);
    client.write_u8(4).await.unwrap();
    assert!(answer(&mut client, NEVER).await.is_none());
    assert_eq!(proxy.round_trips(), 0);
    proxy.set(Mode::Pass);
    assert_eq!(answer(&mut client, SOON).await.unwrap().unwrap(), 8);
    assert_eq!(proxy.round_trips(), 1);
}

#[tokio::test]
async fn it_mutes_one_connection() {
    let (proxy, mut client) = start().await;
    let mut other = TcpStream::connect(("127.0.0.1", proxy.port())).await.unwrap();
    proxy.mute_at([7]);
    assert_eq!((ask(&mut client, 1).await, proxy.is_armed()), (2, true));
    client.write_u8(7).await.unwrap();
    assert!(answer(&mut client, NEVER).await.is_none() && !proxy.is_armed());
    assert_eq!(ask(&mut other, 7).await, 14);
    client.write_u8(1).await.unwrap();
    assert!(answer(&mut client, NEVER).await.is_none());
}

#[tokio::test]
async fn it_garbles_answers() {
    let (proxy, mut client) = start().await;
    proxy.set(Mode::Garble(b"?"));
    assert_eq!(ask(&mut client, 4).await, b'?');
    proxy.set(Mode::Pass);
    assert_eq!(ask(&mut client, 4).await, 8);
}

#[tokio::test]
async fn it_swallows_for_ever() {
    let (proxy, mut client) = start().await;
    for mode in [Mode::Swallow, Mode::SwallowAnswers] {
        proxy.set(mode);
        client.write_u8(5).await.unwrap();
        assert!(answer(&mut client, NEVER).await.is_none(), "{mode:?}");
        proxy.set(Mode::Pass);
        assert!(answer(&mut client, NEVER).await.is_none(), "{mode:?}");
    }
    assert_eq!(proxy.round_trips(), 0);
    // The connection itself still works.
    assert_eq!(ask(&mut client, 6).await, 12);
}

#[tokio::test]
async fn it_cuts_what_is_open_and_what_comes() {
    let (proxy, mut client) = start().await;
    assert_eq!(ask(&mut client, 1).await, 2);
    proxy.set(Mode::Cut);
    assert!(answer(&mut client, SOON).await.expect("the end is noticed").is_err());
    let mut other = TcpStream::connect(("127.0.0.1", proxy.port())).await.unwrap();
    assert!(answer(&mut other, SOON).await.expect("the end is noticed").is_err());
    proxy.set(Mode::Pass);
    let mut again = TcpStream::connect(("127.0.0.1", proxy.port())).await.unwrap();
    assert_eq!(ask(&mut again, 2).await, 4);
}

#[tokio::test]
async fn a_trap_springs_after_so_many_pieces() {
    let (proxy, mut client) = start().await;
    proxy.set_after(3, Mode::Swallow);
    assert_eq!((ask(&mut client, 6).await, proxy.mode()), (12, Mode::Pass));
    // The request is the third piece, and its answer is the first that does not pass.
    client.write_u8(7).await.unwrap();
    assert!(answer(&mut client, NEVER).await.is_none());
    assert_eq!((proxy.mode(), proxy.round_trips()), (Mode::Swallow, 1));
}

#[tokio::test]
async fn what_is_severed_arrives_late_and_others_pass() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let proxy = Proxy::to(listener.local_addr().unwrap().to_string()).await.unwrap();
    let mut client = TcpStream::connect(("127.0.0.1", proxy.port())).await.unwrap();
    let (mut server, _) = listener.accept().await.unwrap();
    proxy.sever_at([7], Mode::Pass);
    client.write_u8(7).await.unwrap();
    assert!(answer(&mut client, SOON).await.expect("the end is noticed").is_err());
    let mut other = TcpStream::connect(("127.0.0.1", proxy.port())).await.unwrap();
    let (mut beside, _) = listener.accept().await.unwrap();
    other.write_u8(7).await.unwrap();
    assert_eq!(answer(&mut beside, SOON).await.unwrap().unwrap(), 7);
    assert!(answer(&mut server, NEVER).await.is_none());
    proxy.deliver();
    assert_eq!(answer(&mut server, SOON).await.unwrap().unwrap(), 7);
    server.write_u8(14).await.unwrap();
    assert!(answer(&mut server, NEVER).await.is_none());
}

#[tokio::test]
async fn what_is_severed_arrives_though_the_others_are_cut() {
    // Repeated, because both directions of the connection notice the fault at once, in any order.
    for _ in 0..50 {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let proxy = Proxy::to(listener.local_addr().unwrap().to_string()).await.unwrap();
        let mut client = TcpStream::connect(("127.0.0.1", proxy.port())).await.unwrap();
        let (mut server, _) = listener.accept().await.unwrap();
        proxy.sever_at([7], Mode::Cut);
        client.write_u8(7).await.unwrap();
        assert!(answer(&mut client, SOON).await.expect("the end is noticed").is_err());
        let mut other = TcpStream::connect(("127.0.0.1", proxy.port())).await.unwrap();
        assert!(answer(&mut other, SOON).await.expect("it is cut").is_err());
        proxy.deliver();
        assert_eq!(answer(&mut server, SOON).await.unwrap().unwrap(), 7);
    }
}

#[tokio::test]
async fn a_trap_springs_at_its_request() {
    let (proxy, mut client) = start().await;
    proxy.set_at([7], Mode::Cut);
    assert_eq!((ask(&mut client, 6).await, proxy.mode()), (12, Mode::Pass));
    client.write_u8(7).await.unwrap();
    assert!(answer(&mut client, SOON).await.expect("the end is noticed").is_err());
    assert_eq!((proxy.mode(), proxy.round_trips()), (Mode::Cut, 1));
}

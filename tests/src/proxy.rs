//! A TCP proxy on 127.0.0.1 that passes, delays, holds, swallows or cuts, and counts round trips.

mod route;

use std::{
    collections::HashMap,
    net::SocketAddr,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use fence_runtime::FenceBuilder;
use sqlx::pool::PoolOptions;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{
        TcpListener, TcpStream,
        tcp::{OwnedReadHalf, OwnedWriteHalf},
    },
    sync::{Notify, watch},
    task::JoinHandle,
};

pub use self::route::Route;
use crate::servers::{ConnectOptionsOf, TestDb};

/// What the proxy does to the traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// Nothing.
    Pass,
    /// Every piece (the bytes of one read), in either direction, arrives this much later.
    Delay(Duration),
    /// Nothing moves until the mode changes; then it goes on and nothing is lost: a stalled
    /// network, `docker pause`.
    Hold,
    /// Everything, in either direction, disappears for ever: a black hole.
    Swallow,
    /// Requests arrive, answers disappear: the server may well have done what was asked for.
    SwallowAnswers,
    /// Requests arrive; each answer is replaced by these bytes.
    Garble(&'static [u8]),
    /// Connections are closed, new ones too.
    Cut,
}

/// A connection's number, and the bytes of one read from its client.
pub type Piece = (u64, Vec<u8>);

/// A proxy; it ends with the value.
pub struct Proxy {
    address: SocketAddr,
    shared: Arc<Shared>,
    listener: JoinHandle<()>,
}

struct Shared {
    /// `host:port` of the server for new connections.
    server: Mutex<String>,
    mode: watch::Sender<Mode>,
    /// The next fault, and where it begins.
    trap: Mutex<Option<(Trigger, Fault)>>,
    /// Replacements in the requests of MySQL's clients: each first string becomes the second.
    rewrites: Mutex<Vec<(String, String)>>,
    /// The requests in their order, while they are recorded.
    recorded: Mutex<Option<Vec<Piece>>>,
    severed: AtomicBool,
    /// True once severed requests may reach the server.
    delivered: watch::Sender<bool>,
    round_trips: AtomicU64,
    queries: AtomicU64,
    separators: AtomicU64,
    connections: AtomicU64,
    open: AtomicU64,
}

/// What a trap does.
#[derive(Clone, Copy)]
enum Fault {
    /// Sets the mode of all connections.
    Mode(Mode),
    /// Closes its own connection for the client only; sets this mode for all others.
    Sever(Mode),
    /// Lets no more answers through on its own connection.
    Mute,
}

/// Where a trap springs.
enum Trigger {
    /// At the first request that contains these bytes.
    Bytes(Vec<u8>),
    /// When so many more pieces, in either direction, have passed.
    Pieces(u64),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Direction {
    Request,
    Answer,
}

impl Proxy {
    /// A proxy in front of this database's server, and connect options that lead through it.
    ///
    /// # Panics
    /// If no port is free.
    pub async fn before<D: TestDb>(db: &D, who: &str) -> (Self, ConnectOptionsOf<D::Db>)
    where
        ConnectOptionsOf<D::Db>: Route,
    {
        let direct = db.options(who);
        let proxy = Self::to(direct.server()).await.expect("a free port");
        let through = direct.through(proxy.port());
        (proxy, through)
    }

    /// A proxy before the pool of a fence that is still to be built. The pool has so many
    /// connections, and its connections the name `a`. The keeper goes past the proxy.
    ///
    /// # Panics
    /// If no port is free.
    pub async fn before_pool<D: TestDb>(db: &D, connections: u32) -> (Self, FenceBuilder<D::Db>)
    where
        ConnectOptionsOf<D::Db>: Route,
    {
        let (proxy, through) = Self::before(db, "a").await;
        let pool = PoolOptions::new().max_connections(connections).connect_lazy_with(through);
        (proxy, db.builder(pool).keeper_options(db.options("a keeper")))
    }

    /// A proxy in front of this server (`host:port`).
    pub async fn to(server: impl Into<String>) -> std::io::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?;
        let shared = Arc::new(Shared {
            server: Mutex::new(server.into()),
            mode: watch::Sender::new(Mode::Pass),
            trap: Mutex::new(None),
            rewrites: Mutex::default(),
            recorded: Mutex::default(),
            severed: AtomicBool::new(false),
            delivered: watch::Sender::new(false),
            round_trips: AtomicU64::new(0),
            queries: AtomicU64::new(0),
            separators: AtomicU64::new(0),
            connections: AtomicU64::new(0),
            open: AtomicU64::new(0),
        });
        let listener = tokio::spawn(accept(listener, Arc::clone(&shared)));
        Ok(Self { address, shared, listener })
    }

    /// Sends new connections to another server (`host:port`), and keeps the open ones, as a DNS
    /// name does that has moved.
    pub fn redirect(&self, server: impl Into<String>) {
        *self.shared.server.lock().unwrap() = server.into();
    }

    /// Starts a new recording of requests.
    pub fn record(&self) {
        *self.shared.recorded.lock().unwrap() = Some(Vec::new());
    }

    /// Ends the recording, and returns the requests of each connection.
    pub fn recorded(&self) -> Vec<String> {
        let mut requests = HashMap::<u64, String>::new();
        let pieces = self.shared.recorded.lock().unwrap().take().expect("a recording");
        for (connection, bytes) in pieces {
            requests.entry(connection).or_default().push_str(&String::from_utf8_lossy(&bytes));
        }
        requests.into_values().collect()
    }

    /// How often this text is in the requests that are recorded so far.
    pub fn count_recorded(&self, text: &str) -> usize {
        let recorded = self.shared.recorded.lock().unwrap();
        let pieces = recorded.as_ref().expect("a recording").iter();
        pieces.map(|(_, bytes)| String::from_utf8_lossy(bytes).matches(text).count()).sum()
    }

    /// Removes and returns the requests that are recorded so far. The recording continues.
    pub fn take_recorded(&self) -> Vec<Piece> {
        std::mem::take(self.shared.recorded.lock().unwrap().as_mut().expect("a recording"))
    }

    /// Where it listens.
    pub fn port(&self) -> u16 {
        self.address.port()
    }

    /// Sets the mode from now on, and removes a trap.
    pub fn set(&self, mode: Mode) {
        *self.shared.trap.lock().unwrap() = None;
        self.shared.mode.send_replace(mode);
    }

    /// Closes every connection, and then lets new ones pass.
    pub async fn cut(&self) {
        self.set(Mode::Cut);
        let gone = async {
            while self.shared.open.load(Ordering::SeqCst) > 0 {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        crate::stepper::within("every connection is closed", gone).await;
        self.set(Mode::Pass);
    }

    /// Sets the mode at the first request that contains these bytes, that request included: `Cut`
    /// keeps it from the server, `SwallowAnswers` lets it arrive and loses the answer.
    pub fn set_at(&self, bytes: impl Into<Vec<u8>>, mode: Mode) {
        *self.shared.trap.lock().unwrap() = Some((Trigger::Bytes(bytes.into()), Fault::Mode(mode)));
    }

    /// Sets the mode at the first piece after so many more, in either direction, have passed.
    pub fn set_after(&self, pieces: u64, mode: Mode) {
        *self.shared.trap.lock().unwrap() = Some((Trigger::Pieces(pieces), Fault::Mode(mode)));
    }

    /// From now on replaces `part` with `by` in every statement for MySQL or MariaDB.
    pub fn rewrite(&self, part: &str, by: &str) {
        self.shared.rewrites.lock().unwrap().push((part.to_owned(), by.to_owned()));
    }

    /// Ends every [`rewrite`](Self::rewrite).
    pub fn rewrite_nothing(&self) {
        self.shared.rewrites.lock().unwrap().clear();
    }

    /// Severs the connection of the first request that contains these bytes: the client sees it
    /// closed, the server sees it open, and the request arrives only on [`deliver`](Self::deliver).
    /// All other connections get the mode `others`.
    pub fn sever_at(&self, bytes: impl Into<Vec<u8>>, others: Mode) {
        *self.shared.trap.lock().unwrap() =
            Some((Trigger::Bytes(bytes.into()), Fault::Sever(others)));
    }

    /// Has [`sever_at`](Self::sever_at) sprung?
    pub fn is_severed(&self) -> bool {
        self.shared.severed.load(Ordering::SeqCst)
    }

    /// Mutes the connection of the first request that contains these bytes: this request and later
    /// ones arrive, but the client gets no more answers. Other connections are not affected.
    pub fn mute_at(&self, bytes: impl Into<Vec<u8>>) {
        *self.shared.trap.lock().unwrap() = Some((Trigger::Bytes(bytes.into()), Fault::Mute));
    }

    /// How many statements were sent, including BEGIN, COMMIT and pings.
    pub fn statements(&self) -> u64 {
        self.round_trips() + self.shared.separators.load(Ordering::Relaxed)
    }

    /// Is there a trap that has not sprung yet?
    pub fn is_armed(&self) -> bool {
        self.shared.trap.lock().unwrap().is_some()
    }

    /// Lets severed requests reach the server. Their answers are lost.
    pub fn deliver(&self) {
        self.shared.delivered.send_replace(true);
    }

    /// The current mode, which a trap may have changed.
    pub fn mode(&self) -> Mode {
        *self.shared.mode.borrow()
    }

    /// Requests that were answered, on all connections so far: a burst of requests that one answer
    /// follows is one.
    pub fn round_trips(&self) -> u64 {
        self.shared.round_trips.load(Ordering::Relaxed)
    }

    /// The round trips that were no ping. A pool pings in the background, at no fixed moment.
    pub fn queries(&self) -> u64 {
        self.shared.queries.load(Ordering::Relaxed)
    }

    /// Connections that are open now.
    pub fn open_connections(&self) -> u64 {
        self.shared.open.load(Ordering::SeqCst)
    }

    /// Connections that were accepted so far.
    pub fn connections(&self) -> u64 {
        self.shared.connections.load(Ordering::Relaxed)
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.listener.abort();
        self.shared.mode.send_replace(Mode::Cut);
    }
}

async fn accept(listener: TcpListener, shared: Arc<Shared>) {
    while let Ok((client, _)) = listener.accept().await {
        let number = shared.connections.fetch_add(1, Ordering::Relaxed);
        let (server, shared) = (shared.server.lock().unwrap().clone(), Open::new(&shared));
        tokio::spawn(async move {
            let shared = &shared.0;
            if *shared.mode.borrow() == Mode::Cut {
                return;
            }
            let Ok(server) = TcpStream::connect(server).await else { return };
            _ = (client.set_nodelay(true), server.set_nodelay(true));
            let (from_client, to_client) = client.into_split();
            let (from_server, to_server) = server.into_split();
            let last = Arc::new(Mutex::new(Direction::Answer));
            let own = ConnectionFaults { number, ..ConnectionFaults::default() };
            let requests = pump(from_client, to_server, Direction::Request, shared, &last, &own);
            let answers = pump(from_server, to_client, Direction::Answer, shared, &last, &own);
            // Whichever side ends, both are closed: half-open connections are not what is tested
            // here.
            tokio::select! {
                () = requests => {}
                () = answers => {}
            }
        });
    }
}

/// The faults of a single connection.
#[derive(Default)]
struct ConnectionFaults {
    number: u64,
    /// The latest request was a ping.
    is_pinging: AtomicBool,
    severed: Notify,
    muted: AtomicBool,
}

/// Counts a connection for as long as it is open.
struct Open(Arc<Shared>);

impl Open {
    fn new(shared: &Arc<Shared>) -> Self {
        shared.open.fetch_add(1, Ordering::SeqCst);
        Self(Arc::clone(shared))
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        self.0.open.fetch_sub(1, Ordering::SeqCst);
    }
}

/// PostgreSQL's `Sync` and MySQL's `COM_PING`.
const PINGS: [&[u8]; 2] = [b"S\0\0\0\x04", b"\x01\0\0\0\x0e"];

async fn pump(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    direction: Direction,
    shared: &Shared,
    last: &Mutex<Direction>,
    own: &ConnectionFaults,
) {
    let (mut mode, mut delivered) = (shared.mode.subscribe(), shared.delivered.subscribe());
    let mut buffer = vec![0; 64 * 1024];
    loop {
        let read = tokio::select! {
            biased;
            // Before the cut, which would drop the severed request.
            () = own.severed.notified(), if direction == Direction::Answer => None,
            _ = mode.wait_for(|mode| *mode == Mode::Cut) => return,
            read = from.read(&mut buffer) => Some(read),
        };
        let Some(read) = read else {
            _ = to.shutdown().await;
            _ = delivered.wait_for(|delivered| *delivered).await;
            // Keep reading: a server that cannot send its answer may abort the request.
            let drain = async { while let Ok(1..) = from.read(&mut buffer).await {} };
            // A cut that came with the severing must not close it.
            let later_cut = async {
                _ = mode.wait_for(|mode| *mode != Mode::Cut).await;
                _ = mode.wait_for(|mode| *mode == Mode::Cut).await;
            };
            tokio::select! {
                () = drain => {}
                () = later_cut => {}
            }
            return;
        };
        let Ok(length @ 1..) = read else {
            // The other side learns of the end only when the mode lets something pass.
            _ = mode.wait_for(|mode| matches!(mode, Mode::Pass | Mode::Delay(_) | Mode::Cut)).await;
            return;
        };
        let mut piece = &buffer[..length];
        match shared.spring(piece, direction) {
            Some(Fault::Sever(others)) => {
                own.severed.notify_one();
                shared.mode.send_replace(others);
                shared.severed.store(true, Ordering::SeqCst);
                _ = delivered.wait_for(|delivered| *delivered).await;
                _ = to.write_all(piece).await;
                return std::future::pending().await;
            }
            Some(Fault::Mute) => own.muted.store(true, Ordering::SeqCst),
            Some(Fault::Mode(_)) | None => {}
        }
        if direction == Direction::Answer && own.muted.load(Ordering::SeqCst) {
            continue;
        }
        let now =
            *mode.wait_for(|mode| *mode != Mode::Hold).await.expect("`shared` holds the sender");
        match (now, direction) {
            (Mode::Cut, _) => return,
            (Mode::Swallow, _) | (Mode::SwallowAnswers, Direction::Answer) => continue,
            (Mode::Delay(by), _) => tokio::time::sleep(by).await,
            (Mode::Garble(bytes), Direction::Answer) => piece = bytes,
            (Mode::Pass | Mode::Hold | Mode::SwallowAnswers | Mode::Garble(_), _) => {}
        }
        let rewritten =
            if direction == Direction::Request { shared.rewritten(piece) } else { None };
        let piece = rewritten.as_deref().unwrap_or(piece);
        if direction == Direction::Request {
            own.is_pinging.store(PINGS.contains(&piece), Ordering::SeqCst);
            let separators = piece.windows(2).filter(|pair| pair == b"; ").count();
            shared.separators.fetch_add(separators as u64, Ordering::Relaxed);
            if let Some(recorded) = &mut *shared.recorded.lock().unwrap() {
                recorded.push((own.number, piece.to_vec()));
            }
        }
        let before = std::mem::replace(&mut *last.lock().unwrap(), direction);
        if before == Direction::Request && direction == Direction::Answer {
            shared.round_trips.fetch_add(1, Ordering::Relaxed);
            let is_query = !own.is_pinging.load(Ordering::SeqCst);
            shared.queries.fetch_add(is_query.into(), Ordering::Relaxed);
        }
        if to.write_all(piece).await.is_err() {
            return;
        }
    }
}

impl Shared {
    /// A MySQL packet is a length in three bytes, a sequence number, and the payload.
    fn rewritten(&self, packet: &[u8]) -> Option<Vec<u8>> {
        let rewrites = self.rewrites.lock().unwrap();
        let said = std::str::from_utf8(packet.get(4..)?).ok().filter(|_| !rewrites.is_empty())?;
        let said = rewrites.iter().fold(said.to_owned(), |said, (part, by)| said.replace(part, by));
        let length = u32::try_from(said.len()).ok()?.to_le_bytes();
        Some([&length[..3], &packet[3..4], said.as_bytes()].concat())
    }

    fn spring(&self, piece: &[u8], direction: Direction) -> Option<Fault> {
        let mut trap = self.trap.lock().unwrap();
        let (at, fault) = trap.as_mut()?;
        let springs = match at {
            Trigger::Bytes(bytes) => {
                direction == Direction::Request
                    && piece.windows(bytes.len()).any(|window| window == bytes)
            }
            Trigger::Pieces(left) if *left > 0 => {
                *left -= 1;
                false
            }
            Trigger::Pieces(_) => true,
        };
        if !springs {
            return None;
        }
        let fault = *fault;
        *trap = None;
        if let Fault::Mode(mode) = fault {
            self.mode.send_replace(mode);
        }
        Some(fault)
    }
}

//! The `tracing` events of fence, captured for tests to read.

use std::{
    collections::HashMap,
    fmt,
    sync::{
        LazyLock, Mutex, Once,
        atomic::{AtomicU32, Ordering},
        mpsc,
    },
    thread::{self, ThreadId},
};

use tracing::{
    Event, Level, Metadata, Subscriber,
    field::{Field, Visit},
    span,
};

/// One event.
#[derive(Clone, Debug)]
pub struct Line {
    /// The level.
    pub level: Level,
    /// The message.
    pub message: String,
    /// The other fields.
    pub fields: Vec<(&'static str, String)>,
}

impl Line {
    /// The value of this field.
    pub fn field(&self, name: &str) -> Option<&str> {
        self.fields.iter().find(|(field, _)| *field == name).map(|(_, value)| value.as_str())
    }

    /// Whether this is the warning about a job that blocks the scheduler. A stall of the machine,
    /// or the backtrace of a panic, can cause it in any test.
    pub fn reports_blocking(&self) -> bool {
        self.message.starts_with("the job blocked the scheduler")
    }
}

/// The events of each thread. Kept apart, because tests read them again and again while hundreds of
/// other threads write.
#[derive(Default)]
struct Log {
    threads: HashMap<ThreadId, Vec<Line>>,
    /// The keeper thread of each lease: the first one that has logged something about it.
    keepers: HashMap<String, ThreadId>,
    /// The freezes that no thread has reached yet.
    freezes: HashMap<FreezePoint, mpsc::Receiver<()>>,
}

static LOG: LazyLock<Mutex<Log>> = LazyLock::new(Mutex::default);

/// A lease name that no other test of this process uses, nor another round of the same test: they
/// all share one log.
pub fn lease(what: &str) -> String {
    static NEXT: AtomicU32 = AtomicU32::new(1);
    format!("{what} {}", NEXT.fetch_add(1, Ordering::Relaxed))
}

/// From now on this process captures fence's events.
pub fn capture() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        tracing::subscriber::set_global_default(Capture).expect("nobody else listens")
    });
}

/// The events of the keeper that holds this lease, about all its leases. The lease must be named by
/// [`lease`].
pub fn of_keeper(lease: &str) -> Vec<Line> {
    let log = LOG.lock().unwrap();
    log.keepers.get(lease).map(|keeper| log.threads[keeper].clone()).unwrap_or_default()
}

/// All events that name this lease, whoever has logged them. The lease must be named by [`lease`].
pub fn about(lease: &str) -> Vec<Line> {
    let log = LOG.lock().unwrap();
    let lines = log.threads.values().flatten();
    lines.filter(|line| line.field("lease") == Some(lease)).cloned().collect()
}

/// The events of this thread, such as those of a scheduler that the test itself awaits.
pub fn here() -> Vec<Line> {
    LOG.lock().unwrap().threads.get(&thread::current().id()).cloned().unwrap_or_default()
}

/// Runs `waiting` on this thread. When it has logged `message`, `release` runs beside it.
///
/// # Panics
/// If `waiting` ends without that message.
pub async fn release_after<T>(
    message: &str,
    waiting: impl Future<Output = T>,
    release: impl Future,
) -> T {
    capture();
    let earlier = here().len();
    let is_logged = async || here()[earlier..].iter().any(|line| line.message == message);
    let mut waiting = Box::pin(waiting);
    tokio::select! {
        _ = &mut waiting => panic!("it has ended instead of {message:?}"),
        () = crate::app::eventually(message, is_logged) => {}
    }
    tokio::join!(crate::stepper::within(message, waiting), release).0
}

/// Returns all events so far and clears the log. For a process in which nobody else reads it.
pub fn take() -> Vec<Line> {
    std::mem::take(&mut *LOG.lock().unwrap()).threads.into_values().flatten().collect()
}

/// A lease and a message. Without a message, it is any event of the lease's keeper.
type FreezePoint = (String, Option<String>);

/// Blocks a thread until it is dropped.
pub struct Freeze {
    point: FreezePoint,
    _thaw: mpsc::Sender<()>,
}

/// Freezes the keeper that next logs an event about this lease, such as its release.
pub fn freeze_keeper_at(lease: &str) -> Freeze {
    Freeze::new((lease.to_owned(), None))
}

/// Freezes the thread that next logs this message about this lease.
pub fn freeze_at(lease: &str, message: &str) -> Freeze {
    Freeze::new((lease.to_owned(), Some(message.to_owned())))
}

impl Freeze {
    fn new(point: FreezePoint) -> Self {
        let (thaw, thawed) = mpsc::channel();
        LOG.lock().unwrap().freezes.insert(point.clone(), thawed);
        Self { point, _thaw: thaw }
    }

    /// Waits until the thread is frozen.
    pub async fn reached(&self) {
        let is_frozen = async || !LOG.lock().unwrap().freezes.contains_key(&self.point);
        crate::app::eventually("the thread is frozen", is_frozen).await;
    }
}

struct Capture;

impl Subscriber for Capture {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.target().starts_with("fence_runtime")
    }

    fn event(&self, event: &Event<'_>) {
        let mut line =
            Line { level: *event.metadata().level(), message: String::new(), fields: Vec::new() };
        event.record(&mut line);
        let (thread, mut log) = (thread::current(), LOG.lock().unwrap());
        let mut freeze = None;
        if let Some(lease) = line.field("lease") {
            let is_keeper = thread.name() == Some("fence-keeper");
            if is_keeper {
                log.keepers.entry(lease.to_owned()).or_insert(thread.id());
            }
            let is_reached = |(name, message): &FreezePoint, _: &mut _| {
                name == lease && message.as_ref().map_or(is_keeper, |it| *it == line.message)
            };
            freeze = log.freezes.extract_if(is_reached).next().map(|(_, thawed)| thawed);
        }
        log.threads.entry(thread.id()).or_default().push(line);
        drop(log);
        if let Some(thawed) = freeze {
            _ = thawed.recv();
        }
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }
    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
    fn enter(&self, _: &span::Id) {}
    fn exit(&self, _: &span::Id) {}
}

impl Visit for Line {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.put(field, format!("{value:?}"));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.put(field, value.into());
    }
}

impl Line {
    fn put(&mut self, field: &Field, value: String) {
        match field.name() {
            "message" => self.message = value,
            name => self.fields.push((name, value)),
        }
    }
}

/// How many messages of this level, with this beginning, the keeper of this lease has logged.
pub fn count_messages(lease: &str, level: Level, message: &str) -> usize {
    let lines = of_keeper(lease);
    lines.iter().filter(|line| line.level == level && line.message.starts_with(message)).count()
}

/// Whether any error that the keeper of this lease has logged contains these words. Not only the
/// last error: that may be a timeout.
pub fn was_refused(lease: &str, words: &str) -> bool {
    of_keeper(lease)
        .iter()
        .any(|line| line.field("error").is_some_and(|error| error.contains(words)))
}

/// How often the loss of this lease was logged.
pub fn count_losses(lease: &str) -> usize {
    let lines = of_keeper(lease);
    lines
        .iter()
        .filter(|line| line.message == "lease lost" && line.field("lease") == Some(lease))
        .count()
}

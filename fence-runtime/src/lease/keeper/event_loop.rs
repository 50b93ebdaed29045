//! The keeper's loop. It runs one task at a time on its connection, and checks the leases'
//! deadlines without waiting for that task.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::future::OptionFuture;
use tokio::{
    runtime::Runtime,
    sync::{mpsc, oneshot},
    time::{Instant, sleep_until},
};
use tracing::{debug, trace};

use super::{
    Command, Ending,
    backoff::Backoff,
    release::{Release, find_missing_rows},
    replacement::Replacement,
    roster::{Roster, count_failure},
    task::{Conn, Done, Running, Started, Task},
};
use crate::{
    base::{
        limits::{
            FIRST_RETRY_DELAY, LEAST_CONNECT_TIMEOUT, RELEASE_TIMEOUT, RENEWAL_TIMEOUT, jittered,
        },
        model::{
            lease::{OwnerToken, Settings},
            run_end::{RunEnd, outcome::SUPERSEDED},
        },
        order::Order,
    },
    db::{
        Claim, Identity, Link, Purpose, Renewal, Renewals, Tables,
        connection::{connector::close, pool::Connections},
        leases::{self, Released},
    },
    lease::{keeper::held_lease::HeldLease, run_state::loss::Loss},
};

/// Log filters name this target, so it does not follow the module path.
pub(super) const TARGET: &str = "fence_runtime::keeper::event_loop";

/// How long the keeper sleeps if nothing is due.
const IDLE_WAKE_INTERVAL: Duration = Duration::from_secs(3600);

/// Each release takes several statements, and renewals wait for them.
const RELEASES_AT_ONCE: usize = 100;
const LOCKED: &str = "its row is locked by another transaction";

struct EventLoop {
    connections: Arc<Connections>,
    tables: Tables,
    /// `None` while a task has it, and after a failure.
    conn: Option<Conn>,
    running: Option<Running>,
    replacement: Replacement,
    roster: Roster,
    /// Ordered by the time of the next attempt.
    releases: BTreeMap<(Instant, OwnerToken), Release>,
    /// Releases that have found no row, and wait for the replacement of the connection.
    unmatched_releases: Vec<Release>,
    /// Whether a renewal or a release comes next when both are due.
    releases_next: bool,
    backoff: Backoff,
    await_idle: Vec<oneshot::Sender<()>>,
    /// When [`Keeper::finish`](super::Keeper::finish) was called.
    finishing_since: Option<Instant>,
}

pub(super) async fn run(
    connections: Arc<Connections>,
    tables: Tables,
    runtime: Arc<Runtime>,
    mut commands: mpsc::UnboundedReceiver<Command>,
    connected: oneshot::Sender<()>,
) {
    // After a failure the loop connects again, as soon as there is a lease.
    let conn = connect(&connections).await.ok();
    let _ = connected.send(());
    let mut this = EventLoop {
        replacement: Replacement::new(connections.clone(), tables.clone(), runtime),
        connections,
        tables,
        conn,
        running: None,
        roster: Roster::default(),
        releases: BTreeMap::new(),
        unmatched_releases: Vec::new(),
        releases_next: true,
        backoff: Backoff::default(),
        await_idle: Vec::new(),
        finishing_since: None,
    };
    let mut is_closed = false;
    while !(is_closed && this.is_idle()) {
        this.replace_connection().await;
        this.start_task();
        let (wake, give_up) = (this.next_wake(), this.give_up());
        let EventLoop { running, replacement, .. } = &mut this;
        tokio::select! {
            biased;
            done = async { running.as_mut().expect("guarded").until(give_up).await },
                if running.is_some() => this.finish_task(done),
            () = replacement.drive() => {}
            command = commands.recv(), if !is_closed => match command {
                Some(command) => is_closed = this.obey(command).await,
                None => is_closed = true,
            },
            () = sleep_until(wake) => {}
        }
        this.roster.expire(Instant::now(), this.backoff.last_error());
        if this.is_idle() {
            this.await_idle.drain(..).for_each(|done| _ = done.send(()));
        }
        if this.finishing_since.is_some() {
            this.disconnect().await;
        }
    }
    this.disconnect().await;
    this.connections.close_idle().await;
}

async fn connect(connections: &Connections) -> Result<Conn, sqlx::Error> {
    Ok((connections.for_renewal().await?, connections.connector.session(Purpose::Renewal)))
}

impl EventLoop {
    /// A pending login does not count, because no lease needs its connection.
    fn is_idle(&self) -> bool {
        !self.is_connection_in_use()
            && self.releases.is_empty()
            && self.unmatched_releases.is_empty()
            && self.roster.is_empty()
    }

    fn is_connection_in_use(&self) -> bool {
        self.running.as_ref().is_some_and(|running| !matches!(running.task, Task::Connect(_)))
    }

    /// Between two tasks, takes the result of a replacement's login, or starts one that is due.
    async fn replace_connection(&mut self) {
        if self.is_connection_in_use() {
            return;
        }
        let Some(result) = self.replacement.take_result() else {
            if self.replacement_due().is_some_and(|due| due <= Instant::now()) {
                self.replacement.start();
            }
            return;
        };
        match result {
            Ok(conn) => {
                debug!(target: TARGET, "the renewal connection was replaced");
                // The loop's own login may be waiting for the slot that the replacement has taken.
                self.running = None;
                self.replacement.note_new_connection();
                if let Some((old, _)) = self.conn.replace(conn) {
                    close(old).await;
                }
            }
            Err(error) => {
                debug!(target: TARGET, %error, "the renewal connection could not be replaced")
            }
        }
        // Whichever connection the keeper has now decides about the rows that were missing.
        let now = Instant::now();
        self.roster.recheck_missing_rows(now);
        for release in self.unmatched_releases.drain(..) {
            self.releases.insert((now, release.claim.owner), release);
        }
    }

    /// An idle keeper does not log in, because that would wake a database that has scaled to zero.
    fn replacement_due(&self) -> Option<Instant> {
        self.replacement.due().filter(|_| self.conn.is_some() && !self.roster.is_empty())
    }

    /// Returns whether it was the last command.
    async fn obey(&mut self, command: Command) -> bool {
        match command {
            // Only a success ends a logged outage, and short jobs never need a renewal.
            Command::Renew(lease) if self.backoff.has_logged_outage() => {
                self.roster.add_due_in(Duration::ZERO, lease);
            }
            Command::Renew(lease) => self.roster.add(lease),
            Command::Release(lease, ending, done) => self.begin_release(&lease, ending, done),
            Command::ReleaseLate(claim, settings) => {
                self.release_late(claim, settings, Instant::now());
            }
            Command::Pause(pauses, sent) => {
                let running = self.roster.leases().into_iter().filter(|it| it.started <= sent);
                running.for_each(|lease| lease.note_pauses(&pauses));
            }
            Command::AwaitIdle(done) => self.await_idle.push(done),
            Command::Finish => self.finish(),
            Command::Held(response) => _ = response.send(self.roster.leases()),
            Command::Spawn(task) => drop(tokio::spawn(task)),
            Command::Disconnect(is_final, done) => {
                self.disconnect().await;
                let is_last = is_final && self.is_idle();
                let _ = done.send(is_last);
                return is_last;
            }
        }
        false
    }

    /// Makes each repetition of a release due now. It is the last one.
    fn finish(&mut self) {
        let now = *self.finishing_since.insert(Instant::now());
        let repeated = Vec::from_iter(self.releases.extract_if(.., |_, it| it.times > 0));
        self.releases.extend(repeated.into_iter().map(|((_, owner), it)| ((now, owner), it)));
    }

    /// The clock may stand still meanwhile, because no lease is held.
    async fn disconnect(&mut self) {
        if self.is_idle() {
            self.running = None;
            let closed = OptionFuture::from(self.conn.take().map(|conn| close(conn.0)));
            tokio::join!(closed, self.replacement.cancel());
        }
    }

    fn begin_release(
        &mut self,
        lease: &HeldLease,
        ending: Option<Box<Ending>>,
        done: Option<oneshot::Sender<()>>,
    ) {
        let now = Instant::now();
        let (Identity { owner, token, .. }, claim) = (lease.id.clone(), lease.id.claim());
        let removed = self.roster.remove(owner);
        if removed.is_some() && lease.has_lost_acquire {
            self.release_late(
                Claim { bookkeeping: Arc::new(()), ..claim.clone() },
                lease.settings,
                now + FIRST_RETRY_DELAY,
            );
        }
        let (token, timeout) = (Some(token), lease.settings.renewal_timeout());
        let outcome = ending.as_ref().map(|it| it.end.clone());
        let given_up = ending.and_then(|it| it.given_up);
        let is_held = matches!(removed, Some(None)) && lease.loss().is_none();
        let expected_row = (is_held && self.replacement.is_useful()).then(|| lease.id.clone());
        let release = Release::new(claim, timeout, now);
        let mut release = Release { token, outcome, given_up, expected_row, done, ..release };
        match removed {
            // The job's last transaction has released it.
            _ if lease.is_released() => return release.notify_waiter(),
            // On SQLite the newer generation may not have been recorded. The run does not wait,
            // because its successor may keep the file locked.
            Some(_)
                if self.tables.dialect.has_one_writer() && lease.loss() == Some(Loss::Outdated) =>
            {
                release.outcome = Some(RunEnd::interrupted(SUPERSEDED));
                release.until += RELEASE_TIMEOUT.min(lease.settings.ttl);
                release.notify_waiter();
            }
            // Without a release, the lease would stay held until it expires.
            Some(
                None
                | Some(Loss::Overrun(_) | Loss::Stalled { .. } | Loss::Unapplied(_) | Loss::Silent),
            ) => {
                release.until += RELEASE_TIMEOUT.min(lease.settings.ttl);
            }
            // Until a takeover, the release of an expired lease can still prevent a retry.
            Some(Some(Loss::Expired | Loss::Unconfirmed(_))) if release.forbids_retry() => {
                release.until += RELEASE_TIMEOUT.min(lease.settings.ttl);
            }
            // The lease may still be held: try once, and let the run continue meanwhile.
            Some(Some(Loss::Unconfirmed(_))) => release.notify_waiter(),
            // The lease belongs to nobody or to another run; or this is the second command for it,
            // and the first has done the work.
            Some(Some(_)) | None => return release.notify_waiter(),
        }
        self.releases.insert((now, owner), release);
    }

    fn release_late(&mut self, claim: Claim, settings: Settings, first: Instant) {
        let (owner, timeout) = (claim.owner, settings.renewal_timeout());
        let until = first + RELEASE_TIMEOUT.min(settings.ttl);
        self.releases.insert((first, owner), Release::new(claim, timeout, until));
    }

    /// Renewals and releases alternate: another replica may be waiting for a release, but many
    /// releases must not make other leases expire.
    fn start_task(&mut self) {
        let now = Instant::now();
        if self.running.is_some() || self.retry_at().is_some_and(|until| now < until) {
            return;
        }
        let release = self.releases.first_key_value();
        let next_timeout = release.map(|(_, release)| release.timeout);
        let release_is_due = release.is_some_and(|((due, _), _)| *due <= now);
        let next_due = self.roster.next_due();
        let renewal_is_due = next_due.is_some_and(|due| due <= now);
        let started = match self.conn.take() {
            // Connect before the first renewal is due, because its timeout may be short.
            None if next_due.is_some() || release.is_some() => Some((self.connect(), next_timeout)),
            Some(conn) if release_is_due && (self.releases_next || !renewal_is_due) => {
                Some(self.release(conn, now))
            }
            Some(conn) if renewal_is_due => self.renew(conn, now),
            conn => return self.conn = conn,
        };
        self.running = started.map(|(task, timeout)| {
            let timeout = timeout.map_or(RENEWAL_TIMEOUT, |timeout| timeout.min(RENEWAL_TIMEOUT));
            Running { since: now, timeout, task }
        });
    }

    fn connect(&self) -> Task {
        let connections = self.connections.clone();
        Task::Connect(Box::pin(async move { Ok((connect(&connections).await?, ())) }))
    }

    /// `None`: the leases that were due are lost.
    fn renew(&mut self, mut conn: Conn, now: Instant) -> Option<Started> {
        let dialect = self.tables.dialect;
        self.releases_next = true;
        let batch = self.roster.take_due(now, dialect.renewal_batch_size());
        if batch.is_empty() {
            self.conn = Some(conn);
            return None;
        }
        let timeout = batch.iter().map(|lease| lease.settings.renewal_timeout()).min();
        let leases: Vec<_> =
            batch.iter().map(|lease| (lease.id.clone(), lease.settings.ttl)).collect();
        let tables = self.tables.clone();
        let query = async move {
            let link = &mut Link { conn: &mut *conn.0, session: &mut *conn.1, tables: &tables };
            let renewals = dialect.renew(link, &leases).await?;
            Ok((conn, renewals))
        };
        Some((Task::Renew(batch, Box::pin(query)), timeout))
    }

    fn release(&mut self, mut conn: Conn, now: Instant) -> Started {
        self.releases_next = false;
        let mut batch = self.take_releases(now, RELEASES_AT_ONCE);
        batch.order_by(|a, b| a.claim.name.cmp(&b.claim.name));
        let timeout = batch.iter().map(|release| release.timeout).min();
        let ended = batch.iter().map(|release| (release.claim.clone(), release.outcome.clone()));
        let ended: Vec<_> = ended.collect();
        let expected_rows = batch.iter().map(|release| release.expected_row.clone()).collect();
        let tables = self.tables.clone();
        let query = async move {
            let link = &mut Link { conn: &mut *conn.0, session: &mut *conn.1, tables: &tables };
            let mut released = leases::release(link, &ended).await?;
            find_missing_rows(link, expected_rows, &mut released).await?;
            Ok((conn, released))
        };
        (Task::Release(batch, Box::pin(query)), timeout)
    }

    /// Takes at most one release for each run, because only one of them has the run's outcome.
    fn take_releases(&mut self, now: Instant, most: usize) -> Vec<Release> {
        let mut batch: Vec<Release> = Vec::new();
        while batch.len() < most
            && let Some(first) = self.releases.first_entry()
            && first.key().0 <= now
            && !batch.iter().any(|other| other.claim.owner == first.key().1)
        {
            batch.push(first.remove());
        }
        batch
    }

    /// When the running task times out. That is early enough to try a new connection before any
    /// lease expires, including a lease that was acquired after the task began.
    fn give_up(&self) -> Instant {
        let Some(running) = &self.running else { return Instant::now() + IDLE_WAKE_INTERVAL };
        let least = match running.task {
            Task::Connect(_) => LEAST_CONNECT_TIMEOUT,
            _ => FIRST_RETRY_DELAY,
        };
        let timeout =
            self.roster.shortest_timeout().map_or(running.timeout, |l| running.timeout.min(l));
        running.since + self.backoff.lengthened(timeout.max(least)).min(RENEWAL_TIMEOUT)
    }

    fn retry_at(&self) -> Option<Instant> {
        self.backoff.retry_at(self.roster.shortest_timeout())
    }

    fn next_wake(&self) -> Instant {
        let far = Instant::now() + IDLE_WAKE_INTERVAL;
        let look = self.roster.next_look().unwrap_or(far);
        if self.running.is_some() {
            return look.min(far);
        }
        let release = self.releases.first_key_value().map(|((due, _), _)| *due);
        let due = match [release, self.roster.next_due()].into_iter().flatten().min() {
            // Connect now, so that the connection is ready when it is needed.
            Some(_) if self.conn.is_none() => Instant::now(),
            due => due.unwrap_or(far),
        };
        let due = self.retry_at().map_or(due, |until| due.max(until));
        look.min(due).min(self.replacement_due().unwrap_or(far)).min(far)
    }

    fn finish_task(&mut self, done: Done) {
        let Some(Running { since: sent, task, .. }) = self.running.take() else { return };
        match (task, done) {
            (Task::Connect(_), Done::Connect(Ok((conn, ())))) => {
                self.conn = Some(conn);
                self.replacement.note_new_connection();
            }
            (Task::Connect(_), Done::Connect(Err(error))) => {
                self.roster.overdue(Instant::now()).for_each(count_failure);
                self.failed(&error);
                for release in self.take_releases(Instant::now(), usize::MAX) {
                    self.retry_release(release, &error);
                }
            }
            (Task::Renew(batch, _), Done::Renew(Ok((conn, Renewals(renewals, pauses))))) => {
                self.succeeded(conn);
                let took_us = sent.elapsed().as_micros();
                trace!(target: TARGET, leases = batch.len(), took_us, "renewal finished");
                for (place, lease) in batch.iter().enumerate() {
                    lease.note_pauses(&pauses);
                    self.renewed(sent, lease, renewals.get(place));
                }
            }
            (Task::Renew(batch, _), Done::Renew(Err(error))) => {
                self.failed(&error);
                let now = Instant::now();
                batch.iter().for_each(|lease| self.roster.unconfirmed(lease, now, None));
            }
            (Task::Release(batch, _), Done::Release(Ok((conn, released)))) => {
                self.succeeded(conn);
                for (place, release) in batch.into_iter().enumerate() {
                    match released.get(place) {
                        Some(Released::Yes | Released::NotHeld) => self.released(release, sent),
                        Some(Released::AndGivenUp) => self.released(release.reported(), sent),
                        Some(Released::RowGone) => self.release_unmatched(release),
                        _ => self.retry_release(release, LOCKED),
                    }
                }
            }
            (Task::Release(batch, _), Done::Release(Err(error))) => {
                self.failed(&error);
                batch.into_iter().for_each(|release| self.retry_release(release, &error));
            }
            // A task always ends with the `Done` of the same name.
            _ => {}
        }
    }

    fn renewed(&mut self, sent: Instant, lease: &HeldLease, renewal: Option<&Renewal>) {
        let loss = match renewal {
            Some(Renewal::Renewed(remaining, pause)) => {
                lease.note_pause(pause.as_deref());
                if lease.deadline().is_some() {
                    lease.telemetry().renewed(&lease.job, sent.elapsed(), lease.remaining());
                }
                lease.renewed(sent, *remaining);
                return self.roster.confirmed(lease, sent);
            }
            Some(Renewal::Unchanged(row)) => Loss::read(&lease.id, row.as_ref()),
            // The response may cover fewer leases than the query.
            Some(Renewal::Blocked) | None => None,
        };
        let may_have_moved = loss == Some(Loss::RowGone) && self.replacement.is_useful();
        if may_have_moved && self.roster.doubt_missing_row(lease.id.owner) {
            return self.replacement.start();
        }
        match loss {
            Some(loss) if !lease.is_releasing() => self.roster.lose(lease.id.owner, loss),
            _ => {
                let again =
                    Instant::now() + jittered(FIRST_RETRY_DELAY.min(lease.settings.renew / 4));
                self.roster.unconfirmed(lease, again, Some(LOCKED));
            }
        }
    }

    fn released(&mut self, mut release: Release, sent: Instant) {
        let Some(next) = release.confirmed() else { return };
        let next = match self.finishing_since {
            None => next,
            // The lost acquire may have arrived since then.
            Some(since) if sent < since => since,
            Some(_) => return,
        };
        self.releases.insert((next, release.claim.owner), release);
    }

    /// A job that ends before its first renewal shows only here that the database has moved.
    fn release_unmatched(&mut self, mut release: Release) {
        release.expected_row = None;
        self.unmatched_releases.push(release);
        self.replacement.start();
    }

    fn retry_release(&mut self, mut release: Release, error: &str) {
        let now = Instant::now();
        if now < release.until {
            // Either its row exists, or the retry has a new connection anyway.
            release.expected_row = None;
            let next = now + jittered(FIRST_RETRY_DELAY);
            self.releases.insert((next, release.claim.owner), release);
        } else {
            release.abandon(error);
        }
    }

    fn succeeded(&mut self, conn: Conn) {
        self.conn = Some(conn);
        self.backoff.succeeded();
    }

    fn failed(&mut self, error: &str) {
        self.backoff.failed(error, &self.roster);
    }
}

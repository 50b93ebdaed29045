//! The keeper's loop: at most one task at a time on its connection, beside a clock that never waits
//! for that task.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::future::OptionFuture;
use tokio::{
    runtime::Runtime,
    sync::{mpsc, oneshot},
    time::{Instant, sleep_until},
};
use tracing::{debug, trace, warn};

use super::{
    Command, Ending,
    backoff::Backoff,
    release::{Release, find_missing_rows, note_denial},
    replacement::Replacement,
    roster::{Roster, count_failure},
    task::{Conn, Done, Running, Started, Task},
};
use crate::{
    backend::{
        Backend, Claim, Driver, Identity, Leases, Link, Purpose, Renewal, Renewals, Tables,
        leases::{self, Released},
    },
    connection::{connector::close, pool::Connections},
    keeper::held_lease::HeldLease,
    limits::{LEAST_CONNECT_LIMIT, RELEASE_LIMIT, RENEWAL_LIMIT, RETRY_PAUSE, jittered},
    model::{
        lease::{OwnerToken, Settings},
        run_end::{RunEnd, WorkEnd, outcome::SUPERSEDED},
    },
    order::Order,
    run_state::loss::Loss,
};

/// When the keeper wakes up without a reason.
const FAR: Duration = Duration::from_secs(3600);

/// Each release takes several statements, and renewals wait for them.
const RELEASES_AT_ONCE: usize = 100;
const LOCKED: &str = "its row is locked by another transaction";

struct EventLoop<DB: Backend> {
    connections: Arc<Connections<DB>>,
    tables: Tables,
    /// `None` while a task has it, and after a failure.
    conn: Option<Conn<DB>>,
    running: Option<Running<DB>>,
    replacement: Replacement<DB>,
    roster: Roster,
    /// Ordered by when to try.
    releases: BTreeMap<(Instant, OwnerToken), Release>,
    /// Releases that have found no row, and wait for the replacement of the connection.
    unmatched_releases: Vec<Release>,
    /// Whose turn it is when both renewals and releases are due.
    releases_next: bool,
    backoff: Backoff,
    await_idle: Vec<oneshot::Sender<()>>,
}

pub(super) async fn run<DB: Backend>(
    connections: Arc<Connections<DB>>,
    tables: Tables,
    runtime: Arc<Runtime>,
    mut commands: mpsc::UnboundedReceiver<Command>,
    connected: oneshot::Sender<()>,
) {
    // After a failure the loop connects again, as soon as there is a lease.
    let conn = connect(&connections).await.ok();
    let _ = connected.send(());
    let mut this = EventLoop::<DB> {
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
    }
    this.disconnect().await;
    this.connections.close_idle().await;
}

async fn connect<DB: Backend>(connections: &Connections<DB>) -> Result<Conn<DB>, sqlx::Error> {
    Ok((connections.for_renewal().await?, connections.connector.session(Purpose::Renewal)))
}

impl<DB: Backend> EventLoop<DB> {
    /// A connection that is still being made is not needed then.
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
                debug!("the renewal connection was replaced");
                // The loop's own login may be waiting for the slot that the replacement has taken.
                self.running = None;
                self.replacement.note_new_connection();
                if let Some((old, _)) = self.conn.replace(conn) {
                    close(old).await;
                }
            }
            Err(error) => debug!(%error, "the renewal connection could not be replaced"),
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
            Command::Held(answer) => _ = answer.send(self.roster.leases()),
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
                Claim { attempt: None, ..claim.clone() },
                lease.settings,
                now + RETRY_PAUSE,
            );
        }
        let (token, limit) = (Some(token), lease.settings.renewal_limit());
        let outcome = ending.as_ref().map(|it| it.end.clone());
        let given_up = ending.and_then(|it| it.given_up);
        let is_held = matches!(removed, Some(None)) && lease.loss().is_none();
        let expected_row = (is_held && Replacement::<DB>::IS_USEFUL).then(|| lease.id.clone());
        let release = Release::new(claim, limit, now);
        let mut release = Release { token, outcome, given_up, expected_row, done, ..release };
        match removed {
            // The job's last transaction has released it.
            _ if lease.is_released() => return release.answer(),
            // On SQLite the newer generation may not have been recorded. The run does not wait,
            // because its successor may keep the file locked.
            Some(_) if DB::Protocol::ONE_WRITER && lease.loss() == Some(Loss::Outdated) => {
                release.outcome = Some(RunEnd::interrupted(SUPERSEDED));
                release.until += RELEASE_LIMIT.min(lease.settings.ttl);
                release.answer();
            }
            // The lease would live on for a while.
            Some(None | Some(Loss::Overrun(_) | Loss::Unapplied(_) | Loss::Silent)) => {
                release.until += RELEASE_LIMIT.min(lease.settings.ttl);
            }
            // Until a takeover, the release of an expired lease can still prevent a retry.
            Some(Some(Loss::Expired | Loss::Unconfirmed(_))) if release.forbids_retry() => {
                release.until += RELEASE_LIMIT.min(lease.settings.ttl);
            }
            // The lease may still be held: one try, for which nobody waits.
            Some(Some(Loss::Unconfirmed(_))) => release.answer(),
            // The lease belongs to nobody or to another run; or this is the second command for it,
            // and the first has done the work.
            Some(Some(_)) | None => return release.answer(),
        }
        self.releases.insert((now, owner), release);
    }

    fn release_late(&mut self, claim: Claim, settings: Settings, first: Instant) {
        let (owner, limit) = (claim.owner, settings.renewal_limit());
        let until = first + RELEASE_LIMIT.min(settings.ttl);
        self.releases.insert((first, owner), Release::new(claim, limit, until));
    }

    /// Renewals and releases take turns: a contender may be waiting for a release, but not at the
    /// cost of other leases.
    fn start_task(&mut self) {
        let now = Instant::now();
        if self.running.is_some() || self.pauses_until().is_some_and(|until| now < until) {
            return;
        }
        let release = self.releases.first_key_value();
        let next_limit = release.map(|(_, release)| release.limit);
        let release_is_due = release.is_some_and(|((due, _), _)| *due <= now);
        let next_due = self.roster.next_due();
        let renewal_is_due = next_due.is_some_and(|due| due <= now);
        let started = match self.conn.take() {
            // Before the first renewal is due, which may have little time.
            None if next_due.is_some() || release.is_some() => Some((self.connect(), next_limit)),
            Some(conn) if release_is_due && (self.releases_next || !renewal_is_due) => {
                Some(self.release(conn, now))
            }
            Some(conn) if renewal_is_due => self.renew(conn, now),
            conn => return self.conn = conn,
        };
        self.running = started.map(|(task, limit)| {
            let limit = limit.map_or(RENEWAL_LIMIT, |limit| limit.min(RENEWAL_LIMIT));
            Running { since: now, limit, task }
        });
    }

    fn connect(&self) -> Task<DB> {
        let connections = self.connections.clone();
        Task::Connect(Box::pin(async move { Ok((connect(&connections).await?, ())) }))
    }

    /// `None`: the leases that were due are lost.
    fn renew(&mut self, mut conn: Conn<DB>, now: Instant) -> Option<Started<DB>> {
        self.releases_next = true;
        let batch = self.roster.take_due(now, DB::Protocol::BATCH);
        if batch.is_empty() {
            self.conn = Some(conn);
            return None;
        }
        let limit = batch.iter().map(|lease| lease.settings.renewal_limit()).min();
        let leases: Vec<_> =
            batch.iter().map(|lease| (lease.id.clone(), lease.settings.ttl)).collect();
        let tables = self.tables.clone();
        let question = async move {
            let link = &mut Link { conn: &mut conn.0, session: &mut conn.1, tables: &tables };
            let renewals = DB::Protocol::renew(link, &leases).await?;
            Ok((conn, renewals))
        };
        Some((Task::Renew(batch, Box::pin(question)), limit))
    }

    fn release(&mut self, mut conn: Conn<DB>, now: Instant) -> Started<DB> {
        self.releases_next = false;
        let mut batch = self.take_releases(now, RELEASES_AT_ONCE);
        batch.order_by(|a, b| a.claim.name.cmp(&b.claim.name));
        let limit = batch.iter().map(|release| release.limit).min();
        let ended = batch.iter().map(|release| (release.claim.clone(), release.outcome.clone()));
        let ended: Vec<_> = ended.collect();
        let expected_rows = batch.iter().map(|release| release.expected_row.clone()).collect();
        let tables = self.tables.clone();
        let question = async move {
            let link = &mut Link { conn: &mut conn.0, session: &mut conn.1, tables: &tables };
            let released = leases::release::<DB::Protocol>(link, &ended).await;
            let mut released = released.inspect_err(|error| note_denial::<DB>(&ended, error))?;
            find_missing_rows(link, expected_rows, &mut released).await?;
            Ok((conn, released))
        };
        (Task::Release(batch, Box::pin(question)), limit)
    }

    /// Never two for the same run, whose outcome only one of them has.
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

    /// When to give the running task up. A connection that does not answer must not cost a lease,
    /// also not one that was acquired after the task had begun: a new connection is tried in time.
    fn give_up(&self) -> Instant {
        let Some(running) = &self.running else { return Instant::now() + FAR };
        let least = match running.task {
            Task::Connect(_) => LEAST_CONNECT_LIMIT,
            _ => RETRY_PAUSE,
        };
        let limit = self.roster.shortest_limit().map_or(running.limit, |l| running.limit.min(l));
        running.since + self.backoff.lengthened(limit.max(least)).min(RENEWAL_LIMIT)
    }

    fn pauses_until(&self) -> Option<Instant> {
        self.backoff.pauses_until(self.roster.shortest_limit())
    }

    fn next_wake(&self) -> Instant {
        let far = Instant::now() + FAR;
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
        let due = self.pauses_until().map_or(due, |until| due.max(until));
        look.min(due).min(self.replacement_due().unwrap_or(far)).min(far)
    }

    fn finish_task(&mut self, done: Done<DB>) {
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
                    self.release_again(release, &error);
                }
            }
            (Task::Renew(batch, _), Done::Renew(Ok((conn, Renewals(renewals, pauses))))) => {
                self.succeeded(conn);
                let took_us = sent.elapsed().as_micros();
                trace!(leases = batch.len(), took_us, "renewal finished");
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
                        Some(Released::Yes | Released::NotHeld) => self.released(release),
                        Some(Released::AndGivenUp) => self.released(release.reported()),
                        Some(Released::RowGone) => self.release_unmatched(release),
                        _ => self.release_again(release, LOCKED),
                    }
                }
            }
            (Task::Release(batch, _), Done::Release(Err(error))) => {
                self.failed(&error);
                batch.into_iter().for_each(|release| self.release_again(release, &error));
            }
            // `done` is always that of the task.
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
            Some(Renewal::Blocked) => None,
            // The server has answered for fewer leases than it was asked about.
            None => None,
        };
        let may_have_moved = loss == Some(Loss::RowGone) && Replacement::<DB>::IS_USEFUL;
        if may_have_moved && self.roster.doubt_missing_row(lease.id.owner) {
            return self.replacement.start();
        }
        match loss {
            Some(loss) if !lease.is_releasing() => self.roster.lose(lease.id.owner, loss),
            _ => {
                let again = Instant::now() + jittered(RETRY_PAUSE.min(lease.settings.renew / 4));
                self.roster.unconfirmed(lease, again, Some(LOCKED));
            }
        }
    }

    /// After an acquire without an answer, which may still take effect, the release is repeated
    /// with growing pauses, for the last time at `until`.
    fn released(&mut self, mut release: Release) {
        debug!(lease = %release.claim.name, token = release.token(), "lease released");
        release.answer();
        let now = Instant::now();
        if release.token.is_none() && now < release.until {
            let next = release.until.min(now + RETRY_PAUSE * (1 << release.times.min(10)));
            release.times += 1;
            self.releases.insert((next, release.claim.owner), release);
        }
    }

    /// A job that ends before its first renewal shows only here that the database has moved.
    fn release_unmatched(&mut self, mut release: Release) {
        release.expected_row = None;
        self.unmatched_releases.push(release);
        self.replacement.start();
    }

    fn release_again(&mut self, mut release: Release, error: &str) {
        let now = Instant::now();
        if now < release.until {
            // Either its row exists, or the retry has a new connection anyway.
            release.expected_row = None;
            let next = now + jittered(RETRY_PAUSE);
            self.releases.insert((next, release.claim.owner), release);
        } else {
            let (lease, token) = (&release.claim.name, release.token());
            warn!(%lease, token, error, "lease not released: it will expire by itself");
            let work = release.outcome.as_ref().map(|end| end.work);
            if matches!(work, Some(WorkEnd::GivenUp(_) | WorkEnd::Postponed(_))) {
                warn!(%lease, token, "the job's decision may not be stored, so a retry may follow");
            }
            release.answer();
        }
    }

    fn succeeded(&mut self, conn: Conn<DB>) {
        self.conn = Some(conn);
        self.backoff.succeeded();
    }

    fn failed(&mut self, error: &str) {
        self.backoff.failed(error, &self.roster);
    }
}

//! A transaction on one of the fence's own connections, and the ways to lend that connection.

use std::{sync::Arc, time::Duration};

use futures_util::FutureExt;
use sqlx::Executor;
use tokio::{runtime::Handle, task::JoinSet, time::Instant};

#[cfg(feature = "sea-orm")]
use super::orm::{Access, LentToOrm, OrmConnection};
use super::{screen::Screen, silence::Watch};
use crate::{
    db::{
        Backend, Conn, Driver, End, Link,
        connection::{budget::Closure, pool::Connection, timeout::with_timeout},
    },
    lease::{
        keeper::held_lease::Suspension,
        run_state::{Stage, loss::Loss},
        state::{active_run::Run, ticket::Ticket},
    },
};

const WHOLE: &str = "a transaction is whole until it is consumed";

/// An open transaction, fenced or read-only. Dropped, its connection is closed, and the database
/// rolls back.
pub(crate) struct Transaction {
    run: Arc<Run>,
    pub(super) suspension: Option<Suspension>,
    /// `None` while SeaORM's handles have it, or the value is being consumed.
    conn: Option<Connection>,
    pub(super) tx_id: String,
    pub(super) watch: Arc<Watch>,
    pub(super) screen: Screen,
    /// Watches the connection while the job has direct access to it.
    lent: Option<JoinSet<()>>,
    #[cfg(feature = "sea-orm")]
    orm: Option<Box<dyn LentToOrm>>,
    /// Why SeaORM's handles have left the connection in an unknown state.
    broken: Option<&'static str>,
}

impl Transaction {
    pub(super) fn new(conn: Connection, run: Arc<Run>, tx_id: String, watch: Arc<Watch>) -> Self {
        Self {
            run,
            suspension: None,
            conn: Some(conn),
            tx_id,
            watch,
            screen: Screen::default(),
            lent: None,
            #[cfg(feature = "sea-orm")]
            orm: None,
            broken: None,
        }
    }

    fn conn(&mut self) -> &mut Connection {
        self.reclaim();
        self.conn.as_mut().expect(WHOLE)
    }

    /// The connection, for statements of the job.
    fn for_job(&mut self) -> &mut Connection {
        self.reclaim();
        let conn = self.conn.as_mut().expect(WHOLE);
        conn.permit().note_use();
        self.watch.tables.dialect.contain(&mut conn.link(&self.watch.tables));
        conn
    }

    /// Gives the connection to SeaORM's handles, until it is needed here again.
    #[cfg(feature = "sea-orm")]
    pub(super) fn orm<DB: Backend>(&mut self, access: Access) -> &OrmConnection<DB> {
        self.lent = None;
        if self.orm.is_none() {
            self.for_job();
        }
        let orm = self.orm.get_or_insert_with(|| {
            let conn = self.conn.take().expect(WHOLE);
            Box::new(OrmConnection::<DB>::new(
                conn,
                self.watch.clone(),
                self.screen.clone(),
                access,
            ))
        });
        orm.typed()
    }

    /// Returns why the transaction can only be rolled back, if SeaORM's handles are the reason.
    pub(super) fn reclaim(&mut self) -> Option<&'static str> {
        #[cfg(feature = "sea-orm")]
        if let Some(orm) = self.orm.take() {
            let (conn, broken) = orm.close();
            (self.conn, self.broken) = (conn, self.broken.or(broken));
        }
        self.broken
    }

    /// When SeaORM's handles last had the connection, if they still have it.
    pub(super) fn last_lent(&self) -> Option<Instant> {
        #[cfg(feature = "sea-orm")]
        if let Some(orm) = &self.orm {
            return Some(orm.last_used());
        }
        None
    }

    pub(crate) fn executor<DB: Backend>(&mut self) -> impl Executor<'_, Database = DB> {
        self.lent = None;
        #[cfg(any(feature = "mysql", feature = "postgres"))]
        return super::executor::Watched {
            watch: self.watch.clone(),
            screen: self.screen.clone(),
            inner: DB::FenceAdapter::executor(self.for_job().conn().typed::<DB::FenceAdapter>()),
        };
        #[cfg(not(any(feature = "mysql", feature = "postgres")))]
        DB::FenceAdapter::executor(self.for_job().conn().typed::<DB::FenceAdapter>())
    }

    /// Runs a statement of fence's own among the job's.
    pub(super) async fn execute(&mut self, sql: &str) -> sqlx::Result<()> {
        self.lent = None;
        let watch = self.watch.clone();
        watch.future(self.for_job().conn().execute(sql)).await
    }

    /// A statement on the bare connection cannot be made to fail, so silence ends the whole run.
    pub(crate) fn lend(&mut self) -> &mut Conn {
        if !self.watch.tables.dialect.has_one_writer() && self.lent.is_none() {
            let lease = self.run.lease.clone();
            let runtime = self.runtime();
            let lost = self.watch.clone().silence(None).map(move |()| lease.lose(Loss::Silent));
            self.lent.insert(JoinSet::new()).spawn_on(lost.boxed(), &runtime);
        }
        self.for_job().conn()
    }

    /// What a database needs to end the transaction.
    pub(crate) fn parts(&mut self) -> (Link<'_>, String) {
        self.lent = None;
        self.reclaim();
        (self.conn.as_mut().expect(WHOLE).link(&self.watch.tables), self.tx_id.clone())
    }

    pub(super) fn closure(&mut self) -> Closure {
        self.conn().permit().closure()
    }

    pub(crate) fn runtime(&mut self) -> Handle {
        self.conn().runtime().clone()
    }

    pub(crate) fn response_timeout(&mut self) -> Duration {
        self.conn().response_timeout()
    }

    /// Gives a reusable connection back, and closes any other. The caller notes how the transaction
    /// ended.
    pub(crate) fn give_back(mut self, reusable: bool) {
        let is_intact = self.reclaim().is_none();
        let conn = self.conn.take().expect(WHOLE);
        if reusable && is_intact {
            conn.finished();
        }
    }

    pub(super) async fn roll_back(mut self) -> End {
        let timeout = self.response_timeout();
        let end = with_timeout(timeout, self.send_rollback()).await.ok().flatten();
        let end = end.unwrap_or_else(|| self.without_response());
        self.give_back(end.reusable);
        end
    }

    /// Returns `None` if nothing can be sent on the connection.
    async fn send_rollback(&mut self) -> Option<End> {
        if self.lent.take().is_some() {
            self.watch.clone().drain(self.conn().conn()).await;
        }
        if self.watch.failure().is_some() {
            return None;
        }
        let (mut link, tx_id) = self.parts();
        Some(link.dialect().roll_back(&mut link, &tx_id).await)
    }

    /// Behind a pooler, a transaction that the job has ended itself also looks silent.
    fn without_response(&mut self) -> End {
        let (link, _) = self.parts();
        if link.session.can_write_outside() {
            End::unknown("the transaction is gone, or its connection went silent", None)
        } else {
            End::unconfirmed()
        }
    }
}

impl Drop for Transaction {
    fn drop(&mut self) {
        self.reclaim();
        let Some(mut conn) = self.conn.take() else { return };
        if !self.watch.tables.dialect.has_one_writer() {
            return drop(conn);
        }
        // The rollback is only queued, which needs no runtime: other connections can write as soon
        // as the statement has ended that is running now.
        conn.conn().start_rollback();
        let closing = Ticket::new(&self.run, Stage::Settling);
        let suspension = self.suspension.take();
        let runtime = conn.runtime().clone();
        let close = async move {
            conn.close().await;
            // The open transaction blocks renewals until the connection is closed.
            drop(suspension);
            drop(closing);
        };
        runtime.spawn(close.boxed());
    }
}

/// A transaction that the job has not got yet. A cancelled BEGIN continues in the background, and
/// the ticket makes the run wait for it.
pub(super) struct Begun {
    pub(super) tx: Transaction,
    pub(super) beginning: Ticket,
}

impl Begun {
    /// From now on, the transaction ends only when the job ends or drops it.
    pub(super) fn hand_over(mut self, idle_limit: Option<Duration>) -> Transaction {
        let idle_timeout = idle_limit.and_then(|timeout| self.tx.watch.idle_timeout(timeout));
        self.tx.conn().permit().hand_over(idle_timeout);
        self.tx
    }

    pub(super) async fn roll_back(self) {
        self.tx.roll_back().await;
        drop(self.beginning);
    }
}

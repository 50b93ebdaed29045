//! The servers' own views of their connections: who waits for whom, and who is gone.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use sqlx::{MySqlConnection, PgConnection};
use tokio::sync::Mutex;

use super::{
    LIMIT,
    answer::{Answer, run_mysql, run_postgres},
    within,
};

/// The time between two queries of a view.
const LOOK: Duration = Duration::from_millis(2);

/// What the server says about who waits for whom. Cheap to clone.
#[derive(Clone)]
pub struct View(Option<Arc<Observer>>);

enum Observer {
    Postgres(Mutex<PgConnection>),
    InnoDb { connection: Mutex<MySqlConnection>, mariadb: bool, refreshed: Refreshed },
}

/// When this process last made a server refresh its copy of the lock waits.
pub(crate) type Refreshed = &'static Mutex<Option<Instant>>;

/// The sessions of this database, and the sessions that hold the record locks they wait for: `pid`,
/// `application_name`, `waits_for`.
///
/// The name is that of the user, without the prefix that tells test runs apart. MySQL: the lock on
/// a record that a transaction has written is created only by the first session that waits for it,
/// and shows the thread of that session. So the writer's thread is taken from its table locks.
const MYSQL_SESSIONS: &str = "(
    SELECT t.PROCESSLIST_ID AS pid, SUBSTRING(t.PROCESSLIST_USER, 12) AS application_name,
           t.PROCESSLIST_COMMAND AS command, t.PROCESSLIST_STATE AS state,
           t.PROCESSLIST_INFO AS info,
           (SELECT GROUP_CONCAT(DISTINCT b.PROCESSLIST_ID SEPARATOR ' ')
              FROM performance_schema.data_lock_waits w
              JOIN performance_schema.data_locks l
                ON l.ENGINE_TRANSACTION_ID = w.BLOCKING_ENGINE_TRANSACTION_ID
               AND l.LOCK_TYPE = 'TABLE'
              JOIN performance_schema.threads b ON b.THREAD_ID = l.THREAD_ID
             WHERE w.REQUESTING_THREAD_ID = t.THREAD_ID) AS waits_for
      FROM performance_schema.threads t
     WHERE t.PROCESSLIST_DB = DATABASE() AND t.PROCESSLIST_ID <> CONNECTION_ID()) s";
/// Every transaction that has not written yet has the ID 0, so a waiter is matched by its lock too.
/// Readers of triggers are left out, for the reason given at [`processes`].
const MARIADB_SESSIONS: &str = "(
    SELECT p.ID AS pid, SUBSTRING(p.USER, 12) AS application_name, p.COMMAND AS command,
           p.STATE AS state, p.INFO AS info, w.waits_for
      FROM information_schema.PROCESSLIST p
      LEFT JOIN (
           SELECT r.trx_mysql_thread_id AS id,
                  GROUP_CONCAT(DISTINCT b.trx_mysql_thread_id SEPARATOR ' ') AS waits_for
             FROM information_schema.INNODB_LOCK_WAITS w
             JOIN information_schema.INNODB_TRX r ON r.trx_id = w.requesting_trx_id
              AND r.trx_requested_lock_id = w.requested_lock_id
             JOIN information_schema.INNODB_TRX b ON b.trx_id = w.blocking_trx_id
            GROUP BY r.trx_mysql_thread_id) w ON w.id = p.ID
     WHERE p.DB = DATABASE() AND p.ID <> CONNECTION_ID()
       AND COALESCE(p.INFO, '') NOT LIKE '%information_schema.TRIGGERS%') s";

/// The connections of a server: `ID`, `USER`, `DB`, `STATE`. Not from MySQL's PROCESSLIST: reading
/// it fails while any session runs a statement that is not valid UTF-8.
///
/// While MariaDB reads a trigger for the catalog, it lists the connection in that trigger's
/// database. So `DB` is NULL during such a query. Otherwise the clean-up of one test could end a
/// connection of another.
pub fn processes(mariadb: bool) -> &'static str {
    if mariadb {
        "(SELECT ID, USER, IF(INFO LIKE '%information_schema.TRIGGERS%', NULL, DB) AS DB, STATE
            FROM information_schema.PROCESSLIST) processes"
    } else {
        "(SELECT PROCESSLIST_ID AS ID, PROCESSLIST_USER AS USER, PROCESSLIST_DB AS DB,
                 PROCESSLIST_STATE AS STATE
            FROM performance_schema.threads WHERE PROCESSLIST_ID IS NOT NULL) processes"
    }
}

/// One backend as `pg_stat_activity` and `pg_blocking_pids` show it.
#[derive(Clone, Debug)]
pub(super) struct Backend {
    pub(super) pid: i32,
    pub(super) waits_for: Vec<i32>,
}

impl View {
    pub(crate) fn postgres(connection: PgConnection) -> Self {
        Self(Some(Arc::new(Observer::Postgres(Mutex::new(connection)))))
    }

    pub(crate) fn innodb(connection: MySqlConnection, mariadb: bool, refreshed: Refreshed) -> Self {
        Self(Some(Arc::new(Observer::InnoDb {
            connection: Mutex::new(connection),
            mariadb,
            refreshed,
        })))
    }

    pub(crate) fn none() -> Self {
        Self(None)
    }

    /// Has this database a view of locks?
    pub fn is_there(&self) -> bool {
        self.0.is_some()
    }

    fn observer(&self) -> &Observer {
        self.0
            .as_deref()
            .expect("SQLite has no view of locks: a statement that would wait is refused as busy")
    }

    pub(crate) async fn run(&self, sql: &str) -> Answer {
        match self.observer() {
            Observer::Postgres(connection) => {
                run_postgres(&mut *connection.lock().await, sql).await
            }
            Observer::InnoDb { connection, .. } => {
                run_mysql(&mut *connection.lock().await, sql).await
            }
        }
    }

    /// Queries transactions or lock waits. MariaDB refreshes its copy of them only when nobody has
    /// read it for a tenth of a second: if all tests read whenever they like, it is never
    /// refreshed. So they take turns, across processes, and one refresh serves every test that was
    /// waiting for its turn.
    pub async fn run_in_turn(&self, sql: &str) -> Answer {
        let Observer::InnoDb { mariadb: true, refreshed, .. } = self.observer() else {
            return self.run(sql).await;
        };
        let called = Instant::now();
        self.run("SELECT GET_LOCK('a look at InnoDB', 60)").await?;
        if refreshed.lock().await.is_none_or(|refreshed| refreshed <= called) {
            tokio::time::sleep(Duration::from_millis(110)).await;
            let now = Instant::now();
            self.run("SELECT count(*) FROM information_schema.INNODB_LOCK_WAITS").await?;
            *refreshed.lock().await = Some(now);
        }
        let answer = self.run(sql).await;
        self.run("SELECT RELEASE_LOCK('a look at InnoDB')").await?;
        answer
    }

    /// The subquery for MySQL's or MariaDB's sessions in this database; `None` on PostgreSQL.
    fn innodb_sessions(&self) -> Option<&'static str> {
        match self.observer() {
            Observer::Postgres(_) => None,
            Observer::InnoDb { mariadb: true, .. } => Some(MARIADB_SESSIONS),
            Observer::InnoDb { mariadb: false, .. } => Some(MYSQL_SESSIONS),
        }
    }

    /// The backends in this database that wait for a heavyweight lock (row locks are among them);
    /// InnoDB: for a record lock.
    async fn waiting(&self, filter: &str) -> Vec<Backend> {
        let sql = match self.innodb_sessions() {
            // Not by `wait_event_type`: it is not `Lock` for the moment in which a waiting backend
            // looks for a deadlock.
            None => format!(
                "SELECT pid, array_to_string(pg_blocking_pids(pid), ' ') FROM pg_stat_activity
                  WHERE datname = current_database() AND ({filter})
                    AND cardinality(pg_blocking_pids(pid)) > 0"
            ),
            Some(sessions) => {
                format!(
                    "SELECT pid, waits_for FROM {sessions} \
                     WHERE waits_for IS NOT NULL AND ({filter})"
                )
            }
        };
        let done = self
            .run_in_turn(&sql)
            .await
            .unwrap_or_else(|refused| panic!("the view of locks: {refused}"));
        let backends = done.values.iter().map(|row| Backend {
            pid: row[0].as_deref().and_then(|pid| pid.parse().ok()).expect("a pid"),
            waits_for: row[1]
                .as_deref()
                .unwrap_or_default()
                .split(' ')
                .filter_map(|pid| pid.parse().ok())
                .collect(),
        });
        // The wait may end between the two columns: a waiter without a blocker proves nothing.
        backends.filter(|backend| !backend.waits_for.is_empty()).collect()
    }

    /// Does this backend wait for a lock now?
    pub async fn is_blocked(&self, pid: i32) -> bool {
        !self.waiting(&format!("pid = {pid}")).await.is_empty()
    }

    /// Waits until this backend waits for a lock; returns whom it waits for.
    pub async fn blocked(&self, pid: i32) -> Vec<i32> {
        self.until_blocked(&format!("backend {pid}"), &format!("pid = {pid}"), || None)
            .await
            .waits_for
    }

    /// Waits until a connection of this name waits for a lock; returns its pid.
    pub async fn blocked_as(&self, who: &str) -> i32 {
        self.until_blocked(who, &by_name(who), || None).await.pid
    }

    /// `over` returns the reason when the wait can no longer happen.
    pub(super) async fn until_blocked(
        &self,
        who: &str,
        filter: &str,
        mut over: impl FnMut() -> Option<String>,
    ) -> Backend {
        let look = async {
            loop {
                if let Some(backend) = self.waiting(filter).await.into_iter().next() {
                    return Ok(backend);
                }
                if let Some(why) = over() {
                    return Err(why);
                }
                tokio::time::sleep(LOOK).await;
            }
        };
        match tokio::time::timeout(LIMIT, look).await {
            Ok(Ok(backend)) => backend,
            Ok(Err(why)) => {
                panic!("{who} should wait for a lock, but {why}\n{}", self.describe().await)
            }
            Err(_) => panic!(
                "{who} should wait for a lock; after {LIMIT:?} it does not\n{}",
                self.describe().await
            ),
        }
    }

    /// True if a chain of waits leads from one of these backends to `to`.
    pub(super) async fn leads_to(&self, from: &[i32], to: i32) -> bool {
        if from.contains(&to) {
            return true;
        }
        let waiting = self.waiting("true").await;
        let mut seen = from.to_vec();
        let mut at = 0;
        while let Some(&pid) = seen.get(at) {
            for next in waiting
                .iter()
                .filter(|backend| backend.pid == pid)
                .flat_map(|backend| &backend.waits_for)
            {
                if !seen.contains(next) {
                    seen.push(*next);
                }
            }
            at += 1;
        }
        seen.contains(&to)
    }

    /// The pids of the connections of this name.
    pub async fn pids(&self, who: &str) -> Vec<i32> {
        let sql = match self.observer() {
            Observer::Postgres(_) => {
                format!(
                    "SELECT pid FROM pg_stat_activity WHERE datname = current_database() AND {}",
                    by_name(who)
                )
            }
            // Without the lock waits, which MariaDB refreshes only now and then.
            Observer::InnoDb { mariadb, .. } => format!(
                "SELECT pid
                   FROM (SELECT ID AS pid, SUBSTRING(USER, 12) AS application_name
                           FROM {} WHERE DB = DATABASE()) s
                  WHERE {}",
                processes(*mariadb),
                by_name(who)
            ),
        };
        let done = self
            .run(&sql)
            .await
            .unwrap_or_else(|refused| panic!("the view of sessions: {refused}"));
        done.values.iter().filter_map(|row| row[0].as_deref()?.parse().ok()).collect()
    }

    /// MySQL, MariaDB: waits until a session in this database waits for a user lock (`GET_LOCK`).
    /// The servers do not say which session it is if it waits in a trigger.
    pub async fn at_user_lock(&self) {
        let Observer::InnoDb { mariadb, .. } = self.observer() else {
            panic!("PostgreSQL's advisory locks are in the view of locks: `blocked_as`")
        };
        let waits = format!(
            "SELECT count(*) FROM {} WHERE DB = DATABASE() AND STATE = 'User lock'",
            processes(*mariadb)
        );
        let look = async {
            while self
                .run(&waits)
                .await
                .unwrap_or_else(|refused| panic!("the view of sessions: {refused}"))
                .int()
                == 0
            {
                tokio::time::sleep(LOOK).await;
            }
        };
        if tokio::time::timeout(LIMIT, look).await.is_err() {
            panic!(
                "somebody should wait for a user lock; after {LIMIT:?} nobody does\n{}",
                self.describe().await
            );
        }
    }

    /// Ends a backend as an operator would. When this returns, the backend and its locks are gone.
    /// True if there was such a backend.
    pub async fn terminate(&self, pid: i32) -> bool {
        let (was_there, left) = match self.observer() {
            Observer::Postgres(_) => {
                let answer = self.run(&format!("SELECT pg_terminate_backend({pid})")).await;
                let was_there = answer.is_ok_and(|done| done.text().as_deref() == Some("t"));
                (was_there, format!("SELECT count(*) FROM pg_stat_activity WHERE pid = {pid}"))
            }
            Observer::InnoDb { mariadb, .. } => {
                let was_there = self.run(&format!("KILL {pid}")).await.is_ok();
                (
                    was_there,
                    format!("SELECT count(*) FROM {} WHERE ID = {pid}", processes(*mariadb)),
                )
            }
        };
        // A backend that was told to end may still finish its statement.
        let ended = async {
            while self
                .run(&left)
                .await
                .unwrap_or_else(|refused| panic!("the view of sessions: {refused}"))
                .int()
                > 0
            {
                tokio::time::sleep(LOOK).await;
            }
        };
        within(&format!("backend {pid} ends"), ended).await;
        was_there
    }

    /// Everything the server knows about the sessions of this database, for a message.
    pub async fn describe(&self) -> String {
        if !self.is_there() {
            return String::new();
        }
        let postgres = r"SELECT application_name, pid, state, wait_event_type, wait_event,
                                pg_blocking_pids(pid),
                                left(regexp_replace(query, '\s+', ' ', 'g'), 160)
                           FROM pg_stat_activity
                          WHERE datname = current_database() AND pid <> pg_backend_pid()
                          ORDER BY pid";
        let sql = match self.innodb_sessions() {
            None => postgres.to_owned(),
            Some(sessions) => format!(
                "SELECT application_name, pid, command, state, COALESCE(waits_for, ''),
                        LEFT(COALESCE(info, ''), 160)
                   FROM {sessions} ORDER BY pid"
            ),
        };
        match tokio::time::timeout(LIMIT, self.run(&sql)).await {
            Ok(Ok(done)) => {
                let line = |row: &Vec<Option<String>>| {
                    row.iter()
                        .map(|value| value.as_deref().unwrap_or("-"))
                        .collect::<Vec<_>>()
                        .join(" | ")
                };
                done.values.iter().map(line).collect::<Vec<_>>().join("\n")
            }
            other => format!("(the server does not say: {other:?})"),
        }
    }
}

pub(crate) fn by_name(who: &str) -> String {
    format!("application_name = '{}'", who.replace('\'', "''"))
}

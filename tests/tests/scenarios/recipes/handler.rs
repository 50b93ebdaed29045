//! A request handler whose write commits when the test decides.

use fence_tests::{servers::TestDb, stepper::Session};

#[must_use = "nothing is written until `commit`"]
pub enum Handler {
    BeforeWrite(String),
    BeforeCommit(Session),
}

impl Handler {
    /// For a job that reads the table. On SQLite, any open write would block the job.
    pub async fn beside_reader<D: TestDb>(db: &D, write: String) -> Self {
        if D::NAME == "sqlite" {
            return Self::BeforeWrite(write);
        }
        let mut session = db.session("handler").await;
        session.ok(format!("BEGIN; {write}")).await;
        Self::BeforeCommit(session)
    }

    /// For a job that updates a range of rows. On InnoDB, an open INSERT can block that too.
    pub async fn beside_updater<D: TestDb>(db: &D, write: String) -> Self {
        if D::NAME == "mysql" {
            return Self::BeforeWrite(write);
        }
        Self::beside_reader(db, write).await
    }

    pub async fn commit(self, db: &impl TestDb) {
        match self {
            Self::BeforeWrite(write) => db.sql(write).await,
            Self::BeforeCommit(mut session) => session.ok("COMMIT").await,
        };
    }
}

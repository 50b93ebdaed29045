//! A job's error reaches the operator with its root cause, and an alarm names what ends it.

use std::{error::Error as StdError, fmt, io, time::Duration};

use fence_runtime::{Error, FenceCtx, FencedJob, Work, fenced_job};
use fence_tests::{
    jobs::job,
    log,
    servers::{TestDb, sqlite},
};
use sqlx::Sqlite;

use crate::support::{PASSWORD, fence};

/// Like an enum of thiserror with `#[from]`, it does not display its source.
#[derive(Debug)]
struct Failed(String, Box<dyn StdError + Send + Sync>);

impl fmt::Display for Failed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl StdError for Failed {
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        Some(&*self.1)
    }
}

fn refused(text: &str) -> Failed {
    let request = format!("no response from https://app:{PASSWORD}@bank/");
    Failed(text.into(), Failed(request, io::Error::other("Connection refused").into()).into())
}

type Ctx = FenceCtx<Sqlite>;

#[fenced_job(lease = "{lease}")]
async fn typed(_: &Ctx, lease: String, text: String) -> Result<(), Failed> {
    Err(refused(&text))
}

#[fenced_job(lease = "{lease}")]
async fn boxed(_: &Ctx, lease: String) -> Result<(), Box<dyn StdError + Send + Sync>> {
    Err(refused("no payout").into())
}

struct Bank;

impl Bank {
    #[fenced_job(lease = "{lease}")]
    async fn pay(&self, _: &Ctx, lease: String) -> anyhow::Result<()> {
        Err(refused("no payout").into())
    }
}

#[tokio::test]
async fn the_log_the_status_and_the_history_have_the_root_cause() {
    log::capture();
    let db = sqlite().await;
    let builder = db.builder(db.pool().clone()).history(Duration::from_hours(1));
    let replica = builder.build().await.unwrap();
    let leases = ["typed", "boxed", "method", "long"].map(|it| log::lease(it).replace(' ', ":"));
    let [a, b, c, long] = leases.clone();
    replica.run(typed(a, "no payout".into())).await.unwrap_err();
    replica.run(boxed(b).boxed()).await.unwrap_err();
    replica.run(Bank.pay(c)).await.unwrap_err();
    replica.run(typed(long, "no payout ".repeat(5000))).await.unwrap_err();
    replica.released().await;

    let causes = ": no response from https://app:***@bank/: Connection refused";
    for lease in &leases {
        let lines = log::about(lease);
        let logged = lines.iter().find_map(|line| line.field("error")).unwrap();
        assert!(logged.starts_with("no payout") && logged.ends_with(causes), "{logged}");
        assert_eq!(logged.matches("refused").count(), 1);
        fence(db.url(), &format!("status {lease}"), 0).has(&[causes]);
        fence(db.url(), &format!("history {lease}"), 0).has(&["Connection refused"]);
    }
}

#[tokio::test]
async fn the_alarm_of_a_repaired_clash_names_the_command_that_ends_it() {
    let db = sqlite().await;
    let work = Work::every(Duration::from_hours(24), Duration::ZERO).name("clean");
    let clean = || job("files", |_| Box::pin(async { Ok::<_, Error>(()) })).work(work.clone());
    db.fence().await.scheduler().job(clean).job(clean).run_due().await.unwrap();
    db.fence().await.scheduler().job(clean).run_due().await.unwrap();

    let retire = "`fence retire files --job 'clean (listed twice)' -m REASON`";
    fence(db.url(), "status --check", 1).has(&[retire]);
    let mut command = crate::support::command(db.url(), "retire files -m fixed --yes --job");
    assert!(command.arg("clean (listed twice)").output().unwrap().status.success());
    fence(db.url(), "status --check", 0);
}

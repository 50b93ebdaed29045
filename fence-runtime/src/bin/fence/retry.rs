//! `retry`.

use fence_runtime::admin::{
    AwaitedWork, Obstacle, Retried, Selector, UnfinishedQuery, UnfinishedSummary, WorkAction,
};
use jiff::tz::TimeZone;
use serde_json::json;

use crate::{
    action_args::{RetryArgs, Selection, WorkSelection},
    actions::WHO_STARTS,
    advice::advise,
    bulk::{PREVIEW, preview, select},
    database::AnyAdmin,
    exit::{Exit, Result},
    output::{Report, log, units},
    prompt::{Progress, confirm},
    unfinished::{self, advice, narrow},
    wait::wait,
};

struct Retry<'a> {
    admin: &'a AnyAdmin,
    args: &'a RetryArgs,
    zone: &'a TimeZone,
    /// What `fence unfinished` lists with the same filters.
    listed: Selector,
    /// With a lease and a key, also that unit if it is waiting, dismissed or cancelled.
    named: Selector,
    /// Also failing work.
    all: Selector,
}

/// The work that the operator has agreed to retry.
struct Confirmed {
    summary: UnfinishedSummary,
    /// The lines of its preview.
    shown: Vec<String>,
}

pub(crate) async fn run(admin: &AnyAdmin, args: &RetryArgs, zone: &TimeZone) -> Result<Report> {
    let WorkSelection { selection, filter, .. } = &args.work;
    let listed = narrow(admin, select(admin, selection).await?, filter, zone).await?;
    let mut named = listed.clone();
    if named_key(args).is_some() {
        named = named.with_dismissed();
    }
    let all = named.clone().with_failing();
    let retry = Retry { admin, args, zone, listed, named, all };
    let confirmed = match retry.confirm().await? {
        Ok(confirmed) => confirmed,
        Err(dry_run) => return Ok(dry_run),
    };
    let mut awaited = None;
    if args.wait {
        awaited = Some(admin.failing_work(&retry.all).await?);
    }
    let retried = retry.request(&confirmed.summary).await?;
    let mut lines = vec![headline(&confirmed, &retried, named_key(args))];
    lines.extend(advice(&retried.obstacles).filter(|line| !confirmed.shown.contains(line)));
    if let Some(awaited) = awaited {
        lines.iter().for_each(|line| log(line));
        return retry.await_result(&confirmed, &retried, awaited).await;
    }
    let paused = retried.obstacles.get(&Obstacle::Paused).copied().unwrap_or(0);
    if stored(&retried) > paused {
        lines.push(format!("{WHO_STARTS} `fence jobs` shows how many are pending."));
        // Failing work would explain why its job is overdue.
        if confirmed.summary.failing == 0 {
            retry.warn_if_late().await;
        }
    }
    let mut json = json!(retried);
    let has_changed = retried.requested + retried.allowed > 0;
    json["result"] = json!(if has_changed { "requested" } else { "unchanged" });
    Ok(Report::new(lines, json))
}

/// The option `--key`, if the command has a lease too.
fn named_key(args: &RetryArgs) -> Option<&str> {
    args.work.filter.key.as_deref().filter(|_| args.work.selection.lease.is_some())
}

fn stored(retried: &Retried) -> u64 {
    retried.requested + retried.already_pending
}

fn headline(confirmed: &Confirmed, retried: &Retried, key: Option<&str>) -> String {
    if confirmed.summary.total == 0 {
        return "Nothing changed: no selected work is unfinished or failing.".to_owned();
    }
    if let Some(key) = key.filter(|_| retried.allowed > 0) {
        return format!("The service's next `run` can start {key}.");
    }
    let mut line = match retried.requested {
        0 => "Nothing changed: no retry was requested".to_owned(),
        requested => format!("Requested a retry of {}", units(requested)),
    };
    if retried.already_pending > 0 {
        line += &format!("; {} had one", retried.already_pending);
    }
    if retried.already_due > 0 {
        line += &format!("; {} already running or due", retried.already_due);
    }
    line + "."
}

impl Retry<'_> {
    /// Shows the work, and asks the operator. The inner error is the report of a dry run.
    async fn confirm(&self) -> Result<std::result::Result<Confirmed, Report>> {
        let Self { admin, args, zone, .. } = *self;
        // More work may be listed while the operator reads. New failures need no confirmation,
        // because a scheduler would retry those anyway.
        loop {
            let (summary, shown) = match preview(admin, &self.all, &args.work, zone).await? {
                Ok(previewed) => previewed,
                Err(report) => return Ok(Err(report)),
            };
            let UnfinishedSummary { total, failing, .. } = summary;
            if total > 0 {
                self.note_other_names(failing > 0).await?;
            }
            if named_key(args).is_some() && self.count(&self.listed).await? < total - failing {
                log("note: that work is waiting, dismissed or cancelled. Committed steps are \
                     skipped");
            }
            let confirmed = Confirmed { summary, shown };
            if total == 0 || args.work.selection.yes {
                return Ok(Ok(confirmed));
            }
            confirm(&format!("This retries {}.", units(total))).await?;
            if self.count(&self.named).await? <= total - failing {
                return Ok(Ok(confirmed));
            }
            log("warning: more work has become unfinished meanwhile");
        }
    }

    async fn request(
        &self,
        &UnfinishedSummary { total, now, .. }: &UnfinishedSummary,
    ) -> Result<Retried> {
        let Selection { lease, reason, yes, .. } = &self.args.work.selection;
        if total == 0 {
            advise(self.admin, WorkAction::Retry, &self.all, lease.as_deref()).await;
            return Ok(Retried::default());
        }
        let reason = reason.as_deref().unwrap_or("");
        let mut progress = Progress::new("requesting", total);
        // Other work may have taken the place of some that the operator has confirmed.
        let is_bulk = !yes && named_key(self.args).is_none();
        let confirmed = if is_bulk { self.all.clone().as_of(now) } else { self.all.clone() };
        Ok(self.admin.retry(&confirmed, reason, |done| progress.set(done)).await?)
    }

    async fn await_result(
        &self,
        confirmed: &Confirmed,
        retried: &Retried,
        mut awaited: AwaitedWork,
    ) -> Result<Report> {
        let Self { admin, args, zone, .. } = *self;
        let total = stored(retried) + retried.already_due;
        let pending = wait(admin, &self.all, &mut awaited, total, args.timeout).await?;
        let failing = awaited.left();
        let selector = if failing > 0 { &self.all } else { &self.named };
        let (mut report, left) = unfinished::list(admin, selector, PREVIEW, zone).await?;
        let unfinished = left.total - left.failing;
        if report.lines == confirmed.shown {
            let unchanged = format!("Still unfinished: {}.", units(unfinished));
            report.lines = Vec::from_iter((unfinished > 0).then_some(unchanged));
        } else if unfinished > pending && stored(retried) > 0 && named_key(args).is_none() {
            let note = "Any work that became unfinished during the wait was not retried. If an \
                        error is from before your fix, repeat this command.";
            report.lines.push(note.to_owned());
        }
        let repeated = Vec::from_iter(advice(&retried.obstacles));
        report.lines.retain(|line| !repeated.contains(line));
        if pending > 0 {
            report.lines.push(format!("Retries that are still pending: {pending}."));
        }
        if failing > 0 {
            report.lines.push(format!(
                "Failing work that is not done: {}. `fence status` shows why. If an error is from \
                 an outage or from before your fix, repeat this command.",
                units(failing)
            ));
        }
        let mut is_left = unfinished + failing > 0;
        // Work that was only waiting is not listed, also while it runs or if no scheduler has it.
        if let Some(key) = named_key(args).filter(|_| confirmed.summary.total > 0 && !is_left) {
            is_left = !admin.open_work(&self.listed.clone().key(key)).await?.is_empty();
            report.lines.extend(is_left.then(|| format!("{key} is not done yet.")));
        }
        if !is_left {
            self.note_other_failures().await;
        }
        let mut json = json!(retried);
        json["result"] = json!(if is_left { "unfinished" } else { "succeeded" });
        json["unfinished"] = json!(unfinished);
        json["failing"] = json!(failing);
        json["pending"] = json!(pending);
        json["errors"] = json!(left.errors);
        Ok(Report::new(report.lines, json).exit_if(is_left, Exit::CheckFailed))
    }

    async fn count(&self, selector: &Selector) -> Result<u64> {
        Ok(self.admin.unfinished(&UnfinishedQuery::from(selector.clone()).limit(1)).await?.total)
    }

    /// `--job` also selects by a former name, but the job runs under its latest one.
    async fn note_other_names(&self, has_failing: bool) -> Result<()> {
        let Selection { lease, job, .. } = &self.args.work.selection;
        let Some(given) = job else { return Ok(()) };
        for it in self.admin.jobs(&self.all).await?.jobs {
            // Dismissed work, which needs a lease, is not counted as unfinished.
            let has_work =
                it.unfinished > 0 || lease.is_some() || (has_failing && it.open_work > 0);
            if let Some(job) = it.job.filter(|job| has_work && job != given) {
                log(&format!("note: the job that will run is {job}, which has replaced {given}"));
            }
        }
        Ok(())
    }

    async fn warn_if_late(&self) {
        let page = self.admin.jobs(&self.all).await;
        if page.is_ok_and(|page| page.jobs.iter().any(|job| job.late > 0)) {
            log("warning: the job is overdue; check that a replica is running");
        }
    }

    /// Keeps a success from reading as an all-clear.
    async fn note_other_failures(&self) {
        let page = self.admin.jobs(&self.all).await;
        if page.is_ok_and(|page| page.jobs.iter().any(|job| job.failing + job.overdue > 0)) {
            log("note: work that was not selected is failing or overdue: see `fence jobs`");
        }
    }
}

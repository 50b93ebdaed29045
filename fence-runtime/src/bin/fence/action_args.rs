//! The commands that change something, and their options. The doc comments are the help text.

use std::time::Duration;

use clap::{ArgGroup, Args, Subcommand};

use crate::{args::WorkFilter, help::help_text, time::parse_duration};

#[derive(Subcommand)]
pub(crate) enum JobAction {
    /// Run unfinished or failing work; what is done is never repeated
    #[command(after_long_help = help_text!("retry", "filters"))]
    Retry(RetryArgs),
    /// Close unfinished work without running it
    #[command(after_long_help = help_text!("dismiss", "filters"))]
    Dismiss {
        #[command(flatten)]
        work: WorkSelection,
        /// One work key of the lease, or a unique prefix of it
        #[arg(value_name = "KEY", conflicts_with_all = ["key", "at", "prefix"])]
        work_key: Option<String>,
        /// How late the retry of this once work must be; needs a KEY
        #[arg(long, default_value = "5m", value_parser = parse_duration, value_name = "DURATION")]
        #[arg(requires = "work_key")]
        grace: Duration,
    },
    /// Stop waiting or running work for good; later periods still run
    #[command(after_long_help = help_text!("cancel", "filters"))]
    Cancel(CancelArgs),
    /// Stop a job, a lease's jobs, or all; running ones stop at their next step
    #[command(after_long_help = help_text!("pause"))]
    Pause {
        #[command(flatten)]
        target: PauseArgs,
        /// Accept a job name that the database does not know
        #[arg(long, requires = "job")]
        force: bool,
    },
    /// End a pause
    #[command(after_long_help = help_text!("pause"))]
    Resume(PauseArgs),
    /// Stop reporting a job that was removed, or given-up work of a lease
    #[command(after_long_help = help_text!("retire"))]
    Retire(Selection),
}

#[derive(Subcommand)]
pub(crate) enum Action {
    /// Run a scheduled job now
    #[command(after_long_help = help_text!("trigger"))]
    Trigger(JobTarget),
    /// Run a past occurrence again, even if it succeeded
    #[command(after_long_help = help_text!("rerun"))]
    Rerun {
        #[command(flatten)]
        job: JobTarget,
        /// A work key from `fence history`, or a unique prefix such as 2027-03-02
        key: String,
        /// Delete its step records first, so that committed steps run again; also takes once work
        #[arg(long)]
        afresh: bool,
    },
    /// Take a lease from its holder
    #[command(after_long_help = help_text!("revoke"))]
    Revoke(RevokeArgs),
    /// Revoke leases and raise their fencing tokens, after a restore or a lossy failover
    #[command(after_long_help = help_text!("raise_floor"))]
    RaiseFloor(RaiseFloorArgs),
}

#[derive(Args)]
pub(crate) struct Target {
    /// The full lease name
    pub(crate) lease: String,
    /// Why; it appears in the history
    #[arg(long, short = 'm')]
    pub(crate) reason: String,
    /// Do not ask for confirmation
    #[arg(long, short)]
    pub(crate) yes: bool,
}

#[derive(Args)]
pub(crate) struct JobTarget {
    #[command(flatten)]
    pub(crate) target: Target,
    /// The job, if the lease has several
    #[arg(long)]
    pub(crate) job: Option<String>,
}

#[derive(Args)]
pub(crate) struct RevokeArgs {
    #[command(flatten)]
    pub(crate) target: Target,
    /// How long to wait for the holder's open transactions
    #[arg(long, default_value = "30s", value_parser = parse_duration, value_name = "DURATION")]
    pub(crate) wait: Duration,
}

#[derive(Args)]
#[command(override_usage = "fence raise-floor [OPTIONS] -m <REASON> <LEASE> <FLOOR>\n       \
    fence raise-floor [OPTIONS] -m <REASON> <--all|--job <JOB>|--prefix <PREFIX>> <FLOOR>")]
pub(crate) struct RaiseFloorArgs {
    // One list, because clap misreads an optional positional argument that an option follows.
    /// The full name of one lease, unless options select leases; then the highest token that your
    /// rows and external systems have seen
    #[arg(required = true, value_name = "[LEASE] FLOOR")]
    pub(crate) operands: Vec<String>,
    /// Every lease
    #[arg(long, conflicts_with_all = ["job", "prefix"])]
    pub(crate) all: bool,
    /// Leases with a schedule or unfinished work of this job
    #[arg(long)]
    pub(crate) job: Option<String>,
    /// Lease names that begin with this text
    #[arg(long)]
    pub(crate) prefix: Option<String>,
    /// Create the lease if the restore has lost it
    #[arg(long, conflicts_with_all = ["all", "job", "prefix"])]
    pub(crate) create: bool,
    /// Why; it appears in the history
    #[arg(long, short = 'm')]
    pub(crate) reason: String,
    /// Do not ask for confirmation
    #[arg(long, short)]
    pub(crate) yes: bool,
    /// How long to wait for each holder's open transactions
    #[arg(long, default_value = "30s", value_parser = parse_duration, value_name = "DURATION")]
    pub(crate) wait: Duration,
}

#[derive(Args)]
#[command(group = ArgGroup::new("subject").required(true).args(["lease", "job", "all"]))]
pub(crate) struct PauseArgs {
    /// The full name of one lease
    pub(crate) lease: Option<String>,
    /// This job on all leases, including future ones
    #[arg(long)]
    pub(crate) job: Option<String>,
    /// Every job
    #[arg(long)]
    pub(crate) all: bool,
    /// Why; it appears in the history
    #[arg(long, short = 'm')]
    pub(crate) reason: String,
    /// Accepted for scripts; this command never asks
    #[arg(long, short, hide = true)]
    yes: bool,
}

#[derive(Args)]
#[command(group = ArgGroup::new("subject").required(true).multiple(true))]
pub(crate) struct Selection {
    /// The full name of one lease
    #[arg(group = "subject")]
    pub(crate) lease: Option<String>,
    /// Only this job
    #[arg(long, group = "subject")]
    pub(crate) job: Option<String>,
    /// Only lease names that begin with this text
    #[arg(long, group = "subject", conflicts_with = "lease")]
    pub(crate) prefix: Option<String>,
    /// Why; it appears in the history
    #[arg(long, short = 'm', required_unless_present = "dry_run")]
    pub(crate) reason: Option<String>,
    /// Do not ask for confirmation
    #[arg(long, short)]
    pub(crate) yes: bool,
    /// Only show what is selected
    #[arg(long)]
    pub(crate) dry_run: bool,
}

#[derive(Args)]
pub(crate) struct WorkSelection {
    #[command(flatten)]
    pub(crate) selection: Selection,
    /// The work of every job
    #[arg(long, group = "subject", conflicts_with_all = ["lease", "job", "prefix"])]
    all: bool,
    #[command(flatten)]
    pub(crate) filter: WorkFilter,
}

#[derive(Args)]
pub(crate) struct RetryArgs {
    #[command(flatten)]
    pub(crate) work: WorkSelection,
    /// Wait for the retries, and exit with 1 unless all selected work is done
    #[arg(long)]
    pub(crate) wait: bool,
    /// Stop waiting when no scheduler has worked on them for this long
    #[arg(long, default_value = "5m", value_parser = parse_duration, value_name = "DURATION")]
    #[arg(requires = "wait")]
    pub(crate) timeout: Duration,
}

#[derive(Args)]
pub(crate) struct CancelArgs {
    #[command(flatten)]
    pub(crate) work: WorkSelection,
    /// One work key of the lease, or a unique prefix of a period's key
    #[arg(value_name = "KEY", conflicts_with_all = ["key", "at", "prefix"])]
    pub(crate) work_key: Option<String>,
    /// How long to wait for open transactions of the work
    #[arg(long, default_value = "30s", value_parser = parse_duration, value_name = "DURATION")]
    pub(crate) wait: Duration,
    /// Accept once work that the database does not know; needs its LEASE, KEY and --job
    #[arg(long, requires_all = ["work_key", "job"], conflicts_with = "dry_run")]
    pub(crate) force: bool,
}

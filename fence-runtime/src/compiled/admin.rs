//! The compiled functions behind [`Admin`] and the operator's methods of [`Fence`].

use std::{sync::Arc, time::Duration};

use crate::{
    admin::{
        Admin, Cancellation, Counts, Diagnosis, HistoryPage, HistoryQuery, JobsPage, LeaseReport,
        LeaseStatus, OpenWork, PastOccurrence, PendingRetries, RecentPeriods, Request, Retried,
        Revocation, Selector, StatusPage, StatusQuery, UnfinishedPage, UnfinishedQuery,
        UnfinishedSummary, WorkAction, doctor,
    },
    backend::Tables,
    connection::pool::Connections,
    error::Error,
    fence::{Fence, builder::FenceBuilder, startup},
    model::lease::LeaseName,
};

compile_once! {
    trait AdminFunctions;

    fn locate(builder: FenceBuilder<DB>) -> Result<(Arc<Connections<DB>>, Tables), Error>
        = startup::locate;

    fn diagnose(builder: FenceBuilder<DB>) -> Result<Diagnosis, Error>
        = doctor::diagnose;

    fn admin_advice(admin: &'a Admin<DB>, action: WorkAction, selector: &'a Selector)
        -> Result<Vec<String>, Error>
        = Admin::advice_inner;

    fn admin_cancel(
        admin: &'a Admin<DB>,
        selector: &'a Selector,
        wait: Duration,
        reason: &'a str,
    ) -> Result<Vec<Cancellation>, Error>
        = Admin::cancel_inner;

    fn admin_cancel_unknown_work(
        admin: &'a Admin<DB>,
        lease: &'a LeaseName,
        job: &'a str,
        work_key: &'a str,
        wait: Duration,
        reason: &'a str,
    ) -> Result<Vec<Cancellation>, Error>
        = Admin::cancel_unknown_work_inner;

    fn admin_cancel_work(
        admin: &'a Admin<DB>,
        work: &'a [OpenWork],
        wait: Duration,
        reason: &'a str,
    ) -> Result<Vec<Cancellation>, Error>
        = Admin::cancel_work_inner;

    #[cfg(feature = "migrate")]
    fn admin_check_rollback(admin: &'a Admin<DB>) -> Result<(), Error>
        = Admin::check_rollback_inner;

    #[cfg(feature = "testing")]
    fn admin_compare_phases(admin: &'a Admin<DB>) -> Result<Vec<Result<String, String>>, Error>
        = Admin::compare_phases_inner;

    fn admin_dismiss_conflicts(admin: &'a Admin<DB>, selector: &'a Selector, reason: &'a str)
        -> Result<u64, Error>
        = Admin::dismiss_conflicts_inner;

    fn admin_close(admin: &'a Admin<DB>) -> ()
        = Admin::close_inner;

    fn admin_counts(admin: &'a Admin<DB>, query: &'a StatusQuery) -> Result<Counts, Error>
        = Admin::counts_inner;

    fn admin_create_with_floor(
        admin: &'a Admin<DB>,
        lease: &'a LeaseName,
        floor: i64,
        wait: Duration,
        reason: &'a str,
    ) -> Result<Revocation, Error>
        = Admin::create_with_floor_inner;

    fn admin_dismiss(
        admin: &'a Admin<DB>,
        lease: &'a LeaseName,
        job: Option<&'a str>,
        work_key: Option<&'a str>,
        reason: &'a str,
    ) -> Result<u64, Error>
        = Admin::dismiss_inner;

    fn admin_dismiss_selected(
        admin: &'a Admin<DB>,
        selector: &'a Selector,
        reason: &'a str,
        progress: &'a mut (dyn FnMut(u64) + Send),
    ) -> Result<u64, Error>
        = Admin::dismiss_selected_inner;

    #[cfg(feature = "migrate")]
    fn admin_force_rollback(admin: &'a Admin<DB>) -> Result<(), Error>
        = Admin::force_rollback_inner;

    fn admin_history(admin: &'a Admin<DB>, query: &'a HistoryQuery) -> Result<HistoryPage, Error>
        = Admin::history_inner;

    fn admin_import(
        admin: &'a Admin<DB>,
        progress: &'a mut (dyn FnMut(u64) + Send),
    ) -> Result<(), Error>
        = Admin::import_inner;

    fn admin_jobs(admin: &'a Admin<DB>, selector: &'a Selector) -> Result<JobsPage, Error>
        = Admin::jobs_inner;

    fn admin_knows_job(admin: &'a Admin<DB>, job: &'a str) -> Result<bool, Error>
        = Admin::knows_job_inner;

    fn admin_knows_work(admin: &'a Admin<DB>, selector: &'a Selector) -> Result<bool, Error>
        = Admin::knows_work_inner;

    fn admin_lease(admin: &'a Admin<DB>, lease: &'a LeaseName) -> Result<Option<LeaseReport>, Error>
        = Admin::lease_inner;

    fn admin_occurrence(
        admin: &'a Admin<DB>,
        lease: &'a LeaseName,
        job: Option<&'a str>,
        work_key: &'a str,
    ) -> Result<PastOccurrence, Error>
        = Admin::occurrence_inner;

    fn admin_open_work(admin: &'a Admin<DB>, selector: &'a Selector) -> Result<Vec<OpenWork>, Error>
        = Admin::open_work_inner;

    fn admin_pause(admin: &'a Admin<DB>, lease: &'a LeaseName, reason: &'a str) -> Result<(), Error>
        = Admin::pause_inner;

    fn admin_pause_all(admin: &'a Admin<DB>, reason: &'a str) -> Result<(), Error>
        = Admin::pause_all_inner;

    fn admin_pause_job(admin: &'a Admin<DB>, job: &'a str, reason: &'a str) -> Result<(), Error>
        = Admin::pause_job_inner;

    fn admin_pause_unknown_job(
        admin: &'a Admin<DB>,
        job: &'a str,
        reason: &'a str,
    ) -> Result<(), Error>
        = Admin::pause_unknown_job_inner;

    fn admin_pending_retries(
        admin: &'a Admin<DB>,
        selector: &'a Selector,
    ) -> Result<PendingRetries, Error>
        = Admin::pending_retries_inner;

    fn admin_raise_floor(
        admin: &'a Admin<DB>,
        lease: &'a LeaseName,
        floor: i64,
        wait: Duration,
        reason: &'a str,
    ) -> Result<Revocation, Error>
        = Admin::raise_floor_inner;

    fn admin_recent_periods(admin: &'a Admin<DB>, job: &'a str) -> Result<RecentPeriods, Error>
        = Admin::recent_periods_inner;

    fn admin_rerun(
        admin: &'a Admin<DB>,
        lease: &'a LeaseName,
        job: Option<&'a str>,
        work_key: &'a str,
        reason: &'a str,
    ) -> Result<Request, Error>
        = Admin::rerun_inner;

    fn admin_rerun_afresh(
        admin: &'a Admin<DB>,
        lease: &'a LeaseName,
        job: Option<&'a str>,
        work_key: &'a str,
        reason: &'a str,
    ) -> Result<Request, Error>
        = Admin::rerun_afresh_inner;

    fn admin_resume(
        admin: &'a Admin<DB>,
        lease: &'a LeaseName,
        reason: &'a str,
    ) -> Result<(), Error>
        = Admin::resume_inner;

    fn admin_resume_all(admin: &'a Admin<DB>, reason: &'a str) -> Result<bool, Error>
        = Admin::resume_all_inner;

    fn admin_resume_job(admin: &'a Admin<DB>, job: &'a str, reason: &'a str) -> Result<bool, Error>
        = Admin::resume_job_inner;

    fn admin_retire(
        admin: &'a Admin<DB>,
        lease: &'a LeaseName,
        job: Option<&'a str>,
        reason: &'a str,
    ) -> Result<(), Error>
        = Admin::retire_inner;

    fn admin_retire_selected(
        admin: &'a Admin<DB>,
        selector: &'a Selector,
        reason: &'a str,
        progress: &'a mut (dyn FnMut(u64) + Send),
    ) -> Result<u64, Error>
        = Admin::retire_selected_inner;

    fn admin_retry(
        admin: &'a Admin<DB>,
        selector: &'a Selector,
        reason: &'a str,
        progress: &'a mut (dyn FnMut(u64) + Send),
    ) -> Result<Retried, Error>
        = Admin::retry_inner;

    fn admin_revoke(
        admin: &'a Admin<DB>,
        lease: &'a LeaseName,
        wait: Duration,
        reason: &'a str,
    ) -> Result<Revocation, Error>
        = Admin::revoke_inner;

    #[cfg(feature = "migrate")]
    fn admin_rollback(admin: &'a Admin<DB>) -> Result<(), Error>
        = Admin::rollback_inner;

    #[cfg(feature = "migrate")]
    fn admin_rollback_losses(admin: &'a Admin<DB>) -> Result<Vec<String>, Error>
        = Admin::rollback_losses_inner;

    fn admin_select_unfinished(
        admin: &'a Admin<DB>,
        lease: &'a LeaseName,
        job: Option<&'a str>,
        work_key: Option<&'a str>,
    ) -> Result<Selector, Error>
        = Admin::select_unfinished_inner;

    fn admin_status(admin: &'a Admin<DB>, query: &'a StatusQuery) -> Result<StatusPage, Error>
        = Admin::status_inner;

    fn admin_trigger(
        admin: &'a Admin<DB>,
        lease: &'a LeaseName,
        job: Option<&'a str>,
        reason: &'a str,
    ) -> Result<Request, Error>
        = Admin::trigger_inner;

    fn admin_unfinished(
        admin: &'a Admin<DB>,
        query: &'a UnfinishedQuery,
    ) -> Result<UnfinishedPage, Error>
        = Admin::unfinished_inner;

    fn admin_unfinished_summary(
        admin: &'a Admin<DB>,
        selector: &'a Selector,
    ) -> Result<UnfinishedSummary, Error>
        = Admin::unfinished_summary_inner;

    fn fence_generation(fence: &'a Fence<DB>, lease: &'a LeaseName) -> Result<Option<i64>, Error>
        = Fence::generation_inner;

    fn fence_inspect(
        fence: &'a Fence<DB>,
        lease: &'a LeaseName,
    ) -> Result<Option<LeaseStatus>, Error>
        = Fence::inspect_inner;

    fn fence_leases(fence: &'a Fence<DB>) -> Result<Vec<LeaseStatus>, Error>
        = Fence::leases_inner;

    fn fence_pause(fence: &'a Fence<DB>, lease: &'a LeaseName, reason: &'a str) -> Result<(), Error>
        = Fence::pause_inner;

    fn fence_raise_floor(
        fence: &'a Fence<DB>,
        lease: &'a LeaseName,
        floor: i64,
        wait: Duration,
    ) -> Result<Revocation, Error>
        = Fence::raise_floor_inner;

    fn fence_reset_generation(
        fence: &'a Fence<DB>,
        lease: &'a LeaseName,
        from: i64,
        to: i64,
    ) -> Result<(), Error>
        = Fence::reset_generation_inner;

    fn fence_resume(fence: &'a Fence<DB>, lease: &'a LeaseName) -> Result<(), Error>
        = Fence::resume_inner;

    fn fence_revoke(
        fence: &'a Fence<DB>,
        lease: &'a LeaseName,
        wait: Duration,
    ) -> Result<Revocation, Error>
        = Fence::revoke_inner;

    #[cfg(feature = "testing")]
    fn make_due(fence: &'a Fence<DB>, lease: &'a LeaseName) -> Result<u64, Error>
        = crate::testing::stopping::make_due_inner;
}

//! `fenced_job_steps`: the records of steps, batches and effects.
//!
//! Before a run reads its records, it [marks](super::transitions::mark_steps) its work as required.
//! So every record belongs to work that is being tried, listed or dismissed.
#![cfg_attr(not(feature = "steps"), allow(dead_code))]

use std::sync::Arc;

use super::transitions;
use crate::{
    db::{Identity, Link, List, Row, StepRecord, Values, statements, values, values::SecretJson},
    work::{
        plan::rows::{WorkRow, new_version},
        run_work::RunWork,
        sql::Columns,
    },
};

statements! {
    with super::fragments;

    /// Takes the lock of a fenced transaction, so that a stale owner marks nothing.
    LOCK_HELD = "
        SELECT l.fence_token AS held FROM {leases} l{fence_index}
        WHERE l.lease_name = $lease AND l.fence_token = $token AND l.owner_token = $owner
            {fence_lock}";

    READ_MARK = "
        SELECT {w.*} FROM {work} w WHERE lease_name = $lease AND work_key = $key AND has_steps = 1
            AND (owner_token = $owner OR state = 'dismissed')";

    READ_STEPS = "
        SELECT step, ordinal, result, batches, last_cursor, finished FROM {steps}
        WHERE lease_name = $lease AND work_key = $key";

    READ_STEP_NAMES = "SELECT step FROM {steps} WHERE lease_name = $lease AND work_key = $key";

    READ_STEP = "
        SELECT step, ordinal, result, batches, last_cursor, finished, mark FROM {steps}
        WHERE lease_name = $lease AND work_key = $key AND step = $step";

    /// Fails if the step has a record.
    RECORD_STEP = "
        INSERT INTO {steps} (lease_name, work_key, step, ordinal, result, batches, last_cursor,
            finished, fence_token, mark, recorded_at)
        VALUES ($lease, $key, $step, $ordinal, $result, $batches, $cursor,
            $finished, $token, $mark, {now})";

    /// The operator has dismissed work without effects. With a committed step it is owed again.
    REOPEN_DISMISSED = "
        UPDATE {work} SET version = $new_version, state = 'running', owner_token = $owner,
            outcome = NULL
        WHERE lease_name = $lease AND work_key = $key AND state = 'dismissed'
            AND COALESCE(cause, '') <> 'cancelled'";

    /// Makes room for the next record, but only if the stored one is of the batch before.
    PASS_CURSOR = "
        DELETE FROM {steps}
        WHERE lease_name = $lease AND work_key = $key AND step = $step AND batches = $batches - 1";

    /// This and the next are for PostgreSQL at SERIALIZABLE. `PASS_CURSOR` would lock a page of the
    /// index there, so that batches of different leases conflict. A row's address needs no index.
    LOCATE_CURSOR = "
        SELECT ctid::text AS address FROM {steps}
        WHERE lease_name = $lease AND work_key = $key AND step = $step";

    PASS_LOCATED_CURSOR = "
        DELETE FROM {steps} WHERE ctid = $address::tid AND (lease_name = $lease AND work_key = $key
            AND step = $step AND batches = $batches - 1) IS TRUE";

    FORGET_STEPS = "DELETE FROM {steps} WHERE lease_name = $lease AND work_key = $key";

    /// A run that did not know of the records has completed their work. A rerun starts afresh.
    pub(super) FORGET_COMPLETED = "
        DELETE FROM {steps} WHERE lease_name = $lease AND work_key = $key AND fence_token <= (
            SELECT d.fence_token FROM {done} d WHERE d.lease_name = $lease AND d.work_key = $key)";
}

#[derive(Clone, Debug)]
pub(crate) struct Record {
    pub(crate) step: Arc<str>,
    pub(crate) ordinal: i64,
    /// The result or the cursor, as JSON.
    pub(crate) value: Arc<str>,
    /// How many batches have committed. `None` for other steps.
    pub(crate) batches: Option<i64>,
    pub(crate) is_finished: bool,
    /// The work was dismissed when this run read its records.
    pub(crate) reopens_work: bool,
    /// If this record makes the work's earlier failures stop counting: its backoff from now on.
    pub(crate) new_backoff: Option<i64>,
    /// The result of [`locate`] for the record of the batch before.
    pub(crate) replaces: Option<String>,
}

impl StepRecord for Record {
    fn write(&self, id: &Identity, tx_id: &str) -> List {
        let (result, cursor) = match self.batches {
            Some(_) => (None, Some(SecretJson(&self.value))),
            None => (Some(SecretJson(&self.value)), None),
        };
        let values = values!(
            ..of_work(id), step: self.step, ordinal: self.ordinal, result: result, cursor: cursor,
            batches: self.batches, finished: i64::from(self.is_finished), mark: tx_id,
            new_version: new_version(), address: self.replaces,
        );
        let pass = if self.replaces.is_some() { PASS_LOCATED_CURSOR } else { PASS_CURSOR };
        List::default()
            .and_if(self.reopens_work, &[REOPEN_DISMISSED], &values)
            .then(self.new_backoff.map(|backoff| progress(id, backoff)).unwrap_or_default())
            .and_if(self.batches > Some(1), &[pass], &values)
            .and(&[RECORD_STEP], &values)
    }

    fn take_updates(&mut self, id: &Identity) -> Option<List> {
        Some(progress(id, self.new_backoff.take()?))
    }

    fn find(&self, id: &Identity) -> List {
        List::of(&[READ_STEP], &values!(..of_work(id), step: self.step))
    }
}

impl Record {
    fn decode(row: &Row) -> sqlx::Result<Self> {
        let batches = row.opt_int("batches")?;
        Ok(Self {
            step: row.text("step")?.into(),
            ordinal: row.int("ordinal")?,
            value: row.text(if batches.is_some() { "last_cursor" } else { "result" })?.into(),
            batches,
            is_finished: row.int("finished")? != 0,
            reopens_work: false,
            new_backoff: None,
            replaces: None,
        })
    }
}

/// Makes the work's earlier failures stop counting.
fn progress(id: &Identity, backoff: i64) -> List {
    let values = values!(..of_work(id), new_version: new_version(), backoff: backoff);
    List::of(&[transitions::PROGRESS], &values)
}

fn of_work(id: &Identity) -> Values {
    values!(..id.values(), key: RunWork::of(id).work_key())
}

/// Marks the run's work and returns its row and its records, or `None` if the run has lost its
/// lease. It is safe to repeat.
pub(crate) async fn load(
    link: &mut Link<'_>,
    id: &Identity,
) -> sqlx::Result<Option<(WorkRow, Vec<Record>)>> {
    let values = of_work(id);
    let is_rerun = RunWork::of(id)
        .attempt
        .as_ref()
        .is_some_and(|it| it.row().completion_key != it.row().work_key);
    let list = List::of(&[LOCK_HELD], &values)
        .then(transitions::mark_steps(id))
        .and_if(is_rerun, &[FORGET_COMPLETED], &values)
        .and(&[READ_MARK, READ_STEPS], &values);
    let response = link.write(list.durable(true)).await?;
    let Some((row, _)) = response.row_with("w_state").zip(response.row_with("held")) else {
        return Ok(None);
    };
    let records = response.rows_with("step").map(Record::decode).collect::<sqlx::Result<_>>()?;
    Ok(Some((WorkRow::decode(row)?, records)))
}

pub(crate) async fn read(
    link: &mut Link<'_>,
    id: &Identity,
    step: &str,
) -> sqlx::Result<Option<Record>> {
    let list = List::of(&[READ_STEP], &values!(..of_work(id), step: step));
    link.read_primary(list).await?.row_with("step").map(Record::decode).transpose()
}

/// The address of a step's row on PostgreSQL.
pub(crate) async fn locate(
    link: &mut Link<'_>,
    id: &Identity,
    step: &str,
) -> sqlx::Result<Option<String>> {
    let list = List::of(&[LOCATE_CURSOR], &values!(..of_work(id), step: step));
    link.read_primary(list).await?.text("address")
}

/// The names of the recorded steps of the run's work.
pub(crate) async fn names(link: &mut Link<'_>, id: &Identity) -> sqlx::Result<Vec<Arc<str>>> {
    let response = link.read_primary(List::of(&[READ_STEP_NAMES], &of_work(id))).await?;
    response.rows_with("step").map(|row| row.text("step").map(Arc::from)).collect()
}

/// For the transaction that completes the run.
pub(crate) fn prune(id: &Identity) -> List {
    match RunWork::of(id).has_steps() {
        true => List::of(&[FORGET_STEPS], &of_work(id)),
        false => List::default(),
    }
}

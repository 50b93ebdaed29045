//! The rows of the tables of schedules and work. The migrations describe the columns, and
//! [`phase`](super::phase) decodes a work row.

use crate::base::{
    limits::PERIOD_RETENTION,
    model::{
        period::Times,
        schedule::Schedule,
        status_names::{RequestKind, UnfinishedCause},
    },
};

/// An enum that is stored as a word. A word from a later release is read as the first variant.
macro_rules! stored {
    ($name:ident { $($variant:ident = $word:literal),+ $(,)? }) => {
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
        pub(crate) enum $name {
            #[default]
            $($variant,)+
        }

        impl $name {
            pub(crate) fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $word,)+
                }
            }

            pub(crate) fn from_word(word: &str) -> Self {
                [$(Self::$variant),+].into_iter().find(|it| it.as_str() == word).unwrap_or_default()
            }
        }
    };
}

stored!(JobState {
    Active = "active",
    Left = "left",
    Retired = "retired",
    Rejected = "rejected",
    Damaged = "damaged",
});
stored!(WorkState {
    Waiting = "waiting",
    Running = "running",
    Unfinished = "unfinished",
    Dropped = "dropped",
    Dismissed = "dismissed",
});
stored!(WorkKind {
    Once = "once",
    Occurrence = "occurrence",
    Extra = "extra",
    Continuous = "continuous",
    Plain = "plain",
    Conflict = "conflict",
});
stored!(SpanKind { Gap = "gap", Assigned = "assigned", Missed = "missed", Early = "early" });

/// The `schedule` of a continuous job.
pub(crate) const CONTINUOUS: &str = "continuous";
/// The `delay` of a retired job that is only turned off. Any plan that revives it clears that.
pub(crate) const DISABLED: &str = "disabled";
/// The `version` of a row that is not stored yet.
pub(crate) const NEW: i64 = 0;

/// A random `version`, which is never [`NEW`].
pub(crate) fn new_version() -> i64 {
    (uuid::Uuid::new_v4().as_u64_pair().1 >> 1).cast_signed()
}

/// A row of `fenced_job_schedules`.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ScheduleRow {
    pub(crate) lease_name: String,
    pub(crate) schedule_id: i64,
    pub(crate) job: String,
    pub(crate) state: JobState,
    pub(crate) state_since: i64,
    pub(crate) error: Option<String>,
    /// Why a due occurrence has not started. The option `delay` is `start_delay`.
    pub(crate) delay: Option<String>,

    pub(crate) schedule: Option<String>,
    pub(crate) required: bool,
    /// Nothing reads it, but a new row needs a value.
    pub(crate) allows_extra_runs: bool,
    pub(crate) catch_up: i64,
    pub(crate) max_attempts: Option<i64>,
    pub(crate) starts_at: Option<i64>,
    /// From `fenced_job_delays`. It is 0 without the option, and if the query has not read it.
    pub(crate) start_delay: i64,
    pub(crate) has_max_runtime: bool,
    pub(crate) has_scheduler: bool,

    pub(crate) assigned_until: Option<i64>,
    pub(crate) last_key: Option<String>,
    pub(crate) ordinal: i64,
    pub(crate) next_due_at: Option<i64>,
    pub(crate) span_start: Option<i64>,
    pub(crate) span_first_due_at: Option<i64>,
    pub(crate) early_from: Option<i64>,
    pub(crate) skipped_key: Option<String>,

    pub(crate) registered_at: Option<i64>,
    pub(crate) due_after: Option<i64>,
    pub(crate) retired_at: Option<i64>,
    pub(crate) retired_name: Option<String>,
    pub(crate) resumed_at: Option<i64>,
    pub(crate) edited_at: Option<i64>,
    pub(crate) newer_schedule: Option<String>,

    pub(crate) succeeded_at: Option<i64>,
    pub(crate) on_track_at: i64,
    pub(crate) overdue_at: Option<i64>,
    pub(crate) version: i64,
    pub(crate) updated_at: i64,
}

/// A row of `fenced_job_names`.
#[derive(Clone, Debug, Default)]
pub(crate) struct NameRow {
    pub(crate) lease_name: String,
    pub(crate) job: String,
    pub(crate) schedule_id: i64,
    pub(crate) is_shared: bool,
    pub(crate) bound_at: i64,
}

/// A row of `fenced_job_spans`.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Span {
    pub(crate) lease_name: String,
    pub(crate) schedule_id: i64,
    pub(crate) kind: SpanKind,
    pub(crate) starts_at: i64,
    pub(crate) ends_at: i64,
    pub(crate) schedule: Option<String>,
    pub(crate) first_due_at: Option<i64>,
    pub(crate) last_key: Option<String>,
}

/// A row of `fenced_job_work`.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct WorkRow {
    pub(crate) lease_name: String,
    pub(crate) work_key: String,
    pub(crate) job: String,
    pub(crate) kind: WorkKind,
    pub(crate) schedule_id: Option<i64>,
    pub(crate) state: WorkState,
    pub(crate) cause: Option<UnfinishedCause>,
    pub(crate) required: bool,
    pub(crate) has_steps: bool,
    pub(crate) has_scheduler: bool,
    pub(crate) completion_key: String,
    pub(crate) retention: Option<i64>,

    pub(crate) schedule: Option<String>,
    pub(crate) period_start: Option<i64>,
    pub(crate) period_end: Option<i64>,
    pub(crate) first_due_at: Option<i64>,
    pub(crate) next_due_at: Option<i64>,
    pub(crate) previous_key: Option<String>,
    pub(crate) last_key: Option<String>,
    pub(crate) units: i64,
    pub(crate) ordinal: Option<i64>,

    pub(crate) attempts: i64,
    pub(crate) forgiven_attempts: i64,
    pub(crate) max_attempts: Option<i64>,
    pub(crate) backoff: Option<i64>,
    pub(crate) retry_at: Option<i64>,
    pub(crate) owner_token: Option<String>,
    pub(crate) started_at: Option<i64>,
    pub(crate) outcome: Option<String>,

    pub(crate) request_id: Option<String>,
    pub(crate) request_kind: Option<RequestKind>,
    pub(crate) request_reason: Option<String>,
    pub(crate) requested_at: Option<i64>,
    pub(crate) version: i64,
    pub(crate) updated_at: i64,
}

/// Whether a stored time leaves room to add and subtract others without overflow.
pub(crate) fn is_time(micros: i64) -> bool {
    micros.unsigned_abs() < 1 << 58
}

impl Span {
    pub(crate) fn is_valid(&self) -> bool {
        [self.starts_at, self.ends_at].into_iter().chain(self.first_due_at).all(is_time)
    }
}

impl ScheduleRow {
    /// A job that is registered now, and has no schedule yet.
    pub(crate) fn new(lease: &str, schedule_id: i64, job: &str, now: i64) -> Self {
        Self {
            lease_name: lease.to_owned(),
            schedule_id,
            job: job.to_owned(),
            state_since: now,
            registered_at: Some(now),
            on_track_at: now,
            updated_at: now,
            ..Self::default()
        }
    }

    /// `None` for a continuous job, and if this build cannot read the schedule.
    pub(crate) fn parsed(&self) -> Option<Schedule> {
        Schedule::parse(self.schedule.as_ref()?).ok()
    }

    pub(crate) fn is_continuous(&self) -> bool {
        self.schedule.as_deref() == Some(CONTINUOUS)
    }

    /// A replica has the job with `enabled = false`. It then also counts as retired.
    pub(crate) fn is_disabled(&self) -> bool {
        self.state == JobState::Retired && self.delay.as_deref() == Some(DISABLED)
    }

    /// No replica is expected to run the job.
    pub(crate) fn is_retired(&self) -> bool {
        matches!(self.state, JobState::Left | JobState::Retired)
    }

    pub(crate) fn set_state(&mut self, state: JobState, error: Option<String>, now: i64) {
        if self.state != state {
            (self.state, self.state_since) = (state, now);
        }
        self.error = error;
    }

    /// A span of this job.
    pub(crate) fn span(&self, kind: SpanKind, starts_at: i64, ends_at: i64) -> Span {
        let (lease_name, schedule_id) = (self.lease_name.clone(), self.schedule_id);
        Span { lease_name, schedule_id, kind, starts_at, ends_at, ..Span::default() }
    }

    /// A new row for work of this job that has no period.
    pub(crate) fn work(&self, kind: WorkKind, key: &str, now: i64) -> WorkRow {
        WorkRow {
            schedule_id: Some(self.schedule_id),
            has_scheduler: self.has_scheduler,
            retention: PERIOD_RETENTION.as_micros().try_into().ok(),
            ..WorkRow::new(&self.lease_name, &self.job, kind, key, now)
        }
    }

    /// A new row for an occurrence of this job.
    pub(crate) fn occurrence(&self, key: &str, times: Times, now: i64) -> WorkRow {
        let row = self.work(WorkKind::Occurrence, key, now);
        WorkRow {
            retention: row.retention.max(Some(2 * (times.next - times.at))),
            schedule: self.schedule.clone(),
            period_start: Some(times.previous),
            period_end: Some(times.at),
            first_due_at: Some(times.at),
            next_due_at: Some(times.next),
            last_key: Some(key.to_owned()),
            retry_at: Some(times.at),
            ..row
        }
    }
}

impl WorkRow {
    /// A unit of work that is due now.
    pub(crate) fn new(lease: &str, job: &str, kind: WorkKind, key: &str, now: i64) -> Self {
        Self {
            lease_name: lease.to_owned(),
            work_key: key.to_owned(),
            job: job.to_owned(),
            kind,
            completion_key: key.to_owned(),
            units: 1,
            retry_at: Some(now),
            updated_at: now,
            ..Self::default()
        }
    }

    /// The key of the row that counts the attempts of a job without work keys.
    pub(crate) fn plain_key(job: &str) -> String {
        format!("job/{job}")
    }

    /// The key that the job and its operators see.
    pub(crate) fn public_key(&self) -> Option<&str> {
        let has_key = !matches!(self.kind, WorkKind::Plain | WorkKind::Continuous);
        has_key.then_some(&self.work_key)
    }

    /// Its period. That of a range covers all its occurrences.
    pub(crate) fn times(&self) -> Option<Times> {
        Some(Times { previous: self.period_start?, at: self.period_end?, next: self.next_due_at? })
    }

    /// The attempts that count towards `max_attempts`.
    pub(crate) fn counted_attempts(&self) -> i64 {
        self.attempts.saturating_sub(self.forgiven_attempts).max(0)
    }

    pub(crate) fn is_exhausted(&self, max_attempts: Option<i64>) -> bool {
        max_attempts.is_some_and(|max| self.counted_attempts() >= max)
    }

    /// It is tried only because an operator has asked for that.
    pub(crate) fn is_only_requested(&self) -> bool {
        let is_outside_schedule = self.schedule_id.is_some() && self.ordinal.is_none();
        self.request_id.is_some() && (self.cause.is_some() || is_outside_schedule)
    }

    /// The state of this work once it is no longer tried.
    pub(crate) fn closed_state(&self) -> WorkState {
        if self.required { WorkState::Unfinished } else { WorkState::Dropped }
    }
}

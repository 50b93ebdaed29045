//! Why a lease was lost.

use std::{fmt, sync::Arc, time::Duration};

use crate::{
    base::{
        error::{Error, ErrorKind},
        limits::LONGEST_NOTE,
        model::run_end::outcome::SUPERSEDED,
        text::excerpt,
    },
    db::{Identity, LeaseRow},
};

/// Why a run has lost its lease before its job has ended.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Loss {
    /// Another run took over, or an operator revoked the lease.
    Superseded { token: i64, holder: String, by_newer_generation: bool },
    /// A newer generation is about to take over.
    Outdated,
    /// The database's clock passed the expiry before a renewal came.
    Expired,
    /// The row was deleted, or its token set back.
    RowGone,
    /// The job took longer than its `max_runtime`, and the lease is not renewed any more.
    Overrun(Duration),
    /// The same for its `progress_timeout`. `last` describes its last progress.
    Stalled { timeout: Duration, last: Arc<str> },
    /// A Citus worker may lack the run's latest commit, for this reason.
    Unapplied(Arc<str>),
    /// The job may be waiting for a server session that is gone.
    Silent,
    /// No renewal was confirmed in time: the lease may still be ours, but cannot be relied on. With
    /// the reason of the last failure.
    Unconfirmed(Option<Arc<str>>),
}

impl Loss {
    /// What the lease's row says about a run that a renewal or a guard did not find. `None`: the
    /// lease is held by this run.
    pub(crate) fn read(id: &Identity, row: Option<&LeaseRow>) -> Option<Self> {
        match row {
            None => Some(Self::RowGone),
            Some(row) if row.token < id.token.get() => Some(Self::RowGone),
            Some(row) if !row.is_of(id) => Some(Self::Superseded {
                token: row.token,
                holder: excerpt(&row.holder, LONGEST_NOTE),
                by_newer_generation: row.token - 1 == id.token.get()
                    && row.outcome.as_deref() == Some(SUPERSEDED),
            }),
            Some(row) if row.leased_until_us == 0 && row.outcome.as_deref() == Some(SUPERSEDED) => {
                Some(Self::Outdated)
            }
            Some(row) if row.remaining_us <= 0 => Some(Self::Expired),
            Some(_) => None,
        }
    }

    /// The database has reported the loss, as opposed to a local deadline.
    pub(crate) fn is_confirmed(&self) -> bool {
        matches!(self, Self::Superseded { .. } | Self::Outdated | Self::Expired | Self::RowGone)
    }

    /// A newer generation has replaced the run. The row shows that only until the next run ends.
    pub(crate) fn is_by_newer_generation(&self) -> bool {
        matches!(self, Self::Outdated | Self::Superseded { by_newer_generation: true, .. })
    }

    /// The same loss, once a newer generation is known to be recorded.
    pub(crate) fn by_newer_generation(self) -> Self {
        match self {
            Self::Superseded { token, holder, .. } if !holder.is_empty() => {
                Self::Superseded { token, holder, by_newer_generation: true }
            }
            _ => Self::Outdated,
        }
    }

    /// fence has ended the run, although the database would still accept its transactions.
    pub(crate) fn is_deliberate(&self) -> bool {
        matches!(self, Self::Overrun(_) | Self::Stalled { .. } | Self::Unapplied(_))
    }

    /// The lease's row may still name this run as its owner, so a release can store its outcome.
    pub(crate) fn keeps_row(&self) -> bool {
        !matches!(self, Self::Superseded { .. } | Self::Outdated | Self::RowGone)
    }

    /// The error of a run or a transaction. `consequence`: what the loss means for its writes.
    pub(crate) fn error(&self, id: &Identity, consequence: &str) -> Error {
        let error = id.error(ErrorKind::Lost, format!("lost: {self}{consequence}"));
        match self {
            Self::Superseded { token, .. } => error.superseded(*token),
            _ => error,
        }
    }
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Superseded { token, holder, .. } if holder.is_empty() => {
                write!(f, "superseded by fencing token {token} (revoked)")
            }
            Self::Superseded { token, holder, by_newer_generation: true } => write!(
                f,
                "superseded by a newer generation, with fencing token {token}, held by {holder:?}"
            ),
            Self::Superseded { token, holder, .. } => {
                write!(f, "superseded by fencing token {token}, held by {holder:?}")
            }
            Self::Outdated => f.write_str("superseded by a newer generation"),
            Self::Expired => f.write_str("it expired or was revoked"),
            Self::RowGone => f.write_str(
                "its row was deleted or its token set back; look for a restored or truncated \
                 table, or a failover that has lost commits",
            ),
            Self::Overrun(limit) => {
                write!(f, "the job took longer than its `max_runtime` of {limit:?}")
            }
            Self::Stalled { timeout, last } => write!(
                f,
                "the job showed no progress for its `progress_timeout` of {timeout:?}. Its last \
                 progress was {last}"
            ),
            Self::Unapplied(why) => write!(f, "the run stops after its commit, because {why}"),
            Self::Silent => f.write_str(
                "the server session behind `tx.connection()` has ended: the connection went \
                 silent, or the transaction exceeded its `idle_limit`",
            ),
            Self::Unconfirmed(why) => {
                f.write_str("no renewal was confirmed in time, so the lease cannot be relied on")?;
                why.as_ref().map_or(Ok(()), |why| write!(f, " (last attempt: {why})"))
            }
        }
    }
}

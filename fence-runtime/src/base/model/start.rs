//! The value of the option `starts`.

use std::time::{SystemTime, UNIX_EPOCH};

use fence_syntax::start::start_time;

use crate::base::{
    error::{Error, ErrorKind},
    model::{date_time, schedule::Schedule},
};

/// The start of the year 5000, in microseconds.
const TOO_LATE: i64 = 95_617_584_000_000_000;

#[doc = page!("api/StartTime")]
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a time for `starts`",
    note = "use a `SystemTime`, a text such as \"2027-03-01\", or an `Option` of either; convert \
            a time of chrono or time with `SystemTime::from`"
)]
pub trait StartTime {
    #[doc(hidden)]
    fn start(&self) -> Option<Start>;
}

/// It is validated together with the job's schedule.
#[derive(Clone, Debug)]
pub enum Start {
    At(SystemTime),
    Text(String),
}

impl Start {
    /// In microseconds since 1970. A text without an offset is in the schedule's zone.
    pub(super) fn resolve(&self, schedule: &Schedule) -> Result<i64, Error> {
        let invalid = |message: String| Error::new(ErrorKind::Config, message);
        let micros = match self {
            Self::At(time) => {
                time.duration_since(UNIX_EPOCH).ok().and_then(|it| it.as_micros().try_into().ok())
            }
            Self::Text(text) => {
                let (local, offset) = start_time(text).map_err(invalid)?;
                date_time::parse(&local).and_then(|local| match offset {
                    Some(offset) => Some((local - offset) * 1_000_000),
                    None => schedule.instant(local),
                })
            }
        };
        let out_of_range = || invalid("`starts` must be a time from 1970 to 4999".into());
        // 0 means that the option is not set.
        micros.filter(|micros| *micros < TOO_LATE).map(|it| it.max(1)).ok_or_else(out_of_range)
    }
}

impl StartTime for Start {
    fn start(&self) -> Option<Start> {
        Some(self.clone())
    }
}

impl StartTime for SystemTime {
    fn start(&self) -> Option<Start> {
        Some(Start::At(*self))
    }
}

impl StartTime for str {
    fn start(&self) -> Option<Start> {
        Some(Start::Text(self.to_owned()))
    }
}

impl StartTime for String {
    fn start(&self) -> Option<Start> {
        self.as_str().start()
    }
}

/// Needs the feature `cron`.
#[cfg(feature = "cron")]
impl StartTime for jiff::Timestamp {
    fn start(&self) -> Option<Start> {
        Some(Start::Text(self.to_string()))
    }
}

impl<T: StartTime> StartTime for Option<T> {
    fn start(&self) -> Option<Start> {
        self.as_ref()?.start()
    }
}

impl<T: StartTime + ?Sized> StartTime for &T {
    fn start(&self) -> Option<Start> {
        T::start(self)
    }
}

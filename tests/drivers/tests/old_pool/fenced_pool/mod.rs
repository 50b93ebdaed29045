//! The modules with a `path` are the tests of `ctx.fenced_pool()`. Here their `sqlx` is 0.8.

#[path = "../../../../tests/databases/fenced_pool/closing.rs"]
mod closing;
#[path = "../../../../tests/databases/fenced_pool/completions.rs"]
mod completions;
#[path = "../../../../tests/databases/fenced_pool/explored.rs"]
mod explored;
#[path = "../../../../tests/databases/fenced_pool/helpers.rs"]
mod helpers;
#[path = "../../../../tests/databases/fenced_pool/hooks.rs"]
mod hooks;
#[path = "../../../../tests/databases/fenced_pool/interruptions.rs"]
mod interruptions;
#[path = "../../../../tests/databases/fenced_pool/last_writes.rs"]
mod last_writes;
#[path = "../../../../tests/databases/fenced_pool/logins.rs"]
mod logins;
#[path = "../../../../tests/databases/fenced_pool/outages.rs"]
mod outages;
#[path = "../../../../tests/databases/fenced_pool/paused_clock.rs"]
mod paused_clock;
#[cfg(unix)]
#[path = "../../../../tests/databases/fenced_pool/processes.rs"]
mod processes;
#[path = "../../../../tests/databases/fenced_pool/service.rs"]
mod service;
#[allow(dead_code, reason = "other tests of sqlx 0.9 use the rest")]
#[path = "../../../../tests/databases/fenced_pool/support.rs"]
mod support;
#[path = "../../../../tests/databases/fenced_pool/tasks.rs"]
mod tasks;
#[path = "../../../../tests/databases/fenced_pool/verdicts.rs"]
mod verdicts;

mod refusals;
mod several;
mod version;

use {service::*, support::*, version::*};

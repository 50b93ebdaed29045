//! What `fence` promises, test by test, on every database: `lease::postgres::…`, `lease::sqlite::…`
//! (WAL), `lease::sqlite_rollback::…` (rollback journal).

mod context;
mod errors;
mod fan_out;
mod functions;
mod last_run;
mod lease;
mod operator;
mod overrun;
mod run;
mod savepoint;
mod stall;
mod templates;
mod terminal;
mod typed;

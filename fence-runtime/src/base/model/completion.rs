//! The record that a unit of work is done.

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Completion {
    pub(crate) key: String,
    pub(crate) token: i64,
    pub(crate) done_at: i64,
}

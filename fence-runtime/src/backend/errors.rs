//! What the errors of a database mean here.

/// Tells the errors of a database apart.
pub trait Errors {
    /// Another session has locked the row or file. The query can be retried on a new connection.
    fn is_contention(error: &sqlx::Error) -> bool;
    /// A statement did not get its lock within the time that fence gave it.
    fn is_lock_timeout(error: &sqlx::Error) -> bool {
        Self::is_contention(error)
    }
    /// A table does not exist.
    fn is_missing_table(error: &sqlx::Error) -> bool;
    /// The server has ended the connection, or is shutting down, and reports that in an error of
    /// its own.
    fn is_disconnect(_error: &sqlx::Error) -> bool {
        false
    }
    /// sqlx has rejected a query's number of bound values, but still expects its result. Every
    /// later statement on the connection would wait for that result forever.
    fn is_stuck_on_binds(_error: &sqlx::Error) -> bool {
        false
    }
    /// A pooler has refused the settings of a connection for jobs.
    fn is_of_pooler(_error: &sqlx::Error) -> bool {
        false
    }
    /// What to do about an error whose own text does not say it.
    fn advice(_error: &sqlx::Error) -> Option<&'static str> {
        None
    }
}

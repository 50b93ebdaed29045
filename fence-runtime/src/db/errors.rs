//! What the errors of a database mean here.

/// Tells the errors of a database apart.
pub trait Errors: Sync {
    /// Another session has locked the row or file. The query can be retried on a new connection.
    fn is_contention(&self, error: &sqlx::Error) -> bool;
    /// A statement did not get its lock within the time that fence gave it.
    fn is_lock_timeout(&self, error: &sqlx::Error) -> bool {
        self.is_contention(error)
    }
    /// A table does not exist.
    fn is_missing_table(&self, error: &sqlx::Error) -> bool;
    /// The server has ended the connection, or is shutting down, and reports that in an error of
    /// its own.
    fn is_disconnect(&self, _error: &sqlx::Error) -> bool {
        false
    }
    /// sqlx has rejected a query's number of bound values, but still expects its result. Every
    /// later statement on the connection would wait for that result forever.
    fn is_stuck_on_binds(&self, _error: &sqlx::Error) -> bool {
        false
    }
    /// A pooler has refused the settings of a connection for jobs.
    fn is_of_pooler(&self, _error: &sqlx::Error) -> bool {
        false
    }
    /// What to do about an error whose own text does not say it.
    fn advice(&self, _error: &sqlx::Error) -> Option<&'static str> {
        None
    }
}

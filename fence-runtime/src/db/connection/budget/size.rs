//! How many connections the jobs of a pool may use.

use super::Access;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Size {
    /// The connections for which all jobs queue.
    pub(crate) shared: usize,
    /// How many more there can be for jobs that hold one or are displaced, after a stall.
    pub(super) further: usize,
    /// Only reads get further connections. On SQLite, a further transaction would only wait for
    /// the file, with a shorter timeout.
    has_one_writer: bool,
    /// A full pooler refuses no connection. It makes renewals and the service's handlers wait.
    has_pooler: bool,
}

impl Size {
    pub(crate) const fn fixed(shared: usize) -> Self {
        Self { shared, further: 0, has_one_writer: false, has_pooler: false }
    }

    /// The default of a fence. It can reach the size of sqlx's default pool.
    pub(crate) const fn growing(has_one_writer: bool) -> Self {
        Self { shared: 4, further: 6, has_one_writer, has_pooler: false }
    }

    pub(crate) const fn behind_pooler(self) -> Self {
        Self { has_pooler: true, ..self }
    }

    /// Whether a job may use further connections only to do more of the same at once.
    pub(super) fn grows_for_fan_out(self, access: Access) -> bool {
        access == Access::Read && !self.has_pooler
    }

    pub(super) fn grows_for(self, access: Access) -> bool {
        access == Access::Read || !self.has_one_writer
    }

    pub(crate) const fn most(self) -> usize {
        self.shared + self.further
    }
}

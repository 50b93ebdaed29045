//! The race matrix: interleaving × isolation level × terminal write, driven step by step through
//! the real fence.
//!
//! *A* is the old owner (token 1), *B* the next one, *C* an unrelated transaction. SQL ends A's
//! term as if its TTL had passed; B takes over through a fence of its own. Whether a session waits
//! is read from the server's lock views, never guessed from time. Each cell shows one of two
//! things, or one after the other:
//!
//! * while A holds its guard, B's takeover is refused, and A may commit *before* it;
//! * once B's takeover is committed, nothing of A appears any more, whatever A still tries.
//!
//! Every cell ends in `After::nothing_of_a_lands`: A tries everything again, and the tables do not
//! change. `control` drives naive fences through the same interleavings, and they lose; its table
//! explains the names I1upd to I5.

#[cfg(feature = "servers")]
mod broken;
#[cfg(feature = "servers")]
mod innodb;
#[cfg(feature = "servers")]
mod postgres;
#[cfg(feature = "servers")]
mod server;
mod sqlite;
mod stage;

/// Makes the tests `<db>_<level>_<write>_<interleaving>`: one for every interleaving of the module,
/// isolation level and terminal write, which calls `interleaving(db, level, write)`. `in_turn`: one
/// test for each level, each with another write. `once`: one test for each level, where the kind of
/// the write does not matter.
macro_rules! race_matrix {
    ($db:ident = $type:ident on $levels:tt in $module:ident: $($interleaving:ident),+ $(,)?) => {
        $(race_matrix! { @each $db $type $levels $module $interleaving })+
    };
    (in_turn $($db:ident = $type:ident),+ in $module:ident $interleavings:tt) => {
        $(race_matrix! { @turns $db $type $module $interleavings })+
    };
    (@turns $db:ident $type:ident $module:ident [$($interleaving:ident),+ $(,)?]) => {
        $(
            race_matrix! { @cell $type ReadCommitted Update $module $interleaving
                [<$db _read_committed_update_ $interleaving>] }
            race_matrix! { @cell $type RepeatableRead Insert $module $interleaving
                [<$db _repeatable_read_insert_ $interleaving>] }
            race_matrix! { @cell $type Serializable Delete $module $interleaving
                [<$db _serializable_delete_ $interleaving>] }
        )+
    };
    (
        once $db:ident = $type:ident on $levels:tt
        in $module:ident: $($interleaving:ident),+ $(,)?
    ) => {
        $(race_matrix! { @once $db $type $levels $module $interleaving })+
    };
    (
        @each $db:ident $type:ident [$($name:ident $level:ident),+]
        $module:ident $interleaving:ident
    ) => {
        $(
            race_matrix! { @cell $type $level Update $module $interleaving
                [<$db _ $name _update_ $interleaving>] }
            race_matrix! { @cell $type $level Insert $module $interleaving
                [<$db _ $name _insert_ $interleaving>] }
            race_matrix! { @cell $type $level Delete $module $interleaving
                [<$db _ $name _delete_ $interleaving>] }
        )+
    };
    (
        @once $db:ident $type:ident [$($name:ident $level:ident),+]
        $module:ident $interleaving:ident
    ) => {
        $(race_matrix! { @cell $type $level Update $module $interleaving
            [<$db _ $name _ $interleaving>] })+
    };
    (
        @cell $type:ident $level:ident $write:ident
        $module:ident $interleaving:ident $($test:tt)+
    ) => {
        pastey::paste! {
            #[test]
            fn $($test)+() {
                fence_tests::servers::on(fence_tests::servers::$type::open, |db| {
                    let (level, write) = (fence_runtime::Isolation::$level, stage::Write::$write);
                    $module::$interleaving(db, level, write)
                });
            }
        }
    };
}

/// The interleavings for every server with row locks.
#[cfg(feature = "servers")]
macro_rules! server_matrix {
    ($($db:ident = $type:ident),+) => {
        $(race_matrix! {
            $db = $type
            on [read_committed ReadCommitted, repeatable_read RepeatableRead,
                serializable Serializable]
            in server:
            // A's write waits for the target row.
            waits_on_changed_target,
            waits_on_locked_target,
        })+
        race_matrix! { in_turn $($db = $type),+ in server [
            // A waits as in `waits_on_locked_target`.
            waits_on_target_of_the_next_owner,
            revoked_while_waiting_on_target,
            // The takeover comes between two steps of A.
            takeover_before_guard,
            takeover_between_guard_and_write,
            takeover_between_write_and_commit,
            renewed_between_write_and_commit,
            // An operator ends A's term.
            revoked_before_guard,
            revoked_between_guard_and_write,
            revoked_between_write_and_commit,
        ] }
    };
}

#[cfg(feature = "servers")]
server_matrix! { postgres = PostgresDb, mysql = MySqlDb, mariadb = MariaDb }

#[cfg(feature = "servers")]
race_matrix! { in_turn pgbouncer = PooledDb in server [
    waits_on_changed_target,
    waits_on_target_of_the_next_owner,
    takeover_before_guard,
    takeover_between_guard_and_write,
    takeover_between_write_and_commit,
    renewed_between_write_and_commit,
    revoked_between_write_and_commit,
] }

#[cfg(feature = "servers")]
race_matrix! {
    postgres = PostgresDb
    on [read_committed ReadCommitted, repeatable_read RepeatableRead,
        serializable Serializable]
    in postgres:
    waits_on_target_that_changes,
}

#[cfg(feature = "servers")]
race_matrix! { in_turn postgres = PostgresDb in postgres [
    takeover_while_guard_looks,
    // A's transaction has ended, but A goes on as if it were open.
    killed_between_write_and_commit,
    left_by_commit_between_guard_and_write,
    left_by_chain_between_guard_and_write,
] }

// More ways to end it. Each has a close relative above, which runs at every level.
#[cfg(feature = "servers")]
race_matrix! {
    once postgres = PostgresDb on [read_committed ReadCommitted] in postgres:
    killed_between_guard_and_write,
    left_by_rollback_between_guard_and_write,
    left_by_chain_between_write_and_commit,
}

#[cfg(feature = "servers")]
race_matrix! {
    once postgres = PostgresDb
    on [read_committed ReadCommitted, repeatable_read RepeatableRead,
        serializable Serializable]
    in postgres:
    guard_waits_past_expiry,
    guard_waits_behind_a_takeover_that_is_rolled_back,
    guard_beside_an_uncommitted_takeover,
    guard_beside_an_uncommitted_renewal,
    guard_looks_while_renewed,
}

/// The interleavings for InnoDB, on both servers.
#[cfg(feature = "servers")]
macro_rules! innodb_matrix {
    ($($db:ident = $type:ident),+) => {
        $(
            race_matrix! {
                $db = $type
                on [read_committed ReadCommitted, repeatable_read RepeatableRead,
                    serializable Serializable]
                in innodb:
                waits_on_target_that_changes,
            }
            race_matrix! { in_turn $db = $type in innodb [
                takeover_while_guard_looks,
                // A's transaction has ended, but A goes on as if it were open.
                killed_between_write_and_commit,
                left_by_commit_between_guard_and_write,
                left_by_chain_between_guard_and_write,
                left_by_deadlock_between_write_and_commit,
            ] }
            // More ways to end it. Each has a close relative above, which runs at every level.
            race_matrix! {
                once $db = $type on [read_committed ReadCommitted] in innodb:
                killed_between_guard_and_write,
                left_by_rollback_between_guard_and_write,
                left_by_start_between_guard_and_write,
                left_by_chain_between_write_and_commit,
                left_by_deadlock_between_guard_and_write,
            }
            race_matrix! {
                once $db = $type
                on [read_committed ReadCommitted, repeatable_read RepeatableRead,
                    serializable Serializable]
                in innodb:
                guard_waits_past_expiry,
                guard_waits_behind_a_takeover,
                guard_waits_behind_a_takeover_that_is_rolled_back,
                guard_beside_an_uncommitted_takeover,
                guard_beside_an_uncommitted_renewal,
                guard_looks_while_renewed,
                a_batch_is_renewed_under_its_guards,
            }
        )+
    };
}

#[cfg(feature = "servers")]
innodb_matrix! { mysql = MySqlDb, mariadb = MariaDb }

/// The fence of MySQL and MariaDB without one of its parts.
#[cfg(feature = "servers")]
macro_rules! broken_matrix {
    ($($db:ident = $type:ident),+) => {
        $(
            race_matrix! {
                once $db = $type
                on [broken_read_committed ReadCommitted]
                in broken:
                without_the_token,
                without_the_read_only_session,
                without_the_index,
            }
            // Not at SERIALIZABLE: there the server also locks what a transaction only reads.
            race_matrix! {
                once $db = $type
                on [broken_read_committed ReadCommitted, broken_repeatable_read RepeatableRead]
                in broken:
                without_the_lock,
            }
        )+
    };
}

#[cfg(feature = "servers")]
broken_matrix! { mysql = MySqlDb, mariadb = MariaDb }

/// The interleavings for SQLite, in both journal modes.
macro_rules! sqlite_matrix {
    ($db:ident = $type:ident) => {
        race_matrix! {
            $db = $type on [serializable Serializable] in sqlite:
            guard_waits_for_a_writer,
            guard_waits_for_a_writer_and_the_term_ends,
            takeover_before_guard,
            takeover_between_guard_and_write,
            takeover_between_write_and_commit,
            left_by_commit_between_guard_and_write,
            left_by_rollback_between_guard_and_write,
            left_by_rollback_and_begin_between_guard_and_write,
            left_by_a_statement_between_write_and_commit,
            revoked_before_guard,
            revoked_between_guard_and_write,
            revoked_between_write_and_commit,
        }
        race_matrix! { once $db = $type on [serializable Serializable] in sqlite: open_past_expiry }
    };
}

sqlite_matrix! { sqlite_wal = SqliteDb }
sqlite_matrix! { sqlite_rollback = SqliteRollbackDb }

// Readers delay a COMMIT only with a rollback journal, and not in WAL mode.
race_matrix! {
    sqlite_rollback = SqliteRollbackDb on [serializable Serializable] in sqlite:
    commit_waits_for_a_reader
}
race_matrix! {
    once sqlite_wal = SqliteDb on [serializable Serializable] in sqlite:
    takeover_after_a_snapshot
}

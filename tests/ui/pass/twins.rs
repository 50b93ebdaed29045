//! For every case of `fail` the same crate without its mistake.

#![allow(unused, clippy::all, reason = "the modules are there to compile")]

mod escape {
    #[path = "connection-closed.rs"]
    mod connection_closed;
    #[path = "context-behind-arc.rs"]
    mod context_behind_arc;
    #[path = "context-cloned.rs"]
    mod context_cloned;
    #[path = "context-in-a-static.rs"]
    mod context_in_a_static;
    #[path = "context-in-a-thread.rs"]
    mod context_in_a_thread;
    #[path = "context-in-a-thread-local.rs"]
    mod context_in_a_thread_local;
    #[path = "context-in-spawn-blocking.rs"]
    mod context_in_spawn_blocking;
    #[path = "context-returned.rs"]
    mod context_returned;
    #[path = "context-spawned.rs"]
    mod context_spawned;
    #[path = "context-stored.rs"]
    mod context_stored;
    #[path = "context-through-a-channel.rs"]
    mod context_through_a_channel;
    #[path = "fence-has-no-pool.rs"]
    mod fence_has_no_pool;
    #[path = "guard-out-of-its-closure.rs"]
    mod guard_out_of_its_closure;
    #[path = "read-kept.rs"]
    mod read_kept;
    #[path = "transaction-as-connection.rs"]
    mod transaction_as_connection;
    #[path = "transaction-kept.rs"]
    mod transaction_kept;
    #[path = "transaction-out-of-its-closure.rs"]
    mod transaction_out_of_its_closure;
    #[path = "transaction-out-of-its-step.rs"]
    mod transaction_out_of_its_step;
    #[path = "transaction-replaced.rs"]
    mod transaction_replaced;
    #[path = "transaction-returned.rs"]
    mod transaction_returned;
    #[path = "transaction-spawned.rs"]
    mod transaction_spawned;
    #[path = "transactions-swapped.rs"]
    mod transactions_swapped;
    #[path = "two-writes-at-once.rs"]
    mod two_writes_at_once;
}
mod executor {
    #[path = "closure-that-boxes.rs"]
    mod closure_that_boxes;
    #[path = "closure-that-is-not-async.rs"]
    mod closure_that_is_not_async;
    #[path = "context.rs"]
    mod context;
    #[path = "context-read.rs"]
    mod context_read;
    #[path = "transaction.rs"]
    mod transaction;
    #[path = "transaction-in-a-job.rs"]
    mod transaction_in_a_job;
}
mod fence {
    #[path = "another-database.rs"]
    mod another_database;
    #[path = "another-databases-job.rs"]
    mod another_databases_job;
    #[path = "another-databases-query.rs"]
    mod another_databases_query;
    #[path = "another-lease.rs"]
    mod another_lease;
    #[path = "another-leases-context.rs"]
    mod another_leases_context;
    #[path = "context-for-transaction.rs"]
    mod context_for_transaction;
    #[path = "raw-connection.rs"]
    mod raw_connection;
    #[path = "raw-transaction.rs"]
    mod raw_transaction;
    #[path = "read-for-transaction.rs"]
    mod read_for_transaction;
    #[path = "subtype.rs"]
    mod subtype;
    #[path = "typed-for-untyped.rs"]
    mod typed_for_untyped;
    #[path = "untyped-for-typed.rs"]
    mod untyped_for_typed;
}
mod finished {
    #[path = "commit-inside-transaction.rs"]
    mod commit_inside_transaction;
    #[path = "commit-twice.rs"]
    mod commit_twice;
    #[path = "connection-after-commit.rs"]
    mod connection_after_commit;
    #[path = "executor-after-commit.rs"]
    mod executor_after_commit;
    #[path = "read-after-close.rs"]
    mod read_after_close;
    #[path = "token-after-commit.rs"]
    mod token_after_commit;
    #[path = "use-after-commit.rs"]
    mod use_after_commit;
    #[path = "use-after-rollback.rs"]
    mod use_after_rollback;
}
mod forgotten {
    #[path = "await-of-a-write.rs"]
    mod await_of_a_write;
    #[path = "fetch-of-a-write.rs"]
    mod fetch_of_a_write;
}
mod handles {
    #[path = "acquire-bound.rs"]
    mod acquire_bound;
    #[path = "acquired-connection.rs"]
    mod acquired_connection;
    #[path = "all-wrapped.rs"]
    mod all_wrapped;
    #[path = "allow-scope.rs"]
    mod allow_scope;
    #[path = "beside-the-fenced-pool.rs"]
    mod beside_the_fenced_pool;
    #[path = "beside-unfenced.rs"]
    mod beside_unfenced;
    #[path = "connect-options.rs"]
    mod connect_options;
    #[path = "connection.rs"]
    mod connection;
    #[path = "connection-in-guard.rs"]
    mod connection_in_guard;
    #[path = "connection-in-mutex.rs"]
    mod connection_in_mutex;
    #[path = "connection-of-a-pool.rs"]
    mod connection_of_a_pool;
    #[path = "connection-of-another-database.rs"]
    mod connection_of_another_database;
    #[path = "connection-of-any-database.rs"]
    mod connection_of_any_database;
    #[path = "executor-bound.rs"]
    mod executor_bound;
    #[path = "executor-where.rs"]
    mod executor_where;
    #[path = "fenced-pool-in-a-closure.rs"]
    mod fenced_pool_in_a_closure;
    #[path = "function-writes.rs"]
    mod function_writes;
    #[path = "listener.rs"]
    mod listener;
    #[path = "lossy-calls.rs"]
    mod lossy_calls;
    #[path = "method-parameters.rs"]
    mod method_parameters;
    #[path = "method-writes.rs"]
    mod method_writes;
    #[path = "own-state.rs"]
    mod own_state;
    #[path = "pool.rs"]
    mod pool;
    #[path = "pool-alias.rs"]
    mod pool_alias;
    #[path = "pool-behind-a-bound.rs"]
    mod pool_behind_a_bound;
    #[path = "pool-behind-a-deref.rs"]
    mod pool_behind_a_deref;
    #[path = "pool-behind-a-where.rs"]
    mod pool_behind_a_where;
    #[path = "pool-behind-two-derefs.rs"]
    mod pool_behind_two_derefs;
    #[path = "pool-by-projection.rs"]
    mod pool_by_projection;
    #[path = "pool-from-a-channel.rs"]
    mod pool_from_a_channel;
    #[path = "pool-from-a-closure.rs"]
    mod pool_from_a_closure;
    #[path = "pool-from-a-function.rs"]
    mod pool_from_a_function;
    #[path = "pool-in-a-constraint.rs"]
    mod pool_in_a_constraint;
    #[path = "pool-in-a-step.rs"]
    mod pool_in_a_step;
    #[path = "pool-in-arc.rs"]
    mod pool_in_arc;
    #[path = "pool-in-lazy-lock.rs"]
    mod pool_in_lazy_lock;
    #[path = "pool-in-map.rs"]
    mod pool_in_map;
    #[path = "pool-in-option.rs"]
    mod pool_in_option;
    #[path = "pool-in-tuple.rs"]
    mod pool_in_tuple;
    #[path = "pool-in-vec.rs"]
    mod pool_in_vec;
    #[path = "pool-made-of-a-generic.rs"]
    mod pool_made_of_a_generic;
    #[path = "pool-of-any-database.rs"]
    mod pool_of_any_database;
    #[path = "pool-options.rs"]
    mod pool_options;
    #[path = "pool-renamed.rs"]
    mod pool_renamed;
    #[path = "readme.rs"]
    mod readme;
    #[path = "sea-orm.rs"]
    mod sea_orm_connections;
    #[path = "spellings-allowable.rs"]
    mod spellings_allowable;
    #[path = "spellings-errors.rs"]
    mod spellings_errors;
    #[path = "terminal-connection.rs"]
    mod terminal_connection;
    #[path = "terminal-executor.rs"]
    mod terminal_executor;
    #[path = "terminal-listener.rs"]
    mod terminal_listener;
    #[path = "terminal-pool.rs"]
    mod terminal_pool;
    #[path = "terminal-write-through-a-field.rs"]
    mod terminal_write_through_a_field;
    #[path = "transaction.rs"]
    mod transaction;
    #[path = "transaction-boxed.rs"]
    mod transaction_boxed;
    #[path = "transaction-of-a-field.rs"]
    mod transaction_of_a_field;
    #[path = "transaction-under-the-contexts-name.rs"]
    mod transaction_under_the_contexts_name;
    #[path = "write-that-is-read-from.rs"]
    mod write_that_is_read_from;
    #[path = "write-that-returns.rs"]
    mod write_that_returns;
    #[path = "write-through-a-field.rs"]
    mod write_through_a_field;
}
mod lease {
    #[path = "another-type.rs"]
    mod another_type;
    #[path = "field-of-self.rs"]
    mod field_of_self;
    #[path = "field-without-display.rs"]
    mod field_without_display;
    #[path = "name-in-a-constant.rs"]
    mod name_in_a_constant;
    #[path = "not-a-lease.rs"]
    mod not_a_lease;
    #[path = "pool-behind-a-generic.rs"]
    mod pool_behind_a_generic;
    #[path = "pool-in-a-field.rs"]
    mod pool_in_a_field;
    #[path = "pool-in-the-contexts-lease.rs"]
    mod pool_in_the_contexts_lease;
    #[path = "string-for-a-typed-context.rs"]
    mod string_for_a_typed_context;
    #[path = "type-for-an-untyped-context.rs"]
    mod type_for_an_untyped_context;
    #[path = "value-without-display.rs"]
    mod value_without_display;
}
mod options {
    #[path = "all-at-once.rs"]
    mod all_at_once;
    #[path = "crate-without-quotes.rs"]
    mod crate_without_quotes;
    #[path = "duration-as-number.rs"]
    mod duration_as_number;
    #[path = "duration-in-months.rs"]
    mod duration_in_months;
    #[path = "duration-without-unit.rs"]
    mod duration_without_unit;
    #[path = "every-of-another-type.rs"]
    mod every_of_another_type;
    #[path = "fenced-pool.rs"]
    mod fenced_pool;
    #[path = "generation.rs"]
    mod generation;
    #[path = "lease-that-can-fail.rs"]
    mod lease_that_can_fail;
    #[path = "missing.rs"]
    mod missing;
    #[path = "misspelled.rs"]
    mod misspelled;
    #[path = "name-by-a-macro.rs"]
    mod name_by_a_macro;
    #[path = "name-empty.rs"]
    mod name_empty;
    #[path = "name-with-white-space.rs"]
    mod name_with_white_space;
    #[path = "number.rs"]
    mod number;
    #[path = "offset-too-long.rs"]
    mod offset_too_long;
    #[path = "on-lost.rs"]
    mod on_lost;
    #[path = "once-of-no-parameter.rs"]
    mod once_of_no_parameter;
    #[path = "placeholder.rs"]
    mod placeholder;
    #[path = "placeholder-in-a-pattern.rs"]
    mod placeholder_in_a_pattern;
    #[path = "placeholders-side-by-side.rs"]
    mod placeholders_side_by_side;
    #[path = "renamed-from.rs"]
    mod renamed_from;
    #[path = "renew-too-seldom.rs"]
    mod renew_too_seldom;
    #[path = "renew-without-ttl.rs"]
    mod renew_without_ttl;
    #[path = "schedules.rs"]
    mod schedules;
    #[path = "self-type.rs"]
    mod self_type;
    #[path = "ttl-too-long.rs"]
    mod ttl_too_long;
    #[path = "twice.rs"]
    mod twice;
    #[path = "type-borrows.rs"]
    mod type_borrows;
    #[path = "type-enum.rs"]
    mod type_enum;
    #[path = "type-field.rs"]
    mod type_field;
    #[path = "type-misspelled.rs"]
    mod type_misspelled;
    #[path = "type-options-on-a-field.rs"]
    mod type_options_on_a_field;
    #[path = "type-renew-too-seldom.rs"]
    mod type_renew_too_seldom;
    #[path = "type-without-name.rs"]
    mod type_without_name;
    #[path = "unknown.rs"]
    mod unknown;
    #[path = "without-comma.rs"]
    mod without_comma;
    #[path = "without-key.rs"]
    mod without_key;
    #[path = "without-value.rs"]
    mod without_value;
}
mod outcome {
    #[path = "error-not-send.rs"]
    mod error_not_send;
    #[path = "error-without-display.rs"]
    mod error_without_display;
    #[path = "not-a-context.rs"]
    mod not_a_context;
    #[path = "not-a-result.rs"]
    mod not_a_result;
    #[path = "rows-without-the-feature.rs"]
    mod rows_without_the_feature;
    #[path = "terminal-from-a-read.rs"]
    mod terminal_from_a_read;
    #[path = "terminal-without-anything.rs"]
    mod terminal_without_anything;
    #[path = "terminal-without-fenced-tx.rs"]
    mod terminal_without_fenced_tx;
    #[path = "terminal-without-written.rs"]
    mod terminal_without_written;
}
mod privacy {
    #[path = "hand-made-context.rs"]
    mod hand_made_context;
    #[path = "hand-made-owner.rs"]
    mod hand_made_owner;
    #[path = "hand-made-proof.rs"]
    mod hand_made_proof;
    #[path = "hand-made-token.rs"]
    mod hand_made_token;
    #[path = "hand-made-transaction.rs"]
    mod hand_made_transaction;
    #[path = "token-from-a-number.rs"]
    mod token_from_a_number;
}
mod signature {
    #[path = "annotated-twice.rs"]
    mod annotated_twice;
    #[path = "const-unsafe-extern.rs"]
    mod const_unsafe_extern;
    #[path = "context-behind-two-references.rs"]
    mod context_behind_two_references;
    #[path = "context-by-value.rs"]
    mod context_by_value;
    #[path = "context-mutable.rs"]
    mod context_mutable;
    #[path = "context-unnamed.rs"]
    mod context_unnamed;
    #[path = "context-with-a-lifetime.rs"]
    mod context_with_a_lifetime;
    #[path = "method.rs"]
    mod method;
    #[path = "no-context.rs"]
    mod no_context;
    #[path = "not-a-function.rs"]
    mod not_a_function;
    #[path = "not-async.rs"]
    mod not_async;
    #[path = "pool-first.rs"]
    mod pool_first;
    #[path = "proof-of-another-write.rs"]
    mod proof_of_another_write;
    #[path = "returns-a-borrow.rs"]
    mod returns_a_borrow;
    #[path = "returns-nothing.rs"]
    mod returns_nothing;
    #[path = "returns-unnamed.rs"]
    mod returns_unnamed;
    #[path = "second-context.rs"]
    mod second_context;
    #[path = "second-context-by-an-alias.rs"]
    mod second_context_by_an_alias;
    #[path = "self-in-a-bound.rs"]
    mod self_in_a_bound;
    #[path = "terminal-by-value.rs"]
    mod terminal_by_value;
    #[path = "terminal-no-transaction.rs"]
    mod terminal_no_transaction;
    #[path = "terminal-not-async.rs"]
    mod terminal_not_async;
    #[path = "terminal-option.rs"]
    mod terminal_option;
    #[path = "terminal-pool-first.rs"]
    mod terminal_pool_first;
    #[path = "terminal-returns-nothing.rs"]
    mod terminal_returns_nothing;
    #[path = "terminal-returns-unnamed.rs"]
    mod terminal_returns_unnamed;
    #[path = "terminal-shared.rs"]
    mod terminal_shared;
}
mod testing {
    #[path = "another-lease.rs"]
    mod another_lease;
    #[path = "result-ignored.rs"]
    mod result_ignored;
    #[path = "transaction-escapes.rs"]
    mod transaction_escapes;
}
mod types {
    #[path = "another-sqlx.rs"]
    mod another_sqlx;
    #[path = "argument-not-send.rs"]
    mod argument_not_send;
    #[path = "borrowed-fan-out.rs"]
    mod borrowed_fan_out;
    #[path = "job-awaited.rs"]
    mod job_awaited;
    #[path = "job-called-with-a-context.rs"]
    mod job_called_with_a_context;
    #[path = "job-run-by-another.rs"]
    mod job_run_by_another;
    #[path = "lease-not-sync.rs"]
    mod lease_not_sync;
    #[path = "method-started.rs"]
    mod method_started;
    #[path = "nobody-calls-it.rs"]
    mod nobody_calls_it;
    #[path = "not-a-job.rs"]
    mod not_a_job;
    #[path = "not-send.rs"]
    mod not_send;
    #[path = "protection-without-lease.rs"]
    mod protection_without_lease;
    #[path = "run-twice.rs"]
    mod run_twice;
    #[path = "step-result-not-serializable.rs"]
    mod step_result_not_serializable;
}

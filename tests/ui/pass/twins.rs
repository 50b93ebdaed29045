//! For every case of `fail` the same crate without its mistake.

#![allow(unused, clippy::all, reason = "the modules are there to compile")]

/// The twins that `build.rs` generates from the corrections.
mod corrected {
    include!(concat!(env!("OUT_DIR"), "/corrected.rs"));
}

/// These twins have their own files, because they test much more than a correction would.
mod handles {
    #[path = "acquired-connection.rs"]
    mod acquired_connection;
    #[path = "allow-scope.rs"]
    mod allow_scope;
    #[path = "beside-unfenced.rs"]
    mod beside_unfenced;
    #[path = "sea-orm.rs"]
    mod sea_orm;
    #[path = "spellings-allowable.rs"]
    mod spellings_allowable;
    #[path = "spellings-errors.rs"]
    mod spellings_errors;
}

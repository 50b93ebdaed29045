//! Every one is named, at its own type, in one compiler run.

use std::{cell::RefCell, collections::BTreeMap, sync::Mutex};

use fence_runtime::{Backend, Error, FenceCtx, fenced_job};
use sqlx::{SqliteConnection, mysql::MySqlConnectOptions, sqlite::SqliteConnectOptions};

#[fenced_job(lease = "ui:all-wrapped")]
async fn job<DB: Backend>(
    ctx: &FenceCtx<DB>,
    cell: RefCell<[SqliteConnection; 2]>,
    map: BTreeMap<u64, Mutex<SqliteConnectOptions>>,
    list: Vec<MySqlConnectOptions>,
) -> Result<(), Error> {
    let _ = (cell, map, list);
    ctx.check().await.map(drop)
}

fn main() {}

// Correction:
//- use sqlx::{SqliteConnection, mysql::MySqlConnectOptions, sqlite::SqliteConnectOptions};

//-     cell: RefCell<[SqliteConnection; 2]>,
//-     map: BTreeMap<u64, Mutex<SqliteConnectOptions>>,
//-     list: Vec<MySqlConnectOptions>,
//+     cell: RefCell<[i64; 2]>,
//+     map: BTreeMap<u64, Mutex<i64>>,
//+     list: Vec<i64>,

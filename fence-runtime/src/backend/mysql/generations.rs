//! Generations on MySQL and MariaDB.

use sqlx::{FromRow, MySqlConnection, mysql::MySqlRow};

use super::{
    super::{
        GENERATIONS, Generations, Recorded, Tables,
        generations::{current, replaced, select, settle},
        run_outcome::SUPERSEDED,
    },
    My, bytes,
    errors::number_of,
    leases::expire,
    short,
};
use crate::model::lease::{LeaseName, OwnerToken};

const NO_SUCH_TABLE: u16 = 1146;

impl Generations for My {
    async fn record_generation(
        conn: &mut MySqlConnection,
        tables: &Tables,
        name: &LeaseName,
        generation: i64,
        replaces: Option<i64>,
    ) -> Result<Recorded, sqlx::Error> {
        let (n, replaced) = (bytes(name.as_str()), replaced(generation, replaces));
        // `pending` is assigned first, while `generation` still has its old value.
        let body = format!(
            "INSERT INTO {} (lease_name, generation, pending) VALUES ({n}, {generation}, TRUE) \
                ON DUPLICATE KEY UPDATE pending = IF(generation {replaced}, TRUE, pending), \
                generation = IF(generation {replaced}, {generation}, generation); \
             SET @fence_lease = NULL; SELECT lease_name INTO @fence_lease {} AND pending; {}; {}",
            tables.name(GENERATIONS),
            current(tables, &n, generation),
            expire(tables, "@fence_lease", SUPERSEDED),
            select(tables, &n, "0")
        );
        recorded(&short(conn, &body).await?)?.ok_or(sqlx::Error::RowNotFound)
    }

    async fn read_generation(
        conn: &mut MySqlConnection,
        tables: &Tables,
        name: &LeaseName,
    ) -> Result<Option<Recorded>, sqlx::Error> {
        recorded(&short(conn, &select(tables, &bytes(name.as_str()), "0")).await?)
    }

    async fn settle_generation(
        conn: &mut MySqlConnection,
        tables: &Tables,
        name: &LeaseName,
        generation: i64,
    ) -> Result<(), sqlx::Error> {
        short(conn, &settle(tables, &bytes(name.as_str()), generation)).await.map(drop)
    }

    fn is_missing_table(error: &sqlx::Error) -> bool {
        number_of(error) == Some(NO_SUCH_TABLE)
    }
}

fn recorded(rows: &[MySqlRow]) -> Result<Option<Recorded>, sqlx::Error> {
    rows.last().map(|row| <(_, _, _)>::from_row(row).map(Recorded::from)).transpose()
}

/// What a generation adds to an acquire.
#[derive(Default)]
pub(super) struct InAcquire {
    pub(super) lock: String,
    pub(super) if_current: &'static str,
    pub(super) settle: String,
}

/// `lease` is its name in SQL.
pub(super) fn in_acquire(
    tables: &Tables,
    lease: &str,
    owner: OwnerToken,
    generation: i64,
) -> InAcquire {
    InAcquire {
        lock: format!(
            "SET @fence_current = 0, @fence_ours = 0; SELECT 1 INTO @fence_current {} FOR UPDATE; ",
            current(tables, lease, generation)
        ),
        if_current: " AND @fence_current = 1",
        // Not a subquery, which could lock the lease's row.
        settle: format!(
            "SELECT 1 INTO @fence_ours FROM {} WHERE lease_name = {lease} AND owner_token = {}; \
             {} AND @fence_ours = 1; ",
            tables.leases(),
            bytes(&owner.to_string()),
            settle(tables, lease, generation)
        ),
    }
}

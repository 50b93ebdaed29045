//! Generations on PostgreSQL.

use sqlx::{FromRow, PgConnection, postgres::PgRow};

use super::{
    super::{
        GENERATIONS, Generations, Recorded, Tables,
        generations::{current, replaced, select, settle},
        run_outcome::SUPERSEDED,
    },
    Pg,
    errors::code_of,
    leases::{DURABLE, expire},
    name_of, short, text,
};
use crate::model::lease::{LeaseName, OwnerToken};

const NO_SUCH_TABLE: &str = "42P01";

impl Generations for Pg {
    async fn record_generation(
        conn: &mut PgConnection,
        tables: &Tables,
        name: &LeaseName,
        generation: i64,
        replaces: Option<i64>,
    ) -> Result<Recorded, sqlx::Error> {
        let n = name_of(name);
        // The upsert locks the row even if it changes nothing.
        let body = format!(
            "{DURABLE}; INSERT INTO {} AS g (lease_name, generation, pending) \
                VALUES ({n}, {generation}, TRUE) ON CONFLICT (lease_name) \
                DO UPDATE SET generation = {generation}, pending = TRUE WHERE g.generation {}; \
             {} AND EXISTS (SELECT {} AND pending); {}",
            tables.name(GENERATIONS),
            replaced(generation, replaces),
            expire(tables, &n, SUPERSEDED),
            current(tables, &n, generation),
            select(tables, &n, "'epoch'")
        );
        recorded(&short(conn, &body).await?)?.ok_or(sqlx::Error::RowNotFound)
    }

    async fn read_generation(
        conn: &mut PgConnection,
        tables: &Tables,
        name: &LeaseName,
    ) -> Result<Option<Recorded>, sqlx::Error> {
        recorded(&short(conn, &select(tables, &name_of(name), "'epoch'")).await?)
    }

    async fn settle_generation(
        conn: &mut PgConnection,
        tables: &Tables,
        name: &LeaseName,
        generation: i64,
    ) -> Result<(), sqlx::Error> {
        short(conn, &settle(tables, &name_of(name), generation)).await.map(drop)
    }

    fn is_missing_table(error: &sqlx::Error) -> bool {
        code_of(error).as_deref() == Some(NO_SUCH_TABLE)
    }
}

fn recorded(rows: &[PgRow]) -> Result<Option<Recorded>, sqlx::Error> {
    rows.last().map(|row| <(_, _, _)>::from_row(row).map(Recorded::from)).transpose()
}

/// What a generation adds to an acquire.
pub(super) struct InAcquire {
    /// Precedes the routine in FROM. Without a row from it, the routine is not called.
    pub(super) lock: String,
    /// The routine's first argument.
    pub(super) lease: String,
    pub(super) settle: String,
}

pub(super) fn in_acquire(
    tables: &Tables,
    name: &LeaseName,
    owner: OwnerToken,
    generation: Option<i64>,
) -> InAcquire {
    let Some(generation) = generation else {
        return InAcquire {
            lock: String::new(),
            lease: text(name.as_str()),
            settle: String::new(),
        };
    };
    let n = name_of(name);
    InAcquire {
        lock: format!(
            "(SELECT lease_name AS wanted {} FOR UPDATE) g, ",
            current(tables, &n, generation)
        ),
        lease: "g.wanted".to_owned(),
        settle: format!(
            "; {} AND EXISTS (SELECT FROM {} WHERE lease_name = {n} AND owner_token = '{owner}')",
            settle(tables, &n, generation),
            tables.leases()
        ),
    }
}

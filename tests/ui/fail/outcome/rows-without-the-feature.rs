//! A mapped query, as from `query!`, needs the feature `query-macros`.

async fn delete(tx: &mut fence_runtime::FencedTx<'_, sqlx::Sqlite>) {
    let query = sqlx::query::<sqlx::Sqlite>("DELETE FROM runs RETURNING id").map(drop);
    _ = tx.terminal_returning(query);
}

fn main() {}

// Correction:
//- let query = sqlx::query::<sqlx::Sqlite>("DELETE FROM runs RETURNING id").map(drop);
//+ let query = sqlx::query::<sqlx::Sqlite>("DELETE FROM runs RETURNING id");

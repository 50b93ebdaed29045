//! Translates the SQL of the examples, which is written for SQLite, as a user would.

use sqlx::Database;

const POSTGRES: &[(&str, &str)] = &[
    (" AUTOINCREMENT", ""),
    ("integer PRIMARY KEY", "bigserial PRIMARY KEY"),
    ("hex(randomblob(16))", "gen_random_uuid()"),
    ("unixepoch()", "floor(extract(epoch FROM now()))"),
];

const MYSQL: &[(&str, &str)] = &[
    (" AUTOINCREMENT", ""),
    ("integer PRIMARY KEY", "bigint AUTO_INCREMENT PRIMARY KEY"),
    ("hex(randomblob(16))", "uuid()"),
    ("unixepoch()", "unix_timestamp()"),
    ("(due_at, id) WHERE status = 'open'", "(status, due_at, id)"),
    // The daily closing uses each parameter twice, which `?` cannot do.
    ("$1, $2, count(*) FROM entries", "since, until, (SELECT count(*) FROM entries"),
    (
        ">= $1 AND booked_at < $2",
        ">= since AND booked_at < until) FROM (SELECT ? since, ? until) p",
    ),
    ("ON CONFLICT (since) DO UPDATE SET", "ON DUPLICATE KEY UPDATE"),
    ("excluded.entries", "VALUES(entries)"),
];

pub fn translate<DB: Database>(sql: &str) -> String {
    match DB::NAME {
        "PostgreSQL" => replace_all(sql, POSTGRES),
        "MySQL" => {
            let sql = replace_all(sql, MYSQL);
            (1..=9).fold(sql, |sql, number| sql.replace(&format!("${number}"), "?"))
        }
        _ => sql.to_owned(),
    }
}

fn replace_all(sql: &str, replacements: &[(&str, &str)]) -> String {
    replacements.iter().fold(sql.to_owned(), |sql, (from, to)| sql.replace(from, to))
}

//! Generates the file of the routines from their statements, and compares it with the released one.

use super::{My, ROUTINES, Routine};
use crate::db::{Migrations, Statement, Tables, mysql::gap_locks::NO_WAIT};

const HEADER: &str = "\
-- Optional procedures for MySQL and MariaDB, which save the server from parsing the statements of
-- every job. Each runs with its caller's privileges. The names of tables have no database, so a
-- dump can be restored under another name. Send each procedure to the server as one statement: with
-- the `mysql` client, set `DELIMITER $$` first, and end each procedure with `$$`.
--
-- With a schema or a table prefix, use `fence migrate --print --routines`. It fills in both
-- placeholders: `prefix` before each procedure, and `table_prefix` before each table.
--
-- Generated from the statements that `backend/mysql/routines.rs` lists. The number in a parameter's
-- name is that of its statement.
";

const CREATE: &str = "CREATE PROCEDURE /*!80029 IF NOT EXISTS*/ /*M!100600 IF NOT EXISTS*/";

/// The parameters that are not integers.
const TEXTS: &str = "lease owner holder mark work outcome lease_name work_key completion_key job \
    kind state cause schedule previous_key last_key owner_token request_id request_kind \
    request_reason";

/// Breaks lines between words, but not inside a string or a comment.
fn wrap(sql: &str, indent: &str) -> String {
    let (mut lines, mut word) = (vec![indent.to_owned()], String::new());
    for part in sql.split(' ') {
        word = [word.as_str(), part].join(if word.is_empty() { "" } else { " " });
        let count = |it: &str| word.matches(it).count();
        if count("'") % 2 == 1 || count("/*") > count("*/") {
            continue;
        }
        let line = lines.last_mut().unwrap();
        match line.trim().is_empty() {
            true => line.push_str(&word),
            false if line.len() + word.len() < 100 => line.extend([" ", &word]),
            false => lines.push(format!("{indent}    {word}")),
        }
        word.clear();
    }
    lines.join("\n") + "\n"
}

fn create(routine: &Routine, of_work: &[Statement], tables: &Tables) -> String {
    let (mut parameters, mut body) = (Vec::new(), String::new());
    for (number, statement) in (1..).zip(routine.statements) {
        let statement = of_work.iter().find(|it| *it == statement).unwrap_or(statement);
        let template = statement.template(tables);
        parameters.extend(template.distinct.iter().map(|name| {
            let is_text = TEXTS.split_whitespace().any(|it| it == name);
            format!("{name}_{number} {}", if is_text { "BLOB" } else { "BIGINT" })
        }));
        let sql = template.fill(|name| format!("{name}_{number}")).replace(NO_WAIT, "");
        let mut parts = Vec::from_iter(sql.split("; "));
        if routine.results.contains(statement) && !parts[parts.len() - 1].starts_with("SELECT") {
            parts.push("SELECT ROW_COUNT() AS rows_changed");
        }
        body.extend(parts.iter().map(|part| wrap(&format!("{part};"), "    ")));
    }
    let head = format!("{CREATE} /*prefix*/{}({})", routine.name, parameters.join(", "));
    format!("\n-- step\n{}SQL SECURITY INVOKER\nBEGIN\n{body}END;\n", wrap(&head, ""))
}

/// `of_work` has the statements that the routines know only by name.
pub(crate) fn assert_current(of_work: &[Statement]) {
    let tables = Tables { prefix: "/*table_prefix*/".to_owned(), ..Tables::unprefixed(&My) };
    let routines = ROUTINES.iter().map(|routine| create(routine, of_work, &tables));
    let generated = HEADER.to_owned() + &String::from_iter(routines);
    assert!(
        Some(generated.as_str()) == My.routines(),
        "give each routine that differs a new version, and save this as a new file:\n{generated}"
    );
}

//! Compares each way of running a case with plain sqlx.

use std::fmt::Debug;

use fence_tests::servers::{TestDb, sqlite};

use super::{
    case::{Case, SQLITE, case},
    driver::Driver,
    exception::{Exception, Instead},
    outcome::{End, Failure, Outcome},
    runner::{Way, run},
};

/// Runs the cases that apply to this database, and reports all failures together.
pub async fn assert_same<D: TestDb<Db: Driver>>(db: &D, cases: Vec<Case>) {
    let mut report = Vec::new();
    for case in cases.iter().filter(|case| case.databases.contains(&db.product())) {
        if let Some(oldest) = case.oldest_postgres
            && db.int("SHOW server_version_num").await / 10_000 < oldest
        {
            continue;
        }
        for problem in problems(db, case).await {
            report.push(format!("* {}, {:?}, {problem}", db.product(), case.name));
        }
    }
    assert!(report.is_empty(), "unexpected results:\n{}", report.join("\n"));
}

async fn problems<D: TestDb<Db: Driver>>(db: &D, case: &Case) -> Vec<String> {
    let plain = match run(db, case, Way::Plain).await {
        Ok(plain) if is_as_declared(case, &plain) => plain,
        other => return vec![format!("Plain: the case does not run as declared: {other:?}")],
    };
    let mut problems = Vec::new();
    for way in [Way::Job, Way::ProtectedJob, Way::Handler] {
        let exception = case.exception.filter(|(it, _)| it.applies(db.product(), way));
        let result = match (run(db, case, way).await, exception) {
            (Err(error), _) => Err(format!("the setup failed: {error}")),
            (Ok(actual), None) => check_equal(case, &plain, &actual),
            (Ok(actual), Some((_, instead))) => check_exception(case, instead, &plain, &actual),
        };
        if let Err(problem) = result {
            problems.push(format!("{way:?}: {problem}"));
        }
    }
    problems
}

/// Without this check, a case with a typo would fail in the same way everywhere, and pass.
fn is_as_declared(case: &Case, plain: &Outcome) -> bool {
    let failures: Vec<bool> = case.statements.iter().map(|statement| statement.fails).collect();
    let commits = !case.commit_fails && (case.ignores_errors || !failures.contains(&true));
    plain.migration.is_ok()
        && plain.final_rows.is_ok()
        && plain.statements.iter().map(Result::is_err).eq(failures.repeat(case.runs))
        && !plain.statements.iter().any(|response| response.as_ref().is_err_and(is_typo))
        && plain.ends.iter().all(|end| (*end == End::Committed) == commits)
}

/// A syntax error, or an unknown table or column.
fn is_typo(failure: &Failure) -> bool {
    let codes = ["42601", "42P01", "42703", "1064", "1146", "1054", "1"];
    failure.code.as_deref().is_none_or(|code| codes.contains(&code))
}

/// Reports the first difference.
fn check_equal(case: &Case, expected: &Outcome, actual: &Outcome) -> Result<(), String> {
    equal("the migration", &expected.migration, &actual.migration)?;
    for (index, response) in actual.statements.iter().enumerate() {
        let sql = case.statements[index % case.statements.len()].sql;
        let what = format!("run {}, {sql:?}", index / case.statements.len() + 1);
        equal(&what, expected.statements.get(index), Some(response))?;
    }
    equal("the end", &expected.ends, &actual.ends)?;
    equal("the final rows", &expected.final_rows, &actual.final_rows)?;
    equal("the outcome", expected, actual)
}

fn equal<T: PartialEq + Debug>(what: &str, expected: T, actual: T) -> Result<(), String> {
    if expected == actual {
        return Ok(());
    }
    Err(format!("{what}: expected {expected:?}, got {actual:?}"))
}

fn check_exception(
    case: &Case,
    instead: Instead,
    plain: &Outcome,
    actual: &Outcome,
) -> Result<(), String> {
    if plain == actual {
        return Err("the exception does not occur".into());
    }
    let mut expected = plain.clone();
    let last_response = expected.statements.iter_mut().flatten().last();
    let first_error = actual.statements.iter().find_map(|response| response.as_ref().err());
    let is_unchanged = actual.final_rows == actual.initial_rows;
    let is_as_stated = match (instead, actual.ends.last()) {
        (Instead::InsertId(id), _) => {
            last_response.expect("a statement succeeds").last_insert_id = Some(id);
            return check_equal(case, &expected, actual);
        }
        (Instead::RowsAffected(count), _) => {
            last_response.expect("a statement succeeds").rows_affected = count;
            return check_equal(case, &expected, actual);
        }
        (Instead::Error(cause), Some(End::Failed(error))) => {
            is_unchanged && error.message.contains(cause)
        }
        (Instead::WrappedError(cause), Some(End::Failed(error))) => {
            is_unchanged && error.code.is_none() && error.message.contains(cause)
        }
        (Instead::Refused(keyword), Some(End::Failed(_))) => {
            is_unchanged && first_error.is_some_and(|error| is_refusal(error, keyword))
        }
        (Instead::Unknown, Some(End::Unknown(_))) => actual.final_rows == plain.final_rows,
        (Instead::PartlyCommitted(cause), Some(End::Unknown(message))) => {
            !is_unchanged && actual.final_rows != plain.final_rows && message.contains(cause)
        }
        (Instead::MigrationError(cause), _) => {
            actual.migration.as_ref().is_err_and(|error| error.message.contains(cause))
        }
        _ => false,
    };
    if is_as_stated {
        return Ok(());
    }
    Err(format!(
        "expected {instead:?}, got {:?}; rows unchanged: {is_unchanged}; migration: {:?}",
        actual.ends, actual.migration
    ))
}

fn is_refusal(error: &Failure, keyword: &str) -> bool {
    error.code.is_none()
        && error.message.contains(keyword)
        && error.message.contains("would end the fenced transaction")
}

#[tokio::test]
async fn wrong_sql_cases_are_reported() {
    let db = sqlite().await;
    let wrong = || case("wrong", SQLITE);
    for (case, expected) in [
        (wrong().query("SELEC 1"), "Plain:"),
        (wrong().failing("SELEC 1"), "Plain:"),
        (wrong().failing("SELECT 1"), "Plain:"),
        (wrong().query("UPDATE items SET id = 1"), "Plain:"),
        (wrong().migration("SELEC 1"), "Plain:"),
        (wrong().finally("SELEC 1"), "Plain:"),
        (wrong().query("SELECT random()"), "Job: run 1"),
        (wrong().query("UPDATE items SET net = random()"), "Job: the final rows"),
        (wrong().except(Exception::DeferredConstraint, Instead::Error("")), "Job: the exception"),
        // These two show that the protections are installed.
        (wrong().migration("DELETE FROM items"), "ProtectedJob: the migration"),
        (wrong().query("UPDATE items SET paid = 1"), "Handler: run 1"),
    ] {
        let problems = problems(&db, &case).await;
        assert!(problems.concat().starts_with(expected), "{expected} {problems:?}");
    }
}

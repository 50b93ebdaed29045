//! Builds and tests `tests/old_driver`, which runs the recipes for other drivers that need
//! their own dependencies.

use std::{
    env,
    path::Path,
    process::{Command, Output},
};

use fence_tests::servers::{MariaDb, MySqlDb, PostgresDb, TestDb};

fn cargo_test(arguments: &[&str], url: &str) -> Output {
    let target = Path::new(env!("CARGO_TARGET_TMPDIR")).parent().unwrap();
    let mut cargo = Command::new(env!("CARGO"));
    // ring is rebuilt when these change. The workspace shares it, and would then be rebuilt too.
    for (name, _) in env::vars() {
        if name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_") {
            cargo.env_remove(name);
        }
    }
    cargo
        .args(["test", "--quiet", "--color=never"])
        .args(arguments)
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../old_driver"))
        .env("CARGO_TARGET_DIR", target)
        .env("DATABASE_URL", url)
        .env("SQLX_OFFLINE", "true")
        .output()
        .unwrap()
}

fn assert_passes(target: &str, url: &str) {
    let output = cargo_test(&[target], url);
    let printed = [output.stderr, output.stdout].concat();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&printed));
}

// Without `conformance!`, because the build would count towards its timeout.
#[tokio::test]
async fn the_old_driver_recipe_works_on_mysql() {
    assert_passes("--lib", MySqlDb::open().await.url());
}

#[tokio::test]
async fn the_old_driver_recipe_works_on_mariadb() {
    assert_passes("--lib", MariaDb::open().await.url());
}

#[tokio::test]
async fn assert_fenced_judges_the_ports_on_mysql() {
    assert_passes("--package=ports", MySqlDb::open().await.url());
}

#[tokio::test]
async fn assert_fenced_judges_the_ports_on_mariadb() {
    assert_passes("--package=ports", MariaDb::open().await.url());
}

#[tokio::test]
async fn the_pool_recipes_work_on_mysql() {
    assert_passes("--package=mysql-recipes", MySqlDb::open().await.url());
}

#[tokio::test]
async fn the_pool_recipes_work_on_mariadb() {
    assert_passes("--package=mysql-recipes", MariaDb::open().await.url());
}

#[tokio::test]
async fn the_sea_orm_1_recipe_works() {
    assert_passes("--package=sea-orm-1-recipe", PostgresDb::open().await.url());
}

#[tokio::test]
async fn the_fences_own_pool_is_not_silently_unencrypted() {
    assert_passes("--package=no-tls", PostgresDb::open().await.url());
    assert_passes("--package=no-tls", MySqlDb::open().await.url());
    assert_passes("--package=no-tls", MariaDb::open().await.url());
}

#[test]
fn a_feature_for_sqlx_08_compiles_only_its_own_driver() {
    for (feature, expected) in [
        ("postgres,mysql", &["sqlx-mysql v0.9", "sqlx-postgres v0.9"]),
        ("sqlx08", &["sqlx-postgres v0.8", "sqlx-postgres v0.9"]),
        ("sqlx08-mysql", &["sqlx-mysql v0.8", "sqlx-mysql v0.9"]),
    ] {
        let mut tree = Command::new(env!("CARGO"));
        tree.args(["tree", "--locked", "--package=fence-runtime", "--no-default-features"]);
        tree.args(["--edges=normal", "--prefix=none", "--features", feature]);
        let tree = String::from_utf8(tree.output().unwrap().stdout).unwrap();
        let mut drivers = Vec::new();
        for driver in ["sqlx-mysql", "sqlx-postgres", "sqlx-sqlite"] {
            drivers.extend(["0.8", "0.9"].map(|version| format!("{driver} v{version}")));
        }
        drivers.retain(|driver| tree.contains(driver));
        assert_eq!(drivers, expected, "{feature}");
        assert_eq!(tree.contains("sqlx v0.8"), feature.starts_with("sqlx08"));
    }
}

#[test]
fn the_errors_of_a_job_on_the_old_driver_lead_to_the_recipe() {
    let printed = String::from_utf8(cargo_test(&["--test", "first_draft"], "").stderr).unwrap();
    let errors = Vec::from_iter(printed.split("error[").skip(1));
    let names_recipe = |error: &&str| error.contains("manual::other_drivers");
    assert!(errors.first().is_some_and(names_recipe), "{printed}");
    for error in errors {
        // fence cannot word the others, but they must be about the same cause.
        let causes = ["multiple different versions of crate", "MySql: Backend`"];
        let names_cause = causes.iter().any(|cause| error.contains(cause));
        assert!(names_recipe(&error) || names_cause, "{error}");
    }
}

//! The `fence` command without a database. The workspace's other test named `cli` uses servers,
//! and relies on this one to make Cargo build the command.

use std::process::Command;

fn fence(url: &str, arguments: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_fence"));
    command.env("DATABASE_URL", url).args(arguments.split(' '));
    command
}

#[test]
fn help_and_usage_errors_show_no_password() {
    for (url, arguments, code, expected) in [
        ("postgres://app:s3cret@db/app", "--help", 0, "DATABASE_URL"),
        ("", "postgres://app:s3cret/x@db/app", 2, "unrecognized subcommand"),
        ("", "status --limit=postgres://db?password=s3cret", 2, "invalid value"),
        ("", "status", 2, "is empty"),
        ("\"postgres://app:s3cret@db/app\"", "status", 2, "remove the quotes"),
        ("", "sta\u{1b}[2Jtus\u{9b}", 2, "unrecognized subcommand"),
        ("app:s3cret@db/app", "migrate --print", 2, "must begin with"),
        ("mysql://app:s3cret/x@db/app", "migrate --print", 2, "Percent-encode"),
        ("mysql://app:1/s3cret@db/app", "migrate --print", 2, "Percent-encode"),
        ("postgres://app:s3cret@a:5432,b:5432/app", "migrate --print", 2, "several hosts"),
        ("postgres://a,b/app?target_session_attrs=primary", "migrate --print", 2, "several hosts"),
        ("mysql://app:s3cret@[::1]:1,[::1]:2/app", "migrate --print", 2, "several hosts"),
        ("mysql://app:s3cret,x/y@db/app", "migrate --print", 2, "Percent-encode"),
        ("postgres://app:s3cret,x@db/app?password=a@b,c", "migrate --print", 0, "CREATE TABLE"),
        ("postgres://db/app?sslmode=x;password=s3cret", "migrate --print", 2, "parameter"),
        ("mysql://db/app?ssl-ca=missing.pem", "migrate --print", 2, "`ssl-ca`"),
        ("postgres://db/app?pasword=s3cret", "migrate --print", 0, "sqlx ignores `pasword`"),
        ("postgres://db/app?password=a&s3cret", "migrate --print", 0, "one of its parameters"),
        ("postgres://db/app?search_path=app", "migrate --print", 2, "--schema"),
        ("postgres://db/app?currentSchema=app", "migrate --print", 2, "--schema"),
        ("postgres://db/app?ssl=true", "migrate --print", 2, "`sslmode=require`"),
        ("mysql://db/app?useSSL=true", "migrate --print", 2, "`sslmode=required`"),
        ("postgres://db/a?sslmode=require&sslsni=1", "migrate --print", 0, "ignores `sslsni`"),
        ("mysql://db/app?useSSL=false", "migrate --print", 0, "sqlx ignores `useSSL`"),
        ("mysql://db/app?sslrootcert=Cargo.toml", "migrate --print", 2, "`sslrootcert`"),
    ] {
        let output = fence(url, arguments).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_eq!(output.status.code(), Some(code), "{text}");
        assert!(text.contains(expected) && !text.contains("s3cret"), "{text}");
        assert!(!text.contains(|c: char| c.is_control() && c != '\n'), "{text:?}");
    }
}

#[test]
fn parameters_that_sqlx_reads_get_no_warning() {
    for url in [
        "postgres://db/app?sslmode=require&options[search_path]=app&options=-cjit=off&user=a",
        "mysql://db/app?ssl-mode=required&charset=utf8mb4&socket=/tmp/a",
    ] {
        let output = fence(url, "migrate --print").output().unwrap();
        assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
    }
}

#[test]
fn the_error_for_a_missing_url_says_where_it_has_looked() {
    let folder = std::path::Path::new(env!("CARGO_TARGET_TMPDIR")).join("without-env");
    std::fs::create_dir_all(&folder).unwrap();
    let output = fence("", "status").env_remove("DATABASE_URL").current_dir(folder).output();
    let text = String::from_utf8(output.unwrap().stderr).unwrap();
    assert!(text.contains("there is no file") && text.contains("without-env"), "{text}");
}

#[test]
fn a_closed_pipe_keeps_the_exit_code() {
    for (arguments, code) in [("completions zsh", 0), ("migrate --print", 0), ("-h", 0), ("x", 2)] {
        let (reader, pipe) = std::io::pipe().unwrap();
        drop(reader);
        let mut command = fence("postgres://db", arguments);
        let status = command.stdout(pipe.try_clone().unwrap()).stderr(pipe).status().unwrap();
        assert_eq!(status.code(), Some(code), "{arguments}");
    }
}

#[test]
fn printed_migrations_fit_every_encoding() {
    for arguments in ["migrate --print", "migrate --print --from-format-1 --json"] {
        let output = fence("postgres://db", arguments).output().unwrap();
        assert!(output.status.success() && output.stdout.is_ascii(), "{arguments}");
    }
}

#[test]
fn completions_need_no_database() {
    for shell in ["bash", "zsh", "fish", "powershell"] {
        let script = fence("", &format!("completions {shell}")).output().unwrap().stdout;
        assert!(String::from_utf8(script).unwrap().contains("raise-floor"), "{shell}");
    }
}

#[test]
fn the_version_names_the_format() {
    let output = fence("", "--version").output().unwrap();
    let expected = format!("fence {} (format 10)\n", env!("CARGO_PKG_VERSION"));
    assert_eq!(String::from_utf8(output.stdout).unwrap(), expected);
}

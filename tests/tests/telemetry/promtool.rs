//! Runs `promtool` on `examples/alerts.yml`.

use std::{fs, path::Path, process::Command};

use serde_json::{Value, json};

use crate::RULES;

/// Evaluates the rules at this interval. The error is promtool's output.
pub(crate) fn test(name: &str, interval: &str, tests: &[Value]) -> Result<(), String> {
    let tests =
        json!({ "rule_files": ["rules.yml"], "evaluation_interval": interval, "tests": tests });
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    fs::create_dir_all(&folder).unwrap();
    fs::write(folder.join("rules.yml"), RULES).unwrap();
    fs::write(folder.join("tests.yml"), tests.to_string()).unwrap();
    for arguments in [["check", "rules", "rules.yml"], ["test", "rules", "tests.yml"]] {
        let output = Command::new("promtool").args(arguments).current_dir(&folder).output();
        let output = output.expect("to run this test, install Prometheus's `promtool`");
        if !output.status.success() {
            return Err(String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into());
        }
    }
    Ok(())
}

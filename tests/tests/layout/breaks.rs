//! `.ci/listed-breaks` accepts a break of the API only with its upgrade step.

use std::{fs, process::Command};

const REPORT: &str = "
--- failure inherent_method_missing: pub method removed or renamed ---

Failed in:
  Fence::pause, previously in file src/admin/fence.rs:20

--- failure struct_missing: pub struct removed or renamed ---

Failed in:
  struct fence_runtime::admin::Rollback, previously in file src/admin/rollback.rs:9
  struct fence_runtime::__private::Asked, previously in file src/macro_support/private.rs:7
";

fn is_accepted(report: &str, changelog: &str) -> bool {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("report"), report).unwrap();
    fs::write(folder.path().join("changelog"), changelog).unwrap();
    let mut script = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../.ci/listed-breaks"));
    script.arg(folder.path().join("changelog"));
    script.stdin(fs::File::open(folder.path().join("report")).unwrap());
    script.output().unwrap().status.success()
}

#[test]
fn each_break_needs_its_upgrade_step_in_the_newest_release() {
    let pause = "* `Fence::pause` is gone.\n  Upgrade: call it on `Admin`.\n";
    let rollback = "* `admin::Rollback` is gone. Upgrade: remove the call.\n";
    let both = format!("## 2\n\n{pause}{rollback}");
    assert!(is_accepted(REPORT, &both));

    assert!(!is_accepted(REPORT, &format!("## 2\n\n{pause}")));
    assert!(!is_accepted(REPORT, &format!("## 2\n\n{pause}* `admin::Rollback` is gone.\n")));
    assert!(!is_accepted(REPORT, &format!("## 2\n\n{pause}\n## 1\n\n{rollback}")));
    assert!(!is_accepted(REPORT, &both.replace("Fence::pause", "Fence::pause_all")));
    assert!(!is_accepted("error: could not compile", &both));
}

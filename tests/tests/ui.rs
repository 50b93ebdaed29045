//! Misuse that must not compile, with the messages of the compiler, and correct code that must.
//!
//! Every file of `ui/fail` is a crate that must not compile. The messages of the compiler are in
//! its `.stderr` and are compared word for word on the compiler that wrote them
//! (`TRYBUILD=overwrite cargo test --workspace --test ui` updates them). On any other
//! compiler the cases must not compile either. There the messages of fence ([`OUR_WORDS`]) must
//! still appear, and those of the compiler may change.
//!
//! What must compile is the library of `tests/ui`. It includes each case of `ui/fail` without its
//! mistake: the twin, which its build script generates from the case's [`correction`].

#[path = "../ui/correction.rs"]
mod correction;
#[path = "../ui/sources.rs"]
mod sources;

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
};

use correction::corrected;
use sources::sources;

/// Whether this is the compiler that wrote the `.stderr` files.
const IS_RECORDED_COMPILER: bool = rustversion::cfg!(stable(1.100));

/// The folders of `ui/fail` in which fence writes the error messages. In the others the types of
/// the runtime cause the errors (escape, fence, finished, privacy, types), and the compiler words
/// them.
const OUR_WORDS: &[&str] = &["executor", "handles", "lease", "options", "outcome", "signature"];

/// The environment variable that tells the child process of this test where the cases are.
const CASES: &str = "FENCE_UI_CASES";

/// Set this environment variable to run the checks for other compilers.
const UNRECORDED: &str = "FENCE_UI_UNRECORDED";

#[test]
fn misuse_does_not_compile() {
    if let Some(cases) = env::var_os(CASES) {
        let tests = trybuild::TestCases::new();
        for case in sources(Path::new(&cases)) {
            tests.compile_fail(case);
        }
    } else if IS_RECORDED_COMPILER && env::var_os(UNRECORDED).is_none() {
        compile(&cases(), None);
    } else {
        compile_unrecorded();
    }
}

#[test]
fn every_case_is_recorded() {
    let missing: Vec<PathBuf> = sources(&cases())
        .into_iter()
        .filter(|case| !case.with_extension("stderr").is_file())
        .collect();
    assert!(missing.is_empty(), "no `.stderr` for {missing:#?}");
}

/// The compiler quotes the standard library only where the component `rust-src` is installed, so
/// such a message would differ between machines.
#[test]
fn no_message_points_into_the_standard_library() {
    for case in sources(&cases()) {
        let recorded = fs::read_to_string(case.with_extension("stderr")).unwrap_or_default();
        assert!(!recorded.contains("$RUST/"), "{}", case.display());
    }
}

#[test]
fn every_case_has_its_twin() {
    let twins = cases().with_file_name("pass");
    let listed = fs::read_to_string(twins.join("twins.rs")).expect("the list");
    let mut class = "";
    let mut listed: Vec<PathBuf> = listed
        .lines()
        .filter_map(|line| {
            class =
                line.strip_prefix("mod ").and_then(|line| line.strip_suffix(" {")).unwrap_or(class);
            Some(
                Path::new(class)
                    .join(line.trim().strip_prefix("#[path = \"")?.strip_suffix("\"]")?),
            )
        })
        .collect();
    let mut uncorrected = Vec::new();
    for case in sources(&cases()) {
        let source = fs::read_to_string(&case).expect("a case");
        let name = case.strip_prefix(cases()).expect("a case");
        let own_file = fs::read_to_string(twins.join(name)).ok();
        if corrected(&source).expect("the build script has applied it").is_some() {
            assert!(own_file.is_none(), "two twins of {}", name.display());
        } else {
            let has_twin = own_file.is_some_and(|twin| twin != source);
            assert!(has_twin, "add a correction to {}; see `ui/correction.rs`", name.display());
            uncorrected.push(name.to_owned());
        }
    }
    listed.sort();
    assert_eq!(listed, uncorrected, "`pass/twins.rs` names every twin's file, and nothing else");
}

#[test]
fn a_correction_replaces_and_deletes_code() {
    let case = "f(a);\ng();\nh();\n//- a\n//+ b\n\n//- g();\n//- h();\n";
    let twin = Ok(Some("f(b);\n\n\n".to_owned()));
    assert_eq!(corrected(case), twin);
    assert_eq!(corrected(&case.replace('\n', "\r\n")), twin);
    assert_eq!(corrected("f(a);\n"), Ok(None));
}

#[test]
fn a_correction_must_change_exactly_one_place() {
    for change in ["//- b\n//+ c", "//- a\n//+ c", "//+ c", "//- f\n//+ f"] {
        assert!(corrected(&format!("f(a, a);\n{change}\n")).is_err(), "{change}");
    }
}

fn cases() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("ui/fail")
}

/// Compiles the cases in a child process, because trybuild takes its settings from the environment.
/// `CARGO_MANIFEST_DIR` decides which dependencies the cases have: the few of `tests/ui` instead of
/// those of this package.
fn compile(cases: &Path, trybuild: Option<&str>) {
    let mut copy = Command::new(env::current_exe().expect("this test"));
    copy.args(["--exact", "misuse_does_not_compile", "--nocapture"]);
    copy.env(CASES, cases)
        .env("CARGO_MANIFEST_DIR", Path::new(env!("CARGO_MANIFEST_DIR")).join("ui"));
    trybuild.map(|what| copy.env("TRYBUILD", what));
    let output = copy.output().expect("this test runs");
    let said = [output.stdout, output.stderr]
        .map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
        .concat();
    assert!(output.status.success(), "{said}");
}

/// Checks that no case compiles, whatever the messages are. trybuild has no such mode, but told to
/// overwrite, it fails a case only if it compiles. It then writes the messages beside the case, so
/// it is given copies of the cases.
fn compile_unrecorded() {
    let copies = Path::new(env!("CARGO_TARGET_TMPDIR")).join("ui-unrecorded");
    let _ = fs::remove_dir_all(&copies);
    for case in sources(&cases()) {
        let copy = copies.join(case.strip_prefix(cases()).expect("a case"));
        fs::create_dir_all(copy.parent().expect("a class")).expect("target directory");
        fs::copy(&case, &copy).expect("target directory");
    }
    compile(&copies, Some("overwrite"));

    for case in sources(&cases()).into_iter().filter(|case| has_our_words(case)) {
        let copy =
            copies.join(case.strip_prefix(cases()).expect("a case")).with_extension("stderr");
        let said =
            fs::read_to_string(&copy).unwrap_or_else(|error| panic!("{}: {error}", copy.display()));
        for message in
            messages(&fs::read_to_string(case.with_extension("stderr")).expect("recorded"))
        {
            assert!(
                said.contains(message),
                "{}: not told any more: {message}\n{said}",
                case.display()
            );
        }
    }
}

fn has_our_words(case: &Path) -> bool {
    let class = case.parent().and_then(Path::file_name).expect("a class");
    OUR_WORDS.iter().any(|ours| class == *ours)
}

/// The messages of fence: errors of the macros, which have no code, and those of
/// `on_unimplemented`.
fn messages(stderr: &str) -> impl Iterator<Item = &str> {
    stderr.lines().filter_map(|line| {
        line.strip_prefix("error: ").or_else(|| line.strip_prefix("error[E0277]: "))
    })
}

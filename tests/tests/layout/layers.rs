//! No module uses a later one, and the database's type stays in a few adapters.

use std::path::{Path, PathBuf};

use proc_macro2::{TokenStream, TokenTree};

use super::{entries, files, read, root};

const RUNTIME: &str = "fence-runtime/src";

/// The files that connect a layer to `Fence` and `FencedJob`. They know the database's type, and
/// may use `job` and `fence`.
const ADAPTERS: [&str; 7] = [
    "run/job.rs",
    "scheduler/continuous.rs",
    "scheduler/mod.rs",
    "scheduler/source.rs",
    "admin/builder.rs",
    "admin/doctor.rs",
    "admin/generations.rs",
];

fn is_adapter(file: &Path) -> bool {
    ADAPTERS.iter().any(|adapter| file.ends_with(adapter))
}

fn rust_files(path: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    files(path).into_iter().filter(|file| file.extension().is_some_and(|it| it == "rs"))
}

/// Adds each path in the code to `found`, and also its prefixes. `a::{b, c}` has `a::b` and `a::c`.
fn add_paths(code: TokenStream, prefix: &str, found: &mut Vec<String>) {
    let mut path = prefix.to_owned();
    let mut colons = 0;
    for token in code {
        let is_continued = colons == 2 || (path == prefix && !prefix.is_empty());
        colons = match &token {
            TokenTree::Punct(it) if it.as_char() == ':' => colons + 1,
            _ => 0,
        };
        match token {
            TokenTree::Ident(name) => {
                path = if is_continued { format!("{path}::{name}") } else { name.to_string() };
                found.push(path.clone());
            }
            TokenTree::Group(group) => {
                add_paths(group.stream(), if is_continued { &path } else { "" }, found);
            }
            _ if colons == 0 => prefix.clone_into(&mut path),
            _ => {}
        }
    }
}

fn paths(code: &str) -> Vec<String> {
    let mut found = Vec::new();
    add_paths(code.parse().unwrap(), "", &mut found);
    found
}

#[test]
fn paths_are_found_in_groups_and_in_bodies() {
    let found = paths("use crate::{a::{b, c::D}, e}; fn f(x: crate::g::H) { crate::i::j(k) }");
    for path in ["crate::a::b", "crate::a::c", "crate::e", "crate::g", "crate::i", "k"] {
        assert!(found.iter().any(|it| it == path), "{path} is not in {found:?}");
    }
}

/// Checks the modules in a folder, which is the module `parent`.
fn check(folder: &str, parent: &str, order: &str) {
    let order = Vec::from_iter(order.split_whitespace());
    let mut wrong = Vec::new();
    for entry in entries(&root().join(folder)) {
        let module = entry.file_stem().unwrap().to_str().unwrap();
        if ["lib", "mod", "bin"].contains(&module) {
            continue;
        }
        let place = order.iter().position(|listed| *listed == module);
        let place = place.unwrap_or_else(|| panic!("add {folder}/{module} to the order"));
        for file in rust_files(&entry) {
            for path in paths(&read(&file)) {
                let Some(used) = path.strip_prefix(parent).and_then(|it| it.strip_prefix("::"))
                else {
                    continue;
                };
                let is_exempt = is_adapter(&file) && ["job", "fence"].contains(&used);
                if !used.contains("::") && !order[..=place].contains(&used) && !is_exempt {
                    wrong.push(format!("{} uses {path}", file.display()));
                }
            }
        }
    }
    assert!(wrong.is_empty(), "these modules come later:\n{}", wrong.join("\n"));
}

#[test]
fn a_layer_of_the_runtime_uses_only_earlier_layers() {
    let order = "base db lease work run scheduler admin \
                 job fence macro_support testing dashboard manual";
    check(RUNTIME, "crate", order);
}

#[test]
fn a_module_of_a_layer_uses_only_earlier_modules() {
    for (layer, order) in [
        ("base", "text order error limits model telemetry"),
        ("lease", "run_state keeper state run_error acquire driver sealed tx fenced_pool"),
        ("work", "plan run_work sql job_spec tracking sightings period start prune import"),
    ] {
        check(&format!("{RUNTIME}/{layer}"), &format!("crate::{layer}"), order);
    }
}

#[test]
fn a_folder_of_the_macros_uses_only_earlier_folders() {
    check("fence-macros/src", "crate", "diag names function check options model expand snapshots");
}

#[test]
fn only_adapters_know_the_type_of_the_database() {
    let mut wrong = Vec::new();
    for layer in ["work", "run", "scheduler", "admin"] {
        for file in rust_files(&root().join(RUNTIME).join(layer)).filter(|it| !is_adapter(it)) {
            for path in paths(&read(&file)) {
                let types = ["sqlx::Database", "sqlx::Postgres", "sqlx::MySql", "sqlx::Sqlite"];
                if path.rsplit("::").next() == Some("Backend") || types.contains(&path.as_str()) {
                    wrong.push(format!("{} uses {path}", file.display()));
                }
            }
        }
    }
    assert!(wrong.is_empty(), "use a `Dialect` or a `Conn`:\n{}", wrong.join("\n"));
}

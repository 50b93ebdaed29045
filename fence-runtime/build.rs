//! Copies the pages of `docs/` for rustdoc. They are written for GitHub, where a page needs a title
//! and links to files. rustdoc adds a title of its own, and links to items.

use std::{env, fs, io, path::Path};

/// How the label of a link to the folder `examples` starts.
const EXAMPLE: &str = "`examples/";

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed=docs");
    let out_dir = env::var_os("OUT_DIR").expect("cargo sets OUT_DIR");
    for folder in ["", "api"] {
        let copies = Path::new(&out_dir).join(folder);
        fs::create_dir_all(&copies)?;
        for entry in fs::read_dir(Path::new("docs").join(folder))? {
            let entry = entry?;
            // Editors leave files such as `.#steps.md`, which cannot be read.
            let is_page = |name: &str| name.ends_with(".md") && !name.starts_with('.');
            if entry.file_name().to_str().is_some_and(is_page) {
                let page = fs::read_to_string(entry.path())?;
                let lines = page.lines().skip(1).map(|line| for_rustdoc(line, folder) + "\n");
                fs::write(copies.join(entry.file_name()), String::from_iter(lines))?;
            }
        }
    }
    Ok(())
}

fn for_rustdoc(line: &str, folder: &str) -> String {
    if let Some(heading) = line.strip_prefix("##") {
        return format!("#{heading}");
    }
    match line.strip_prefix('[').and_then(|rest| rest.split_once("]: ")) {
        Some((label, _)) if label.starts_with(EXAMPLE) && !label.contains(']') => String::new(),
        Some((label, file)) if !label.contains(']') => {
            format!("[{label}]: {}", item_path(label, file, folder))
        }
        _ => without_example_links(line),
    }
}

/// The examples are not in the package, so a link to one becomes its path.
fn without_example_links(line: &str) -> String {
    let mut parts = line.split('[');
    let start = parts.next().unwrap_or_default().to_owned();
    parts.fold(start, |text, part| {
        if part.starts_with(EXAMPLE) {
            text + &part.replacen(']', "", 1)
        } else {
            text + "[" + part
        }
    })
}

/// The label of a link is the name of a manual page, or the path of an item.
fn item_path(label: &str, file: &str, folder: &str) -> String {
    let from_docs = if folder.is_empty() { Some(file) } else { file.strip_prefix("../") };
    if from_docs.is_some_and(|file| !file.contains('/')) {
        return format!("crate::manual::{label}");
    }
    // A trait has the name of the derive, and private modules have those of the test functions.
    if file.contains("Lease.md") {
        format!("macro@crate::{label}")
    } else if label.strip_prefix("testing::").is_some_and(|it| it.starts_with(char::is_lowercase)) {
        format!("fn@crate::{label}")
    } else {
        format!("crate::{label}")
    }
}

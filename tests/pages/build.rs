//! Writes each example to a file, and generates `EXAMPLES` and `include_example!` for them.

use std::{
    collections::BTreeMap,
    env, fs, io,
    path::{Path, PathBuf},
};

#[derive(Default)]
struct Example {
    is_ignored: bool,
    code: String,
}

fn main() -> io::Result<()> {
    let mut examples = BTreeMap::new();
    for (page, markdown) in pages()? {
        add_examples(&page, &markdown, &mut examples);
    }

    let out_dir = PathBuf::from(env::var_os("OUT_DIR").expect("cargo sets OUT_DIR"));
    let mut list = String::new();
    let mut rules = String::new();
    for (name, Example { is_ignored, code }) in examples {
        let file = out_dir.join(name.replace('/', ".") + ".rs");
        fs::write(&file, &code)?;
        list += &format!("Example {{ name: {name:?}, is_ignored: {is_ignored}, code: {code:?} }},");
        rules += &format!("({name:?}) => {{ include!({file:?}); }};");
    }
    let generated = format!(
        "pub const EXAMPLES: &[Example] = &[{list}];
         #[macro_export] macro_rules! include_example {{ {rules} }}"
    );
    fs::write(out_dir.join("examples.rs"), generated)
}

/// The name and the Markdown of each page.
fn pages() -> io::Result<Vec<(String, String)>> {
    let readme = "../../README.md";
    let lib = "../../fence-runtime/src/lib.rs";
    let docs = "../../fence-runtime/docs";
    for path in [readme, lib, docs] {
        println!("cargo::rerun-if-changed={path}");
    }

    let mut pages = vec![
        ("README".to_owned(), fs::read_to_string(readme)?),
        ("lib".to_owned(), crate_docs(&fs::read_to_string(lib)?)),
    ];
    for folder in ["", "api/"] {
        for entry in fs::read_dir(Path::new(docs).join(folder))? {
            let entry = entry?;
            let file = entry.file_name().to_string_lossy().into_owned();
            // Editors leave files such as `.#steps.md`, which cannot be read.
            if let Some(page) = file.strip_suffix(".md").filter(|page| !page.starts_with('.')) {
                pages.push((format!("{folder}{page}"), fs::read_to_string(entry.path())?));
            }
        }
    }
    Ok(pages)
}

/// The lines of a crate's documentation, without the hidden lines of its examples.
fn crate_docs(source: &str) -> String {
    let lines = source.lines().filter_map(|line| line.strip_prefix("//!"));
    let shown = lines.filter(|line| !line.starts_with(" # "));
    Vec::from_iter(shown.map(|line| line.strip_prefix(' ').unwrap_or(line))).join("\n")
}

fn add_examples(page: &str, markdown: &str, examples: &mut BTreeMap<String, Example>) {
    let mut name = page.to_owned();
    let mut lines = markdown.lines();
    while let Some(line) = lines.next() {
        if line.starts_with("##") {
            name = format!("{page}#{}", anchor(line));
        } else if let Some(info) = line.strip_prefix("```") {
            let block = Vec::from_iter(lines.by_ref().take_while(|line| *line != "```"));
            if info.starts_with("rust") {
                let example = examples.entry(name.clone()).or_default();
                example.is_ignored |= info.contains("ignore");
                example.code += &(block.join("\n") + "\n");
            }
        }
    }
}

/// The anchor that GitHub gives a heading.
fn anchor(heading: &str) -> String {
    let text = heading.replace(|c: char| !c.is_alphanumeric() && !" -_".contains(c), "");
    text.trim().to_lowercase().replace(' ', "-")
}

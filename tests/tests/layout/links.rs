//! The links of the Markdown files, as a reader of the repository follows them. `.ci/docs` checks
//! them in rustdoc.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use pulldown_cmark::{BrokenLink, Event, Options, Parser, Tag, TagEnd};

use super::{files, read, root};

/// The anchors that GitHub gives the headings.
fn anchors(markdown: &str) -> BTreeSet<String> {
    let (mut anchors, mut heading) = (BTreeSet::new(), None::<String>);
    for event in Parser::new(markdown) {
        match (event, &mut heading) {
            (Event::Start(Tag::Heading { .. }), _) => heading = Some(String::new()),
            (Event::Text(text) | Event::Code(text), Some(heading)) => heading.push_str(&text),
            (Event::End(TagEnd::Heading(_)), _) => anchors.extend(heading.take().map(|mut it| {
                it.retain(|c| c.is_alphanumeric() || matches!(c, ' ' | '-' | '_'));
                it.to_lowercase().replace(' ', "-")
            })),
            _ => {}
        }
    }
    anchors
}

/// The target and the label of each link and image. An undefined label has the target `?`.
fn links(markdown: &str) -> Vec<(String, String)> {
    let undefined = |_: BrokenLink<'_>| Some(("?".into(), "".into()));
    let parser =
        Parser::new_with_broken_link_callback(markdown, Options::ENABLE_TABLES, Some(undefined));
    let link = |event| match event {
        Event::Start(Tag::Link { dest_url, id, .. } | Tag::Image { dest_url, id, .. }) => {
            Some((dest_url.into_string(), id.into_string()))
        }
        _ => None,
    };
    parser.filter_map(link).collect()
}

fn is_markdown(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "md")
}

/// Every Markdown file that the README leads to.
pub fn all_pages() -> Vec<PathBuf> {
    let places = "README.md CHANGELOG.md CONTRIBUTING.md SECURITY.md fence-runtime/docs \
                  fence-runtime/migrations examples migrations tests";
    let pages = places.split(' ').flat_map(|place| files(&root().join(place)));
    pages.filter(|page| is_markdown(page)).collect()
}

/// The pages directly in a folder of `fence-runtime`.
fn pages_in(folder: &str) -> Vec<PathBuf> {
    let folder = root().join("fence-runtime").join(folder);
    all_pages().into_iter().filter(|page| page.parent() == Some(&folder)).collect()
}

#[test]
fn links_lead_to_files_and_headings() {
    let mut dead = Vec::new();
    for page in all_pages() {
        for (target, label) in links(&read(&page)).iter().filter(|it| !it.0.starts_with("http")) {
            let (file, anchor) = target.split_once('#').unwrap_or((target, ""));
            let file = if file.is_empty() { page.clone() } else { page.with_file_name(file) };
            if !file.exists() || !anchor.is_empty() && !anchors(&read(&file)).contains(anchor) {
                dead.push(format!("{}: {target} {label}", page.display()));
            }
        }
    }
    assert!(dead.is_empty(), "{dead:#?}");
}

/// rustdoc follows a link's label, and GitHub its target.
#[test]
fn every_link_of_the_manual_has_the_same_target_in_rustdoc() {
    let mut wrong = Vec::new();
    let api_pages = pages_in("docs/api");
    for page in pages_in("docs").iter().chain(&api_pages) {
        for (target, label) in links(&read(page)) {
            if !target.starts_with('#') && !names_the_target(&label, &target, &api_pages) {
                wrong.push(format!("{}: [{label}]: {target}", page.display()));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

fn names_the_target(label: &str, target: &str, api_pages: &[PathBuf]) -> bool {
    let (item, label_anchor) = label.split_once('#').unwrap_or((label, ""));
    let (file, anchor) = target.split_once('#').unwrap_or((target, ""));
    if let Some(example) = label.strip_prefix("`examples/") {
        return file.ends_with(&format!("/examples/{}", example.trim_end_matches('`')));
    }
    if file.contains("migrations/") {
        return item == "migrate";
    }
    let item = item.replace("::", ".");
    let page = Path::new(file).file_stem().unwrap().to_str().unwrap();
    // On macOS and Windows, `exists` would take `admin.md` for the page of the type `Admin`.
    let has_page = api_pages.iter().any(|page| page.ends_with(format!("{item}.md")));
    if has_page || item == page {
        return is_markdown(file.as_ref()) && item == page && anchor == label_anchor;
    }
    // An item without a page links to the page of its type, or else to its source.
    let is_member = item.to_lowercase().starts_with(&page.to_lowercase());
    !item.is_empty() && (is_member || file.ends_with(".rs"))
}

#[test]
fn the_manual_links_to_no_rust_file_but_examples() {
    for page in pages_in("docs") {
        for (target, _) in links(&read(&page)) {
            let is_source = target.ends_with(".rs") && !target.contains("/examples/");
            assert!(!is_source, "{}: give {target} a page", page.display());
        }
    }
}

#[test]
fn each_api_page_documents_an_item() {
    let sources = files(&root().join("fence-runtime/src"));
    assert!(!sources.iter().any(|file| is_markdown(file)), "move Markdown files to docs/api");
    let source = String::from_iter(sources.iter().map(|file| read(file)));
    for page in pages_in("docs/api") {
        let name = page.file_stem().unwrap().to_str().unwrap();
        assert!(source.contains(&format!("page!(\"api/{name}\")")), "no item includes {name}");
    }
}

#[test]
fn the_readme_and_rustdoc_list_every_page_in_one_order() {
    let [readme, index] =
        ["README.md", "fence-runtime/src/manual/mod.rs"].map(|it| read(&root().join(it)));
    let listed = |text: &str, before: &str, after: &str| -> Vec<String> {
        let names = text.split(before).skip(1).filter_map(|rest| rest.split_once(after));
        names.map(|(name, _)| name.to_owned()).collect()
    };
    let table = readme.split_once("| page | topic |").unwrap().1.split_once("\n\n").unwrap().0;
    let mut pages = listed(table, "docs/", ".md");
    assert_eq!(pages, listed(index.split_once("macro_rules").unwrap().0, "crate::manual::", ")"));
    let mut found = pages_in("docs");
    found.sort();
    pages.sort();
    assert_eq!(
        pages,
        Vec::from_iter(found.iter().map(|it| it.file_stem().unwrap().to_str().unwrap()))
    );
}

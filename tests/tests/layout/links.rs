//! The links of the Markdown files, as a reader of the repository follows them. `.ci/docs` checks
//! them in rustdoc.

use std::{collections::BTreeSet, path::Path};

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

#[test]
fn links_lead_to_files_and_headings() {
    let places = "README.md CHANGELOG.md CONTRIBUTING.md SECURITY.md fence-runtime/docs examples \
                  migrations tests";
    let pages = places.split(' ').flat_map(|place| files(&root().join(place)));
    let mut dead = Vec::new();
    for page in pages.filter(|page| is_markdown(page)) {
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

#[test]
fn every_link_of_the_manual_has_the_same_target_in_rustdoc() {
    let defined = read(&root().join("fence-runtime/src/manual/links.md"));
    let mut needed = BTreeSet::new();
    for page in files(&root().join("fence-runtime/docs")).iter().filter(|it| is_markdown(it)) {
        for (target, label) in links(&read(page)) {
            assert!(!label.is_empty(), "{}: use a label for {target}", page.display());
            needed.insert(if target.starts_with("../") {
                format!("[{label}]: crate::{label}")
            } else {
                format!("[{label}]: crate::manual::{}", target.replace(".md", ""))
            });
        }
    }
    let defined =
        defined.lines().map(|line| line.replace("macro@", "").replace("fn@", "")).collect();
    assert_eq!(Vec::from_iter(needed.symmetric_difference(&defined)), [""; 0]);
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
    let mut found = files(&root().join("fence-runtime/docs"));
    found.retain(|it| is_markdown(it));
    found.sort();
    pages.sort();
    assert_eq!(
        pages,
        Vec::from_iter(found.iter().map(|it| it.file_stem().unwrap().to_str().unwrap()))
    );
}

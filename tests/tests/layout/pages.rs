//! A reader on GitHub sees a title, examples that can be pasted, and every setting.

use pulldown_cmark::{CodeBlockKind, Event, HeadingLevel, Parser, Tag};

use super::{links::all_pages, read, root};

#[test]
fn every_page_has_one_title() {
    let is_title =
        |it: &Event<'_>| matches!(it, Event::Start(Tag::Heading { level: HeadingLevel::H1, .. }));
    for page in all_pages() {
        let text = read(&page);
        let titles = Parser::new(&text).filter(is_title).count();
        assert!(text.starts_with("# ") && titles == 1, "{}", page.display());
    }
}

/// rustdoc hides a line that starts with `# `, and assumes Rust. GitHub does neither.
#[test]
fn examples_name_their_language_and_hide_no_line() {
    for page in all_pages() {
        let text = read(&page);
        for (event, range) in Parser::new(&text).into_offset_iter() {
            let Event::Start(Tag::CodeBlock(CodeBlockKind::Fenced(info))) = event else { continue };
            let block = &text[range];
            let language = info.split(',').next().unwrap();
            let lacks_language = matches!(language, "" | "no_run" | "ignore" | "compile_fail");
            assert!(!lacks_language, "{}:\n{block}", page.display());
            let hides_a_line = block.lines().any(|it| it.split_whitespace().next() == Some("#"));
            assert!(language != "rust" || !hides_a_line, "{}:\n{block}", page.display());
        }
    }
}

#[test]
fn the_page_of_a_builder_names_each_setting() {
    let builders = [
        ("FenceBuilder", "fence/builder.rs"),
        ("Protect", "base/model/protect.rs"),
        ("Scheduler", "scheduler/mod.rs"),
        ("TxOptions", "lease/tx/fenced.rs"),
    ];
    for (builder, file) in builders {
        let page = read(&root().join(format!("fence-runtime/docs/api/{builder}.md")));
        let source = read(&root().join("fence-runtime/src").join(file));
        let source = source.replace("pub const fn ", "pub fn ");
        let source = source.replace("#[doc(hidden)]\n    pub fn ", "fn ");
        let signatures = source.split("pub fn ").skip(1).filter_map(|it| it.split('{').next());
        let setters = signatures.filter(|it| it.contains("self") && it.contains("-> Self"));
        let names = Vec::from_iter(setters.filter_map(|it| it.split(['(', '<']).next()));
        assert!(!names.is_empty(), "{file} has no setting of {builder}");
        for name in names {
            assert!(page.contains(&format!("`{name}(")), "{builder}.md lacks `{name}(…)`");
        }
    }
}

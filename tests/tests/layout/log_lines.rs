//! The manual lists every message at INFO and above.

use proc_macro2::{TokenStream, TokenTree};

use super::{files, read, root};

/// The level and the format string of each event, also of those in other macros.
fn events(tokens: TokenStream, found: &mut Vec<(String, String)>) {
    let tokens = Vec::from_iter(tokens);
    for (at, token) in tokens.iter().enumerate() {
        let TokenTree::Group(group) = token else { continue };
        events(group.stream(), found);
        let [.., TokenTree::Ident(name), TokenTree::Punct(_)] = &tokens[..at] else { continue };
        let mut arguments = group.stream().into_iter().map(|it| it.to_string());
        // A local `log!` takes the level first.
        let level = if name == "log" { arguments.next().unwrap() } else { name.to_string() };
        let message = arguments.filter(|it| it.starts_with('"')).last();
        if let ("info" | "warn" | "error", Some(message)) = (&*level, message) {
            let words = message.trim_matches('"').split_whitespace().filter(|it| *it != "\\");
            found.push((level.to_uppercase(), Vec::from_iter(words).join(" ")));
        }
    }
}

#[test]
fn the_manual_lists_every_message() {
    let page = read(&root().join("fence-runtime/docs/monitoring.md"));
    let rows = page.split_once("## Every line").unwrap().1.lines();
    let listed = Vec::from_iter(rows.filter(|row| row.starts_with("| `")).flat_map(|row| {
        let cells = Vec::from_iter(row.split('|').map(str::trim));
        let level = cells[1].trim_matches('`');
        cells[2].split('`').skip(1).step_by(2).map(move |text| (level, text))
    }));
    let mut found = Vec::new();
    let mut sources = String::new();
    for file in files(&root().join("fence-runtime/src")) {
        if file.extension().is_some_and(|it| it == "rs") {
            sources += &read(&file);
            events(read(&file).parse().unwrap(), &mut found);
        }
    }
    assert!(found.len() > 80, "{}", found.len());

    // A message may go on with a placeholder, or begin with a name in backticks.
    let fits = |message: &str, text: &str| {
        let fixed = message.split('{').next().unwrap();
        message.contains(text) || (fixed.len() < message.len() && text.starts_with(fixed))
    };
    let unlisted = Vec::from_iter(found.iter().filter(|(level, message)| {
        !listed.iter().any(|(own, text)| own == level && fits(message, text))
    }));
    assert!(unlisted.is_empty(), "{unlisted:#?}");
    let is_composed = |text: &str| {
        found.iter().any(|(_, message)| !message.starts_with('{') && fits(message, text))
    };
    let gone = listed.iter().filter(|(_, text)| !sources.contains(text) && !is_composed(text));
    assert_eq!(Vec::from_iter(gone), [&("", ""); 0]);
}

//! Masks the passwords in connection strings, which errors often quote. The `fence` command
//! includes this file too.

const MASK: &str = "***";
const KEYWORD: &str = "password=";

/// Masks `scheme://user:password@host` and `password=value`. A line of JSON stays valid.
pub(crate) fn hide_passwords(text: &str) -> String {
    let mut parts = text.split("://");
    let first = parts.next().unwrap_or_default().to_owned();
    hide_keywords(&parts.fold(first, |text, rest| text + "://" + &hide_in_url(rest)))
}

fn hide_in_url(rest: &str) -> String {
    let url = rest.split(|c: char| c.is_whitespace() || c == '"').next().unwrap_or_default();
    let login = url.rsplit_once('@').and_then(|(login, _)| login.split_once(':'));
    // People leave `/` unescaped in passwords, but `host:443/@name` has none.
    let is_port = |text: &str| text.split_once('/').is_some_and(|it| is_number(it.0));
    match login.filter(|(user, password)| !user.contains('/') && !is_port(password)) {
        Some((user, password)) => {
            format!("{user}:{MASK}{}", &rest[user.len() + 1 + password.len()..])
        }
        None => rest.to_owned(),
    }
}

fn is_number(text: &str) -> bool {
    text.parse::<u16>().is_ok()
}

fn hide_keywords(text: &str) -> String {
    let (mut hidden, mut copied) = (String::new(), 0);
    for (at, _) in text.to_ascii_lowercase().match_indices(KEYWORD) {
        let (start, value) = (at + KEYWORD.len(), &text[at + KEYWORD.len()..]);
        // A quote that ends a JSON string is followed by one of these.
        let is_open = |quote: &&str| {
            value.strip_prefix(*quote).is_some_and(|it| !it.starts_with([',', '}', ']', ':']))
        };
        let (start, end) = match ["'", "\"", "\\\""].into_iter().find(is_open) {
            Some(quote) => (start + quote.len(), value[quote.len()..].find(['\'', '"', '\\'])),
            None => (start, value.find([' ', '&', ';', '"', '\\'])),
        };
        if start >= copied && end != Some(0) {
            hidden.extend([&text[copied..start], MASK]);
            copied = end.map_or(text.len(), |end| start + end);
        }
    }
    hidden + &text[copied..]
}

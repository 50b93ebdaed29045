//! Masks the credentials that a job's error quotes, other than the passwords of connection strings.
//!
//! HTTP clients put the whole URL into their errors, and people add headers and configurations.
//! A credential is recognized by the name before it, or in a URL by looking random.

use std::ops::Range;

use uuid::{Uuid, fmt::Hyphenated};

const MASK: &str = "***";
/// A name that ends in one of these has a secret value. Case, `_`, `-` and spaces are ignored.
const NAMES: [&str; 17] = [
    "accesskey",
    "accountkey",
    "apikey",
    "authkey",
    "authorization",
    "cookie",
    "credential",
    "credentials",
    "passphrase",
    "passwd",
    "password",
    "privatekey",
    "secret",
    "secretkey",
    "signingkey",
    "subscriptionkey",
    "token",
];
/// These names have a secret value only as a parameter of a URL.
const PARAMETERS: [&str; 9] =
    ["appid", "auth", "jwt", "key", "pass", "pwd", "sig", "signature", "x-amz-signature"];
/// The words that precede the credential in an `Authorization` header.
const SCHEMES: [&str; 6] = ["apikey ", "basic ", "bearer ", "bot ", "negotiate ", "token "];
/// fence's own errors put a lease's name or a key in quotes after one of these.
const OWN_NAMES: [&str; 5] = ["lease \"", "key \"", "work \"", "step \"", "effect \""];
/// After these words, a token is part of a parser's input.
const SYNTAX_ERRORS: [&str; 2] = ["unexpectedtoken", "unrecognizedtoken"];

/// How many characters before a `:` or `=` are compared with the names.
const LONGEST_NAME: usize = 24;
/// A shorter value of such a name is probably no credential, as in `token=$1`.
const SHORTEST_VALUE: usize = 8;
/// A longer run of letters is no word of a sentence.
const LONGEST_WORD: usize = 15;
/// A part of a URL that is this long and looks random is masked, whatever its name.
const SHORTEST_RANDOM: usize = 20;
/// How much of that part stays, in case it is an ID.
const KEPT: usize = 4;
/// A longer number is no ID: 64 bits have 20 digits.
const LONGEST_NUMBER: usize = 24;
/// File names join words without a separator, so only a longer run counts as random there.
const SHORTEST_RUN_IN_FILE_NAME: usize = 30;
/// How many of the 19 pairs in 20 characters must be unusual for them to look random. Random text
/// has about twelve, and a row of words and numbers rarely more than four.
const UNUSUAL_PAIRS: usize = 6;
/// The pairs of consonants that are common in words.
const CLUSTERS: &str = "bb bj bl bm br bs bt cc ch ck cl cr cs ct dd dg dl dm dr ds ff fl fr fs ft \
    gg gh gl gn gr gs hb hl hm hn hr hs ht kl kn ks lb lc ld lf lk ll lm lp ls lt lv mb ml mm mn \
    mp ms nc nd nf ng nk nl nn ns nt nv ph pl pp pr ps pt rb rc rd rf rg rk rl rm rn rp rr rs rt \
    rv sc sh sk sl sm sn sp ss st sw tc th tl tm tr ts tt tw wh wl wn wr ws xc xp xt";
/// As in `.parquet`. The last part of a JWT is longer.
const LONGEST_EXTENSION: usize = 7;

pub(super) fn hide_secrets(text: &str) -> String {
    let own_names = own_names(text);
    let mut secrets = Vec::from_iter(named_values(text).chain(random_parts(text)));
    secrets.retain(|secret| !own_names.iter().any(|name| name.contains(&secret.start)));
    secrets.sort_by_key(|secret| secret.start);

    let mut hidden = String::new();
    let mut copied = 0;
    for secret in secrets {
        if secret.start >= copied {
            hidden.extend([&text[copied..secret.start], MASK]);
        }
        copied = copied.max(secret.end);
    }
    hidden + &text[copied..]
}

/// An operator must be able to copy these, whatever they look like.
fn own_names(text: &str) -> Vec<Range<usize>> {
    let found = OWN_NAMES.iter().flat_map(|word| text.match_indices(word));
    let starts = found.map(|(at, word)| at + word.len());
    starts.filter_map(|start| Some(start..start + text[start..].find('"')?)).collect()
}

/// Where `part`, a slice of `text`, lies in it.
fn position(text: &str, part: &str) -> Range<usize> {
    let start = part.as_ptr().addr() - text.as_ptr().addr();
    start..start + part.len()
}

fn named_values(text: &str) -> impl Iterator<Item = Range<usize>> {
    let values = text.match_indices([':', '=', ' ']).filter_map(|(at, separator)| {
        let (before, after) = (&text[..at], &text[at + 1..]);
        match separator {
            " " => bearer_token(before, after),
            "=" if is_secret_parameter(before) => Some(up_to(after, " &#)\"'\\>")),
            _ => named_value(before, separator, after),
        }
    });
    values.filter(|value| !value.is_empty()).map(|value| position(text, value))
}

fn up_to<'t>(text: &'t str, ends: &str) -> &'t str {
    text.split(|c| ends.contains(c)).next().unwrap_or_default()
}

/// The letters of the name at the end of the text, in lower case.
fn name_at_end(text: &str) -> String {
    let text = text.trim_end_matches([' ', '"', '\'', '\\']);
    let name = text.chars().rev().take(LONGEST_NAME);
    let name = name.take_while(|c| c.is_ascii_alphabetic() || "_- ".contains(*c));
    let letters = Vec::from_iter(name.filter(char::is_ascii_alphabetic));
    letters.iter().rev().map(char::to_ascii_lowercase).collect()
}

fn is_secret_parameter(before: &str) -> bool {
    let start = before.trim_end_matches(|c: char| c.is_ascii_alphanumeric() || "_-.".contains(c));
    let name = &before[start.len()..];
    let is_secret = PARAMETERS.iter().any(|it| name.eq_ignore_ascii_case(it))
        || NAMES.iter().any(|it| name_at_end(name).ends_with(it));
    start.ends_with(['?', '&']) && is_secret
}

/// `Bearer value`, but neither `Bearer token expired` nor `Bearer realm="api"`.
fn bearer_token<'t>(before: &str, after: &'t str) -> Option<&'t str> {
    let word = before.rsplit(|c: char| !c.is_ascii_alphabetic()).next()?;
    let value = up_to(after, " ,;)\"'\\");
    let is_attribute = value.ends_with('=') && is_prose(value.trim_end_matches('='))
        || value.trim_end_matches('=').contains('=');
    (word.eq_ignore_ascii_case("bearer") && !is_attribute && !is_prose(value)).then_some(value)
}

/// The secret of `name=value`, `name: value`, `"name":"value"` or `name: Some("value")`.
fn named_value<'t>(before: &str, separator: &str, after: &'t str) -> Option<&'t str> {
    let full_name = name_at_end(before);
    let name = *NAMES.iter().find(|name| full_name.ends_with(*name))?;
    if SYNTAX_ERRORS.iter().any(|words| full_name.ends_with(words)) {
        return None;
    }
    let is_long_enough = |value: &&str| name.starts_with("pass") || value.len() >= SHORTEST_VALUE;
    let rest = after.trim_start();
    if let Some(value) = quoted_value(rest) {
        return Some(value).filter(is_long_enough);
    }
    let has_scheme =
        |scheme: &&str| rest.get(..scheme.len()).is_some_and(|it| it.eq_ignore_ascii_case(scheme));
    if let Some(scheme) = SCHEMES.into_iter().find(has_scheme).filter(|_| name == "authorization") {
        return Some(up_to(&rest[scheme.len()..], " ,;)\"'\\")).filter(is_long_enough);
    }
    if name == "cookie" && up_to(rest, " ").contains('=') {
        return Some(cookies(rest));
    }

    let value = up_to(rest, " &,;()]}\"'\\");
    let is_number = value.bytes().all(|byte| byte.is_ascii_digit());
    let last_word = before.rsplit(|c: char| !c.is_ascii_alphabetic() && c != '-').next()?;
    let is_secret = match (separator, after.starts_with(' ')) {
        // With spaces, it is SQL. A number is a fencing token.
        ("=", has_space) => !has_space && (!is_number || name != "token"),
        (_, true) if last_word.starts_with("X-") || last_word.starts_with("x-") => true,
        (_, true) => !is_number && !is_prose(value) && !is_location(value),
        // Lease names have this form, as in `api-token:tenant7`.
        (_, false) => looks_random(value),
    };
    Some(value).filter(|value| is_secret && is_long_enough(value))
}

/// What the first quotes contain, also as JSON inside a string, or in `Some(…)` or `[…]`.
fn quoted_value(text: &str) -> Option<&str> {
    let unwrapped = text.trim_start_matches(|c: char| c.is_ascii_alphabetic() || "([".contains(c));
    let wrapper = &text[..text.len() - unwrapped.len()];
    let value = unwrapped.trim_start_matches('\\').strip_prefix(['"', '\''])?;
    // In `"password=","next"`, the quote ends a JSON string.
    let opens = !value.starts_with([',', '}', ']', ':']);
    (opens && (wrapper.is_empty() || wrapper.ends_with(['(', '[']))).then(|| up_to(value, "\"'\\"))
}

/// `a=1; b=2` at the start of the text.
fn cookies(text: &str) -> &str {
    let text = up_to(text, "\"\\");
    let end = text.match_indices(' ').find(|(at, _)| !text[..*at].ends_with(';'));
    end.map_or(text, |(at, _)| &text[..at])
}

/// A word or an identifier, as in `token: expired`, `InvalidSignature` or `INVALID_GRANT`.
fn is_prose(value: &str) -> bool {
    let value = value.trim_end_matches(['.', ':', '!', '?']);
    value.split(['_', '-']).all(|word| {
        let capitals = word.chars().filter(|c| c.is_uppercase()).count();
        let is_short = |part: &str| part.chars().count() <= LONGEST_WORD;
        let is_constant = capitals == word.len() && is_short(word);
        let is_camel_case =
            capitals * 4 <= word.len().max(4) && word.split(char::is_uppercase).all(is_short);
        word.chars().all(char::is_alphabetic) && (is_constant || is_camel_case)
    })
}

/// As in `cannot read the secret: /run/secrets/key`.
fn is_location(value: &str) -> bool {
    value.contains("://") || value.starts_with('/') && !looks_random(value)
}

/// The parts of each URL's user, path and query that look random or have a UUID, without their
/// first characters.
fn random_parts(text: &str) -> impl Iterator<Item = Range<usize>> {
    let urls = text.split("://").skip(1).map(|rest| up_to(rest, " )\"'\\>"));
    let parts = urls.flat_map(|url| {
        let authority = up_to(url, "/?#");
        let login = authority.rsplit_once('@').map_or(&url[..0], |(login, _)| login);
        let rest = url[authority.len()..].trim_end_matches(['.', ',', ':', ';']);
        // A value in the query may be Base64, which has slashes.
        let (path, query) = rest.split_at(up_to(rest, "?#").len());
        let path = path.split(['/', '&', '=', ';']);
        let values = query.split(['?', '&', '#', '=', ';']);
        let values =
            values.flat_map(|value| value.split(move |c| c == '/' && !looks_random(value)));
        login.split(':').chain(path).chain(values)
    });
    let parts = parts.flat_map(|part| part.split(|c: char| !c.is_ascii()));
    let secrets = parts.filter(|part| looks_random(part) || has_uuid(part));
    secrets.map(|part| position(text, &part[KEPT..]))
}

fn has_uuid(part: &str) -> bool {
    part.as_bytes().windows(Hyphenated::LENGTH).any(|it| Uuid::try_parse_ascii(it).is_ok())
}

fn is_file_name(part: &str) -> bool {
    part.rsplit_once('.').is_some_and(|(_, extension)| extension.len() <= LONGEST_EXTENSION)
}

/// A date, an ID and a row of words do not. Nor does a UUID, which lease names often have.
fn looks_random(value: &str) -> bool {
    let is_uuid = value.len() == Hyphenated::LENGTH && has_uuid(value);
    if !value.is_ascii() || is_uuid {
        return false;
    }
    // Percent-encoded text changes between digits and letters too.
    let mut pieces = value.split('%');
    let first = pieces.next().unwrap_or_default();
    let plain = pieces.fold(first.to_owned(), |text, it| text + "%" + it.get(2..).unwrap_or(it));

    let shortest = if is_file_name(value) { SHORTEST_RUN_IN_FILE_NAME } else { SHORTEST_RANDOM };
    let mut runs = plain.split(|c: char| !c.is_ascii_alphanumeric());
    let has_long_run = runs.any(|run| {
        let is_number = run.bytes().skip(KEPT).all(|byte| byte.is_ascii_digit());
        let is_id = is_number && run.len() <= LONGEST_NUMBER;
        run.len() >= shortest && !is_id && !is_prose(run)
    });
    // Each window counts by itself, so that a readable prefix cannot hide a token.
    let pairs = Vec::from_iter(plain.as_bytes().array_windows().map(is_unusual));
    let mut windows = pairs.windows(SHORTEST_RANDOM - 1);
    has_long_run || windows.any(|it| it.iter().filter(|it| **it).count() >= UNUSUAL_PAIRS)
}

/// Whether these characters rarely follow each other within a word or a number.
fn is_unusual(pair: &[u8; 2]) -> bool {
    let [first, second] = pair;
    if !pair.iter().all(u8::is_ascii_alphanumeric) {
        return false;
    }
    if pair.iter().any(u8::is_ascii_digit) {
        return first.is_ascii_digit() != second.is_ascii_digit();
    }
    let letters = pair.map(|letter| letter.to_ascii_lowercase());
    let is_common = letters.iter().any(|letter| b"aeiouy".contains(letter))
        || CLUSTERS.as_bytes().array_windows().any(|cluster| *cluster == letters);
    !is_common || (first.is_ascii_lowercase() && second.is_ascii_uppercase())
}

#[cfg(test)]
mod tests;

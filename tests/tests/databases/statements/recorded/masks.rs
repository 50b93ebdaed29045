//! Replaces what differs from one run of a test to the next.

/// The random values of one step. Equal values get the same number.
#[derive(Default)]
pub struct Masks {
    seen: Vec<String>,
}

/// Each `x` is a hexadecimal digit, and each `9` a decimal one.
const RANDOM_IDS: [&str; 5] = [
    // An operator's action, which starts with the time by the machine's clock.
    "999999999999999999-xxxxxxxx-xxxx-xxxx-xxxx-xxxxxxxxxxxx",
    "xxxxxxxx-xxxx-xxxx-xxxx-xxxxxxxxxxxx",
    // The same in hexadecimal, in a renewal.
    "xxxxxxxxxxxxxxxx2dxxxxxxxx2dxxxxxxxx2dxxxxxxxx2dxxxxxxxxxxxxxxxxxxxxxxxx",
    "xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx",
    "probe_xxxxxxxxxxxxxxxx",
];
/// Followed by a number.
const DATABASE: &str = "fence_test_xxxxxxxx_";
/// The hash of a version in the ID of a history entry, after a `/`.
const DIGEST: &str = "xxxxxxxxxxxx";
/// What precedes PostgreSQL's ID of a transaction or a table.
const BEFORE_SERVER_ID: [&str; 5] = [
    "EXECUTE fence_prove('",
    "EXECUTE fence_prove_before_writes('",
    "WHERE oid = ",
    "indisvalid /* prepared, with (",
    "attisdropped /* prepared, with (",
];
/// The backoffs of the scenarios, in seconds. fence shortens each by up to a tenth, at random.
const BACKOFFS: [u64; 4] = [30, 60, 300, 3600];

impl Masks {
    pub fn apply(&mut self, sql: &str) -> String {
        let sql = decode_hex(sql);
        let mut masked = String::new();
        let mut rest = sql.as_str();
        while let Some(next) = rest.chars().next() {
            let is_word_start = !masked.ends_with(|c: char| c.is_ascii_alphanumeric());
            if starts_like(rest, DATABASE) {
                masked += "<database>";
                rest = rest[DATABASE.len()..].trim_start_matches(|c: char| c.is_ascii_digit());
            } else if next.is_ascii_digit()
                && BEFORE_SERVER_ID.iter().any(|it| masked.ends_with(it))
            {
                masked += "<id>";
                rest = &rest[digits(rest).len()..];
            } else if is_word_start && let Some(random) = random_start(&masked, rest) {
                masked += &self.name(random);
                rest = &rest[random.len()..];
            } else if is_word_start && let Some(seconds) = backoff(digits(rest)) {
                masked += &format!("<~{seconds}s>");
                rest = &rest[digits(rest).len()..];
            } else {
                masked.push(next);
                rest = &rest[next.len_utf8()..];
            }
        }
        masked
    }

    fn name(&mut self, random: &str) -> String {
        let known = self.seen.iter().position(|it| it == random);
        let index = known.unwrap_or_else(|| {
            self.seen.push(random.to_owned());
            self.seen.len() - 1
        });
        format!("<r{}>", index + 1)
    }
}

/// The random value with which the text starts, if any.
fn random_start<'t>(before: &str, text: &'t str) -> Option<&'t str> {
    if let Some(id) = RANDOM_IDS.iter().find(|pattern| starts_like(text, pattern)) {
        return Some(&text[..id.len()]);
    }
    if before.ends_with('/') && starts_like(text, DIGEST) {
        return Some(&text[..DIGEST.len()]);
    }
    let sign = usize::from(text.starts_with('-'));
    let number = &text[..sign + digits(&text[sign..]).len()];
    is_random(number.parse::<i128>().ok()?.unsigned_abs()).then_some(number)
}

/// Tells a version or a lock's key from a constant, or from microseconds of the simulated clock,
/// which has whole seconds. It mistakes fewer than one in 100 million random numbers.
fn is_random(number: u128) -> bool {
    let is_small = number < 10_000_000_000;
    let is_time = number < 10_000_000_000_000_000 && (number + 1) % 1_000_000 <= 2;
    let is_limit = number.abs_diff(1 << 63) <= 1;
    !(is_small || is_time || is_limit)
}

/// The backoff from which this number of microseconds was drawn.
fn backoff(number: &str) -> Option<u64> {
    let micros: u64 = number.parse().ok()?;
    BACKOFFS.into_iter().find(|seconds| (seconds * 900_000..seconds * 1_000_000).contains(&micros))
}

/// The digits with which the text starts.
pub fn digits(text: &str) -> &str {
    &text[..text.bytes().take_while(u8::is_ascii_digit).count()]
}

fn starts_like(text: &str, pattern: &str) -> bool {
    let fits = |(byte, wanted): (u8, u8)| match wanted {
        b'x' => byte.is_ascii_hexdigit(),
        b'9' => byte.is_ascii_digit(),
        _ => byte == wanted,
    };
    text.len() >= pattern.len() && text.bytes().zip(pattern.bytes()).all(fits)
}

/// Writes `X'6162'` as `HEX'ab'`, so that both the masks and a reader can see the text.
fn decode_hex(sql: &str) -> String {
    let mut parts = sql.split("X'");
    let mut decoded = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        match part.split_once('\'').and_then(|(hex, rest)| Some((text_of(hex)?, rest))) {
            Some((text, rest)) => decoded += &format!("HEX'{}'{rest}", text.replace('\'', "''")),
            None => decoded += &format!("X'{part}"),
        }
    }
    decoded
}

fn text_of(hex: &str) -> Option<String> {
    let byte = |at| u8::from_str_radix(hex.get(at..at + 2)?, 16).ok();
    let bytes = (0..hex.len()).step_by(2).map(byte).collect::<Option<_>>()?;
    String::from_utf8(bytes).ok().filter(|text| !text.contains(char::is_control))
}

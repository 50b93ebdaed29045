//! Finds the table in a file: encoding, delimiter, header and rows.

use anyhow::{Context as _, bail, ensure};

use super::{amount, excerpt};

const COLUMNS: [&str; 3] = ["reference", "booked_on", "amount_cents"];

pub(super) struct Row {
    pub(super) line: usize,
    pub(super) reference: String,
    pub(super) date: String,
    pub(super) amount: String,
}

pub(super) fn parse(bytes: &[u8]) -> anyhow::Result<Vec<Row>> {
    let text = decode(bytes)?.replace("\r\n", "\n").replace('\r', "\n");
    let (delimiter, header_line, header) = find_header(&text)?;
    let column = |name| match positions(&header, name)[..] {
        [index] => Ok(index),
        [] => bail!(
            "line {header_line}: the header {} has no column {name}. Name the columns {}",
            excerpt(&header.join(",")),
            COLUMNS.join(",")
        ),
        _ => bail!("line {header_line}: the column {name} is repeated. Keep only one"),
    };
    let [reference, date, amount] = COLUMNS.map(column);
    let (reference, date, amount, width) = (reference?, date?, amount?, header.len());

    let mut rows = Vec::new();
    for (line, fields) in records(&text, delimiter) {
        // An unclosed quote in an ignored column would otherwise hide the rows that follow it.
        let mut continued = fields.iter().flat_map(|field| field.lines().skip(1));
        ensure!(
            !continued.any(|text| text.split(char::from(delimiter)).count() >= width),
            "line {line}: a quoted value runs into the next row. Close the quote on this line"
        );
        if line <= header_line {
            // Sorting a spreadsheet can move the header below some entries.
            let is_entry = fields.len() == width
                && fields[date].contains(char::is_numeric)
                && amount::parse(&fields[amount]).is_ok();
            ensure!(!is_entry, "line {line}: an entry is above the header. Move or delete it");
            continue;
        }
        ensure!(
            fields.len() == width,
            "line {line}: {} has {} field(s), but the header has {width}. Give each column one \
             value, and quote values that contain {:?}",
            excerpt(&fields.join(",")),
            fields.len(),
            char::from(delimiter)
        );
        let [reference, date, amount] = [reference, date, amount].map(|i| fields[i].clone());
        rows.push(Row { line, reference, date, amount });
    }
    Ok(rows)
}

/// Decodes UTF-8, or UTF-16 with a byte order mark. Other encodings cannot be told apart.
fn decode(bytes: &[u8]) -> anyhow::Result<String> {
    let (text, encoding, has_errors) = encoding_rs::UTF_8.decode(bytes);
    if has_errors {
        let is_valid = |line: &&str| !line.contains(char::REPLACEMENT_CHARACTER);
        let line = text.lines().take_while(is_valid).count() + 1;
        bail!("line {line}: the text is not valid {}. Save it as CSV in UTF-8", encoding.name());
    }
    Ok(text.into_owned())
}

/// The delimiter, line and fields of the first row that names the most columns.
fn find_header(text: &str) -> anyhow::Result<(u8, usize, Vec<String>)> {
    let candidates = b",;\t|".iter().flat_map(|&delimiter| {
        records(text, delimiter).take(100).map(move |(line, fields)| (delimiter, line, fields))
    });
    let best = candidates.min_by_key(|(_, line, fields)| {
        (COLUMNS.iter().filter(|name| positions(fields, name).is_empty()).count(), *line)
    });
    best.with_context(|| format!("is empty. It needs at least the header {}", COLUMNS.join(",")))
}

/// Where the header has this name, ignoring case, spaces and punctuation.
fn positions(header: &[String], name: &str) -> Vec<usize> {
    let key = |text: &str| text.to_lowercase().replace(|c: char| !c.is_alphanumeric(), "");
    (0..header.len()).filter(|&index| key(&header[index]) == key(name)).collect()
}

/// The rows that are not blank, with their line numbers.
fn records(text: &str, delimiter: u8) -> impl Iterator<Item = (usize, Vec<String>)> {
    let mut reader = csv::ReaderBuilder::new();
    reader.delimiter(delimiter).has_headers(false).flexible(true);
    // A flexible reader cannot fail on a string.
    reader.from_reader(text.as_bytes()).into_records().flatten().filter_map(|record| {
        // The position is that of any empty lines before the record.
        let start = record.position()?;
        let empty = text.bytes().skip(start.byte() as usize).take_while(|&byte| byte == b'\n');
        let line = start.line() as usize + empty.count();
        let fields: Vec<_> = record.iter().map(trim).collect();
        fields.iter().any(|field| !field.is_empty()).then_some((line, fields))
    })
}

/// Removes spaces and invisible characters around a value.
fn trim(field: &str) -> String {
    let invisible = ['\u{200b}', '\u{200e}', '\u{200f}', '\u{feff}'];
    let text = field.trim_matches(|c: char| c.is_whitespace() || invisible.contains(&c));
    // The reader leaves the quotes on ` "a"`, and on `="007"`, which keeps leading zeros in Excel.
    let opening = if field.starts_with(' ') { "\"" } else { "=\"" };
    match text.strip_prefix(opening).and_then(|rest| rest.strip_suffix('"')) {
        Some(quoted) => quoted.trim().replace("\"\"", "\""),
        None => text.to_owned(),
    }
}

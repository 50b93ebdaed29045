//! A case of `fail` ends with the correction of its mistake, as a diff in comments:
//!
//! ```text
//! // Correction:
//! //- arg: &PgPool
//! //+ arg: &[i64]
//! ```
//!
//! The text after `//-` must occur exactly once in the case, and the text after `//+` replaces it.
//! Either can be a part of a line, or several lines with their indentation. Without `//+`, the text
//! is deleted. A blank line separates changes, which apply in order.
//!
//! The correction comes last, so that it moves no line that a recorded error refers to.

const OLD: &str = "//-";
const NEW: &str = "//+";

/// Returns the case without its mistake, or `None` if it has no correction.
pub fn corrected(case: &str) -> Result<Option<String>, String> {
    let is_change = |line: &str| line.starts_with(OLD) || line.starts_with(NEW);
    let lines = Vec::from_iter(case.lines());
    if !lines.iter().any(|line| is_change(line)) {
        return Ok(None);
    }

    let code = lines.iter().filter(|line| !is_change(line));
    let mut code = String::from_iter(code.flat_map(|line| [line, "\n"]));
    for change in lines.split(|line| !is_change(line)).filter(|change| !change.is_empty()) {
        let old = text_after(OLD, change);
        let new = text_after(NEW, change);
        if old.is_empty() {
            return Err(format!("{new:?} replaces nothing; add a `{OLD}` line above it"));
        }
        if old == new {
            return Err(format!("{old:?} is replaced by itself; remove that change"));
        }
        let count = code.matches(&old).count();
        if count != 1 {
            return Err(format!("{old:?} occurs {count} times; quote code that occurs once"));
        }
        code = code.replace(&old, &new);
    }
    Ok(Some(code))
}

fn text_after(marker: &str, change: &[&str]) -> String {
    let lines = change.iter().filter_map(|line| line.strip_prefix(marker));
    Vec::from_iter(lines.map(|line| line.strip_prefix(' ').unwrap_or(line))).join("\n")
}

//! Commands that an operator can paste into a shell.

/// An action of `fence`, in backticks. Only its reason is left to fill in.
pub(crate) fn action(verb: &str, operands: &[&str], option: Option<(&str, &str)>) -> String {
    let option = option.map_or(String::new(), |(name, value)| self::option(name, value));
    command(verb, operands, &format!("{option} -m REASON"))
}

/// An option with its value, after a space.
pub(crate) fn option(name: &str, value: &str) -> String {
    let separator = if value.starts_with('-') { '=' } else { ' ' };
    format!(" --{name}{separator}{}", word(value))
}

/// Any command of `fence`, in backticks. Each of the `options` follows a space.
pub(crate) fn command(verb: &str, operands: &[&str], options: &str) -> String {
    let words = Vec::from_iter(operands.iter().map(|operand| word(operand))).join(" ");
    if operands.iter().any(|operand| operand.starts_with('-')) {
        format!("`fence {verb}{options} -- {words}`")
    } else if operands.is_empty() {
        format!("`fence {verb}{options}`")
    } else {
        format!("`fence {verb} {words}{options}`")
    }
}

/// One argument for a POSIX shell.
fn word(text: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "_-+.:/@".contains(c);
    if !text.is_empty() && text.chars().all(is_plain) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

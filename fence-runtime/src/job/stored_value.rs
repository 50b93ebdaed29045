//! The JSON in which a step's result or cursor is stored.

use std::{any::type_name, fmt::Write, sync::Arc};

use serde::{Serialize, de::DeserializeOwned};

use crate::text::excerpt;

/// The longest result or cursor, in bytes of JSON.
const MAX_VALUE_BYTES: usize = 1 << 20;

/// Returns the JSON, and the value that a later attempt would get. An error follows the step's
/// name.
pub(super) fn encode<T: Serialize + DeserializeOwned>(value: T) -> Result<(Arc<str>, T), String> {
    let json = serde_json::to_string(&value).map_err(|error| {
        format!("has a value that cannot be stored as JSON: {}", excerpt(error, 200))
    })?;
    if json.len() > MAX_VALUE_BYTES {
        return Err(format!(
            "has a value of {} bytes, and the limit is {MAX_VALUE_BYTES}. Store it in a table of \
             your own, and return its ID",
            json.len()
        ));
    }
    let json = if json.is_ascii() { json } else { escape(&json) };
    let value = serde_json::from_str(&json).map_err(|error| {
        format!(
            "has a `{}` that cannot be read back from JSON: {}",
            type_name::<T>(),
            cause(&error)
        )
    })?;
    Ok((json.into(), value))
}

pub(super) fn decode<T: DeserializeOwned>(json: &str) -> Result<T, String> {
    serde_json::from_str(json).map_err(|error| {
        format!(
            "has a record that cannot be read as `{}`: {}. Deploy a type that reads it; the step \
             does not run again",
            type_name::<T>(),
            cause(&error)
        )
    })
}

/// ASCII fits into a database of any encoding.
fn escape(json: &str) -> String {
    json.encode_utf16().fold(String::new(), |mut text, unit| {
        let _ = match u8::try_from(unit).ok().filter(u8::is_ascii) {
            Some(byte) => text.write_char(byte.into()),
            None => write!(text, "\\u{unit:04x}"),
        };
        text
    })
}

/// Other messages quote the value, which must not reach the status or the log.
fn cause(error: &serde_json::Error) -> String {
    match excerpt(error, 200) {
        message if message.starts_with("missing field") => message,
        _ => format!("unexpected value at column {}", error.column()),
    }
}

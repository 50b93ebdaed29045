//! The JSON in which a step's result or cursor is stored.

use std::{any::type_name, fmt::Write, sync::Arc};

use serde::{Serialize, de::DeserializeOwned};

use super::lossy_json::Losses;
use crate::base::text::excerpt;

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
    let read_back = serde_json::from_str::<T>(&json);
    // A type with its own `Deserialize` may restore what it has written as `null`.
    if json.contains("null")
        && let Some(loss) = Losses::of(&value).beyond(read_back.iter().map(Losses::of).next())
    {
        return Err(format!("has a `{}` that JSON would change: {loss}", type_name::<T>()));
    }
    let value = read_back.map_err(|error| {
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

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde::{Deserialize, Deserializer};

    use super::*;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(untagged)]
    enum Rate {
        Known(f32),
        Unknown,
    }

    /// It tells a missing field from `null`.
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Patch {
        #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "present")]
        note: Option<Option<i64>>,
    }

    fn present<'d, D: Deserializer<'d>>(json: D) -> Result<Option<Option<i64>>, D::Error> {
        Option::deserialize(json).map(Some)
    }

    #[test]
    fn a_value_that_would_change_is_rejected() {
        for error in [
            encode(Some(f64::NAN)).unwrap_err(),
            encode(vec![(1, Some(f64::NEG_INFINITY))]).unwrap_err(),
            encode(Rate::Known(f32::INFINITY)).unwrap_err(),
        ] {
            assert!(error.contains("NaN or an infinity"), "{error}");
        }
        for error in [
            encode(Some(None::<i64>)).unwrap_err(),
            encode(BTreeMap::from([(1, Ok::<_, u8>(Some(())))])).unwrap_err(),
            encode(Some(serde_json::Value::Null)).unwrap_err(),
            encode(Some(Rate::Unknown)).unwrap_err(),
        ] {
            assert!(error.contains("`Some(None)`"), "{error}");
        }
    }

    #[test]
    fn a_null_that_is_read_back_is_kept() {
        let value = || (None::<u128>, Some(Some(1.5)), Some("null".to_owned()), u128::MAX);
        assert_eq!(encode(value()).unwrap().1, value());
        assert_eq!(encode(Patch { note: Some(None) }).unwrap().1, Patch { note: Some(None) });
    }
}

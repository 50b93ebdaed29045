//! The values of statement parameters.

use std::{ops::Index, sync::Arc, time::Duration};

use crate::base::model::{
    lease::{FenceToken, LeaseName, OwnerToken},
    status_names::{RequestKind, UnfinishedCause},
};

/// `None` is NULL.
#[derive(Clone, Debug)]
pub enum Value {
    Int(Option<i64>),
    /// A name or a key. It compares as bytes.
    Key(Option<Arc<str>>),
    /// Free text, which may lose characters that the database cannot store.
    Note(Option<Arc<str>>),
    /// Text that must not appear in the text of a statement, which sqlx and the server may log. It
    /// is bound as a parameter, which costs a server one more round trip. A list has at most one.
    Secret(Arc<str>),
}

/// Values by name. A statement takes those that it needs.
#[derive(Clone, Debug, Default)]
pub struct Values(pub(crate) Arc<[(&'static str, Value)]>);

/// `values!(lease: name, token: 7)`, or `values!(..other, token: 7)` to add and override.
macro_rules! values {
    ($(..$base:expr,)* $($name:ident: $value:expr),+ $(,)?) => {{
        use $crate::db::values::{Parameter, Values};
        let own = [$((stringify!($name), Parameter::value(Some(&$value)))),+];
        Values(own.into_iter()$(.chain($base.0.iter().cloned()))*.collect())
    }};
}
pub(crate) use values;

impl Values {
    pub(crate) fn has(&self, name: &str) -> bool {
        self.entry(name).is_some()
    }

    pub(super) fn entry(&self, name: &str) -> Option<&(&'static str, Value)> {
        self.0.iter().find(|(known, _)| *known == name)
    }

    /// These values, and those of the others that have another name.
    pub(crate) fn and(&self, others: &Self) -> Self {
        Self(self.0.iter().chain(&*others.0).cloned().collect())
    }

    /// For the INSERT of a row, whose `version` is the `new_version`.
    pub(crate) fn with_new_version(&self) -> Self {
        Self([("version", self["new_version"].clone())].into()).and(self)
    }
}

impl Index<&str> for Values {
    type Output = Value;

    fn index(&self, name: &str) -> &Value {
        // Both names are constants in the source, so no input can cause this panic.
        &self.entry(name).unwrap_or_else(|| panic!("no value ${name}")).1
    }
}

/// Marks text as a [`Value::Note`].
pub(crate) struct Note<'t>(pub(crate) &'t str);

/// Marks a step's result or cursor as a [`Value::Secret`].
pub(crate) struct SecretJson<'t>(pub(crate) &'t Arc<str>);

impl Parameter for SecretJson<'_> {
    fn value(this: Option<&Self>) -> Value {
        match this.map(|json| json.0.clone()) {
            // Most steps return `()`, which is not worth a round trip.
            Some(json) if &*json != "null" => Value::Secret(json),
            null => Value::Key(null),
        }
    }
}

/// The type decides the kind of value, so that a NULL has one too.
pub(crate) trait Parameter {
    fn value(this: Option<&Self>) -> Value;
}

/// Implements [`Parameter`] for each type.
macro_rules! parameters {
    ($($type:ty => $kind:ident($convert:expr),)+) => {$(
        impl $crate::db::values::Parameter for $type {
            fn value(this: Option<&Self>) -> $crate::db::values::Value {
                $crate::db::values::Value::$kind(this.map($convert))
            }
        }
    )+};
}
pub(crate) use parameters;

parameters! {
    i64 => Int(|it| *it),
    bool => Int(|it| i64::from(*it)),
    FenceToken => Int(|it| it.get()),
    Duration => Int(|it| it.as_micros().try_into().unwrap_or(i64::MAX)),
    str => Key(Arc::from),
    String => Key(|it| it.as_str().into()),
    Arc<str> => Key(Arc::clone),
    LeaseName => Key(|it| it.as_str().into()),
    OwnerToken => Key(|it| it.to_string().into()),
    UnfinishedCause => Key(|it| it.as_str().into()),
    RequestKind => Key(|it| it.as_str().into()),
    Note<'_> => Note(|it| it.0.into()),
}

impl<T: Parameter + ?Sized> Parameter for &T {
    fn value(this: Option<&Self>) -> Value {
        T::value(this.copied())
    }
}

impl<T: Parameter> Parameter for Option<T> {
    fn value(this: Option<&Self>) -> Value {
        T::value(this.and_then(Option::as_ref))
    }
}

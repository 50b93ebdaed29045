//! Finds the parts of a value that JSON stores as `null`, and that would be read back as `None`.

use serde::{Serialize, Serializer, ser};
use serde_json::Error;

/// How many such parts a value has.
#[derive(Clone, Copy, Default)]
pub(super) struct Losses {
    /// NaN and the infinities.
    floats: usize,
    /// `Some(None)`, `Some(())` and the like.
    options: usize,
}

impl Losses {
    pub(super) fn of<T: Serialize>(value: &T) -> Self {
        let mut losses = Self::default();
        // serde_json reports the errors of this value.
        let _ = value.serialize(&mut losses);
        losses
    }

    /// The cause and the fix, if the value that was read back lacks one of these parts.
    pub(super) fn beyond(self, read_back: Option<Self>) -> Option<&'static str> {
        let kept = read_back.unwrap_or_default();
        if self.floats > kept.floats {
            return Some(
                "it contains NaN or an infinity, which is stored as `null`. Return a finite number",
            );
        }
        (self.options > kept.options).then_some(
            "it contains `Some(None)` or another `Some` that is stored as `null`, which is read \
             back as `None`. Flatten the option, or return an enum",
        )
    }

    fn float(&mut self, number: f64) -> Result<(), Error> {
        self.floats += usize::from(!number.is_finite());
        Ok(())
    }
}

fn is_null<T: Serialize + ?Sized>(value: &T) -> bool {
    // The writer fails after four bytes, so a large value costs no more than a small one.
    let mut json = [0; 4];
    serde_json::to_writer(&mut json[..], value).is_ok() && json == *b"null"
}

/// Methods of `Serializer` for values that JSON keeps.
macro_rules! kept {
    ($($method:ident($($argument:ty),*);)+) => {$(
        fn $method(self $(, _: $argument)*) -> Result<(), Error> {
            Ok(())
        }
    )+};
}

/// Methods of `Serializer` that begin a value with parts.
macro_rules! containers {
    ($($kind:ident: $method:ident($($argument:ty),*);)+) => {$(
        type $kind = Self;

        fn $method(self $(, _: $argument)*) -> Result<Self, Error> {
            Ok(self)
        }
    )+};
}

type Name = &'static str;

impl Serializer for &mut Losses {
    type Ok = ();
    type Error = Error;

    kept! {
        serialize_bool(bool); serialize_char(char); serialize_str(&str); serialize_bytes(&[u8]);
        serialize_i8(i8); serialize_i16(i16); serialize_i32(i32); serialize_i64(i64);
        serialize_u8(u8); serialize_u16(u16); serialize_u32(u32); serialize_u64(u64);
        serialize_i128(i128); serialize_u128(u128); serialize_none(); serialize_unit();
        serialize_unit_struct(Name); serialize_unit_variant(Name, u32, Name);
    }

    containers! {
        SerializeSeq: serialize_seq(Option<usize>);
        SerializeTuple: serialize_tuple(usize);
        SerializeTupleStruct: serialize_tuple_struct(Name, usize);
        SerializeTupleVariant: serialize_tuple_variant(Name, u32, Name, usize);
        SerializeMap: serialize_map(Option<usize>);
        SerializeStruct: serialize_struct(Name, usize);
        SerializeStructVariant: serialize_struct_variant(Name, u32, Name, usize);
    }

    fn serialize_f32(self, number: f32) -> Result<(), Error> {
        self.float(number.into())
    }

    fn serialize_f64(self, number: f64) -> Result<(), Error> {
        self.float(number)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<(), Error> {
        self.options += usize::from(is_null(value));
        value.serialize(self)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        _: Name,
        value: &T,
    ) -> Result<(), Error> {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: Name,
        _: u32,
        _: Name,
        value: &T,
    ) -> Result<(), Error> {
        value.serialize(self)
    }
}

/// Visits each part of a container.
macro_rules! parts {
    ($($kind:ident: $($method:ident($($name:ty)?)),+;)+) => {$(
        impl ser::$kind for &mut Losses {
            type Ok = ();
            type Error = Error;

            $(fn $method<T: Serialize + ?Sized>(
                &mut self,
                $(_: $name,)?
                part: &T,
            ) -> Result<(), Error> {
                part.serialize(&mut **self)
            })+

            fn end(self) -> Result<(), Error> {
                Ok(())
            }
        }
    )+};
}

parts! {
    SerializeSeq: serialize_element();
    SerializeTuple: serialize_element();
    SerializeTupleStruct: serialize_field();
    SerializeTupleVariant: serialize_field();
    SerializeMap: serialize_key(), serialize_value();
    SerializeStruct: serialize_field(Name);
    SerializeStructVariant: serialize_field(Name);
}

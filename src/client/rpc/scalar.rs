//! The `Scalar` trait for values that are a single JSON token, and its implementations for `bool`
//! and `String`.
//!
//! A scalar only converts from and to tokens. This file makes every scalar a `Value`, which adds
//! the handling of null and the error messages. `number`, `bytes` and `enums` have the other
//! scalars.

use std::fmt;
use std::marker::PhantomData;

use serde::de::{Deserializer, Error, Visitor};

use super::proto::{Malformed, Wire, Writer};
use super::schema::Schema;
use super::{Form, Value};

/// A JSON number as serde_json reports it.
#[derive(Clone, Copy, Debug)]
pub(super) enum Number {
    Signed(i64),
    Unsigned(u64),
    Float(f64),
}

/// A value that is read from one JSON token. The default `from_` methods reject their kind of
/// token.
pub(super) trait Scalar: Default + PartialEq {
    /// The protobuf name of the type, for error messages.
    const KIND: &'static str;

    const SCHEMA: Schema = Schema::Scalar(Self::KIND);

    fn from_text(_: &str) -> Option<Self> {
        None
    }

    fn from_number(_: Number) -> Option<Self> {
        None
    }

    fn from_bool(_: bool) -> Option<Self> {
        None
    }

    /// Appends the value as JSON, in the output style `F`.
    fn put_json<F: Form>(&self, out: &mut Vec<u8>);

    /// True if the protobuf form is a varint.
    const IS_VARINT: bool;

    /// Converts from the protobuf form.
    fn from_wire(wire: Wire<'_>) -> Result<Self, Malformed>;

    /// Converts to the protobuf form.
    fn wire(&self) -> Wire<'_>;
}

/// Returns the value of a varint field.
pub(super) fn number(wire: Wire<'_>) -> Result<u64, Malformed> {
    match wire {
        Wire::Number(number) => Ok(number),
        Wire::Bytes(_) => Err(Malformed::WrongType),
    }
}

/// Returns the payload of a length-delimited field.
pub(super) fn bytes(wire: Wire<'_>) -> Result<&[u8], Malformed> {
    match wire {
        Wire::Bytes(value) => Ok(value.bytes),
        Wire::Number(_) => Err(Malformed::WrongType),
    }
}

impl<T: Scalar> Value for T {
    fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<T>, D::Error> {
        deserializer.deserialize_any(ScalarVisitor(PhantomData))
    }

    fn is_absent(&self) -> bool {
        *self == T::default()
    }

    fn put<F: Form>(&self, out: &mut Vec<u8>) {
        self.put_json::<F>(out);
    }

    const IS_NUMBER: bool = T::IS_VARINT;

    fn merge(&mut self, wire: Wire<'_>) -> Result<(), Malformed> {
        *self = T::from_wire(wire)?;
        Ok(())
    }

    fn put_wire(&self, number: u32, out: &mut Writer) {
        out.field(number, self.wire());
    }

    fn api_schema() -> Schema {
        T::SCHEMA
    }
}

/// Passes a JSON token to the matching `from_` method of `T`. Null becomes `None`.
struct ScalarVisitor<T>(PhantomData<T>);

impl<T: Scalar> Visitor<'_> for ScalarVisitor<T> {
    type Value = Option<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(T::KIND)
    }

    fn visit_unit<E: Error>(self) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<Self::Value, E> {
        or_invalid(T::from_bool(value), value)
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<Self::Value, E> {
        or_invalid(T::from_number(Number::Signed(value)), value)
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<Self::Value, E> {
        or_invalid(T::from_number(Number::Unsigned(value)), value)
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<Self::Value, E> {
        or_invalid(T::from_number(Number::Float(value)), value)
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<Self::Value, E> {
        or_invalid(T::from_text(value), format_args!("{value:.60?}"))
    }
}

/// Returns the converted value, or an error that quotes the JSON token if the conversion failed.
fn or_invalid<T: Scalar, E: Error>(
    value: Option<T>,
    token: impl fmt::Debug,
) -> Result<Option<T>, E> {
    if value.is_some() {
        return Ok(value);
    }

    let mut message = format!("invalid value for {} field: {token:?}", T::KIND);
    if let Schema::Enum(names) = T::SCHEMA {
        message += &format!(". Use one of {}", names.join(", "));
    }
    Err(E::custom(message))
}

impl Scalar for bool {
    const KIND: &'static str = "bool";

    fn from_bool(value: bool) -> Option<bool> {
        Some(value)
    }

    fn put_json<F: Form>(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(if *self { b"true" } else { b"false" });
    }

    const IS_VARINT: bool = true;

    fn from_wire(wire: Wire<'_>) -> Result<bool, Malformed> {
        Ok(number(wire)? != 0)
    }

    fn wire(&self) -> Wire<'_> {
        Wire::Number(u64::from(*self))
    }
}

impl Scalar for String {
    const KIND: &'static str = "string";

    fn from_text(text: &str) -> Option<String> {
        Some(text.to_owned())
    }

    fn put_json<F: Form>(&self, out: &mut Vec<u8>) {
        F::text(out, self);
    }

    const IS_VARINT: bool = false;

    fn from_wire(wire: Wire<'_>) -> Result<String, Malformed> {
        let text = str::from_utf8(bytes(wire)?).map_err(|_| Malformed::Text)?;
        Ok(text.to_owned())
    }

    fn wire(&self) -> Wire<'_> {
        self.as_bytes().into()
    }
}

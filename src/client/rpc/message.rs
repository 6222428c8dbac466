//! The traits that encode and decode API messages and their fields, as JSON and as protobuf.
//! `macros` implements them for each message.
//!
//! - A `Message` is a struct with fields.
//! - A `Value` is anything that a field can hold: a scalar, a list or another message.
//! - A `Field` encodes a value together with its JSON name or its protobuf number.
//! - A `Form` is a style of JSON output.
//! - A `Wire` is the raw value of one protobuf field.
//! - A `Schema` describes a type for `docs/openapi.json`.
//!
//! In method names, `read` decodes JSON, `merge` decodes protobuf, and `put` encodes either.

use serde::Deserializer;
use serde::de::MapAccess;

use super::item_limit::{TooManyItems, count_item};
use super::proto::{self, Malformed, PACKED_ITEM, Wire, Writer};
use super::schema::Schema;
use super::visitor::{self, JsonMember};
use super::write;

/// An API message. Its fields are named "members" in JSON, and numbered "fields" in protobuf.
pub trait Message: Default {
    /// Reads the value of a JSON member. Returns false, without reading, if there is no such field.
    fn read_member<'de, A: MapAccess<'de>>(
        &mut self,
        member: &mut JsonMember<'_, A>,
    ) -> Result<bool, A::Error>;

    /// Writes the non-zero fields as JSON, without braces.
    fn put_members<F: Form>(&self, out: &mut Vec<u8>);

    /// Reads the field with this number from its protobuf form. False: there is no such field.
    fn merge_field(&mut self, _number: u32, _wire: Wire<'_>) -> Result<bool, Malformed> {
        Ok(false)
    }

    /// Writes the fields that are not zero in their protobuf form.
    fn put_fields(&self, _out: &mut Writer) {}
}

/// A JSON output style: how to write strings, and the types that JSON lacks.
pub trait Form {
    /// Writes a 64-bit integer.
    fn wide(out: &mut Vec<u8>, negative: bool, magnitude: u64);

    /// Writes an enum value. `name` is `None` for an unknown value.
    fn named(out: &mut Vec<u8>, name: Option<&str>, number: i32);

    /// Writes a quoted and escaped string.
    fn text(out: &mut Vec<u8>, text: &str);
}

/// The JSON style of etcd's gRPC gateway.
pub(crate) struct Gateway;

impl Form for Gateway {
    /// Writes the integer as a string, because a JavaScript number holds only 53 bits.
    fn wide(out: &mut Vec<u8>, negative: bool, magnitude: u64) {
        out.push(b'"');
        write::integer(out, negative, magnitude);
        out.push(b'"');
    }

    fn named(out: &mut Vec<u8>, name: Option<&str>, number: i32) {
        match name {
            Some(name) => write::text(out, name),
            None => write::integer(out, number < 0, number.unsigned_abs().into()),
        }
    }

    fn text(out: &mut Vec<u8>, text: &str) {
        write::text(out, text);
    }
}

/// A type that can be the value of a field.
pub trait Value: Sized {
    /// Reads the value from JSON. Returns `None` for null.
    fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Self>, D::Error>;

    /// Returns true for the default value, which is equivalent to an absent field.
    fn is_absent(&self) -> bool;

    /// Writes the value as JSON in the style `F`.
    fn put<F: Form>(&self, out: &mut Vec<u8>);

    /// Writes the value as JSON, as etcd's gateway does.
    fn write(&self, out: &mut Vec<u8>) {
        self.put::<Gateway>(out);
    }

    /// True if the protobuf form is a varint, so that a list of such values can be packed into one
    /// field.
    const IS_NUMBER: bool = false;

    /// Merges a protobuf field into this value. If a field repeats, a scalar keeps the last value
    /// and a list appends.
    fn merge(&mut self, _wire: Wire<'_>) -> Result<(), Malformed> {
        Err(Malformed::WrongType)
    }

    /// Writes the value in its protobuf form, even if it is zero.
    fn put_wire(&self, _number: u32, _out: &mut Writer) {}

    /// Describes the type for Solder's OpenAPI document.
    fn api_schema() -> Schema {
        Schema::Opaque
    }
}

/// One field of a message, or a oneof that stands for several fields.
pub(crate) trait Field {
    /// Reads `member` if it names this field, whose name is `proto`. Returns true if it does.
    fn read_named<'de, A: MapAccess<'de>>(
        &mut self,
        proto: &str,
        member: &mut JsonMember<'_, A>,
    ) -> Result<bool, A::Error>;

    /// Writes the field as JSON, unless it is absent. `key` is the name with quotes and colon.
    fn put_named<F: Form>(&self, key: &str, out: &mut Vec<u8>);

    /// Merges `wire` if `number` identifies this field. Returns true if it does.
    fn merge_numbered(
        &mut self,
        own_number: u32,
        number: u32,
        wire: Wire<'_>,
    ) -> Result<bool, Malformed>;

    /// Writes the field in its protobuf form, unless it is absent.
    fn put_numbered(&self, own_number: u32, out: &mut Writer);

    fn field_schema() -> Schema;
}

impl<T: Value> Field for T {
    fn read_named<'de, A: MapAccess<'de>>(
        &mut self,
        proto: &str,
        member: &mut JsonMember<'_, A>,
    ) -> Result<bool, A::Error> {
        if !member.matches(proto) {
            return Ok(false);
        }

        if let Some(value) = member.read_value()? {
            *self = value;
        }
        Ok(true)
    }

    fn put_named<F: Form>(&self, key: &str, out: &mut Vec<u8>) {
        if !self.is_absent() {
            write::key(out, key);
            self.put::<F>(out);
        }
    }

    fn merge_numbered(
        &mut self,
        own_number: u32,
        number: u32,
        wire: Wire<'_>,
    ) -> Result<bool, Malformed> {
        if number != own_number {
            return Ok(false);
        }

        self.merge(wire)?;
        Ok(true)
    }

    fn put_numbered(&self, own_number: u32, out: &mut Writer) {
        if !self.is_absent() {
            self.put_wire(own_number, out);
        }
    }

    fn field_schema() -> Schema {
        T::api_schema()
    }
}

/// An optional nested message. `Some` is always written, even if the message is empty.
impl<M: Message + Value> Value for Option<M> {
    fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Self>, D::Error> {
        Ok(M::read(deserializer)?.map(Some))
    }

    fn is_absent(&self) -> bool {
        self.is_none()
    }

    fn put<F: Form>(&self, out: &mut Vec<u8>) {
        if let Some(message) = self {
            message.put::<F>(out);
        }
    }

    fn merge(&mut self, wire: Wire<'_>) -> Result<(), Malformed> {
        self.get_or_insert_default().merge(wire)
    }

    fn put_wire(&self, number: u32, out: &mut Writer) {
        if let Some(message) = self {
            message.put_wire(number, out);
        }
    }

    fn api_schema() -> Schema {
        M::api_schema()
    }
}

/// A list. Protobuf repeats the field for each item, or *packs* a list of numbers into one field.
impl<T: Value + Default> Value for Vec<T> {
    fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Self>, D::Error> {
        visitor::read_list(deserializer)
    }

    fn is_absent(&self) -> bool {
        self.is_empty()
    }

    fn put<F: Form>(&self, out: &mut Vec<u8>) {
        out.push(b'[');
        for (index, item) in self.iter().enumerate() {
            if index > 0 {
                out.push(b',');
            }
            item.put::<F>(out);
        }
        out.push(b']');
    }

    fn merge(&mut self, wire: Wire<'_>) -> Result<(), Malformed> {
        match wire {
            Wire::Bytes(packed) if T::IS_NUMBER => {
                let mut rest = packed.bytes;
                while !rest.is_empty() {
                    let number = proto::take_varint(&mut rest)?;
                    append_item(self, Wire::Number(number))?;
                }
            }
            _ => append_item(self, wire)?,
        }
        Ok(())
    }

    fn put_wire(&self, number: u32, out: &mut Writer) {
        if T::IS_NUMBER {
            out.nested(number, &|out| {
                for item in self {
                    item.put_wire(PACKED_ITEM, out);
                }
            });
        } else {
            for item in self {
                item.put_wire(number, out);
            }
        }
    }

    fn api_schema() -> Schema {
        Schema::List(T::api_schema)
    }
}

/// Decodes one item from protobuf and appends it to `list`. It counts against the limit on a
/// request's list items, which bounds the memory for decoding.
fn append_item<T: Value + Default>(list: &mut Vec<T>, wire: Wire<'_>) -> Result<(), Malformed> {
    count_item().map_err(|TooManyItems| Malformed::Overflow)?;

    let mut item = T::default();
    item.merge(wire)?;
    list.push(item);
    Ok(())
}

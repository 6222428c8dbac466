//! The traits and macros that encode and decode API messages. The `message!` macro takes a struct
//! with numbered fields, and generates its JSON and protobuf codecs. The macros wrap their impls in
//! `const _`, to keep their imports local.

use std::cell::Cell;

use serde::Deserializer;
use serde::de::Error;

use super::proto::{self, Malformed, PACKED_ITEM, Wire, Writer};
use super::schema::Schema;
use super::slot::{self, Slot};
use super::write;

/// An API message. Its fields are named "members" in JSON, and numbered "fields" in protobuf.
pub trait Message: Default {
    /// Returns the slot of the field that `seen` looks for, if there is such a field.
    fn member_slot(&mut self, seen: &mut SeenFields<'_>) -> Option<Slot<'_>>;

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

    fn put<F: Form>(&self, out: &mut Vec<u8>);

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

    #[doc(hidden)]
    fn slot(&mut self) -> Slot<'_> {
        Slot::Refused("this type cannot be read as part of another value")
    }

    #[doc(hidden)]
    fn api_schema() -> Schema {
        Schema::Opaque
    }
}

/// One field of a message, or a oneof that stands for several fields.
pub(crate) trait Field {
    fn slot_named(&mut self, proto: &str, seen: &mut SeenFields<'_>) -> Option<Slot<'_>>;

    /// `key` is the name with quotes and colon.
    fn put_named<F: Form>(&self, key: &str, out: &mut Vec<u8>);

    /// Merges `wire` if `number` identifies this field, whose number is `own`. Returns true if it
    /// does.
    fn merge_numbered(&mut self, own: u32, number: u32, wire: Wire<'_>) -> Result<bool, Malformed>;

    fn put_numbered(&self, own: u32, out: &mut Writer);

    fn field_schema() -> Schema;
}

/// Looks for the field that a JSON member names, and detects duplicates. Each name is compared with
/// the fields in the same order, so a field's position in that order selects its bit.
#[derive(Default)]
pub struct SeenFields<'a> {
    pub(super) name: &'a str,
    pub(super) is_null: bool,
    pub(super) is_duplicate: bool,
    pub(super) read_bits: u64,
    /// How many fields have been compared with the name.
    pub(super) position: u32,
}

impl SeenFields<'_> {
    /// Marks the field `proto` as read if it has the name. Returns true if it also has a value to
    /// read.
    pub(super) fn matches(&mut self, proto: &str) -> bool {
        self.position += 1;
        assert!(self.position < u64::BITS, "a message with more fields than bits: {proto}");
        let bit = u64::from(same_name(self.name, proto)) << self.position;
        self.is_duplicate |= self.read_bits & bit != 0;
        self.read_bits |= bit;
        bit != 0 && !self.is_null
    }

    pub(super) fn check_unique<E: Error>(&self) -> Result<(), E> {
        if self.is_duplicate {
            Err(E::custom(format_args!("duplicate field {:?}", self.name)))
        } else {
            Ok(())
        }
    }
}

/// Matches a proto field name in either spelling, such as `range_end` or `rangeEnd`.
fn same_name(name: &str, proto: &str) -> bool {
    name == proto || name.len() < proto.len() && name.bytes().eq(lower_camel_case(proto))
}

fn lower_camel_case(proto: &str) -> impl Iterator<Item = u8> {
    let mut upper = false;
    proto.bytes().filter_map(move |byte| match byte {
        b'_' => {
            upper = true;
            None
        }
        _ if std::mem::take(&mut upper) => Some(byte.to_ascii_uppercase()),
        _ => Some(byte),
    })
}

impl<T: Value> Field for T {
    fn slot_named(&mut self, proto: &str, seen: &mut SeenFields<'_>) -> Option<Slot<'_>> {
        seen.matches(proto).then(|| self.slot())
    }

    fn put_named<F: Form>(&self, key: &str, out: &mut Vec<u8>) {
        if !self.is_absent() {
            write::key(out, key);
            self.put::<F>(out);
        }
    }

    fn merge_numbered(&mut self, own: u32, number: u32, wire: Wire<'_>) -> Result<bool, Malformed> {
        if number == own {
            self.merge(wire)?;
        }
        Ok(number == own)
    }

    fn put_numbered(&self, own: u32, out: &mut Writer) {
        if !self.is_absent() {
            self.put_wire(own, out);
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

    fn slot(&mut self) -> Slot<'_> {
        self.get_or_insert_default().slot()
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

thread_local! {
    /// How many more list items may be decoded. `None`: the limit was exceeded. serde has no way to
    /// pass state to nested values.
    static ITEMS_LEFT: Cell<Option<usize>> = const { Cell::new(Some(usize::MAX)) };
}

/// Runs a decoder. Returns `None` if all its lists together have more than this many items.
#[doc(hidden)]
pub fn with_item_limit<T>(items_max: usize, decode: impl FnOnce() -> T) -> Option<T> {
    ITEMS_LEFT.set(Some(items_max));
    let decoded = decode();
    ITEMS_LEFT.replace(Some(usize::MAX)).map(|_| decoded)
}

pub(super) fn count_item() -> Option<usize> {
    ITEMS_LEFT
        .set(ITEMS_LEFT.get().and_then(|left| left.checked_sub(usize::from(left < usize::MAX))));
    ITEMS_LEFT.get()
}

impl<T: Value + Default> Value for Vec<T> {
    fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Self>, D::Error> {
        slot::read(deserializer)
    }

    fn slot(&mut self) -> Slot<'_> {
        Slot::List(self)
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
        let mut add = |wire| {
            count_item().ok_or(Malformed::Overflow)?;
            let mut item = T::default();
            item.merge(wire)?;
            self.push(item);
            Ok(())
        };
        match wire {
            Wire::Bytes(list) if T::IS_NUMBER => {
                let mut rest = list.bytes;
                while !rest.is_empty() {
                    add(Wire::Number(proto::take_varint(&mut rest)?))?;
                }
                Ok(())
            }
            _ => add(wire),
        }
    }

    fn put_wire(&self, number: u32, out: &mut Writer) {
        if T::IS_NUMBER {
            return out.nested(number, &|out| {
                self.iter().for_each(|item| item.put_wire(PACKED_ITEM, out))
            });
        }
        self.iter().for_each(|item| item.put_wire(number, out));
    }

    fn api_schema() -> Schema {
        Schema::List(T::api_schema)
    }
}

/// The text of an attribute that is a line of a doc comment. Empty for any other attribute.
macro_rules! doc_line {
    (doc = $text:literal) => {
        concat!($text, "\n")
    };
    ($($other:tt)*) => {
        ""
    };
}

/// Builds an `ObjectSchema`. The attributes of the type and of each field are in brackets.
macro_rules! object_schema {
    ($Name:ident $([$($doc:tt)*])*, $is_oneof:literal, $($name:expr => $Type:ty, $([$($about:tt)*])*;)*) => {
        $crate::rpc::schema::ObjectSchema {
            name: stringify!($Name),
            doc: concat!($(doc_line!($($doc)*)),*),
            is_oneof: $is_oneof,
            fields: &[$($crate::rpc::schema::FieldSchema {
                name: $name,
                doc: concat!($(doc_line!($($about)*)),*),
                schema: <$Type as $crate::rpc::message::Field>::field_schema,
            },)*],
        }
    };
}

/// Makes a type that is a `Message` also a `Value`.
macro_rules! message_value {
    ($Name:ty, $schema:expr) => {
        const _: () = {
            use serde::Deserializer;
            use $crate::rpc::message::{Form, Message, Value};
            use $crate::rpc::proto::{self, Malformed, Wire, Writer};
            use $crate::rpc::slot::{self, Slot};

            impl Value for $Name {
                fn read<'de, D: Deserializer<'de>>(
                    deserializer: D,
                ) -> Result<Option<Self>, D::Error> {
                    slot::read(deserializer)
                }

                fn slot(&mut self) -> Slot<'_> {
                    Slot::Object(self)
                }

                fn is_absent(&self) -> bool {
                    false
                }

                fn put<F: Form>(&self, out: &mut Vec<u8>) {
                    out.push(b'{');
                    Message::put_members::<F>(self, out);
                    out.push(b'}');
                }

                fn merge(&mut self, wire: Wire<'_>) -> Result<(), Malformed> {
                    let Wire::Bytes(fields) = wire else { return Err(Malformed::WrongType) };
                    proto::merge(fields, &mut |number, wire| self.merge_field(number, wire))
                }

                fn put_wire(&self, number: u32, out: &mut Writer) {
                    out.nested(number, &|out| Message::put_fields(self, out));
                }

                fn api_schema() -> $crate::rpc::schema::Schema {
                    $crate::rpc::schema::Schema::Object($schema)
                }
            }
        };
    };
}

/// The name in the proto file: the field's, unless another is given.
macro_rules! proto_name {
    ($field:ident) => {
        stringify!($field)
    };
    ($field:ident $proto:literal) => {
        $proto
    };
}

/// Declares message structs. Each field has its protobuf number, followed by its proto name if that
/// differs from the Rust name: `= 1 "ID"`. Fields that Solder adds to etcd's messages are numbered
/// from 1001. A oneof field has the number 0, because its variants have their own numbers. The
/// first paragraph of each doc comment appears in `docs/openapi.json`.
macro_rules! message {
    ($(
        $(#[$($doc:tt)*])*
        pub struct $Name:ident { $($(#[$($about:tt)*])* $field:ident: $Type:ty = $number:literal $($proto:literal)?,)* }
    )*) => {$(
        $(#[$($doc)*])*
        #[derive(Clone, Debug, Default, PartialEq)]
        pub struct $Name { $($(#[$($about)*])* pub $field: $Type,)* }

        #[allow(unused_imports, reason = "a message may have no fields")]
        const _: () = {
            use $crate::rpc::message::{Field, Form, Message, SeenFields};
            use $crate::rpc::{proto::{Malformed, Wire, Writer}, slot::Slot};

            #[allow(unused_variables)]
            impl Message for $Name {
                fn member_slot(&mut self, seen: &mut SeenFields<'_>) -> Option<Slot<'_>> {
                    $(if let Some(slot) = self.$field.slot_named(proto_name!($field $($proto)?), seen) {
                        return Some(slot);
                    })*
                    None
                }

                fn put_members<F: Form>(&self, out: &mut Vec<u8>) {
                    $(self.$field.put_named::<F>(concat!("\"", proto_name!($field $($proto)?), "\":"), out);)*
                }

                fn merge_field(&mut self, number: u32, wire: Wire<'_>) -> Result<bool, Malformed> {
                    Ok(false $(|| self.$field.merge_numbered($number, number, wire)?)*)
                }

                fn put_fields(&self, out: &mut Writer) {
                    $(self.$field.put_numbered($number, out);)*
                }
            }
        };

        message_value!($Name, object_schema!(
            $Name $([$($doc)*])*, false, $(proto_name!($field $($proto)?) => $Type, $([$($about)*])*;)*
        ));
    )*};
}

/// Declares a protobuf oneof as an enum. Its variants are encoded as fields of the enclosing
/// message. Use `message` if the oneof is the whole message, and `part` if it is one field among
/// others.
macro_rules! oneof {
    (
        $(#[$($doc:tt)*])*
        $kind:ident enum $Name:ident { $($Variant:ident($Type:ty) = $number:literal $proto:literal,)* }
    ) => {
        $(#[$($doc)*])*
        #[derive(Clone, Debug, Default, PartialEq)]
        pub enum $Name {
            #[default]
            None,
            $($Variant($Type),)*
        }

        const _: () = {
            use $crate::rpc::message::{Form, Message, SeenFields, Value};
            use $crate::rpc::{proto::{Malformed, Wire, Writer}, slot::Slot};

            impl Message for $Name {
                fn member_slot(&mut self, seen: &mut SeenFields<'_>) -> Option<Slot<'_>> {
                    let is_set = !matches!(self, $Name::None);
                    match () {
                        $(() if seen.matches($proto) => *self = $Name::$Variant(Default::default()),)*
                        () => return None,
                    }
                    Some(match self {
                        $($Name::$Variant(value) if !is_set => Value::slot(value),)*
                        _ => Slot::Refused("its oneof is already set"),
                    })
                }

                fn put_members<F: Form>(&self, out: &mut Vec<u8>) {
                    match self {
                        $Name::None => {}
                        $($Name::$Variant(value) => {
                            $crate::rpc::write::key(out, concat!("\"", $proto, "\":"));
                            Value::put::<F>(value, out);
                        })*
                    }
                }

                fn merge_field(&mut self, number: u32, wire: Wire<'_>) -> Result<bool, Malformed> {
                    match number {
                        $($number => {
                            let mut value = match std::mem::take(self) {
                                $Name::$Variant(value) => value,
                                _ => <$Type>::default(),
                            };
                            Value::merge(&mut value, wire)?;
                            *self = $Name::$Variant(value);
                        })*
                        _ => return Ok(false),
                    }
                    Ok(true)
                }

                fn put_fields(&self, out: &mut Writer) {
                    match self {
                        $Name::None => {}
                        $($Name::$Variant(value) => Value::put_wire(value, $number, out),)*
                    }
                }
            }
        };

        oneof!(@$kind $Name, object_schema!($Name $([$($doc)*])*, true, $($proto => $Type,;)*));
    };
    (@message $Name:ident, $schema:expr) => {
        message_value!($Name, $schema);
    };
    (@part $Name:ident, $schema:expr) => {
        const _: () = {
            use $crate::rpc::message::{Field, Form, Message, SeenFields};
            use $crate::rpc::{proto::{Malformed, Wire, Writer}, slot::Slot};

            impl Field for $Name {
                fn slot_named(&mut self, _: &str, seen: &mut SeenFields<'_>) -> Option<Slot<'_>> {
                    Message::member_slot(self, seen)
                }

                fn put_named<F: Form>(&self, _: &str, out: &mut Vec<u8>) {
                    Message::put_members::<F>(self, out);
                }

                fn merge_numbered(&mut self, _: u32, number: u32, wire: Wire<'_>) -> Result<bool, Malformed> {
                    Message::merge_field(self, number, wire)
                }

                fn put_numbered(&self, _: u32, out: &mut Writer) {
                    Message::put_fields(self, out);
                }

                fn field_schema() -> $crate::rpc::schema::Schema {
                    $crate::rpc::schema::Schema::Inline($schema)
                }
            }
        };
    };
}

//! The traits and macros that encode and decode API messages. The `message!` macro takes a struct with numbered fields,
//! and generates its JSON and protobuf codecs.

use std::{borrow::Cow, cell::Cell, fmt, marker::PhantomData};

use serde::{
    Deserializer,
    de::{DeserializeSeed, Error, IgnoredAny, MapAccess, SeqAccess, Visitor},
};

use super::{
    proto::{self, Malformed, Wire, Writer},
    write,
};

/// An object with named fields.
pub trait Message: Default {
    /// Reads the JSON value of the field `name`. Returns false, without reading, if there is no such field.
    fn read_member<'de, A: MapAccess<'de>>(
        &mut self,
        name: &str,
        seen: &mut Seen,
        map: &mut A,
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

    /// True if the protobuf form is a varint, so that a list of such values can be packed into one field.
    const IS_NUMBER: bool = false;

    /// Merges a protobuf field into this value. If a field repeats, a scalar keeps the last value and a list appends.
    fn merge(&mut self, _wire: Wire<'_>) -> Result<(), Malformed> {
        Err(Malformed::WrongType)
    }

    /// Writes the value in its protobuf form, even if it is zero.
    fn put_wire(&self, _number: u32, _out: &mut Writer) {}
}

/// One field of a message, or a oneof that stands for several fields.
pub(crate) trait Field {
    fn read_named<'de, A: MapAccess<'de>>(
        &mut self,
        proto: &str,
        name: &str,
        seen: &mut Seen,
        map: &mut A,
    ) -> Result<bool, A::Error>;

    /// `key` is the name with quotes and colon.
    fn put_named<F: Form>(&self, key: &str, out: &mut Vec<u8>);

    /// Merges `wire` if `number` identifies this field, whose number is `own`. Returns true if it does.
    fn merge_numbered(&mut self, own: u32, number: u32, wire: Wire<'_>) -> Result<bool, Malformed>;

    fn put_numbered(&self, own: u32, out: &mut Writer);
}

/// Tracks which fields of a JSON object have been read, to detect duplicates. Each name is compared with the fields in
/// the same order, so a field's position in that order selects its bit.
#[derive(Default)]
pub struct Seen {
    given: u64,
    asked: u32,
}

impl Seen {
    /// Returns true if `name` matches the proto field name `proto`, either exactly or in lowerCamelCase.
    pub(super) fn is(&mut self, name: &str, proto: &str) -> bool {
        self.asked += 1;
        assert!(self.asked < u64::BITS, "a message with more fields than bits: {proto}");
        same_name(name, proto)
    }

    /// Marks the field from the last call to `is` as read. Fails if it was already read.
    pub(super) fn take<E: Error>(&mut self, name: &str) -> Result<(), E> {
        let bit = 1 << self.asked;
        if self.given & bit != 0 {
            return Err(E::custom(format_args!("duplicate field {name:?}")));
        }
        self.given |= bit;
        Ok(())
    }
}

/// Matches a proto field name in either spelling, such as `range_end` or `rangeEnd`.
fn same_name(name: &str, proto: &str) -> bool {
    name == proto || name.len() < proto.len() && name.bytes().eq(lower_camel_case(proto))
}

fn lower_camel_case(proto: &str) -> impl Iterator<Item = u8> {
    let mut up = false;
    proto.bytes().filter_map(move |byte| match byte {
        b'_' => {
            up = true;
            None
        }
        _ if std::mem::take(&mut up) => Some(byte.to_ascii_uppercase()),
        _ => Some(byte),
    })
}

impl<T: Value> Field for T {
    fn read_named<'de, A: MapAccess<'de>>(
        &mut self,
        proto: &str,
        name: &str,
        seen: &mut Seen,
        map: &mut A,
    ) -> Result<bool, A::Error> {
        if !seen.is(name, proto) {
            return Ok(false);
        }
        seen.take(name)?;
        if let Some(value) = map.next_value_seed(Slot::<T>::new())? {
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
}

/// Reads a `Value` where serde needs a seed.
pub(crate) struct Slot<T>(PhantomData<T>);

impl<T> Slot<T> {
    pub(crate) fn new() -> Slot<T> {
        Slot(PhantomData)
    }
}

impl<'de, T: Value> DeserializeSeed<'de> for Slot<T> {
    type Value = Option<T>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Option<T>, D::Error> {
        T::read(deserializer)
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
}

thread_local! {
    /// How many more list items may be decoded. `None`: the limit was exceeded. serde has no way to pass state to nested values.
    static ITEMS_LEFT: Cell<Option<usize>> = const { Cell::new(Some(usize::MAX)) };
}

/// Runs a decoder. Returns `None` if all its lists together have more than this many items.
#[doc(hidden)]
pub fn with_item_limit<T>(items_max: usize, decode: impl FnOnce() -> T) -> Option<T> {
    ITEMS_LEFT.set(Some(items_max));
    let decoded = decode();
    ITEMS_LEFT.replace(Some(usize::MAX)).map(|_| decoded)
}

fn count_item() -> Option<usize> {
    ITEMS_LEFT.set(ITEMS_LEFT.get().and_then(|left| left.checked_sub(usize::from(left < usize::MAX))));
    ITEMS_LEFT.get()
}

impl<T: Value + Default> Value for Vec<T> {
    fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Self>, D::Error> {
        deserializer.deserialize_any(ListVisitor(PhantomData))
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
                    add(Wire::Number(proto::take_number(&mut rest)?))?;
                }
                Ok(())
            }
            _ => add(wire),
        }
    }

    fn put_wire(&self, number: u32, out: &mut Writer) {
        if T::IS_NUMBER {
            return out.nested(number, &|out| self.iter().for_each(|item| item.put_wire(proto::ITEM, out)));
        }
        self.iter().for_each(|item| item.put_wire(number, out));
    }
}

struct ListVisitor<T>(PhantomData<T>);

impl<'de, T: Value> Visitor<'de> for ListVisitor<T> {
    type Value = Option<Vec<T>>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list")
    }

    fn visit_unit<E: Error>(self) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Self::Value, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = list.next_element_seed(Slot::<T>::new())? {
            count_item().ok_or_else(|| A::Error::custom("too many items"))?;
            items.push(item.ok_or_else(|| A::Error::custom("unexpected token null"))?);
        }
        Ok(Some(items))
    }
}

/// Reads an object, or null.
pub(crate) struct MessageVisitor<M>(PhantomData<M>);

impl<M> MessageVisitor<M> {
    pub(crate) fn new() -> MessageVisitor<M> {
        MessageVisitor(PhantomData)
    }
}

impl<'de, M: Message> Visitor<'de> for MessageVisitor<M> {
    type Value = Option<M>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_unit<E: Error>(self) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let (mut message, mut seen) = (M::default(), Seen::default());
        while let Some(Name(name)) = map.next_key()? {
            seen.asked = 0;
            if !message.read_member(&name, &mut seen, &mut map)? {
                map.next_value::<IgnoredAny>()?;
            }
        }
        Ok(Some(message))
    }
}

/// A field's name, copied only if it has escapes.
#[derive(serde::Deserialize)]
#[serde(transparent)]
struct Name<'a>(#[serde(borrow)] Cow<'a, str>);

/// Makes a type that is a `Message` also a `Value`.
macro_rules! message_value {
    ($Name:ty) => {
        impl $crate::rpc::message::Value for $Name {
            fn read<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Option<Self>, D::Error> {
                deserializer.deserialize_any($crate::rpc::message::MessageVisitor::new())
            }

            fn is_absent(&self) -> bool {
                false
            }

            fn put<F: $crate::rpc::message::Form>(&self, out: &mut Vec<u8>) {
                out.push(b'{');
                $crate::rpc::message::Message::put_members::<F>(self, out);
                out.push(b'}');
            }

            fn merge(
                &mut self,
                wire: $crate::rpc::proto::Wire<'_>,
            ) -> Result<(), $crate::rpc::proto::Malformed> {
                match wire {
                    $crate::rpc::proto::Wire::Bytes(message) => $crate::rpc::proto::merge(self, message),
                    $crate::rpc::proto::Wire::Number(_) => Err($crate::rpc::proto::Malformed::WrongType),
                }
            }

            fn put_wire(&self, number: u32, out: &mut $crate::rpc::proto::Writer) {
                out.nested(number, &|out| $crate::rpc::message::Message::put_fields(self, out));
            }
        }
    };
}

/// The name in the proto file: the field's, unless another is given.
macro_rules! proto {
    ($field:ident) => {
        stringify!($field)
    };
    ($field:ident $proto:literal) => {
        $proto
    };
}

/// Declares message structs. Each field has its protobuf number, followed by its proto name if that differs from the
/// Rust name: `= 1 "ID"`. Fields that Solder adds to etcd's messages are numbered from 1001. A oneof field has the
/// number 0, because its variants have their own numbers.
macro_rules! message {
    ($(
        $(#[$doc:meta])*
        pub struct $Name:ident { $($(#[$about:meta])* $field:ident: $Type:ty = $number:literal $($proto:literal)?,)* }
    )*) => {$(
        $(#[$doc])*
        #[derive(Clone, Debug, Default, PartialEq)]
        // Some messages are declared in a private module and used only there.
        #[allow(unreachable_pub)]
        pub struct $Name { $($(#[$about])* pub $field: $Type,)* }

        impl $crate::rpc::message::Message for $Name {
            #[allow(unused_variables)]
            fn read_member<'de, A: serde::de::MapAccess<'de>>(
                &mut self,
                name: &str,
                seen: &mut $crate::rpc::message::Seen,
                map: &mut A,
            ) -> Result<bool, A::Error> {
                Ok(false $(|| $crate::rpc::message::Field::read_named(
                    &mut self.$field, proto!($field $($proto)?), name, seen, map,
                )?)*)
            }

            #[allow(unused_variables)]
            fn put_members<F: $crate::rpc::message::Form>(&self, out: &mut Vec<u8>) {
                $($crate::rpc::message::Field::put_named::<F>(
                    &self.$field, concat!("\"", proto!($field $($proto)?), "\":"), out,
                );)*
            }

            #[allow(unused_variables)]
            fn merge_field(
                &mut self,
                number: u32,
                wire: $crate::rpc::proto::Wire<'_>,
            ) -> Result<bool, $crate::rpc::proto::Malformed> {
                Ok(false $(|| $crate::rpc::message::Field::merge_numbered(&mut self.$field, $number, number, wire)?)*)
            }

            #[allow(unused_variables)]
            fn put_fields(&self, out: &mut $crate::rpc::proto::Writer) {
                $($crate::rpc::message::Field::put_numbered(&self.$field, $number, out);)*
            }
        }

        message_value!($Name);
    )*};
}

/// Declares a protobuf oneof as an enum. Its variants are encoded as fields of the enclosing message. Use `message` if
/// the oneof is the whole message, and `part` if it is one field among others.
macro_rules! oneof {
    (
        $(#[$doc:meta])*
        $kind:ident enum $Name:ident { $($Variant:ident($Type:ty) = $number:literal $proto:literal,)* }
    ) => {
        $(#[$doc])*
        #[derive(Clone, Debug, Default, PartialEq)]
        pub enum $Name {
            #[default]
            None,
            $($Variant($Type),)*
        }

        impl $crate::rpc::message::Message for $Name {
            fn read_member<'de, A: serde::de::MapAccess<'de>>(
                &mut self,
                name: &str,
                seen: &mut $crate::rpc::message::Seen,
                map: &mut A,
            ) -> Result<bool, A::Error> {
                use serde::de::Error;
                $(
                    if seen.is(name, $proto) {
                        seen.take(name)?;
                        let value: Option<$Type> = map.next_value_seed($crate::rpc::message::Slot::new())?;
                        if let Some(value) = value {
                            if *self != $Name::None {
                                let text = format_args!("error parsing {name:?}, its oneof is already set");
                                return Err(A::Error::custom(text));
                            }
                            *self = $Name::$Variant(value);
                        }
                        return Ok(true);
                    }
                )*
                Ok(false)
            }

            fn put_members<F: $crate::rpc::message::Form>(&self, out: &mut Vec<u8>) {
                match self {
                    $Name::None => {}
                    $($Name::$Variant(value) => {
                        $crate::rpc::write::key(out, concat!("\"", $proto, "\":"));
                        $crate::rpc::message::Value::put::<F>(value, out);
                    })*
                }
            }

            fn merge_field(
                &mut self,
                number: u32,
                wire: $crate::rpc::proto::Wire<'_>,
            ) -> Result<bool, $crate::rpc::proto::Malformed> {
                match number {
                    $($number => {
                        let mut value = match std::mem::take(self) {
                            $Name::$Variant(value) => value,
                            _ => <$Type>::default(),
                        };
                        $crate::rpc::message::Value::merge(&mut value, wire)?;
                        *self = $Name::$Variant(value);
                    })*
                    _ => return Ok(false),
                }
                Ok(true)
            }

            fn put_fields(&self, out: &mut $crate::rpc::proto::Writer) {
                match self {
                    $Name::None => {}
                    $($Name::$Variant(value) => $crate::rpc::message::Value::put_wire(value, $number, out),)*
                }
            }
        }

        oneof!(@$kind $Name);
    };
    (@message $Name:ident) => {
        message_value!($Name);
    };
    (@part $Name:ident) => {
        impl $crate::rpc::message::Field for $Name {
            fn read_named<'de, A: serde::de::MapAccess<'de>>(
                &mut self,
                _: &str,
                name: &str,
                seen: &mut $crate::rpc::message::Seen,
                map: &mut A,
            ) -> Result<bool, A::Error> {
                $crate::rpc::message::Message::read_member(self, name, seen, map)
            }

            fn put_named<F: $crate::rpc::message::Form>(&self, _: &str, out: &mut Vec<u8>) {
                $crate::rpc::message::Message::put_members::<F>(self, out);
            }

            fn merge_numbered(
                &mut self,
                _: u32,
                number: u32,
                wire: $crate::rpc::proto::Wire<'_>,
            ) -> Result<bool, $crate::rpc::proto::Malformed> {
                $crate::rpc::message::Message::merge_field(self, number, wire)
            }

            fn put_numbered(&self, _: u32, out: &mut $crate::rpc::proto::Writer) {
                $crate::rpc::message::Message::put_fields(self, out);
            }
        }
    };
}

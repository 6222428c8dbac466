//! The serde visitors that read JSON objects and lists into messages.
//!
//! serde's derived visitors do not follow protobuf's rules for JSON: a field has two spellings,
//! null means absent, and the variants of a oneof are members of the enclosing object.

use std::borrow::Cow;
use std::fmt;
use std::marker::PhantomData;

use serde::de::{Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};

use super::item_limit::{TooManyItems, count_item};
use super::{Message, Value};

/// Reads an object. Returns `None` for null.
pub(super) fn read_message<'de, M: Message, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<M>, D::Error> {
    deserializer.deserialize_option(MessageVisitor(PhantomData))
}

/// Reads a list. Returns `None` for null.
pub(super) fn read_list<'de, T: Value, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<Vec<T>>, D::Error> {
    deserializer.deserialize_option(ListVisitor(PhantomData))
}

/// A member of a JSON object whose name has been read, and whose value comes next.
///
/// A field must not occur twice, even in different spellings. To detect that without storing names,
/// each field gets a bit in `seen_fields`. A message calls `matches` for its fields in a fixed
/// order, so the number of calls identifies the field. If `range_end` is the second field, both
/// `range_end` and `rangeEnd` match at the second call and use bit 2.
pub struct JsonMember<'a, A> {
    name: &'a str,
    object: &'a mut A,
    comparisons: u32,
    /// One bit for each field that has already occurred in the object.
    seen_fields: &'a mut u64,
}

impl<'de, A: MapAccess<'de>> JsonMember<'_, A> {
    /// Returns whether this member is the field that the proto file calls `proto`.
    pub(super) fn matches(&mut self, proto: &str) -> bool {
        self.comparisons += 1;
        assert!(self.comparisons < u64::BITS, "a message with more fields than bits: {proto}");
        same_name(self.name, proto)
    }

    /// Reads the value of the field that has just matched. Returns `None` for null.
    pub(super) fn read_value<T: Value>(&mut self) -> Result<Option<T>, A::Error> {
        self.mark_seen()?;
        let Nullable(value) = self.object.next_value()?;
        Ok(value)
    }

    /// Like `read_value`, for a variant of a oneof that is already set. Only null is allowed.
    pub(super) fn reject_second_variant(&mut self) -> Result<(), A::Error> {
        self.mark_seen()?;

        let value: Option<Unread> = self.object.next_value()?;
        if value.is_some() {
            let message = format!("error parsing {:?}, its oneof is already set", self.name);
            return Err(Error::custom(message));
        }
        Ok(())
    }

    /// Records the field that has just matched, and fails if it has occurred before.
    fn mark_seen(&mut self) -> Result<(), A::Error> {
        let bit = 1 << self.comparisons;
        if *self.seen_fields & bit != 0 {
            self.object.next_value::<Option<Unread>>()?;
            return Err(Error::custom(format_args!("duplicate field {:?}", self.name)));
        }

        *self.seen_fields |= bit;
        Ok(())
    }
}

/// Matches a proto field name in either spelling, such as `range_end` or `rangeEnd`.
fn same_name(name: &str, proto: &str) -> bool {
    // The second spelling has no underscores, so only a shorter name needs the slow comparison.
    name == proto || (name.len() < proto.len() && name.bytes().eq(lower_camel_case(proto)))
}

/// Converts a snake_case name without allocating.
fn lower_camel_case(proto: &str) -> impl Iterator<Item = u8> {
    let mut starts_word = false;
    proto.bytes().filter_map(move |byte| {
        if byte == b'_' {
            starts_word = true;
            None
        } else if starts_word {
            starts_word = false;
            Some(byte.to_ascii_uppercase())
        } else {
            Some(byte)
        }
    })
}

/// A member's name, copied only if it has escapes.
#[derive(Deserialize)]
#[serde(transparent)]
struct MemberName<'a>(#[serde(borrow)] Cow<'a, str>);

/// Lets serde read a `Value`, or null.
struct Nullable<T>(Option<T>);

impl<'de, T: Value> Deserialize<'de> for Nullable<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        T::read(deserializer).map(Nullable)
    }
}

/// Leaves the parser at the start of a value that is about to be rejected, so that the error has
/// that line and column.
struct Unread;

impl<'de> Deserialize<'de> for Unread {
    fn deserialize<D: Deserializer<'de>>(_: D) -> Result<Self, D::Error> {
        Ok(Unread)
    }
}

struct MessageVisitor<M>(PhantomData<M>);

impl<'de, M: Message> Visitor<'de> for MessageVisitor<M> {
    type Value = Option<M>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_none<E: Error>(self) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_map(self)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<Self::Value, A::Error> {
        let mut message = M::default();
        let mut seen_fields = 0;

        while let Some(MemberName(name)) = object.next_key()? {
            let mut member = JsonMember {
                name: &name,
                object: &mut object,
                comparisons: 0,
                seen_fields: &mut seen_fields,
            };
            let is_field = message.read_member(&mut member)?;
            if !is_field {
                object.next_value::<IgnoredAny>()?;
            }
        }

        Ok(Some(message))
    }
}

struct ListVisitor<T>(PhantomData<T>);

impl<'de, T: Value> Visitor<'de> for ListVisitor<T> {
    type Value = Option<Vec<T>>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list")
    }

    fn visit_none<E: Error>(self) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_seq(self)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Self::Value, A::Error> {
        let mut items = Vec::new();
        while let Some(Nullable(item)) = list.next_element()? {
            let item = item.ok_or_else(|| A::Error::custom("unexpected token null"))?;
            // The server limits list items per message, as a few bytes can decode to a large item.
            count_item().map_err(|TooManyItems| A::Error::custom("too many items"))?;
            items.push(item);
        }
        Ok(Some(items))
    }
}

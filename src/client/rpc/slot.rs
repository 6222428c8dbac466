//! Reads JSON into messages through trait objects, so that the parser is compiled once and not for
//! each type.

use std::borrow::Cow;
use std::fmt;

use serde::de::{
    DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Unexpected, Visitor,
};

use super::message::{SeenFields, count_item};
use super::scalar::{Number, Scalar};
use super::{Message, Value};

/// The place that a JSON value other than null is read into.
pub enum Slot<'a> {
    Scalar(&'a mut dyn ScalarSlot),
    List(&'a mut dyn ListSlot),
    Object(&'a mut dyn ObjectSlot),
    /// No value is allowed here, for this reason.
    Refused(&'static str),
}

#[derive(Clone, Copy, derive_more::Debug)]
pub enum Token<'a> {
    #[debug("{_0}")]
    Bool(bool),
    #[debug("{_0:?}")]
    Number(Number),
    #[debug("{_0:.60?}")]
    Text(&'a str),
}

pub trait ScalarSlot {
    fn kind(&self) -> &'static str;

    /// Returns `None` if the token is not a valid value.
    fn set(&mut self, token: Token<'_>) -> Option<()>;
}

impl<T: Scalar> ScalarSlot for T {
    fn kind(&self) -> &'static str {
        T::KIND
    }

    fn set(&mut self, token: Token<'_>) -> Option<()> {
        *self = match token {
            Token::Bool(value) => T::from_bool(value),
            Token::Number(number) => T::from_number(number),
            Token::Text(text) => T::from_text(text),
        }?;
        Some(())
    }
}

pub trait ListSlot {
    fn new_item(&mut self) -> Slot<'_>;
}

impl<T: Value + Default> ListSlot for Vec<T> {
    fn new_item(&mut self) -> Slot<'_> {
        let index = self.len();
        self.push(T::default());
        self[index].slot()
    }
}

pub trait ObjectSlot {
    fn member(&mut self, seen: &mut SeenFields<'_>) -> Option<Slot<'_>>;
}

impl<M: Message> ObjectSlot for M {
    fn member(&mut self, seen: &mut SeenFields<'_>) -> Option<Slot<'_>> {
        self.member_slot(seen)
    }
}

/// Implements `Value::read`.
pub(super) fn read<'de, T: Value + Default, D: Deserializer<'de>>(
    from: D,
) -> Result<Option<T>, D::Error> {
    let mut value = T::default();
    let is_set = Target::Slot(value.slot()).deserialize(from)?;
    Ok(is_set.then_some(value))
}

/// Finds the slot for a value that may be null. A null must not create an item, a nested message or
/// a oneof's variant.
enum Target<'a, 'n> {
    Slot(Slot<'a>),
    Item(&'a mut dyn ListSlot),
    Member(&'a mut dyn ObjectSlot, &'a mut SeenFields<'n>),
}

impl<'de> DeserializeSeed<'de> for Target<'_, '_> {
    /// False for null.
    type Value = bool;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<bool, D::Error> {
        from.deserialize_option(self)
    }
}

impl<'de> Visitor<'de> for Target<'_, '_> {
    type Value = bool;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    fn visit_none<E: Error>(self) -> Result<bool, E> {
        if let Target::Member(object, seen) = self {
            seen.is_null = true;
            object.member(seen);
            seen.check_unique()?;
        }
        Ok(false)
    }

    fn visit_some<D: Deserializer<'de>>(self, from: D) -> Result<bool, D::Error> {
        let slot = match self {
            Target::Slot(slot) => Some(slot),
            Target::Item(list) => {
                count_item().ok_or_else(|| D::Error::custom("too many items"))?;
                Some(list.new_item())
            }
            Target::Member(object, seen) => {
                let slot = object.member(seen);
                seen.check_unique()?;
                if let Some(Slot::Refused(reason)) = slot {
                    return Err(D::Error::custom(format_args!(
                        "error parsing {:?}, {reason}",
                        seen.name
                    )));
                }
                slot
            }
        };
        match slot {
            Some(slot @ Slot::Scalar(_)) => from.deserialize_any(slot),
            Some(slot @ Slot::List(_)) => from.deserialize_seq(slot),
            Some(slot @ Slot::Object(_)) => from.deserialize_map(slot),
            Some(Slot::Refused(reason)) => Err(D::Error::custom(reason)),
            None => from.deserialize_ignored_any(IgnoredAny).map(drop),
        }?;
        Ok(true)
    }
}

impl Slot<'_> {
    fn set<E: Error>(self, token: Token<'_>) -> Result<(), E> {
        let Slot::Scalar(slot) = self else {
            return Err(E::custom(format_args!("unexpected token {token:?}")));
        };
        slot.set(token).ok_or_else(|| {
            E::custom(format_args!("invalid value for {} field: {token:?}", slot.kind()))
        })
    }
}

/// A field's name, copied only if it has escapes.
#[derive(serde::Deserialize)]
#[serde(transparent)]
struct FieldName<'a>(#[serde(borrow)] Cow<'a, str>);

impl<'de> Visitor<'de> for Slot<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Slot::Scalar(slot) => slot.kind(),
            Slot::List(_) => "a list",
            Slot::Object(_) | Slot::Refused(_) => "an object",
        })
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<(), E> {
        self.set(Token::Bool(value))
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<(), E> {
        self.set(Token::Number(Number::Signed(value)))
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<(), E> {
        self.set(Token::Number(Number::Unsigned(value)))
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<(), E> {
        self.set(Token::Number(Number::Float(value)))
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<(), E> {
        self.set(Token::Text(value))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        let Slot::List(list) = self else {
            return Err(Error::invalid_type(Unexpected::Seq, &self));
        };
        while let Some(is_set) = items.next_element_seed(Target::Item(list))? {
            is_set.then_some(()).ok_or_else(|| A::Error::custom("unexpected token null"))?;
        }
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<(), A::Error> {
        let Slot::Object(object) = self else {
            return Err(Error::invalid_type(Unexpected::Map, &self));
        };
        let mut read_bits = 0;
        while let Some(FieldName(name)) = members.next_key()? {
            let mut seen = SeenFields { name: &name, read_bits, ..SeenFields::default() };
            members.next_value_seed(Target::Member(object, &mut seen))?;
            read_bits = seen.read_bits;
        }
        Ok(())
    }
}

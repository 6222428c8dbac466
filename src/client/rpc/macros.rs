//! The macros that declare API messages. Each message needs a JSON codec for HTTP, a protobuf codec
//! for gRPC, and a schema for the API reference. One declaration generates all three:
//!
//! ```text
//! message! {
//!     pub struct LeaseTimeToLiveRequest {       JSON       {"ID":"7","keys":true}
//!         id: i64 = 1 "ID",                     protobuf   field 1 is 7, field 2 is 1
//!         keys: bool = 2,
//!     }
//! }
//! ```
//!
//! `oneof!` does the same for a group of fields of which at most one is set. The other macros are
//! their helpers. The generated code implements these traits from `message`:
//!
//! | Trait     | Handles     | JSON: in, out                | Protobuf: in, out                |
//! |-----------|-------------|------------------------------|----------------------------------|
//! | `Message` | all fields  | `read_member`, `put_members` | `merge_field`, `put_fields`      |
//! | `Field`   | one field   | `read_named`, `put_named`    | `merge_numbered`, `put_numbered` |
//! | `Value`   | its content | `read`, `put`                | `merge`, `put_wire`              |
//!
//! To decode, a message offers each piece of input to its fields in turn, until a field returns
//! true. That piece is a `JsonMember` (a name and its value) or a `Wire` (a raw protobuf value). A
//! `Form` is a style of JSON output. The impls are wrapped in `const _`, to keep their imports
//! local.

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
    (
        name: $Name:ident $([$($doc:tt)*])*,
        is_oneof: $is_oneof:literal,
        fields: $($name:expr => $Type:ty, $([$($field_doc:tt)*])*;)*
    ) => {
        $crate::rpc::schema::ObjectSchema {
            name: stringify!($Name),
            doc: concat!($(doc_line!($($doc)*)),*),
            is_oneof: $is_oneof,
            fields: &[$(
                $crate::rpc::schema::FieldSchema {
                    name: $name,
                    doc: concat!($(doc_line!($($field_doc)*)),*),
                    schema: <$Type as $crate::rpc::message::Field>::field_schema,
                },
            )*],
        }
    };
}

/// Implements `Value` for a `Message`, so that it can be a field of another message.
macro_rules! message_value {
    ($Name:ty, $schema:expr) => {
        const _: () = {
            use serde::Deserializer;
            use $crate::rpc::message::{Form, Message, Value};
            use $crate::rpc::proto::{self, Malformed, Wire, Writer};
            use $crate::rpc::schema::Schema;
            use $crate::rpc::visitor;

            impl Value for $Name {
                fn read<'de, D: Deserializer<'de>>(
                    deserializer: D,
                ) -> Result<Option<Self>, D::Error> {
                    visitor::read_message(deserializer)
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
                    proto::merge(self, fields)
                }

                fn put_wire(&self, number: u32, out: &mut Writer) {
                    out.nested(number, &|out| Message::put_fields(self, out));
                }

                fn api_schema() -> Schema {
                    Schema::Object($schema)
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

/// What `Debug` prints for a field. The fields that are named here hold passwords, login tokens,
/// and the URLs of invitations and access tokens. They are `String`s because that API is stable.
macro_rules! debug_value {
    (password, $value:expr) => {
        &solder_client_base::secret::Secret::new(&$value)
    };
    (hashed_password, $value:expr) => {
        debug_value!(password, $value)
    };
    (token, $value:expr) => {
        &solder_client_base::secret::Secret::new(&$value)
    };
    (url, $value:expr) => {
        &solder_client_base::secret::SecretUrl::from($value.as_str())
    };
    (near_url, $value:expr) => {
        debug_value!(url, $value)
    };
    (page, $value:expr) => {
        debug_value!(url, $value)
    };
    ($field:ident, $value:expr) => {
        &$value
    };
}

/// Declares message structs. Each field has its protobuf number, followed by its proto name if that
/// differs from the Rust name: `= 1 "ID"`. Fields that Solder adds to etcd's messages are numbered
/// from 1001. A oneof field has the number 0, because its variants have their own numbers. The
/// first paragraph of each doc comment appears in `docs/openapi.json`.
///
/// The structs are `#[non_exhaustive]`, so they can get more fields. Other crates cannot write a
/// struct expression for them, so each field has a setter of the same name:
///
/// ```text
/// RelayRequest::default().id(7).action(RelayAction::Status)
/// ```
///
/// A list that starts with `exhaustive:` declares structs without that attribute. Programs may name
/// all their fields, so a new field breaks them. Do not add messages to such a list.
macro_rules! message {
    (exhaustive: $($structs:tt)*) => {
        message_structs! { $($structs)* }
    };

    ($(
        $(#[$($doc:tt)*])*
        pub struct $Name:ident {
            $(
                $(#[$($field_doc:tt)*])*
                $field:ident: $Type:ty = $number:literal $($proto:literal)?,
            )*
        }
    )*) => {$(
        message_structs! {
            $(#[$($doc)*])*
            #[non_exhaustive]
            pub struct $Name {
                $($(#[$($field_doc)*])* $field: $Type = $number $($proto)?,)*
            }
        }

        impl $Name {$(
            #[doc = concat!("Sets the field `", stringify!($field), "`.")]
            #[must_use]
            pub fn $field(mut self, $field: $Type) -> Self {
                self.$field = $field;
                self
            }
        )*}
    )*};
}

/// Generates the structs of `message!`, with their codecs and schemas.
macro_rules! message_structs {
    ($(
        $(#[$($doc:tt)*])*
        pub struct $Name:ident {
            $(
                $(#[$($field_doc:tt)*])*
                $field:ident: $Type:ty = $number:literal $($proto:literal)?,
            )*
        }
    )*) => {$(
        $(#[$($doc)*])*
        #[derive(Clone, Default, PartialEq)]
        pub struct $Name {
            $(
                $(#[$($field_doc)*])*
                pub $field: $Type,
            )*
        }

        impl std::fmt::Debug for $Name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.debug_struct(stringify!($Name))
                    $(.field(stringify!($field), debug_value!($field, self.$field)))*
                    .finish()
            }
        }

        #[allow(unused_imports, reason = "a message may have no fields")]
        const _: () = {
            use $crate::rpc::message::{Field, Form, Message};
            use $crate::rpc::proto::{Malformed, Wire, Writer};
            use $crate::rpc::visitor::JsonMember;
            use serde::de::MapAccess;

            #[allow(unused_variables)]
            impl Message for $Name {
                fn read_member<'de, A: MapAccess<'de>>(
                    &mut self,
                    member: &mut JsonMember<'_, A>,
                ) -> Result<bool, A::Error> {
                    $(
                        if self.$field.read_named(proto_name!($field $($proto)?), member)? {
                            return Ok(true);
                        }
                    )*
                    Ok(false)
                }

                fn put_members<F: Form>(&self, out: &mut Vec<u8>) {
                    $(
                        let key = concat!("\"", proto_name!($field $($proto)?), "\":");
                        self.$field.put_named::<F>(key, out);
                    )*
                }

                fn merge_field(&mut self, number: u32, wire: Wire<'_>) -> Result<bool, Malformed> {
                    $(
                        if self.$field.merge_numbered($number, number, wire)? {
                            return Ok(true);
                        }
                    )*
                    Ok(false)
                }

                fn put_fields(&self, out: &mut Writer) {
                    $(self.$field.put_numbered($number, out);)*
                }
            }
        };

        message_value!($Name, object_schema!(
            name: $Name $([$($doc)*])*,
            is_oneof: false,
            fields: $(proto_name!($field $($proto)?) => $Type, $([$($field_doc)*])*;)*
        ));
    )*};
}

/// Declares a protobuf oneof as an enum. Its variants are encoded as fields of the enclosing
/// message. Use `message` if the oneof is the whole message, and `part` if it is one field among
/// others.
///
/// ```text
/// oneof! {
///     part enum CompareOperand {                in a `Compare`: {"key":"YQ==","version":"3"}
///         Version(i64) = 4 "version",
///         Lease(i64) = 8 "lease",
///     }
/// }
/// ```
///
/// The first rule generates the enum, with an extra variant `None`. It then invokes the internal
/// rule `@message` or `@part`, as selected by the word before `enum`.
macro_rules! oneof {
    (
        $(#[$($doc:tt)*])*
        $kind:ident enum $Name:ident {
            $($Variant:ident($Type:ty) = $number:literal $proto:literal,)*
        }
    ) => {
        $(#[$($doc)*])*
        #[derive(Clone, Debug, Default, PartialEq)]
        pub enum $Name {
            #[default]
            None,
            $($Variant($Type),)*
        }

        const _: () = {
            use $crate::rpc::message::{Form, Message, Value};
            use $crate::rpc::proto::{Malformed, Wire, Writer};
            use $crate::rpc::visitor::JsonMember;
            use serde::de::MapAccess;

            impl Message for $Name {
                fn read_member<'de, A: MapAccess<'de>>(
                    &mut self,
                    member: &mut JsonMember<'_, A>,
                ) -> Result<bool, A::Error> {
                    $(if member.matches($proto) {
                        if !matches!(self, $Name::None) {
                            member.reject_second_variant()?;
                        } else if let Some(value) = member.read_value()? {
                            *self = $Name::$Variant(value);
                        }
                        return Ok(true);
                    })*
                    Ok(false)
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
                            // The same variant is merged. A different variant is replaced.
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

        oneof!(@$kind $Name, object_schema!(
            name: $Name $([$($doc)*])*,
            is_oneof: true,
            fields: $($proto => $Type,;)*
        ));
    };

    (@message $Name:ident, $schema:expr) => {
        message_value!($Name, $schema);
    };

    // The field that holds the oneof is not encoded, so its name and number are ignored.
    (@part $Name:ident, $schema:expr) => {
        const _: () = {
            use $crate::rpc::message::{Field, Form, Message};
            use $crate::rpc::proto::{Malformed, Wire, Writer};
            use $crate::rpc::schema::Schema;
            use $crate::rpc::visitor::JsonMember;
            use serde::de::MapAccess;

            impl Field for $Name {
                fn read_named<'de, A: MapAccess<'de>>(
                    &mut self,
                    _proto: &str,
                    member: &mut JsonMember<'_, A>,
                ) -> Result<bool, A::Error> {
                    Message::read_member(self, member)
                }

                fn put_named<F: Form>(&self, _key: &str, out: &mut Vec<u8>) {
                    Message::put_members::<F>(self, out);
                }

                fn merge_numbered(
                    &mut self,
                    _own_number: u32,
                    number: u32,
                    wire: Wire<'_>,
                ) -> Result<bool, Malformed> {
                    Message::merge_field(self, number, wire)
                }

                fn put_numbered(&self, _own_number: u32, out: &mut Writer) {
                    Message::put_fields(self, out);
                }

                fn field_schema() -> Schema {
                    Schema::Inline($schema)
                }
            }
        };
    };
}

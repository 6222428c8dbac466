//! The structure and doc comments of messages, from which the tests generate `docs/openapi.json`.
//! The binary never asks for a schema, so the linker omits them.

/// The JSON form of a type. A nested type is a function, because messages can be recursive.
#[derive(Clone, Copy, Debug)]
pub enum Schema {
    /// A type that implements `Value` by hand.
    Opaque,
    /// The protobuf name of the type, such as `int64`.
    Scalar(&'static str),
    /// The names of the values.
    Enum(&'static [&'static str]),
    List(fn() -> Schema),
    Object(ObjectSchema),
    /// A oneof whose variants are fields of the enclosing message.
    Inline(ObjectSchema),
}

#[derive(Clone, Copy, Debug)]
pub struct ObjectSchema {
    pub name: &'static str,
    pub doc: &'static str,
    /// At most one of the fields is set.
    pub is_oneof: bool,
    pub fields: &'static [FieldSchema],
}

#[derive(Clone, Copy, Debug)]
pub struct FieldSchema {
    /// The name in JSON.
    pub name: &'static str,
    pub doc: &'static str,
    pub schema: fn() -> Schema,
}

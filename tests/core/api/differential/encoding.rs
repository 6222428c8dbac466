//! Encodes the requests of the differential test, which sends them to both etcd and Solder.
//!
//! The encoder chooses randomly among the forms that protobuf's JSON mapping allows: camelCase
//! names, numbers as strings, URL-safe base64, and so on. One request in ten is also fuzzed, so
//! that it may have wrong types or broken syntax.

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD, URL_SAFE, URL_SAFE_NO_PAD};
use fastrand::Rng;

/// A protobuf value, before it is encoded.
pub(super) enum ProtoValue {
    Message(Vec<Field>),
    List(Vec<ProtoValue>),
    Number(i64),
    Bytes(Vec<u8>),
    Bool(bool),
    /// The name and the number of an enum value.
    Enum(&'static str, i64),
}

/// The name and the value of a message's field.
pub(super) type Field = (&'static str, ProtoValue);

/// JSON values that are invalid for most fields.
const FUZZ_VALUES: [&str; 24] = [
    "null",
    "true",
    "false",
    "0",
    "-0",
    "1.5",
    "1e2",
    "\"\"",
    "\"abc\"",
    "\" 1\"",
    "\"1.0\"",
    "[]",
    "{}",
    "[null]",
    "[1]",
    "{\"a\":1}",
    "9223372036854775808",
    "\"-9223372036854775809\"",
    "\"YQ\"",
    "\"YQ=\"",
    "1E400",
    "\"\\u0061\"",
    "\"\\ud800\"",
    "\"2\"",
];

/// Fields that no message has. Servers must ignore them.
const UNKNOWN_FIELDS: [&str; 6] = [
    "\"x\":1",
    "\"KEY\":[{}]",
    "\"\":null",
    "\"key \":\"*\"",
    "\"y\":{\"key\":{\"z\":[1,-2.5e3,true]}}",
    "\"\\u006bez\":\"\"",
];

/// Some parsers read a number with a point or an exponent as a float. A 64-bit float holds
/// integers exactly up to 2^53, and this limit is safely below that.
const EXACT_FLOAT_LIMIT: u64 = 1 << 50;

/// Encodes a message in a random form, which may be invalid.
pub(super) fn encode_randomly(message: &ProtoValue, rng: &mut Rng) -> String {
    let is_fuzzed = rng.u32(..10) == 0;
    let mut json = Encoder { rng, is_fuzzed }.value(message);
    if is_fuzzed {
        fuzz_syntax(&mut json, rng);
    }
    json
}

/// Encodes a message in a valid form, which is the same on every call.
pub(super) fn encode_valid(message: &ProtoValue) -> String {
    Encoder { rng: &mut Rng::with_seed(0), is_fuzzed: false }.value(message)
}

/// Sometimes adds text around the document, or truncates it.
fn fuzz_syntax(json: &mut String, rng: &mut Rng) {
    match rng.u32(..12) {
        0 => json.push_str(" junk"),
        1 => json.insert_str(0, "\r\n\t "),
        2 => json.truncate(rng.usize(..json.len())),
        3 => json.push('}'),
        4 => json.push_str(r#"{"key":"Yg=="}"#),
        _ => {}
    }
}

struct Encoder<'a> {
    rng: &'a mut Rng,
    /// Whether to mix invalid values with the valid ones.
    is_fuzzed: bool,
}

impl Encoder<'_> {
    /// Returns true with a probability of 1 in `n`.
    fn one_in(&mut self, n: u32) -> bool {
        self.rng.u32(..n) == 0
    }

    fn pick(&mut self, choices: &[&'static str]) -> &'static str {
        choices[self.rng.usize(..choices.len())]
    }

    /// Returns the optional whitespace before a field or a list item.
    fn whitespace(&mut self) -> &'static str {
        if self.one_in(20) { " \n" } else { "" }
    }

    fn value(&mut self, value: &ProtoValue) -> String {
        if self.is_fuzzed && self.one_in(12) {
            // In an enum, a string would be an unknown name, which `enum_value` covers.
            let fuzz = self.pick(&FUZZ_VALUES);
            if !(fuzz.starts_with('"') && matches!(value, ProtoValue::Enum(..))) {
                return fuzz.to_owned();
            }
        }
        match value {
            ProtoValue::Message(fields) => self.message(fields),
            ProtoValue::List(items) => self.list(items),
            ProtoValue::Number(number) => self.number(*number),
            ProtoValue::Bytes(bytes) => self.bytes(bytes),
            ProtoValue::Bool(value) => value.to_string(),
            ProtoValue::Enum(name, number) => self.enum_value(name, *number),
        }
    }

    fn message(&mut self, fields: &[Field]) -> String {
        let mut fields: Vec<&Field> = fields.iter().collect();
        if self.one_in(4) {
            self.rng.shuffle(&mut fields);
        }

        let mut encoded = Vec::new();
        for field in fields {
            encoded.push(self.field(field));
            let is_repeated = self.is_fuzzed && self.one_in(20);
            if is_repeated {
                encoded.push(self.field(field));
            }
        }
        if self.one_in(20) {
            encoded.push(format!("{}{}", self.whitespace(), self.pick(&UNKNOWN_FIELDS)));
        }
        format!("{{{}}}", encoded.join(","))
    }

    fn field(&mut self, (name, value): &Field) -> String {
        let whitespace = self.whitespace();
        let name = if self.one_in(3) { camel_case(name) } else { (*name).to_owned() };
        format!("{whitespace}\"{name}\":{}", self.value(value))
    }

    fn list(&mut self, items: &[ProtoValue]) -> String {
        let mut encoded = Vec::new();
        for item in items {
            encoded.push(format!("{}{}", self.whitespace(), self.value(item)));
        }
        format!("[{}]", encoded.join(","))
    }

    fn number(&mut self, number: i64) -> String {
        let fits_float = number.unsigned_abs() < EXACT_FLOAT_LIMIT;
        match self.rng.u32(..12) {
            0 if fits_float => format!("{number}.0"),
            // 7 becomes `70e-1`. Zero would become the invalid `00e-1`.
            1 if fits_float && number != 0 => format!("{number}0e-1"),
            2 if fits_float => format!("\"{number}.00\""),
            3 if fits_float => format!("\"{number}e0\""),
            4..8 => format!("\"{number}\""),
            _ => number.to_string(),
        }
    }

    fn bytes(&mut self, bytes: &[u8]) -> String {
        let base64 = match self.rng.u32(..12) {
            0 => STANDARD_NO_PAD.encode(bytes),
            1 => URL_SAFE.encode(bytes),
            2 => URL_SAFE_NO_PAD.encode(bytes),
            3 if self.is_fuzzed => STANDARD.encode(bytes) + "\\n",
            4 if self.is_fuzzed => STANDARD_NO_PAD.encode(bytes) + "\\n",
            _ => STANDARD.encode(bytes),
        };
        format!("\"{base64}\"")
    }

    fn enum_value(&mut self, name: &str, number: i64) -> String {
        if name.is_empty() {
            return number.to_string();
        }
        // In other fields, Solder rejects the unknown name that etcd ignores.
        let may_misspell = ["ASCEND", "DESCEND", "NOPUT", "NODELETE"].contains(&name);

        match self.rng.u32(..4) {
            0 if self.one_in(6) => format!("{number}.0"),
            0 => number.to_string(),
            1 if self.is_fuzzed && may_misspell => format!("\"{}\"", name.to_lowercase()),
            _ => format!("\"{name}\""),
        }
    }
}

/// Converts `range_end` to `rangeEnd`.
fn camel_case(name: &str) -> String {
    let mut words = name.split('_');
    let mut result = words.next().unwrap().to_owned();
    for word in words {
        result += &word[..1].to_uppercase();
        result += &word[1..];
    }
    result
}

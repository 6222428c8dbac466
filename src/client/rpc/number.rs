//! Encodes and decodes integer fields in JSON and protobuf.
//!
//! In JSON, an integer may be a number or a string, and may have a fraction or an exponent. Strings
//! are parsed digit by digit, because an `f64` cannot hold every 64-bit integer. The intermediate
//! type is `i128`, which covers both `i64` and `u64`.

use super::proto::{Malformed, Wire};
use super::scalar::{self, Number, Scalar};
use super::{Form, write};

/// A float of this magnitude fits in no integer field: `u64::MAX` is about 1.8e19.
const FLOAT_MAGNITUDE_LIMIT: f64 = 1e20;

/// Parses a JSON number that has an integer value: `10`, `1e1`, `10.0`, `-0`. Rejects a plus sign,
/// a leading zero and whitespace.
fn parse(text: &str) -> Option<i128> {
    let is_negative = text.starts_with('-');
    let unsigned = text.trim_prefix('-');
    let (mantissa, exponent) = match unsigned.split_once(['e', 'E']) {
        Some((mantissa, exponent)) => (mantissa, parse_exponent(exponent)?),
        None => (unsigned, 0),
    };
    let (integer, fraction) = split_mantissa(mantissa)?;

    // Remove the decimal point: 1.50e1 is 150e-1.
    let digits = [integer, fraction].concat();
    let fraction_digits = i32::try_from(fraction.len()).ok()?;
    let exponent = exponent.checked_sub(fraction_digits)?;

    let magnitude = scale(&digits, exponent)?;
    Some(if is_negative { -magnitude } else { magnitude })
}

/// Returns the digits before and after the decimal point, if they are valid in JSON.
fn split_mantissa(mantissa: &str) -> Option<(&str, &str)> {
    let (integer, fraction) = match mantissa.split_once('.') {
        Some((_, "")) => return None,
        Some(parts) => parts,
        None => (mantissa, ""),
    };

    let has_leading_zero = integer.len() > 1 && integer.starts_with('0');
    if integer.is_empty() || has_leading_zero || !all_digits(integer) || !all_digits(fraction) {
        return None;
    }
    Some((integer, fraction))
}

fn all_digits(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit())
}

fn parse_exponent(text: &str) -> Option<i32> {
    let digits = text.trim_prefix(['+', '-']);
    if digits.is_empty() || !all_digits(digits) {
        return None;
    }
    text.parse().ok()
}

/// Returns `digits * 10^exponent` if it is an integer that fits in an `i128`.
fn scale(digits: &str, exponent: i32) -> Option<i128> {
    let digits = digits.trim_start_matches('0');
    let significant = digits.trim_end_matches('0');
    if significant.is_empty() {
        return Some(0);
    }

    // Move trailing zeros into the exponent. If it is still negative, the number has a fraction.
    let trailing_zeros = i32::try_from(digits.len() - significant.len()).ok()?;
    let exponent = exponent.checked_add(trailing_zeros)?;
    let exponent = u32::try_from(exponent).ok()?;

    let factor = 10i128.checked_pow(exponent)?;
    let significand: i128 = significant.parse().ok()?;
    significand.checked_mul(factor)
}

/// Converts a float that has no fractional part to an integer.
fn float_to_integer(value: f64) -> Option<i128> {
    let is_integer = value.fract() == 0.0;
    if is_integer && value.abs() < FLOAT_MAGNITUDE_LIMIT { Some(value as i128) } else { None }
}

/// Implements `Scalar` for an integer type. `$write` writes a sign and a magnitude as JSON.
macro_rules! integer {
    ($Type:ty, $kind:literal, $write:path) => {
        impl Scalar for $Type {
            const KIND: &'static str = $kind;

            fn from_text(text: &str) -> Option<$Type> {
                parse(text)?.try_into().ok()
            }

            fn from_number(number: Number) -> Option<$Type> {
                match number {
                    Number::Signed(value) => value.try_into().ok(),
                    Number::Unsigned(value) => value.try_into().ok(),
                    Number::Float(value) => float_to_integer(value)?.try_into().ok(),
                }
            }

            fn put_json<F: Form>(&self, out: &mut Vec<u8>) {
                let number = i128::from(*self);
                $write(out, number < 0, number.unsigned_abs() as u64);
            }

            const IS_VARINT: bool = true;

            /// A 32-bit field discards the upper bits, as in every protobuf decoder.
            fn from_wire(wire: Wire<'_>) -> Result<$Type, Malformed> {
                Ok(scalar::number(wire)? as $Type)
            }

            /// A negative 32-bit number is sign-extended to 64 bits.
            fn wire(&self) -> Wire<'_> {
                Wire::Number(*self as i64 as u64)
            }
        }
    };
}

// `F` is the style of JSON output. In the API's style, `wide` writes a string, because a JavaScript
// number holds only 53 bits.
integer!(i64, "int64", F::wide);
integer!(u64, "uint64", F::wide);
integer!(i32, "int32", write::integer);
integer!(u32, "uint32", write::integer);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_every_json_form_of_an_integer() {
        let cases = [
            ("0", 0),
            ("-0", 0),
            ("10", 10),
            ("-7", -7),
            ("1e1", 10),
            ("1E+1", 10),
            ("10e-1", 1),
            ("1.50e1", 15),
            ("1.0", 1),
            ("0e99999", 0),
            ("9223372036854775807", i128::from(i64::MAX)),
        ];

        for (text, number) in cases {
            assert_eq!(parse(text), Some(number), "{text}");
        }
    }

    #[test]
    fn rejects_text_that_is_not_an_integer() {
        let cases = [
            "", " 1", "1 ", "abc", "0x10", "01", "+1", "1.", ".5", "1.5", "1e", "e1", "1e+",
            "1e99999", "--1", "1e-1",
        ];

        for text in cases {
            assert_eq!(parse(text), None, "{text}");
        }
    }

    #[test]
    fn rejects_numbers_outside_the_range_of_the_field() {
        assert_eq!(i64::from_text("9223372036854775808"), None);
        assert_eq!(u64::from_text("-1"), None);
        assert_eq!(i64::from_number(Number::Float(1e300)), None);
    }
}

//! Encodes and decodes integer fields in JSON and protobuf.

use super::proto::{Malformed, Wire};
use super::scalar::{self, Number, Scalar};
use super::{Form, write};

/// Parses a JSON number that has an integer value: `10`, `1e1`, `10.0`, `-0`. Rejects a plus sign,
/// a leading zero and whitespace.
fn parse(text: &str) -> Option<i128> {
    let (negative, digits) = text.strip_prefix('-').map_or((false, text), |rest| (true, rest));
    let (mantissa, exponent) = match digits.split_once(['e', 'E']) {
        Some((mantissa, exponent)) => (mantissa, parse_exponent(exponent)?),
        None => (digits, 0),
    };
    let (integer, fraction) = match mantissa.split_once('.') {
        Some((_, "")) => return None,
        Some(parts) => parts,
        None => (mantissa, ""),
    };
    let all_digits = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    let leading_zero = integer.len() > 1 && integer.starts_with('0');
    if integer.is_empty() || leading_zero || !all_digits(integer) || !all_digits(fraction) {
        return None;
    }
    let magnitude = scale(
        &[integer, fraction].concat(),
        exponent.checked_sub(i32::try_from(fraction.len()).ok()?)?,
    )?;
    Some(if negative { -magnitude } else { magnitude })
}

fn parse_exponent(text: &str) -> Option<i32> {
    let digits = text.strip_prefix(['+', '-']).unwrap_or(text);
    if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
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
    let zeros = i32::try_from(digits.len() - significant.len()).ok()?.checked_add(exponent)?;
    let power = 10i128.checked_pow(u32::try_from(zeros).ok()?)?;
    significant.parse::<i128>().ok()?.checked_mul(power)
}

/// Converts a float that has no fractional part to an integer.
fn float_to_integer(value: f64) -> Option<i128> {
    (value.fract() == 0.0 && value.abs() < 1e20).then_some(value as i128)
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

integer!(i64, "int64", F::wide);
integer!(u64, "uint64", F::wide);
integer!(i32, "int32", write::integer);
integer!(u32, "uint32", write::integer);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_in_text() {
        let good = [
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
        for (text, number) in good {
            assert_eq!(parse(text), Some(number), "{text}");
        }
        let bad = [
            "", " 1", "1 ", "abc", "0x10", "01", "+1", "1.", ".5", "1.5", "1e", "e1", "1e+",
            "1e99999", "--1", "1e-1",
        ];
        for text in bad {
            assert_eq!(parse(text), None, "{text}");
        }
        assert_eq!(i64::from_text("9223372036854775808"), None);
        assert_eq!(u64::from_text("-1"), None);
        assert_eq!(i64::from_number(Number::Float(1e300)), None);
    }
}

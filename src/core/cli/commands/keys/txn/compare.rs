//! Parses one condition of a transaction, such as `mod("key") > "0"`.

use solder_base::input;
use solder_client::rpc::{Compare, CompareOperand, CompareResult, CompareTarget};

use crate::{CliError, CliResult, go};

pub(super) fn parse(line: &[u8]) -> CliResult<Compare> {
    const HINT: &str =
        "Write a comparison such as value(\"lamp\") = \"on\", with spaces around =, !=, > or <";
    let invalid = |text: String| CliError::invalid_input(format!("{text}. {HINT}"));
    let printable = String::from_utf8_lossy(line);

    let Some(open) = line.iter().position(|byte| *byte == b'(') else {
        return Err(invalid(format!("malformed comparison: {printable}")));
    };
    let target = String::from_utf8_lossy(&line[..open]);

    // The rest has the form `"key") = "value"`. If one part is malformed, it and all later parts
    // are empty.
    let (key, rest) = go::unquote(line[open + 1..].trim_ascii_start()).unwrap_or_default();
    let rest = rest.strip_prefix(b")").and_then(skip_whitespace).unwrap_or_default();
    let operator_end = rest.iter().position(u8::is_ascii_whitespace).unwrap_or(rest.len());
    let (operator, rest) = rest.split_at(operator_end);
    let operator = String::from_utf8_lossy(operator);
    let Some((value, _)) = skip_whitespace(rest).and_then(go::unquote) else {
        let key = go::quote(&key);
        return Err(invalid(format!(
            "malformed comparison: {printable}; got {target}({key}) {operator} \"\""
        )));
    };

    let Some((target, operand)) = operand(&target, &value) else {
        return Err(invalid(format!(
            "malformed comparison: {printable} (unknown target {target})"
        )));
    };
    let operand =
        operand.ok_or_else(|| invalid(format!("invalid txn compare request: {printable}")))?;

    let result = match &*operator {
        "=" => CompareResult::Equal,
        "!=" => CompareResult::NotEqual,
        ">" => CompareResult::Greater,
        "<" => CompareResult::Less,
        op => {
            return Err(invalid(format!(
                "malformed comparison: {printable} (unknown operator {op})"
            )));
        }
    };
    Ok(Compare { result, target, key: key.into(), operand, ..Compare::default() })
}

/// Parses the target and operand of a comparison. The outer `None` means an unknown target, and the
/// inner `None` an invalid number.
fn operand(target: &str, value: &[u8]) -> Option<(CompareTarget, Option<CompareOperand>)> {
    let text = str::from_utf8(value).unwrap_or_default();
    let number = go::parse_int(text, 10).ok();
    let lease = go::parse_int(input::strip_hex_prefix(text), 16).ok();

    Some(match target.to_ascii_lowercase().as_str() {
        "ver" | "version" => (CompareTarget::Version, number.map(CompareOperand::Version)),
        "c" | "create" => (CompareTarget::Create, number.map(CompareOperand::CreateRevision)),
        "m" | "mod" => (CompareTarget::Mod, number.map(CompareOperand::ModRevision)),
        "val" | "value" => (CompareTarget::Value, Some(CompareOperand::Value(value.into()))),
        "lease" => (CompareTarget::Lease, lease.map(CompareOperand::Lease)),
        _ => return None,
    })
}

/// Skips whitespace. Returns `None` if there is none.
fn skip_whitespace(text: &[u8]) -> Option<&[u8]> {
    text.first().is_some_and(u8::is_ascii_whitespace).then(|| text.trim_ascii_start())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_target_and_operator() {
        use CompareOperand::{CreateRevision, Lease, ModRevision, Value, Version};
        use CompareResult::{Equal, Greater, Less, NotEqual};
        let cases = [
            (r#"version("k") = "1""#, Equal, Version(1)),
            (r#"ver("k") != "-1" junk"#, NotEqual, Version(-1)),
            (r#"c("k") > "2""#, Greater, CreateRevision(2)),
            (r#"create("k")   <   "2""#, Less, CreateRevision(2)),
            (r#"m("k") = "3""#, Equal, ModRevision(3)),
            (r#"mod( `k`) = `3`"#, Equal, ModRevision(3)),
            (r#"val("\x6b") = "a) = \"b\"""#, Equal, Value(b"a) = \"b\"".into())),
            (r#"value("k") = """#, Equal, Value(b"".into())),
            (r#"lease("k") = "7f""#, Equal, Lease(0x7f)),
        ];
        for (line, result, operand) in cases {
            let found = parse(line.as_bytes()).expect(line);
            assert_eq!(
                (found.key, found.result, found.operand),
                (b"k".into(), result, operand),
                "{line}"
            );
        }
    }
}

//! `txn`: reads a transaction and runs it. The input has three parts, each ended by an empty line:
//! the conditions, the operations to run if they all hold, and the operations to run otherwise.

mod compare;
mod operation;
mod script;
pub(crate) mod words;

use std::fs::File;
use std::io::{self, Read};
use std::os::fd::AsFd as _;
use std::path::PathBuf;

use clap::Args;
use solder_client::rpc::{RequestOp, TxnRequest};

use self::script::{Script, Source};
use crate::{CliError, CliResult, Response, Session, go};

#[derive(Args)]
pub(crate) struct TxnArgs {
    /// Read the transaction from this file instead of standard input.
    file: Option<PathBuf>,
    /// Prompt for each part of the transaction.
    #[arg(short, long)]
    interactive: bool,
}

pub(crate) async fn run(args: TxnArgs, session: &Session) -> CliResult {
    let input: Box<dyn Read> = match &args.file {
        None => Box::new(io::stdin().lock()),
        Some(path) => {
            let file = File::open(path).map_err(|error| {
                let reason = go::reason(&error);
                CliError::invalid_input(format!("cannot read {}: {reason}", path.display()))
            })?;
            Box::new(file)
        }
    };
    let is_file = args.file.is_some() || is_file(io::stdin());
    let source = Source { is_interactive: args.interactive, is_file };

    let request = read(Script::new(input, source))?;
    let response = session.client.txn(&request).await.map_err(|error| {
        let error = CliError::from(error);
        if only_reads(&request) { error.of_read() } else { error }
    })?;
    session.print(&Response::Txn(&response))
}

fn only_reads(txn: &TxnRequest) -> bool {
    txn.success.iter().chain(&txn.failure).all(|op| matches!(op, RequestOp::Range(_)))
}

/// Whether standard input is a regular file. Input from a pipe may be truncated.
fn is_file(input: io::Stdin) -> bool {
    let Ok(descriptor) = input.as_fd().try_clone_to_owned() else { return false };
    File::from(descriptor).metadata().is_ok_and(|metadata| metadata.is_file())
}

/// The line that `solder txn` prints for an invalid transaction.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ParseTxnError(String);

/// Parses a transaction without contacting a server.
pub fn parse(text: &[u8]) -> Result<TxnRequest, ParseTxnError> {
    let script = Script::new(Box::new(text), Source::default());
    read(script).map_err(|error| ParseTxnError(error.line()))
}

fn read(mut script: Script<'_>) -> CliResult<TxnRequest> {
    let compare = script.part("compares:", compare::parse)?;
    let success = script.part("success requests (get, put, del):", operation::parse)?;
    let failure = script.part("failure requests (get, put, del):", operation::parse)?;
    Ok(TxnRequest { compare, success, failure })
}

#[cfg(test)]
mod tests {
    use solder_client::rpc::{
        Compare, CompareOperand, CompareResult, CompareTarget, PutRequest, RequestOp,
    };

    use super::*;
    use crate::Status;

    fn parsed(text: &str) -> Result<TxnRequest, (Status, String)> {
        read(Script::new(Box::new(text.as_bytes()), Source::default()))
            .map_err(|error| (error.status, error.to_string()))
    }

    #[test]
    fn three_parts() {
        let txn = parsed("mod(\"k1\") > \"7\"\n\nput k1 \"over \\\"x\\\"\\n\" --prev-kv\n\n\n")
            .expect("a txn");
        let compare = Compare {
            result: CompareResult::Greater,
            target: CompareTarget::Mod,
            key: b"k1".into(),
            operand: CompareOperand::ModRevision(7),
            ..Compare::default()
        };
        let put = PutRequest {
            key: b"k1".into(),
            value: b"over \"x\"\n".into(),
            prev_kv: true,
            ..PutRequest::default()
        };
        assert_eq!(
            txn,
            TxnRequest {
                compare: vec![compare],
                success: vec![RequestOp::Put(put)],
                failure: vec![]
            }
        );
    }

    #[test]
    fn parts_that_do_not_end() {
        for text in ["", "\n", "\nput a b", "\nput a b\n"] {
            let (status, line) = parsed(text).expect_err(text);
            assert!(status == Status::InvalidInput && line.starts_with("EOF"), "{text:?}: {line}");
        }
        assert_eq!(parsed("\n\n\n"), Ok(TxnRequest::default()));
        let whole = parsed("\nput a b\n\nget a\n\n").expect("a txn");
        for text in ["\nput a b\n\nget a\n", "\nput a b\n\nget a"] {
            assert_eq!(parsed(text).as_ref(), Ok(&whole), "{text:?}");
        }
        // Editors strip the empty lines at the end of a file.
        let file = |text: &'static str| {
            read(Script::new(
                Box::new(text.as_bytes()),
                Source { is_file: true, ..Source::default() },
            ))
            .ok()
        };
        assert_eq!(file("\nput a b"), parsed("\nput a b\n\n\n").ok());
        assert_eq!(file("mod(\"k\") = \"1\""), None, "no operation at all");
    }

    #[test]
    fn as_editors_save_them() {
        let plain = "mod(\"k\") = \"1\"\n\nput k \"Küche 1\"\nput t 'a b'\n\n\n";
        let whole = parse(plain.as_bytes()).expect("a txn");
        let words = plain
            .replace("mod", "MOD")
            .replace("put", "Put")
            .replace("\"k\"", "“k”")
            .replace("\"1\"", "„1“");
        let windows = format!("\u{feff}{}", words.replace('\n', "\r\n"));
        let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for saved in [
            words.as_bytes(),
            windows.as_bytes(),
            &utf16,
            plain
                .replace(' ', "\u{a0}")
                .replace("Küche\u{a0}1", "Küche 1")
                .replace("a\u{a0}b", "a b")
                .as_bytes(),
        ] {
            assert_eq!(parse(saved).as_ref(), Ok(&whole), "{}", String::from_utf8_lossy(saved));
        }
        assert!(
            parse(b"\nput k K\xfcche\n\n\n")
                .expect_err("cp1252")
                .to_string()
                .contains("line 2: invalid UTF-8 after \"put k K\"")
        );
    }

    #[test]
    fn values_of_several_lines() {
        let put = |text: &str| {
            let txn = parse(text.as_bytes()).expect(text);
            txn.success
                .into_iter()
                .map(|operation| match operation {
                    RequestOp::Put(put) => String::from_utf8(put.value.to_vec()).expect("text"),
                    other => panic!("{other:?}"),
                })
                .collect::<Vec<_>>()
        };
        assert_eq!(
            put("\nput k \"a\n\nb: “c”\" --prev-kv\nput l 'x\r\n\"y'\n\n\n"),
            ["a\n\nb: “c”", "x\n\"y"]
        );
        assert_eq!(put("\nput k \"a\nb\" --lease \"1\"\nput l -5\n\n\n"), ["a\nb", "-5"]);
        let refused = parse(b"\nput k 'a\nb' c\n\n\n").expect_err("three words").to_string();
        assert!(
            refused.starts_with("Error: invalid txn request: put k 'a\\nb' c. Write "),
            "{refused}"
        );
        // Like etcdctl, ignore a quote that is never closed.
        assert_eq!(put("\nput k 'tis\nput l 'twas\n\n\n"), ["tis", "twas"]);
    }

    #[test]
    fn what_etcdctl_refuses() {
        let cases = [
            ("foo", "malformed comparison: foo"),
            ("foo(\"k\") = \"1\"", "malformed comparison: foo(\"k\") = \"1\" (unknown target foo)"),
            ("mod(\"k\") = \"x\"", "invalid txn compare request: mod(\"k\") = \"x\""),
            ("mod(k) = \"1\"", "malformed comparison: mod(k) = \"1\"; got mod(\"\")  \"\""),
            ("mod(\"k\")=\"1\"", "malformed comparison: mod(\"k\")=\"1\"; got mod(\"k\")  \"\""),
            ("mod(\"k\") = 1", "malformed comparison: mod(\"k\") = 1; got mod(\"k\") = \"\""),
            (
                "mod (\"k\") = \"1\"",
                "malformed comparison: mod (\"k\") = \"1\" (unknown target mod )",
            ),
            ("mod(\"k\") ? \"1\"", "malformed comparison: mod(\"k\") ? \"1\" (unknown operator ?)"),
            ("\nbogus x", "invalid txn request: bogus x"),
            ("\nput", "invalid txn compare request: put"),
            ("\nput a b --bogus", "invalid txn request: put a b --bogus"),
            ("\nget k -w json", "invalid txn request: get k -w json"),
            ("\nput a b c", "invalid txn request: put a b c"),
            ("\nput a \"\\q\"", "invalid syntax"),
        ];
        for (text, complaint) in cases {
            let (status, found) = parsed(&format!("{text}\n\n\n\n")).expect_err(text);
            // The advice after ". Write " is Solder's addition.
            let etcdctls = found.split(". Write ").next();
            assert_eq!((status, etcdctls), (Status::InvalidInput, Some(complaint)), "{text:?}");
        }
        let (status, _) = parsed("\nput a\n\n\n").expect_err("a put without a value");
        assert_eq!(status, Status::BadArguments);
    }
}

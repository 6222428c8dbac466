//! Finds what a Rust file imports from its own crate, for the checks in `layers.rs`.
//!
//! This is not a full parser. It splits the code into tokens, and follows each path that starts
//! with `crate::` or `super::`, whether it is in a `use` or in an expression.

use std::collections::BTreeSet;

use super::files::strip_unit_tests;

/// The segments of an absolute path, such as `["crate", "wal", "Header"]`.
pub(super) type ModulePath = Vec<String>;

/// Returns the paths in the code of `module`. Comments and unit tests are ignored.
pub(super) fn find_imports(code: &str, module: &[String]) -> BTreeSet<ModulePath> {
    let mut tokens = Vec::new();
    for line in strip_unit_tests(code).lines() {
        let without_comment = line.split_once("//").map_or(line, |(before, _)| before);
        tokens.extend(tokenize(without_comment));
    }

    let mut parser = PathParser { tokens: &tokens, position: 0, module, paths: BTreeSet::new() };
    for start in 0..tokens.len() {
        let continues_path = start > 0 && tokens[start - 1] == "::";
        if !continues_path && matches!(tokens[start..], ["crate" | "super", "::", ..]) {
            parser.position = start;
            parser.parse_path(Vec::new());
        }
    }
    parser.paths
}

struct PathParser<'a> {
    tokens: &'a [&'a str],
    position: usize,
    /// The module that contains the code. `super` is relative to it.
    module: &'a [String],
    paths: BTreeSet<ModulePath>,
}

impl<'a> PathParser<'a> {
    fn peek(&self) -> Option<&'a str> {
        self.tokens.get(self.position).copied()
    }

    /// Parses the remaining segments of `path`, and records the result.
    fn parse_path(&mut self, mut path: ModulePath) {
        while let Some(token) = self.peek() {
            match token {
                "{" => return self.parse_group(&path),
                "self" => {}
                "super" => {
                    if path.is_empty() {
                        path = self.module.to_vec();
                    }
                    path.pop();
                }
                name if name == "*" || name.starts_with(is_name_char) => path.push(name.to_owned()),
                _ => return,
            }
            self.position += 1;

            if self.peek() != Some("::") {
                self.paths.insert(path);
                return;
            }
            self.position += 1;
        }
    }

    /// Parses a group such as `{a, b::c as d}`, whose paths all start with `prefix`.
    fn parse_group(&mut self, prefix: &[String]) {
        self.position += 1;
        while let Some(token) = self.peek() {
            let start = self.position;
            match token {
                "}" => break,
                // Skip `as` and the new name.
                "as" => self.position += 2,
                _ => self.parse_path(prefix.to_vec()),
            }
            // Skip a token that does not start a path, such as a comma.
            if self.position == start {
                self.position += 1;
            }
        }
        self.position += 1;
    }
}

fn is_name_char(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

/// Splits code into names, `::`, and single characters.
fn tokenize(code: &str) -> Vec<&str> {
    let mut tokens = Vec::new();
    let mut rest = code.trim_start();
    while let Some(first) = rest.chars().next() {
        let length = if is_name_char(first) {
            rest.find(|c| !is_name_char(c)).unwrap_or(rest.len())
        } else if rest.starts_with("::") {
            2
        } else {
            first.len_utf8()
        };
        tokens.push(&rest[..length]);
        rest = rest[length..].trim_start();
    }
    tokens
}

/// Asserts what `code` imports. The expected paths are sorted, and omit `crate::`.
#[track_caller]
fn assert_imports(module: &str, code: &str, expected: &[&str]) {
    let module: ModulePath = module.split("::").map(str::to_owned).collect();
    let imports = find_imports(code, &module);
    let actual: Vec<String> = imports.iter().map(|path| path[1..].join("::")).collect();
    assert_eq!(actual, expected);
}

#[test]
fn finds_paths_in_groups_and_expressions() {
    let group = "use crate::types::{Bytes, raft};";
    assert_imports("crate::a", group, &["types::Bytes", "types::raft"]);

    let nested_group = "use crate::{\n    types::{Index, a::Term},\n    wal,\n};";
    assert_imports("crate::a", nested_group, &["types::Index", "types::a::Term", "wal"]);

    assert_imports("crate::a", "use crate::{wal as log, store};", &["store", "wal"]);

    let function = "fn f(x: crate::store::Store<u8>) { crate :: raft::go() }";
    assert_imports("crate::a", function, &["raft::go", "store::Store"]);
}

#[test]
fn resolves_super() {
    assert_imports("crate::a", "use super::store::Store;", &["store::Store"]);
    assert_imports("crate::a::b", "use super::store::Store;", &["a::store::Store"]);
    assert_imports("crate::a::b", "use super::super::{store, wal};", &["store", "wal"]);
}

#[test]
fn ignores_comments_and_unit_tests() {
    assert_imports("crate::a", "// crate::store\n/// [`crate::wal`]\n", &[]);

    let code = "use crate::wal;\n#[cfg(test)]\nmod tests {\n    use crate::store;\n}";
    assert_imports("crate::a", code, &["wal"]);
}

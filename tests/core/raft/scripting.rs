//! Runs a directory of golden scripts, and parses the arguments of their commands. The Raft, WAL
//! and watch scripts all use it.
//!
//! A *golden script* is a text file of commands, each followed by its expected output. The
//! `goldenscript` crate parses it, passes each command to a `Runner`, and compares the output.

use std::collections::VecDeque;
use std::error::Error;
use std::fs;
use std::path::PathBuf;
use std::str::FromStr;

use goldenscript::{Argument, Command, Runner};
use test_support::{random, repo_path};

pub(crate) type ScriptResult<T = ()> = Result<T, Box<dyn Error>>;

/// Runs each script in `dir` with a new runner, and then reports all scripts that failed.
pub(crate) fn run_scripts<R: Runner + Default>(dir: &str) {
    let files = fs::read_dir(repo_path(dir)).unwrap();
    let mut paths: Vec<PathBuf> = files.map(|file| file.unwrap().path()).collect();
    paths.sort();
    assert!(!paths.is_empty(), "no scripts in {dir}");

    let mut failures = Vec::new();
    for path in paths {
        // goldenscript panics if the output differs, and returns an error for an invalid script.
        let result = random::catch_panic(|| match goldenscript::run(&mut R::default(), &path) {
            Ok(()) => Ok(()),
            Err(error) => Err(error.to_string()),
        });
        if let Err(reason) = result {
            eprintln!("{}: {reason}", path.display());
            failures.push(path);
        }
    }
    assert!(failures.is_empty(), "these scripts failed: {failures:#?}");
}

/// The arguments of a command. Each method removes the arguments that it returns.
#[derive(Default)]
pub(crate) struct Args {
    positional: VecDeque<String>,
    named: Vec<(String, String)>,
}

impl Args {
    pub(crate) fn new(command: &Command) -> Args {
        let mut args = Args::default();
        for argument in &command.args {
            match argument {
                Argument::Positional(value) => args.positional.push_back(value.clone()),
                Argument::KeyValue(key, value) => args.named.push((key.clone(), value.clone())),
                other => panic!("unsupported argument {other}"),
            }
        }
        args
    }

    /// Returns the next positional argument.
    pub(crate) fn required(&mut self) -> ScriptResult<String> {
        Ok(self.optional().ok_or("missing argument")?)
    }

    /// Returns the next positional argument, if there is one.
    pub(crate) fn optional(&mut self) -> Option<String> {
        self.positional.pop_front()
    }

    /// Returns all remaining positional arguments.
    pub(crate) fn rest(&mut self) -> Vec<String> {
        self.positional.drain(..).collect()
    }

    /// Returns whether `name` is among the positional arguments.
    pub(crate) fn flag(&mut self, name: &str) -> bool {
        let count_before = self.positional.len();
        self.positional.retain(|value| value != name);
        self.positional.len() < count_before
    }

    /// Returns the value of `key=VALUE`.
    pub(crate) fn named(&mut self, key: &str) -> Option<String> {
        let position = self.named.iter().position(|(other, _)| other == key)?;
        Some(self.named.remove(position).1)
    }

    /// Parses the value of `key=VALUE`, or returns `default` if there is no such argument.
    pub(crate) fn named_or<T>(&mut self, key: &str, default: T) -> ScriptResult<T>
    where
        T: FromStr<Err: Error + 'static>,
    {
        match self.named(key) {
            Some(value) => Ok(value.parse()?),
            None => Ok(default),
        }
    }

    /// Returns the items of `key=A-B-C`.
    pub(crate) fn named_list(&mut self, key: &str) -> Vec<String> {
        match self.named(key) {
            Some(list) => list.split('-').map(str::to_owned).collect(),
            None => Vec::new(),
        }
    }

    /// Returns all remaining `KEY=VALUE` arguments, in order.
    pub(crate) fn all_named(&mut self) -> Vec<(String, String)> {
        std::mem::take(&mut self.named)
    }

    /// Fails if the command did not use all arguments.
    pub(crate) fn reject_rest(self) -> ScriptResult {
        if self.positional.is_empty() && self.named.is_empty() {
            return Ok(());
        }
        Err(format!("unknown arguments: {:?} {:?}", self.positional, self.named).into())
    }
}

//! Lets tests examine all commands of a program without running them. All calls in one process must
//! pass the same program.

use std::ffi::OsString;
use std::iter;

use crate::output::help::contents;
use crate::{Program, parser, tree};

/// The full names of the commands that have no subcommands, such as `member add`.
pub fn leaf_commands(program: &'static Program) -> Vec<String> {
    fn leaves(command: &clap::Command) -> Vec<String> {
        let name = command.get_name();
        if !command.has_subcommands() {
            return vec![name.to_owned()];
        }
        command.get_subcommands().flat_map(leaves).map(|leaf| format!("{name} {leaf}")).collect()
    }

    program.start();
    tree::full(false).get_subcommands().flat_map(leaves).collect()
}

/// Parses the arguments after the program's name, and returns the error message if they are invalid.
pub fn check_arguments(program: &'static Program, args: &[String]) -> Result<(), String> {
    program.start();
    let args = iter::once(program.name).chain(args.iter().map(String::as_str)).map(OsString::from);
    let parsed = parser::parse_on_own_thread(args.collect(), false);

    match parsed.matches.and_then(|matches| parser::convert(&matches)) {
        Err(error) if error.use_stderr() && parser::general_topic(&parsed.args).is_none() => {
            Err(error.render().to_string())
        }
        _ => Ok(()),
    }
}

/// Asserts that every command has an example, and has the flags that its `-h` should show.
pub fn assert_help_is_complete(program: &'static Program) {
    program.start();
    assert_contents("", &tree::full(false));
}

fn assert_contents(name: &str, command: &clap::Command) {
    assert!(!contents::examples(name, command).is_empty(), "{name} has no example");

    for long in contents::everyday_flags(name).unwrap_or_default() {
        let exists = command.get_arguments().any(|flag| flag.get_long() == Some(long));
        assert!(exists, "{name} has no --{long}");
    }

    for inner in command.get_subcommands() {
        assert_contents(&contents::full_name(name, inner.get_name()), inner);
    }
}

/// Asserts that every example is valid, and means the same in the pruned tree as in the full tree.
pub fn assert_examples_parse_alike(program: &'static Program) {
    program.start();
    contents::all_examples().into_iter().for_each(assert_trees_agree);
}

pub(crate) fn assert_trees_agree(line: &str) {
    let words = shlex::split(line.trim_start_matches("sudo ")).expect("valid quoting");
    let args: Vec<OsString> =
        words.into_iter().take_while(|word| word != ">").map(OsString::from).collect();

    let pruned = parser::parse_pruned(&args, false).expect(line).matches.expect(line);
    let full = parser::parse_full(args, false).matches.expect(line);
    assert_eq!(pruned.subcommand(), full.subcommand(), "{line}");
}

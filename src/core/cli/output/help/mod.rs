//! Generates help, shell completions and man pages from the command definitions.

pub(crate) mod contents;
mod layout;
pub(crate) mod order;
mod own_name;
mod pages;

use std::io;
use std::path::PathBuf;

use clap::builder::PossibleValuesParser;
use clap::{Arg, Args, Command, ValueHint};
use serde::Serialize;
use solder_config::Profile;

pub(crate) use self::contents::AFTER_A_LOSS;
pub(crate) use self::layout::terminal_width;
pub(crate) use self::own_name::under_own_name;
pub(crate) use self::pages::{CLIENT_OPTIONS, Topic, render};
use crate::{CliError, CliResult, ErrorCode, Format, Output, Printer, Report};

/// Completion candidates for flags that clap treats as plain strings. The real parsers ignore case,
/// and some accept more values than these.
const VALUES: [(&str, &[&str]); 5] = [
    ("write-out", &["simple", "json", "table", "fields"]),
    ("log-level", &["debug", "info", "warn", "error", "panic", "fatal"]),
    ("log-format", &["console", "json"]),
    ("initial-cluster-state", &["new", "existing"]),
    ("auto-compaction-mode", &["periodic", "revision"]),
];

#[derive(Args)]
pub(crate) struct CompletionArgs {
    /// The shell to generate completions for.
    shell: clap_complete::Shell,
}

#[derive(Args)]
pub(crate) struct ManArgs {
    /// The output directory. It is created if necessary.
    directory: PathBuf,
}

pub(crate) fn completion(args: &CompletionArgs, command: Command) -> CliResult {
    let mut command = with_values(command);
    let name = command.get_name().to_string();
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut command, name, &mut script);

    Output::stdout().bytes(&script);
    Ok(())
}

/// Adds completion candidates. Use the result only to generate completions: it would reject all
/// other values.
fn with_values(command: Command) -> Command {
    command.mut_args(add_candidates).mut_subcommands(with_values)
}

fn add_candidates(arg: Arg) -> Arg {
    let known = VALUES.iter().find(|(name, _)| arg.get_id() == name);
    let has_value_name = |wanted: &str| {
        arg.get_value_names().is_some_and(|names| names.iter().any(|name| name == wanted))
    };

    match known {
        Some((_, values)) => arg.value_parser(PossibleValuesParser::new(*values)),
        None if arg.get_id() == "board" => {
            let profiles = ["auto", "none"].into_iter().chain(Profile::names());
            arg.value_parser(PossibleValuesParser::new(profiles))
        }
        None if has_value_name("FILE") => arg.value_hint(ValueHint::FilePath),
        None if has_value_name("DIR") => arg.value_hint(ValueHint::DirPath),
        None => arg,
    }
}

#[derive(Serialize)]
struct ManReport {
    directory: String,
}

impl Report for ManReport {
    fn write_text(&self, _: &mut Output, _: Format) {}
}

pub(crate) fn man(args: &ManArgs, command: Command, printer: Printer) -> CliResult {
    let dir = &args.directory;
    let write_error = |error: io::Error| {
        CliError::other(format!("cannot write the man pages to {}: {error}", dir.display()))
            .with_code(ErrorCode::of_io(&error))
    };

    std::fs::create_dir_all(dir).map_err(write_error)?;
    clap_mangen::generate_to(with_examples("", command), dir).map_err(write_error)?;
    printer.print(&ManReport { directory: dir.display().to_string() })
}

/// Appends the examples to the notes of the command `name` and of its subcommands.
fn with_examples(name: &str, command: Command) -> Command {
    let examples = contents::examples(name, &command).join("\n  ");
    let notes = command.get_after_help().map(|notes| format!("{notes}\n\n")).unwrap_or_default();

    command
        .after_help(format!("{notes}Examples:\n  {examples}"))
        .mut_subcommands(|inner| with_examples(&contents::full_name(name, inner.get_name()), inner))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::program::start_core;
    use crate::tree;

    fn core_help(topic: &Topic) -> String {
        start_core();
        render(tree::full(false), topic, 100)
    }

    #[test]
    fn the_core_lists_only_its_own_commands() {
        for topic in [Topic::Summary(String::new()), Topic::AllCommands] {
            let help = core_help(&topic);
            assert!(help.contains("Usage: solder-core [OPTIONS] <COMMAND>"), "{help}");
            for missing in ["Devices and services", "gpio", "demo", "export", "fail-safe"] {
                assert!(!help.contains(missing), "{missing} is in {help}");
            }
        }
    }

    #[test]
    fn the_core_suggests_commands_under_its_own_name() {
        let help = core_help(&Topic::Details("join".to_owned()));
        assert!(help.contains("'solder-core invite'"), "{help}");
        assert!(help.contains("\n  sudo solder-core join --fresh\n"), "{help}");
        assert!(!help.contains("export"), "{help}");
    }
}

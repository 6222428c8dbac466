//! Parses the command line with clap.
//!
//! Preparing the tree of all commands takes more time and memory than running most of them. So the
//! first attempt uses a *pruned tree*, which has only the command that the arguments name. If that
//! attempt fails, the *full tree* decides. Help and usage errors always come from the full tree.
//!
//! clap's `Command::defer` does not fit, because `mut_args` cannot reach deferred arguments.

use std::ffi::OsString;
use std::io::{self, Write as _};
use std::{iter, thread};

use clap::error::{ContextKind, ErrorKind};
use clap::{ArgMatches, FromArgMatches as _};
use solder_base::input;

use crate::output::error_format;
use crate::output::help::{self, Topic};
use crate::support::{flags, secrets, tips, values};
use crate::{
    AnyCommand, CliError, CliResult, Command, ErrorCode, GlobalArgs, Program, Status, sections,
    tree,
};

/// As large as the main thread's stack. An unoptimized parser overflows the default size.
const STACK_BYTES: usize = 8 << 20;

pub(crate) struct ParsedLine {
    /// The normalized arguments, without the program's name.
    pub(crate) args: Vec<OsString>,
    pub(crate) matches: Result<ArgMatches, clap::Error>,
}

pub(crate) struct ParsedCommand {
    pub(crate) globals: GlobalArgs,
    pub(crate) command: AnyCommand,
    /// The command's full name, such as `member add`.
    pub(crate) path: String,
}

/// Parses a command line. `args[0]` is the program's name.
pub(crate) fn parse(args: Vec<OsString>, as_etcdctl: bool) -> ParsedLine {
    parse_pruned(&args, as_etcdctl).unwrap_or_else(|| parse_full(args, as_etcdctl))
}

/// Like `parse`, but leaves less memory in use. The end of a thread frees its deep stack, and the
/// blocks that the allocator has cached for it.
pub(crate) fn parse_on_own_thread(args: Vec<OsString>, as_etcdctl: bool) -> ParsedLine {
    let copy = args.clone();
    match thread::Builder::new().stack_size(STACK_BYTES).spawn(move || parse(copy, as_etcdctl)) {
        Ok(parser) => parser.join().expect("the parser does not panic"),
        // `fail-safe` must also work on a board that has run out of threads.
        Err(_) => parse(args, as_etcdctl),
    }
}

pub(crate) fn parse_pruned(args: &[OsString], as_etcdctl: bool) -> Option<ParsedLine> {
    // `del a —ttl` must be an error instead of a range, although only other commands have `--ttl`.
    if words(args).any(|word| input::typographic_flag(word).is_some()) {
        return None;
    }

    // If this word is really the value of a flag, as in `--user lock get a`, the attempt fails.
    let args = solder_config::normalize_args(args.to_vec(), sections());
    let name = words(&args).find(|word| tree::has_command(word))?;

    let parsed = parse_with(tree::pruned(name, as_etcdctl)?, args);
    parsed.matches.is_ok().then_some(parsed)
}

pub(crate) fn parse_full(args: Vec<OsString>, as_etcdctl: bool) -> ParsedLine {
    let tree = tree::full(as_etcdctl);
    let args = flags::normalize_dashes(args.into_iter(), &tree);
    parse_with(tree, solder_config::normalize_args(args, sections()))
}

/// The arguments after the program's name that are valid UTF-8.
fn words(args: &[OsString]) -> impl Iterator<Item = &str> {
    args.iter().skip(1).filter_map(|argument| argument.to_str())
}

fn parse_with(tree: clap::Command, args: Vec<OsString>) -> ParsedLine {
    // Rewrite what clap would not accept: `--switch=true` and negative numbers.
    let args = flags::normalize_switches(args.into_iter().skip(1), &tree);
    let args = values::mark_negative_numbers(args, &tree);
    let tree = values::allow_dashes(values::use_config_parsers(tree), &args);

    let program = OsString::from(tree.get_name());
    let matches = tree.try_get_matches_from(iter::once(&program).chain(&args));
    ParsedLine { args, matches }
}

/// Converts the matches. For a request for help or the version, prints the text and exits
/// successfully.
pub(crate) fn extract(
    matches: Result<ArgMatches, clap::Error>,
    args: &[OsString],
    as_etcdctl: bool,
) -> CliResult<ParsedCommand> {
    let error = match matches.and_then(|matches| convert(&matches)) {
        Ok(parsed) => return Ok(parsed),
        Err(error) => error,
    };

    let tree = tree::full(as_etcdctl);
    let command = named_command(&tree, args);
    let text = match (general_topic(args), error.kind()) {
        (Some(topic), _) => help::render(tree, &topic, help::terminal_width()),
        (None, ErrorKind::DisplayHelp) => {
            help::render(tree, &command_topic(command, args), help::terminal_width())
        }
        (None, ErrorKind::DisplayVersion) => error.render().to_string(),
        (None, _) => {
            // `BadConnection` is used only for its value, exit status 2.
            let status = if as_etcdctl { Status::Error } else { Status::BadConnection };
            return Err(usage_error(error, tree, command, status).with_code(ErrorCode::Usage));
        }
    };

    // If standard output is closed, there is nothing to do.
    let _ = writeln!(io::stdout(), "{}", text.trim_end());
    std::process::exit(0)
}

pub(crate) fn convert(matches: &ArgMatches) -> Result<ParsedCommand, clap::Error> {
    let globals = GlobalArgs::from_arg_matches(matches)?;
    let levels = iter::successors(matches.subcommand(), |(_, inner)| inner.subcommand());
    let path: Vec<&str> = levels.map(|(name, _)| name).collect();

    let command = match path.first().and_then(|name| Program::running().owner_of(name)) {
        Some(extension) => AnyCommand::Extension(extension.parse(matches)?),
        None => AnyCommand::Core(Box::new(Command::from_arg_matches(matches)?)),
    };
    Ok(ParsedCommand { globals, command, path: path.join(" ") })
}

/// Recognizes the requests for help that are not about one command, which clap does not know.
pub(crate) fn general_topic(args: &[OsString]) -> Option<Topic> {
    match args {
        [help, topic] => match (help.to_str()?, topic.to_str()?) {
            ("help" | "--help" | "-h", "--all" | "-a") => Some(Topic::AllCommands),
            ("help", "options") => Some(Topic::ClientOptions),
            _ => None,
        },
        _ => None,
    }
}

fn command_topic(command: String, args: &[OsString]) -> Topic {
    if args.iter().any(|word| word == "-h") {
        Topic::Summary(command)
    } else {
        Topic::Details(command)
    }
}

/// The full name of the command that a rejected line names, such as `member add`. clap's errors do
/// not have it. Like clap, this stops at the first word that it does not know.
fn named_command(tree: &clap::Command, args: &[OsString]) -> String {
    let mut path = vec![tree];
    let mut words = args.iter().map(|word| word.to_string_lossy());

    while let Some(word) = words.next() {
        let current = path[path.len() - 1];
        let mut flags = path.iter().flat_map(|&command| command.get_arguments());

        if let Some(inner) = current.find_subcommand(&*word) {
            path.push(inner);
        } else if let Some(flag) = flags.find(|flag| starts_with_flag(&word, flag)) {
            let is_bare =
                if word.starts_with("--") { !word.contains('=') } else { word.len() == 2 };
            if is_bare && flag.get_action().takes_values() {
                words.next();
            }
        } else if word != "help" {
            break;
        }
    }

    let names: Vec<&str> = path[1..].iter().map(|command| command.get_name()).collect();
    names.join(" ")
}

/// Whether `word` is `flag`, with or without an attached value.
fn starts_with_flag(word: &str, flag: &clap::Arg) -> bool {
    match word.strip_prefix("--") {
        Some(rest) => rest.split('=').next() == flag.get_long(),
        None => flag.get_short().is_some_and(|short| word.starts_with(&format!("-{short}"))),
    }
}

/// Explains a command or flag that only etcdctl has. Uses clap's message for any other mistake.
fn usage_error(
    error: clap::Error,
    tree: clap::Command,
    command: String,
    status: Status,
) -> CliError {
    let context = |kind| error.get(kind).map(ToString::to_string).unwrap_or_default();

    let unknown = context(ContextKind::InvalidSubcommand);
    if let Some(advice) = flags::unsupported_command(&unknown) {
        return CliError::new(status, format_args!("unknown command {unknown:?}. {advice}"));
    }

    let flag = context(ContextKind::InvalidArg);
    if let Some(advice) = flags::unsupported_flag(&flag) {
        return CliError::new(status, format_args!("unknown flag {flag}. {advice}"));
    }

    if error.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand {
        if !error_format::is_json() {
            errln!("{}", help::render(tree, &Topic::Summary(command), help::terminal_width()));
        }
        let message = "a command or an argument is missing. For help, add --help";
        return CliError::new(status, message).json_only();
    }

    // A line without a command may be meant for `serve`.
    let may_be_setting = error.kind() == ErrorKind::UnknownArgument
        && matches!(command.as_str(), "" | "serve" | "check-config");

    let error = tips::with_tip(error, tree.get_name(), &command);
    let mut text = secrets::hide_argument(error).render().to_string();
    if may_be_setting && sections().is_empty() {
        text += solder_config::USE_SOLDER;
    }
    CliError::new(status, text.trim_prefix("error: ").trim_end())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::assert_trees_agree;
    use crate::program::start_core;

    fn parse_line(line: &str) -> Result<ArgMatches, clap::Error> {
        start_core();
        parse(line.split(' ').map(OsString::from).collect(), false).matches
    }

    #[test]
    fn valid_commands_need_only_the_pruned_tree() {
        start_core();
        assert_trees_agree("solder --endpoints a:1 get lock --prefix=true");
        assert_trees_agree("solder lease ls");
        assert_trees_agree("solder put temperature -5");
        assert_trees_agree("solder -name get");
    }

    #[test]
    fn a_flag_value_may_be_the_name_of_another_command() {
        let matches = parse_line("solder --user lock get a").expect("valid");
        assert_eq!(matches.subcommand_name(), Some("get"));
    }

    #[test]
    fn rejects_a_typographic_flag_of_another_command() {
        assert!(parse_line("solder del a —ttl").is_err());
    }
}

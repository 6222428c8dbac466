//! Parses the command line with clap.
//!
//! Preparing the tree of all commands takes more time and memory than running most of them. So the
//! first attempt uses a *pruned tree*, which has only the command that the arguments name. If that
//! attempt fails, the *full tree* decides. Help and usage errors always come from the full tree.
//!
//! clap's `Command::defer` does not fit, because `mut_args` cannot reach deferred arguments.

use std::ffi::OsString;
use std::io::{self, Write as _};
use std::{iter, mem, thread};

use clap::builder::{OsStringValueParser, TypedValueParser as _};
use clap::error::{ContextKind, ErrorKind};
use clap::{ArgMatches, Args as _, CommandFactory as _, FromArgMatches, Subcommand as _};
use solder_base::input;

use crate::commands::client::ClientCommand;
use crate::output::error_format;
use crate::output::help::{self, Topic};
use crate::support::{flags, secrets, tips, values, verbs};
use crate::{Cli, CliError, CliResult, Command, ErrorCode, EtcdctlCli, GlobalArgs, Status};

/// As large as the main thread's stack. An unoptimized parser overflows the default size.
const STACK_BYTES: usize = 8 << 20;

pub(crate) struct ParsedLine {
    /// The normalized arguments, without the program's name.
    pub(crate) args: Vec<OsString>,
    pub(crate) matches: Result<ArgMatches, clap::Error>,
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

fn parse_pruned(args: &[OsString], as_etcdctl: bool) -> Option<ParsedLine> {
    // `del a —ttl` must be an error instead of a range, although only other commands have `--ttl`.
    if words(args).any(|word| input::typographic_flag(word).is_some()) {
        return None;
    }

    // If this word is really the value of a flag, as in `--user lock get a`, the attempt fails.
    let args = solder_config::normalize_args(args.to_vec());
    let name = words(&args).find(|word| Command::has_subcommand(word))?;

    let parsed = parse_with(pruned_tree(name, as_etcdctl)?, args);
    parsed.matches.is_ok().then_some(parsed)
}

fn parse_full(args: Vec<OsString>, as_etcdctl: bool) -> ParsedLine {
    let tree = full_tree(as_etcdctl);
    let args = flags::normalize_dashes(args.into_iter(), &tree);
    parse_with(tree, solder_config::normalize_args(args))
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

/// The global flags and the top-level command `name`.
fn pruned_tree(name: &str, as_etcdctl: bool) -> Option<clap::Command> {
    let root = clap::Command::new("solder").subcommand_required(true);

    // A client command is found without building the server's long list of flags.
    let mut candidates = if as_etcdctl || ClientCommand::has_subcommand(name) {
        ClientCommand::augment_subcommands(root.clone())
    } else {
        Command::augment_subcommands(root.clone())
    };
    let command = mem::take(candidates.find_subcommand_mut(name)?);

    Some(adapt_syntax(GlobalArgs::augment_args(root).subcommand(command), as_etcdctl))
}

/// All commands, with their descriptions.
pub(crate) fn full_tree(as_etcdctl: bool) -> clap::Command {
    let tree = if as_etcdctl { EtcdctlCli::command() } else { Cli::command() };
    let tree = adapt_syntax(secrets::hide_variables(tree), as_etcdctl);
    if as_etcdctl {
        return tree;
    }

    let tree = hide_global_flags(tree);
    #[cfg(feature = "gpio")]
    let tree = tree.mut_subcommand("gpio", |gpio| gpio.visible_alias("device"));
    tree
}

/// Applies the differences between what `solder` and `etcdctl` accept.
fn adapt_syntax(tree: clap::Command, as_etcdctl: bool) -> clap::Command {
    if as_etcdctl {
        flags::etcdctl_environment(tree)
    } else {
        tree.mut_args(accept_any_format).mut_subcommands(verbs::add_aliases)
    }
}

/// The full names of the commands that have no subcommands, such as `member add`. Tests use this
/// list to cover every command.
pub fn leaf_commands() -> Vec<String> {
    fn leaves(command: &clap::Command) -> Vec<String> {
        let name = command.get_name();
        if !command.has_subcommands() {
            return vec![name.to_owned()];
        }
        command.get_subcommands().flat_map(leaves).map(|leaf| format!("{name} {leaf}")).collect()
    }

    full_tree(false).get_subcommands().flat_map(leaves).collect()
}

/// Lets `--write-out` parse even if it is not UTF-8, so that no value of its variable can keep the
/// server from starting. Commands that need the format validate it later.
fn accept_any_format(argument: clap::Arg) -> clap::Arg {
    if argument.get_long() != Some("write-out") {
        return argument;
    }
    let lossy = OsStringValueParser::new().map(|name| name.to_string_lossy().into_owned());
    argument.value_parser(lossy)
}

/// The commands that ignore the client options, such as `--endpoints`.
const LOCAL_COMMANDS: &[&str] = &[
    "serve",
    "join",
    "restore",
    "recover",
    "login",
    "logout",
    "check-config",
    "check-downgrade",
    "reload",
    "copy-config",
    "singleton",
    "demo",
    "wal",
    "completion",
    "man",
    #[cfg(feature = "gpio")]
    "run-device",
    #[cfg(feature = "gpio")]
    "fail-safe",
];

/// Hides the flags for endpoints in the help of commands that do not connect to a server.
fn hide_global_flags(mut command: clap::Command) -> clap::Command {
    let globals = command.get_arguments().filter(|argument| argument.is_global_set());
    let hidden: Vec<clap::Arg> = globals.map(|argument| argument.clone().hide(true)).collect();
    let hide = |command: clap::Command| command.args(&hidden);

    for name in LOCAL_COMMANDS {
        command = command.mut_subcommand(name, hide);
    }
    command.mut_subcommand("discovery", |discovery| discovery.mut_subcommand("serve", hide))
}

/// Parses the arguments after `solder` without running the command, and returns the error message
/// if they are invalid. Tests use this to check the manual.
pub fn check_arguments(args: &[String]) -> Result<(), String> {
    let args = iter::once("solder").chain(args.iter().map(String::as_str)).map(OsString::from);
    let parsed = parse_on_own_thread(args.collect(), false);

    match parsed.matches.and_then(|matches| Cli::from_arg_matches(&matches)) {
        Err(error) if error.use_stderr() && general_topic(&parsed.args).is_none() => {
            Err(error.render().to_string())
        }
        _ => Ok(()),
    }
}

/// Converts the matches, and also returns the last word of the command's name. For a request for
/// help or the version, prints the text and exits successfully.
pub(crate) fn extract<T: FromArgMatches>(
    matches: Result<ArgMatches, clap::Error>,
    args: &[OsString],
    as_etcdctl: bool,
) -> CliResult<(T, String)> {
    let convert = |matches| Ok((T::from_arg_matches(&matches)?, leaf_name(&matches)));
    let error: clap::Error = match matches.and_then(convert) {
        Ok(parsed) => return Ok(parsed),
        Err(error) => error,
    };

    let tree = full_tree(as_etcdctl);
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

/// Recognizes the requests for help that are not about one command, which clap does not know.
fn general_topic(args: &[OsString]) -> Option<Topic> {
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

fn leaf_name(matches: &ArgMatches) -> String {
    match matches.subcommand() {
        Some((_, inner)) if inner.subcommand().is_some() => leaf_name(inner),
        Some((name, _)) => name.to_owned(),
        None => String::new(),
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

    let error = tips::with_tip(error, tree.get_name(), &command);
    let text = secrets::hide_argument(error).render().to_string();
    CliError::new(status, text.strip_prefix("error: ").unwrap_or(&text).trim_end())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(line: &str) -> Vec<OsString> {
        let words = shlex::split(line.trim_start_matches("sudo ")).expect("valid quoting");
        words.into_iter().take_while(|word| word != ">").map(OsString::from).collect()
    }

    fn assert_trees_agree(line: &str) {
        let full = parse_full(split(line), false).matches.expect(line);
        let pruned = parse_pruned(&split(line), false).expect(line).matches.expect(line);
        assert_eq!(pruned.subcommand(), full.subcommand(), "{line}");
    }

    #[test]
    fn valid_commands_need_only_the_pruned_tree() {
        assert_trees_agree("solder --endpoints a:1 get lock --prefix=true");
        assert_trees_agree("solder lease ls");
        assert_trees_agree("solder put temperature -5");
        assert_trees_agree("solder -name get");
    }

    #[test]
    fn a_flag_value_may_be_the_name_of_another_command() {
        let matches = parse(split("solder --user lock get a"), false).matches.expect("valid");
        assert_eq!(matches.subcommand_name(), Some("get"));
    }

    #[test]
    fn rejects_a_typographic_flag_of_another_command() {
        assert!(parse(split("solder del a —ttl"), false).matches.is_err());
    }

    #[test]
    #[cfg(feature = "gpio")]
    #[ignore = "slow"]
    fn every_example_parses_alike_with_both_trees() {
        help::EXAMPLES.lines().for_each(assert_trees_agree);
    }
}

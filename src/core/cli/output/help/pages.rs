//! Writes the pages of help from the command definitions.
//!
//! | Request | Page |
//! |---|---|
//! | `solder --help` | The common commands |
//! | `solder help --all` | Every command |
//! | `solder help options` | The flags that all client commands share |
//! | `solder COMMAND -h` | The purpose, everyday flags and first examples, on one screen |
//! | `solder COMMAND --help` | The whole description, and all of the command's own flags |

use clap::{Arg, ArgAction, Command};

use super::contents::{self, AFTER_A_LOSS, full_name};
use super::layout::{Entry, Page};
use super::own_name;

/// The heading of the flags that all client commands share.
pub(crate) const CLIENT_OPTIONS: &str = "Client options";

const SUMMARY_EXAMPLES_MAX: usize = 5;
/// About two lines of a description. A first sentence may be longer.
const SUMMARY_BYTES_MAX: usize = 120;

/// A page of help. A command's name has no aliases, and omits the program, as in `member add`.
pub(crate) enum Topic {
    Summary(String),
    Details(String),
    AllCommands,
    ClientOptions,
}

/// Writes a page about the commands in `tree`, without a line break at its end.
pub(crate) fn render(tree: Command, topic: &Topic, width: usize) -> String {
    let mut writer = Writer {
        page: Page::new(width),
        program: tree.get_name().to_owned(),
        is_summary: matches!(topic, Topic::Summary(_)),
    };

    match topic {
        Topic::Summary(name) | Topic::Details(name) if name.is_empty() => writer.overview(&tree),
        Topic::Summary(name) | Topic::Details(name) => writer.command(name, built(tree, name)),
        Topic::AllCommands => writer.all_commands(&tree),
        Topic::ClientOptions => writer.client_options(&built(tree, "")),
    }
    writer.page.finish()
}

/// Takes a command out of the tree, with the flags that it inherits.
fn built(mut command: Command, name: &str) -> Command {
    // Unlike `build`, `render_usage` prepares only one level of the tree.
    command.render_usage();
    for word in name.split_whitespace() {
        let inner = command.find_subcommand_mut(word).expect("a topic names a command of the tree");
        command = std::mem::take(inner);
        command.render_usage();
    }
    command
}

struct Writer {
    page: Page,
    program: String,
    is_summary: bool,
}

impl Writer {
    /// The examples and the common commands include some that etcdctl lacks.
    fn is_etcdctl(&self) -> bool {
        self.program == "etcdctl"
    }

    fn overview(&mut self, tree: &Command) {
        let program = &self.program;
        self.page.text(&about(tree));
        self.page.lines(&format!("Usage: {program} [OPTIONS] <COMMAND>"));

        if self.is_etcdctl() {
            self.page.list("Commands", &subcommand_entries(tree));
        } else {
            for (heading, names) in contents::common_commands() {
                let commands = names.iter().filter_map(|name| tree.find_subcommand(name));
                // Equal padding aligns the descriptions of all groups.
                let entries = commands.map(|command| Entry {
                    name: format!("{:12}", command.get_name()),
                    description: about(command),
                });
                self.page.list(heading, &entries.collect::<Vec<_>>());
            }
        }

        self.page.lines(&format!(
            "Run '{program} help --all' to list all commands, and '{program} COMMAND -h' for one.\n{}",
            self.client_options_hint()
        ));
    }

    fn all_commands(&mut self, tree: &Command) {
        let program = &self.program;
        self.page.text(&about(tree));
        self.page.lines(&format!("Usage: {program} [OPTIONS] <COMMAND>"));

        for (heading, names) in contents::all_commands() {
            let mut entries = Vec::new();
            for command in names.iter().filter_map(|name| tree.find_subcommand(name)) {
                add_with_descendants("", command, &mut entries);
            }
            self.page.list(heading, &entries);
        }

        if !self.is_etcdctl() {
            self.page.text(&own_name::rewrite_notes(AFTER_A_LOSS));
        }
    }

    fn client_options(&mut self, root: &Command) {
        self.page.text("Every command that connects to a server accepts these flags.");
        let flags = root.get_arguments().filter(|flag| is_client_option(flag));
        let entries: Vec<Entry> = flags.map(|flag| self.argument_entry(flag)).collect();
        self.page.list(CLIENT_OPTIONS, &entries);
    }

    fn command(&mut self, name: &str, command: Command) {
        let mut command = command.bin_name(full_name(&self.program, name));

        match command.get_long_about().filter(|_| !self.is_summary) {
            Some(description) => self.page.text(&description.to_string()),
            None => self.page.text(&about(&command)),
        }
        self.page.lines(&command.render_usage().to_string());
        self.page.list("Commands", &subcommand_entries(&command));
        self.arguments(name, &command);

        if let Some(notes) = command.get_after_help() {
            self.page.text(&notes.to_string());
        }
        if !self.is_etcdctl() {
            let mut examples = contents::examples(name, &command);
            if self.is_summary {
                examples.truncate(SUMMARY_EXAMPLES_MAX);
            }
            self.page.examples(&examples);
        }
        self.hints(name, &command);
    }

    /// Lists the positional arguments, and then the command's own flags under their headings.
    fn arguments(&mut self, name: &str, command: &Command) {
        let everyday = contents::everyday_flags(name).filter(|_| self.is_summary);
        let mut sections = vec![("Arguments", Vec::new()), ("Options", Vec::new())];

        for argument in command.get_arguments().filter(|argument| is_own(argument)) {
            let heading = match (argument.get_long(), &everyday) {
                _ if argument.is_positional() => "Arguments",
                (Some(long), Some(everyday)) if everyday.contains(&long) => "Common options",
                (_, Some(_)) => continue,
                (_, None) => argument.get_help_heading().unwrap_or("Options"),
            };

            let entry = self.argument_entry(argument);
            match sections.iter_mut().find(|(existing, _)| *existing == heading) {
                Some((_, entries)) => entries.push(entry),
                None => sections.push((heading, vec![entry])),
            }
        }

        for (heading, entries) in sections {
            self.page.list(heading, &entries);
        }
    }

    /// Says where to find what the page leaves out.
    fn hints(&mut self, name: &str, command: &Command) {
        let program = &self.program;
        let mut hints = Vec::new();

        if self.is_summary {
            let rest = match contents::everyday_flags(name) {
                Some(_) => "all options",
                None => "details",
            };
            hints.push(format!("Run '{program} {name} --help' for {rest}."));
        }
        if command.get_arguments().any(|flag| is_client_option(flag) && !flag.is_hide_set()) {
            hints.push(self.client_options_hint());
        }

        if !hints.is_empty() {
            self.page.lines(&hints.join("\n"));
        }
    }

    fn client_options_hint(&self) -> String {
        format!(
            "Run '{} help options' for --endpoints, -w json and other client options.",
            self.program
        )
    }

    fn argument_entry(&self, argument: &Arg) -> Entry {
        let name = match (argument.get_short(), argument.get_long()) {
            (Some(short), Some(_)) => format!("-{short}, {argument}"),
            _ => argument.to_string(),
        };

        let long_help = argument.get_long_help().filter(|_| !self.is_summary);
        let help = long_help.or(argument.get_help()).map(ToString::to_string).unwrap_or_default();
        let mut parts = vec![if self.is_summary { shortened(&help) } else { help }];

        if !self.is_summary {
            parts.extend(value_meanings(argument));
            parts.extend(argument.get_env().map(|name| format!("[env: {}]", name.display())));
        }
        parts.extend(value_annotations(argument));

        let aliases = argument.get_visible_aliases().unwrap_or_default();
        parts.extend(aliases.iter().map(|alias| format!("[alias: --{alias}]")));
        Entry { name, description: parts.join(" ") }
    }
}

fn about(command: &Command) -> String {
    command.get_about().map(ToString::to_string).unwrap_or_default()
}

fn is_client_option(argument: &Arg) -> bool {
    argument.get_help_heading() == Some(CLIENT_OPTIONS)
}

fn is_own(argument: &Arg) -> bool {
    let is_help = matches!(argument.get_action(), ArgAction::Help);
    !argument.is_hide_set() && !is_help && !is_client_option(argument)
}

/// Shortens a description to its first sentences, and the `[default: ..]` at its end.
fn shortened(help: &str) -> String {
    let (text, default) = help.split_at(help.rfind(" [default: ").unwrap_or(help.len()));

    let mut ends = text.match_indices(". ").map(|(end, _)| end).chain([text.len()]);
    let first_end = ends.next().unwrap_or_default();
    let end = ends.take_while(|&end| end <= SUMMARY_BYTES_MAX).last().unwrap_or(first_end);
    format!("{}{default}", &text[..end])
}

/// A sentence for each possible value that has its own description.
fn value_meanings(argument: &Arg) -> Vec<String> {
    let values = argument.get_possible_values();
    let shown = values.iter().filter(|value| !value.is_hide_set());
    shown
        .filter_map(|value| Some(format!("('{}': {})", value.get_name(), value.get_help()?)))
        .collect()
}

/// The default and the possible values, as clap writes them.
fn value_annotations(argument: &Arg) -> Vec<String> {
    let mut annotations = Vec::new();
    if !argument.get_action().takes_values() {
        return annotations;
    }

    if let [default] = argument.get_default_values()
        && !default.is_empty()
        && !argument.is_hide_default_value_set()
    {
        annotations.push(format!("[default: {}]", default.display()));
    }

    let values = argument.get_possible_values();
    let shown = values.iter().filter(|value| !value.is_hide_set());
    let names: Vec<&str> = shown.map(|value| value.get_name()).collect();
    if !names.is_empty() && !argument.is_hide_possible_values_set() {
        annotations.push(format!("[possible values: {}]", names.join(", ")));
    }
    annotations
}

fn visible_subcommands(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|inner| !inner.is_hide_set() && inner.get_name() != "help")
}

fn subcommand_entries(command: &Command) -> Vec<Entry> {
    visible_subcommands(command)
        .map(|inner| command_entry(inner.get_name().to_owned(), inner))
        .collect()
}

fn add_with_descendants(parent: &str, command: &Command, entries: &mut Vec<Entry>) {
    let name = full_name(parent, command.get_name());
    entries.push(command_entry(name.clone(), command));
    for inner in visible_subcommands(command) {
        add_with_descendants(&name, inner, entries);
    }
}

fn command_entry(name: String, command: &Command) -> Entry {
    let aliases: Vec<&str> = command.get_visible_aliases().collect();
    let description = match aliases[..] {
        [] => about(command),
        [alias] => format!("{} [alias: {alias}]", about(command)),
        _ => format!("{} [aliases: {}]", about(command), aliases.join(", ")),
    };
    Entry { name, description }
}

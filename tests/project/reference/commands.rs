//! Generates the command reference from the `--help` of every command: the index
//! `docs/reference/commands.md`, and a page in `docs/reference/commands/` for each top-level command.
//! A page is a list of Markdown *blocks*: paragraphs, headings and tables.

use tempfile::TempDir;
use test_support::Cli;

use super::assert_page_is_current;
use super::help::{Entry, Help, Section, format_description, split_aliases};
use super::markdown::{code, code_block, code_list, paragraphs, table, with_full_stop};
use super::settings::is_settings_group;
use crate::project::files::files_with_extension;

const SOURCE: &str = "the help texts in src/core/cli";

const INTRODUCTION: &str = "Each command has a page with its help, which `solder COMMAND --help` \
    also prints. The [client options](#client-options) and [error codes](#error-codes) apply to \
    all commands that connect to a server.";

const FOOTER: &str = "See also: [all commands](../commands.md), and the \
    [client options](../commands.md#client-options) of the commands that connect to a server.";

#[test]
fn command_pages_are_up_to_date() {
    let mut groups = Help::printed_by("help --all").sections;
    groups.retain(|group| group.title != "If you have lost");
    let commands: Vec<Entry> = groups.iter().flat_map(Section::entries).collect();

    // Every command has a man page, even if it is missing from the groups. The extra man page is
    // for `solder` itself.
    assert_eq!(commands.len() + 1, count_man_pages(), "the list lacks a command");
    assert_page_is_current("commands", SOURCE, &index(&groups));

    let top_level = children("", &commands);
    for command in &top_level {
        let mut page = CommandPage { blocks: Vec::new(), commands: &commands };
        page.add_command(command);
        page.add(FOOTER);
        assert_page_is_current(&format!("commands/{}", command.name), SOURCE, &page.blocks);
    }

    let page_count = files_with_extension("docs/reference/commands", "md").len();
    assert_eq!(page_count, top_level.len(), "delete the pages of commands that no longer exist");
}

fn count_man_pages() -> usize {
    let dir = TempDir::new().unwrap();
    Cli::new().ok(["man", dir.path().to_str().unwrap()]);
    files_with_extension(dir.path(), "1").len()
}

fn index(groups: &[Section]) -> Vec<String> {
    let mut blocks = vec!["# Command reference".to_owned(), INTRODUCTION.to_owned()];
    for group in groups {
        blocks.push(format!("**{}**", group.title));
        blocks.push(command_table(&children("", &group.entries())));
    }

    let client_options = Help::printed_by("help options").sections[0].entries();
    blocks.extend([
        "## Client options".to_owned(),
        "Every command that connects to a server accepts these flags.".to_owned(),
        flag_table("Flag", &client_options),
        "## Error codes".to_owned(),
        "With `-w json`, a command that fails prints one of these codes to standard error."
            .to_owned(),
        error_code_table(),
        "Some output is never JSON: the server's log (use `--log-format json`), the output of \
         a program that Solder starts, and that of `backup -`, `render TEMPLATE -`, \
         `completion`, `--help` and `--version`. Under the name `etcdctl`, errors are text too."
            .to_owned(),
    ]);
    blocks
}

/// The page of a top-level command.
struct CommandPage<'a> {
    blocks: Vec<String>,
    /// All commands, with full names such as `member add`.
    commands: &'a [Entry],
}

impl CommandPage<'_> {
    fn add(&mut self, block: impl Into<String>) {
        self.blocks.push(block.into());
    }

    /// Adds a command, and then its subcommands.
    fn add_command(&mut self, command: &Entry) {
        let mut help = Help::of(&command.name);
        let subcommands = children(&command.name, self.commands);

        let level = if parent(&command.name).is_empty() { "#" } else { "##" };
        self.add(format!("{level} `solder {}`", command.name));
        self.blocks.extend(paragraphs(&help.description));
        self.add(format!("```text\nUsage: {}\n```", help.usage.join("\n       ")));
        self.add_aliases(command);

        if help.sections.iter().any(|section| is_settings_group(&section.title)) {
            self.add("This command accepts every [setting](../settings.md) as a flag.");
            help.sections.retain(|section| !is_settings_group(&section.title));
        }
        self.blocks.extend(paragraphs(&help.notes));
        for section in &help.sections {
            self.add_section(section, &subcommands);
        }

        for subcommand in subcommands {
            self.add_command(subcommand);
        }
    }

    fn add_aliases(&mut self, command: &Entry) {
        let (_, aliases) = split_aliases(&command.description);
        let label = match aliases.len() {
            0 => return,
            1 => "Alias",
            _ => "Aliases",
        };

        let group = format!("solder {}", parent(&command.name));
        let commands = aliases.iter().map(|alias| format!("{} {alias}", group.trim_end()));
        self.add(format!("{label}: {}", code_list(commands)));
    }

    /// Refers to an earlier command of the page for a long list of flags that both have.
    fn add_options(&mut self, mut flags: Vec<Entry>) {
        const SHARED_MIN: usize = 20;

        let is_in = |block: &str, flag: &Entry| {
            let table = flag_table("", std::slice::from_ref(flag));
            block.contains(table.lines().last().unwrap())
        };
        let shares_many =
            |block: &String| flags.iter().filter(|flag| is_in(block, flag)).count() >= SHARED_MIN;

        if let Some(index) = self.blocks.iter().position(shares_many) {
            flags.retain(|flag| !is_in(&self.blocks[index], flag));
            let heading = self.blocks[..index].iter().rfind(|it| it.starts_with('#')).unwrap();
            let command = heading.trim_start_matches(['#', ' ']);
            self.add(format!(
                "This command has a flag for each setting, as {command} does, and also:"
            ));
        }
        self.add(flag_table("Flag", &flags));
    }

    fn add_section(&mut self, section: &Section, subcommands: &[&Entry]) {
        match section.title.as_str() {
            "Commands" => self.add(command_table(subcommands)),
            "Arguments" => self.add(flag_table("Argument", &section.entries())),
            "Options" => self.add_options(section.entries()),
            title if section.has_flags() => self.add(flag_table(title, &section.entries())),
            title => {
                let language = if title == "Examples" { "sh" } else { "text" };
                self.add(format!("{title}:"));
                self.add(code_block(language, &section.lines));
            }
        }
    }
}

/// The name of a command's group, which is empty for a top-level command.
fn parent(name: &str) -> &str {
    name.rsplit_once(' ').map_or("", |(parent, _)| parent)
}

fn children<'a>(name: &str, commands: &'a [Entry]) -> Vec<&'a Entry> {
    commands.iter().filter(|command| parent(&command.name) == name).collect()
}

fn flag_table(title: &str, flags: &[Entry]) -> String {
    let rows = flags.iter().map(|flag| [code(&flag.name), format_description(&flag.description)]);
    table([title, "Description"], rows)
}

/// Links to the pages of top-level commands from the index, or to subcommands within a page.
fn command_table(commands: &[&Entry]) -> String {
    let mut rows = Vec::new();
    for Entry { name, description } in commands {
        let target = match parent(name) {
            "" => format!("commands/{name}.md"),
            _ => format!("#solder-{}", name.replace(' ', "-")),
        };
        let (summary, _) = split_aliases(description);
        rows.push([format!("[`{name}`]({target})"), format_description(summary)]);
    }
    table(["Command", "Description"], rows)
}

fn error_code_table() -> String {
    let codes = solder_cli::error_codes().into_iter();
    table(["Code", "Meaning"], codes.map(|(name, meaning)| [code(&name), with_full_stop(&meaning)]))
}

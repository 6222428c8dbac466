//! Parses the output of `-h`, so that tests can check every command without a list of commands.

use test_support::Cli;

/// The help of one command.
#[derive(Debug)]
pub(super) struct Help {
    /// The words after `solder`, such as `member add`. Empty for the top-level help.
    pub command: String,
    pub text: String,
}

impl Help {
    /// Runs `solder COMMAND -h`.
    #[track_caller]
    pub(super) fn of(command: &str) -> Help {
        Help { command: command.to_owned(), text: Cli::new().ok(format!("{command} -h")) }
    }

    /// Returns the help of every command and subcommand, but not the top-level help.
    pub(super) fn of_all_commands() -> Vec<Help> {
        Help::all_command_names().iter().map(|command| Help::of(command)).collect()
    }

    /// Returns the commands in `solder help --all`, such as `member add`.
    pub(super) fn all_command_names() -> Vec<String> {
        let list = Help { command: String::new(), text: Cli::new().ok("help --all") };
        let entries = list.entries(|heading| heading != "If you have lost");
        entries.iter().map(|entry| entry.split("  ").next().unwrap().to_owned()).collect()
    }

    /// Returns the first line of each entry under a heading such as `Options`.
    pub(super) fn section(&self, heading: &str) -> Vec<&str> {
        self.entries(|candidate| candidate == heading)
    }

    /// Returns the first line of each entry under the headings that `is_selected` accepts.
    pub(super) fn entries(&self, is_selected: impl Fn(&str) -> bool) -> Vec<&str> {
        let mut entries = Vec::new();
        let mut is_in_section = false;
        for line in self.text.lines() {
            if line.starts_with(char::is_alphabetic) {
                is_in_section = line.strip_suffix(':').is_some_and(&is_selected);
            }
            // A line with a deeper indent continues the description of the previous entry.
            let starts_entry = line.starts_with("  ") && !line.starts_with("        ");
            if is_in_section && starts_entry {
                entries.push(line.trim());
            }
        }
        entries
    }

    pub(super) fn subcommands(&self) -> Vec<&str> {
        self.section("Commands").into_iter().map(first_word).collect()
    }

    /// Returns the names of the options that have no short form, without their dashes.
    pub(super) fn long_options(&self) -> Vec<&str> {
        let options =
            self.entries(|heading| matches!(heading, "Options" | "Common options")).into_iter();
        options.filter_map(|entry| entry.strip_prefix("--")).map(first_word).collect()
    }
}

fn first_word(text: &str) -> &str {
    text.split(' ').next().unwrap()
}

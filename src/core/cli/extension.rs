//! What an extension implements to add commands.

use std::ffi::{OsString, c_int};
use std::io;

use clap::ArgMatches;
use clap::error::ErrorKind;
use futures_lite::future::ready;
use solder_api::status::ReceivedStatus;
use solder_base::signal::Boxed;
use solder_base::types::Bytes;
use solder_client::rpc::WireEnds;
use solder_config::{ProgramSettings, Settings, Sources};

use crate::{CliResult, Context, Session};

/// An extension's commands, and its part in the core's commands.
///
/// `has_command`, `define` and `parse` forward to an enum that derives [`clap::Subcommand`].
pub trait Commands: Sync {
    /// Returns the facts about the commands that their definitions lack.
    fn outline(&self) -> &'static Outline;

    /// Whether the extension has this top-level command. This must not build any definition, because
    /// it runs at the start of every command.
    fn has_command(&self, _name: &str) -> bool {
        false
    }

    /// Adds the definitions of the top-level commands to `root`.
    fn define(&self, root: clap::Command) -> clap::Command {
        root
    }

    /// Converts the matches of a command line that names one of the commands.
    fn parse(&self, _matches: &ArgMatches) -> Result<Action, clap::Error> {
        Err(clap::Error::new(ErrorKind::InvalidSubcommand))
    }

    /// Rewrites any command line before it is parsed. `args[0]` is the program's name.
    fn expand_arguments(&self, args: Vec<OsString>) -> CliResult<Vec<OsString>> {
        Ok(args)
    }

    /// Warns about edits of the config files that `solder reload` is about to apply. An error stops
    /// the reload.
    fn confirm_reload(&self, _session: &Session) -> CliResult {
        Ok(())
    }

    /// Returns the lines that `solder status` prints about the extension's part of the status.
    fn status_lines(&self, _: &ReceivedStatus) -> serde_json::Result<Vec<String>> {
        Ok(Vec::new())
    }

    /// Returns the prefix for `solder access new --device`, or `None` if the extension has no
    /// devices.
    fn device_prefix<'a>(
        &self,
        _device: &'a str,
        _: &'a Session,
    ) -> Option<Boxed<'a, CliResult<String>>> {
        None
    }

    /// Warns if a new access token's prefix covers more than it seems to.
    fn warn_about_prefix<'a>(&self, _prefix: &'a str, _: &'a Session) -> Boxed<'a, ()> {
        Box::pin(ready(()))
    }

    /// Runs before a member is removed, and returns a warning to print afterwards.
    fn removal_warning<'a>(&self, _member: u64, _: &'a Session) -> Boxed<'a, Option<String>> {
        Box::pin(ready(None))
    }

    /// Runs in `solder serve`, after the crash handler is installed and before the server starts.
    fn before_serving(&self, _: &Settings, _: &Sources) {}

    /// From now on, a crash or a kill must leave the outputs that these sources define safe. A
    /// reload calls this on a board with devices.
    fn arm_fail_safe(&self, _: &Sources) -> io::Result<()> {
        Ok(())
    }

    /// Runs in the server's signal handler, so it may only call async-signal-safe functions. It may
    /// replace the process, which must then end with [`die_of`](crate::crash::die_of).
    fn on_crash(&self, _signal: c_int) {}

    /// Makes the outputs safe that `old` has, and that `new` removes or redefines. Skips those that
    /// `skipped` defines in the same way. `solder copy-config` calls this as root, before a start.
    fn retire_outputs(
        &self,
        _old: &ProgramSettings,
        _new: &ProgramSettings,
        _skipped: Option<&ProgramSettings>,
    ) {
    }

    /// Returns the key of a rule that `solder access revoke --wires` removes, or `None` if the
    /// extension has no rules.
    fn rule_key(&self, _rule: &WireEnds) -> Option<CliResult<Bytes>> {
        None
    }
}

/// A parsed command. It runs after the parser's memory has been freed.
pub type Action = Box<dyn FnOnce(Context) -> CliResult>;

/// A name, with the commands or flags that belong to it.
pub type NamedList = (&'static str, &'static [&'static str]);

/// How the parser treats an extension's commands, and where they appear in the help. A name that the
/// executable lacks is ignored.
pub struct Outline {
    /// The top-level commands that also exist in etcdctl mode.
    pub in_etcdctl: &'static [&'static str],
    /// The top-level commands that ignore the client options, such as `--endpoints`.
    pub local: &'static [&'static str],
    /// The top-level commands that the systemd service runs. Their output is then part of the
    /// server's log, which `SOLDER_WRITE_OUT` does not affect.
    pub service_steps: &'static [&'static str],
    /// The last words of the commands that change nothing in the cluster, besides the core's words
    /// such as `get` and `list`. If any other command gets no response, its outcome is unknown.
    pub reading: &'static [&'static str],
    /// The group and name of each command that takes a list of values that may be negative. Such a
    /// value arrives with a [`MINUS_SIGN`](crate::values::MINUS_SIGN).
    pub negative_values: &'static [(&'static str, &'static str)],
    /// Top-level commands, each with a second name that etcdctl mode does not have.
    pub aliases: &'static [(&'static str, &'static str)],
    /// The top-level commands to add under each heading of `solder --help`, which must fit on one
    /// screen.
    pub common_groups: &'static [NamedList],
    /// The top-level commands to add under each heading of `solder help --all`.
    pub all_groups: &'static [NamedList],
    /// The flags that `-h` shows, for each command that has too many for one screen.
    pub everyday_flags: &'static [NamedList],
    /// Example command lines, one per line. Each appears in the help of the command that it starts
    /// with. `-h` shows only the first few.
    pub examples: &'static str,
    pub tips: &'static [Tip],
}

impl Outline {
    pub const EMPTY: Outline = Outline {
        in_etcdctl: &[],
        local: &[],
        service_steps: &[],
        reading: &[],
        negative_values: &[],
        aliases: &[],
        common_groups: &[],
        all_groups: &[],
        everyday_flags: &[],
        examples: "",
        tips: &[],
    };
}

/// Advice for a subcommand or flag that users expect, but that does not exist.
pub struct Tip {
    /// The part of the command line that was understood.
    pub group: &'static str,
    /// The words after `group` that get the tip.
    pub unknown: &'static [&'static str],
    pub text: &'static str,
}

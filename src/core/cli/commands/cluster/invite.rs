//! `solder invite`: creates, lists and revokes the invite URLs that let boards join the cluster.

use std::io::{self, IsTerminal as _};
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use serde::Serialize;
use solder_base::input;
use solder_base::input::{Rounding, format_duration};
use solder_base::types::from_hex;
use solder_client::rpc::{InviteRequest, InviteResponse, InviteRevokeRequest};

use super::card::{self, CardArgs};
use crate::{CliError, CliResult, ErrorCode, Format, Output, Report, Response, Session, values};

const DEFAULT_TTL: Duration = Duration::from_hours(24);

#[derive(Args)]
pub(crate) struct InviteArgs {
    #[command(subcommand)]
    command: Option<InviteCommand>,
    #[command(flatten)]
    add: AddArgs,
    /// The same as 'solder invite list'.
    #[arg(long, conflicts_with_all = ["revoke", "uses", "role", "card"])]
    list: bool,
    /// The same as 'solder invite remove ID'.
    #[arg(long, value_name = "ID", conflicts_with = "card")]
    revoke: Option<String>,
}

#[derive(Subcommand)]
enum InviteCommand {
    /// Create an invite URL. This is the default command.
    Add(AddArgs),
    /// List the valid invitations, without their secrets.
    List,
    /// Revoke an invitation.
    #[command(visible_alias = "revoke")]
    Remove {
        /// The invitation's ID or URL.
        id: String,
    },
}

#[derive(Args, Default, PartialEq)]
struct AddArgs {
    /// Expire the invitation after this time. With 0, it never expires, which suits an image that
    /// you write to every SD card [default: 24h].
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    ttl: Option<Duration>,
    /// Maximum number of boards that can join with the invitation. 0 means no limit.
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = values::integer::<u32>(0..=u32::MAX.into()))]
    uses: u32,
    /// Role of the new boards. With 'auto', a board becomes a voter when the cluster needs one.
    /// With 'replica', a board stores all data but never votes.
    #[arg(long, value_enum, ignore_case = true, default_value_t = Role::Auto)]
    role: Role,
    #[command(flatten)]
    card: CardArgs,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
enum Role {
    #[default]
    Auto,
    #[value(name = "replica")]
    PermanentLearner,
}

pub(crate) async fn run(args: InviteArgs, session: &Session) -> CliResult {
    // Ignoring the limit in `invite --uses 1 add` would create an invitation for any number of
    // boards.
    let has_flags = args.list || args.revoke.is_some() || args.add != AddArgs::default();
    if args.command.is_some() && has_flags {
        return Err(CliError::usage(
            "flags must follow the command, as in `solder invite add --uses 1`",
        ));
    }

    let command = match (args.command, args.revoke) {
        (Some(command), _) => command,
        (None, Some(id)) => InviteCommand::Remove { id },
        (None, None) if args.list => InviteCommand::List,
        (None, None) => InviteCommand::Add(args.add),
    };

    match command {
        InviteCommand::Add(args) => add(args, session).await,
        InviteCommand::List => {
            let list =
                session.client.invites().await.map_err(|error| CliError::from(error).of_read())?;
            session.hint_if(
                list.invites.is_empty(),
                "There are no invitations. To create one, run `solder invite`",
            );
            // Scripts expect one line for each invitation.
            let is_for_people =
                session.style.format == Format::Simple && io::stdout().is_terminal();
            if is_for_people && !list.invites.is_empty() {
                errln!("ID, role, boards joined, valid for");
            }
            session.print(&Response::Invites(&list))
        }
        InviteCommand::Remove { id } => remove(parse_id(&id), session).await,
    }
}

async fn remove(id: String, session: &Session) -> CliResult {
    // A truncated ID must not look revoked. An invitation has 8 bytes, and a discovery token 16.
    let is_well_formed = from_hex::<8>(&id).is_some() || from_hex::<16>(&id).is_some();

    let result = session.client.invite_revoke(&InviteRevokeRequest { id: id.clone() }).await;
    let changed = match result.map_err(CliError::from) {
        Ok(_) => true,
        Err(error) if is_well_formed && error.code() == ErrorCode::NotFound => false,
        Err(error) => return Err(error),
    };
    session.printer().print_change(&InviteRevoked { id }, changed)
}

#[derive(Serialize)]
struct InviteRevoked {
    id: String,
}

impl Report for InviteRevoked {
    fn write_unchanged(&self, output: &mut Output, _: Format) {
        output.line(format_args!("there is no invitation {}. Nothing was changed", self.id));
    }

    fn write_text(&self, output: &mut Output, _: Format) {
        output.line(format_args!("invitation {} revoked", self.id));
    }
}

async fn add(args: AddArgs, session: &Session) -> CliResult {
    let request = InviteRequest {
        ttl: input::ceil_seconds(args.ttl.unwrap_or(DEFAULT_TTL)),
        uses: args.uses,
        replica: args.role == Role::PermanentLearner,
    };
    // With `--card`, this creates a single-use invitation, writes it to the SD card, and returns
    // true.
    if card::prepare(&args.card, &request, session).await? {
        return Ok(());
    }

    let response = session.client.invite(&request).await?;
    session.print_change(&Response::Invited(&response), true)?;
    print_instructions(&request, &response);
    Ok(())
}

/// Explains how to use a new invitation. Prints to standard error, so that standard output has only
/// the URL.
fn print_instructions(request: &InviteRequest, response: &InviteResponse) {
    let boards = match request.uses {
        0 => "any number of boards".to_owned(),
        1 => "one board".into(),
        uses => format!("{uses} boards"),
    };
    let time = match response.ttl {
        0 => "and never expires".to_owned(),
        ttl => format!("and expires in {}", format_duration(ttl.unsigned_abs(), Rounding::Exact)),
    };

    errln!(
        "this URL admits {boards} {time}. On each new board, run `sudo solder join` and paste the \
         URL. If Solder does not run as a service there, run\n  solder serve --discovery '{}'",
        response.url
    );
    if !response.near_url.is_empty() {
        errln!(
            "on this board's network, you can instead use a URL that stays valid when addresses \
             change:\n  solder serve --discovery '{}'",
            response.near_url
        );
    }

    errln!(
        "you can also set the URL as this board's `discovery` setting (or --discovery). The board \
         keeps its data. If it ever loses that data, it rejoins the cluster instead of starting \
         an empty store"
    );
    if response.ttl == 0 {
        errln!(
            "this URL does not expire. Anyone with a copy, for example from a lost SD card or an \
             image, can join the cluster and read all its data. To revoke it, run\n  solder \
             invite remove {}",
            response.id
        );
    }
}

/// Extracts the invitation ID from `text`, which is either the ID or a whole invite URL.
fn parse_id(text: &str) -> String {
    let url = input::clean_url(text);
    let path = url.split('#').next().unwrap_or_default().trim_end_matches('/');
    path.rsplit('/').next().unwrap_or_default().to_ascii_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_id_in_a_url() {
        for text in [
            "89ab",
            "https://10.0.0.1:2380/join/89ab#00.11",
            "http://10.0.0.1:2379/89ab/",
            " 89ab ",
        ] {
            assert_eq!(parse_id(text), "89ab", "{text}");
        }
    }
}

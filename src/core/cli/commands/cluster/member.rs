//! `member list|add|remove|update|promote|renew-key`: manages the members of the cluster.

use std::collections::BTreeSet;

use clap::{Args, Subcommand};
use serde::Serialize;
use solder_base::input;
use solder_base::secret::SecretUrl;
use solder_client::client::ClientError;
use solder_client::internal::ErrorKind;
use solder_client::rpc::{
    ClusterPositionsRequest, ClusterRolesResponse, Member, MemberAddRequest, MemberListRequest,
    MemberListResponse, MemberPromoteRequest, MemberRemoveRequest, MemberRemoveResponse,
    MemberUpdateRequest,
};

use super::targets::name_and_id;
use super::{member_id, peer_url};
use crate::output::print::MemberListing;
use crate::support::if_needed::IfNeeded;
use crate::{CliError, CliResult, ErrorCode, Format, Output, Report, Response, Session, go};

#[derive(Subcommand)]
pub(crate) enum MemberCommand {
    /// List the cluster's members.
    List {
        /// Show each member's lag and source (the member that sends it changes). If the cluster
        /// selects its voters automatically, they are shown by default, unless you pipe the
        /// 'simple' output format. For example, 'from hall, 0 behind 7 s ago' means that the member
        /// had all changes when the leader checked 7 seconds ago.
        #[arg(long)]
        positions: bool,
        /// Ignored, as in etcdctl.
        #[arg(hide = true)]
        ignored: Vec<String>,
    },
    /// Add a member and print the settings to start it with
    ///
    /// Use this command with a static member list. If the boards joined with URLs, use 'solder
    /// invite' instead.
    Add(MemberAddArgs),
    /// Remove a member permanently
    ///
    /// The board switches all its outputs to their safe level when it learns of the removal.
    Remove {
        /// The member's name or ID.
        member: Vec<String>,
        /// Also revoke all invitations, distrust the CA key, and replace the CA for HTTPS. Use this
        /// if its SD card is lost or stolen. If you have already removed the member, give its ID.
        #[arg(long)]
        stolen: bool,
    },
    /// Change a member's peer URLs.
    Update {
        /// The member's name or ID.
        member: Vec<String>,
        /// The new URL at which other members connect to this member. If the board joined by URL,
        /// it keeps this URL until its own address changes.
        #[arg(long, value_name = "URL,..")]
        peer_urls: Option<String>,
    },
    /// Promote a learner to a voter.
    Promote {
        /// The learner's name or ID.
        member: Vec<String>,
    },
    /// Replace the TLS key that identifies a member to its peers
    ///
    /// The cluster then rejects the old key. No board needs a restart.
    RenewKey {
        /// The member's name or ID [default: the member at --endpoints].
        member: Option<String>,
    },
}

#[derive(Args)]
pub(crate) struct MemberAddArgs {
    /// The new member's name.
    name: Vec<String>,
    /// The URL at which other members connect to the new member: `http://HOST:PORT` or
    /// `https://HOST:PORT`.
    #[arg(long, value_name = "URL,..")]
    peer_urls: Option<String>,
    /// Add the member as a learner, which receives all data but does not vote until it is promoted.
    /// Until then, it serves only status requests, snapshots and serializable reads.
    #[arg(long)]
    learner: bool,
}

/// In etcdctl mode (the binary was invoked as `etcdctl`), prints exactly what etcdctl prints.
pub(crate) async fn run(args: IfNeeded<MemberCommand>, session: &Session) -> CliResult {
    let IfNeeded { command, if_needed } = args;
    match command {
        MemberCommand::List { positions, .. } => list(positions, session).await,
        MemberCommand::Add(args) => add(args, if_needed, session).await,
        MemberCommand::Remove { member, stolen } => match remove(&member, stolen, session).await {
            // An unknown name must not suggest that a stolen board is locked out.
            Err(error) if if_needed && !stolen && error.code() == ErrorCode::NotFound => {
                session.printer().print_change(&NoSuchMember { name: member.concat() }, false)
            }
            result => result,
        },
        MemberCommand::Update { member, peer_urls } => update(&member, peer_urls, session).await,
        MemberCommand::Promote { member } => promote(&member, if_needed, session).await,
        MemberCommand::RenewKey { member: None } => renew_key(session).await,
        MemberCommand::RenewKey { member: Some(member) } => {
            // Any member can ask another member to renew its key.
            let id = member_id::resolve(&member, session).await?;
            let response = session.client.member_renew_key_of(id).await?;
            session.print_change(&Response::KeyRenewed(id, &response), true)
        }
    }
}

#[derive(Serialize)]
struct NoSuchMember {
    #[serde(skip)]
    name: String,
}

impl Report for NoSuchMember {
    fn write_text(&self, output: &mut Output, _: Format) {
        output.line(format_args!("The cluster has no member {}. Nothing was changed", self.name));
    }
}

async fn current_members(session: &Session) -> Result<MemberListResponse, ClientError> {
    session.client.member_list(&MemberListRequest { linearizable: true }).await
}

/// `done` completes the sentence "Member ID ... cluster ID".
fn print_unchanged(
    member: &Member,
    done: &'static str,
    list: &MemberListResponse,
    session: &Session,
) -> CliResult {
    let MemberListResponse { header, members } = list;
    let response =
        Response::MemberChanged { id: member.id, done, added: Some(member), header, members };
    session.print_change(&response, false)
}

fn has_peer_urls(member: &Member, urls: &[String]) -> bool {
    BTreeSet::from_iter(&member.peer_urls) == BTreeSet::from_iter(urls)
}

async fn remove(member: &[String], stolen: bool, session: &Session) -> CliResult {
    // Try the lookup first, because a name may look like an ID.
    let id = match resolve_id(member, session).await {
        Err(error) if stolen => removed_id(member).ok_or(error)?,
        found => found?,
    };

    // A failed lookup must not prevent the removal.
    let mut warnings = Vec::new();
    if !session.as_etcdctl {
        for extension in crate::Program::running().commands {
            warnings.extend(extension.removal_warning(id, session).await);
        }
    }

    let response = session.client.member_remove(&MemberRemoveRequest { id, stolen }).await?;
    session.print_change(
        &Response::MemberChanged {
            id,
            done: "removed from",
            added: None,
            header: &response.header,
            members: &response.members,
        },
        true,
    )?;

    for warning in warnings {
        errln!("{warning}");
    }
    if !session.as_etcdctl {
        warn_about_card(id, stolen, &response);
    }
    Ok(())
}

async fn promote(member: &[String], if_needed: bool, session: &Session) -> CliResult {
    let id = resolve_id(member, session).await?;
    if if_needed {
        let list = current_members(session).await?;
        if let Some(voter) = list.members.iter().find(|it| it.id == id && !it.is_learner) {
            return print_unchanged(voter, "is already a voter in", &list, session);
        }
    }

    let response = session.client.member_promote(&MemberPromoteRequest { id }).await?;

    session.print_change(
        &Response::MemberChanged {
            id,
            done: "promoted in",
            added: None,
            header: &response.header,
            members: &response.members,
        },
        true,
    )
}

/// Renews the key of the member at the endpoint, which must be the only endpoint. This request
/// cannot name a member.
async fn renew_key(session: &Session) -> CliResult {
    if session.endpoints().len() > 1 {
        return Err(CliError::usage(format!(
            "cannot choose a member from several endpoints [{}]. Name the member whose key to \
             renew, or pass only its endpoint",
            session.endpoint_list()
        )));
    }

    let response = session.client.member_renew_key().await?;
    let id = response.header.as_ref().map_or(0, |header| header.member_id);
    session.print_change(&Response::KeyRenewed(id, &response), true)
}

/// Parses the argument as an ID without a lookup. A member that is already removed is no longer in
/// the member list. Up to eight digits are more likely a name that happens to be hexadecimal.
fn removed_id(member: &[String]) -> Option<u64> {
    match member {
        [id] if id.len() > 8 => u64::from_str_radix(id, 16).ok(),
        _ => None,
    }
}

/// Tells the user what someone could still do with the removed board's SD card.
fn warn_about_card(id: u64, stolen: bool, response: &MemberRemoveResponse) {
    let invitations = response.invitations.join(", ");
    if !stolen {
        if !invitations.is_empty() {
            errln!(
                "the removed board can still rejoin with the invitations {invitations}. If its SD \
                 card is lost or stolen, run\n  solder member remove {id:x} --stolen"
            );
        }
        return;
    }

    if !invitations.is_empty() {
        errln!(
            "revoked the invitations {invitations}. To create a new invitation, run `solder invite`"
        );
    }
    if !response.accesses.is_empty() {
        errln!(
            "a voter's SD card holds the CA key, so the boards switch to a new CA for HTTPS. Phones, \
             browsers and curl need new access tokens: {}. For each token, run `solder access \
             revoke NAME`, and then the command that it prints",
            response.accesses.join(", ")
        );
    }
}

async fn list(wants_positions: bool, session: &Session) -> CliResult {
    let mut members = session.members().await?;

    // etcd does not have this call. If it fails, list the members without their roles.
    let roles = if session.as_etcdctl {
        ClusterRolesResponse::default()
    } else {
        session.client.cluster_roles().await.unwrap_or_default()
    };

    // Unreachable boards come first. etcdctl keeps the server's order, which is by ID.
    if !session.as_etcdctl {
        let is_reachable = |id| roles.unreached.iter().all(|unreached| unreached.id != id);
        members.members.sort_by(|left, right| {
            let by_state = is_reachable(left.id).cmp(&is_reachable(right.id));
            by_state.then_with(|| solder_base::input::natural_order(&left.name, &right.name))
        });
    }

    // Scripts expect the last column to be WHY, the reason for a member's role. So by default they
    // get no position columns after it.
    let is_for_script = session.style.format == Format::Simple
        && !std::io::IsTerminal::is_terminal(&std::io::stdout());

    // A position tells how far a member's log is behind, and which member sends it entries.
    // Positions are shown with `--positions`, and by default if the cluster chooses its own voters
    // (only then are there roles).
    let shows_positions = wants_positions || (!roles.roles.is_empty() && !is_for_script);
    let positions = if shows_positions {
        session.client.call(&ClusterPositionsRequest {}).await.unwrap_or_default().positions
    } else {
        Vec::new()
    };

    if wants_positions && positions.is_empty() && members.members.len() > 1 {
        errln!("Warning: the positions are unknown. There is no leader, or it did not respond");
    }
    session.print(&Response::Members(&MemberListing { list: members, roles, positions }))
}

async fn add(args: MemberAddArgs, if_needed: bool, session: &Session) -> CliResult {
    let name = single_name(&args.name)?;
    let peer_urls = parse_peer_urls(&args.peer_urls.unwrap_or_default(), session.as_etcdctl)?;
    let url_list = peer_urls.join(",");

    if if_needed {
        let list = current_members(session).await?;
        // A member has no name until it starts.
        let mut named = list.members.iter().filter(|it| it.name.is_empty() || it.name == name);
        if let Some(member) = named.find(|member| has_peer_urls(member, &peer_urls)) {
            print_unchanged(member, "is already in", &list, session)?;
            if session.prints_plain_text() {
                print_environment(name, member.id, &url_list, &list.members, session);
            }
            return Ok(());
        }
    }

    let request = MemberAddRequest { peer_urls, is_learner: args.learner };
    let response = session.client.member_add(&request).await;
    let response = explain_conflict(response, &request.peer_urls, session).await?;

    let id = response.member.as_ref().map_or(0, |member| member.id);
    session.print_change(
        &Response::MemberChanged {
            id,
            done: "added to",
            added: response.member.as_ref(),
            header: &response.header,
            members: &response.members,
        },
        true,
    )?;

    if session.prints_plain_text() {
        // List the members again, because the names of the other members may have changed.
        // That fails if the new voter is needed for a quorum, but the member is added anyway.
        let members = current_members(session).await.map_or(response.members, |list| list.members);
        print_environment(name, id, &url_list, &members, session);
    }
    Ok(())
}

fn single_name(names: &[String]) -> CliResult<&str> {
    match names {
        [] => Err(CliError::usage("member name not provided")),
        [name] => Ok(name),
        names => {
            let urls = names.iter().filter(|name| name.to_lowercase().starts_with("http"));
            let hint: String =
                urls.map(|url| format!(", did you mean --peer-urls={url}")).collect();
            Err(CliError::usage(format!("too many arguments{hint}")))
        }
    }
}

/// Prints the settings with which to start the new board.
fn print_environment(name: &str, id: u64, peer_urls: &str, members: &[Member], session: &Session) {
    // The prefix of the variables that the new board's server reads.
    let prefix = if session.as_etcdctl { "ETCD" } else { "SOLDER" };

    let mut cluster = Vec::new();
    for member in members {
        // The new member has no name until it starts.
        let name = if member.id == id { name } else { &member.name };
        cluster.extend(member.peer_urls.iter().map(|url| format!("{name}={url}")));
    }

    let quote = |text: &str| go::quote(text.as_bytes());
    let mut output = Output::stdout();
    output.line("");
    output.line(format_args!("{prefix}_NAME={}", quote(name)));
    output.line(format_args!("{prefix}_INITIAL_CLUSTER={}", quote(&cluster.join(","))));
    output.line(format_args!("{prefix}_INITIAL_ADVERTISE_PEER_URLS={}", quote(peer_urls)));
    output.line(format_args!("{prefix}_INITIAL_CLUSTER_STATE=\"existing\""));
}

async fn update(member: &[String], peer_urls: Option<String>, session: &Session) -> CliResult {
    let id = resolve_id(member, session).await?;
    let peer_urls = parse_peer_urls(&peer_urls.unwrap_or_default(), session.as_etcdctl)?;

    if !session.as_etcdctl {
        let list = current_members(session).await?;
        let member = list.members.iter().find(|member| member.id == id);
        if let Some(member) = member.filter(|member| has_peer_urls(member, &peer_urls)) {
            return print_unchanged(member, "updated in", &list, session);
        }
    }

    let request = MemberUpdateRequest { id, peer_urls };
    let response = session.client.member_update(&request).await;
    let response = explain_conflict(response, &request.peer_urls, session).await?;

    session.print_change(
        &Response::MemberChanged {
            id,
            done: "updated in",
            added: None,
            header: &response.header,
            members: &response.members,
        },
        true,
    )
}

/// If an add or update failed because another member already has one of the peer URLs, names that
/// member in the error.
async fn explain_conflict<T>(
    result: Result<T, ClientError>,
    urls: &[String],
    session: &Session,
) -> CliResult<T> {
    let error = match result {
        Err(error) if !session.as_etcdctl && error.kind() == ErrorKind::PeerUrlExists => error,
        result => return Ok(result?),
    };

    let list = session.client.known_members().await.unwrap_or_default();
    let has_url = |member: &&Member| member.peer_urls.iter().any(|url| urls.contains(url));
    let Some(member) = list.members.iter().find(has_url) else { return Err(error.into()) };

    let name = name_and_id(member);
    let urls = member.peer_urls.join(",");
    let id = member.id;
    Err(CliError::other(format!(
        "{error}: {name} is at {urls}. If that board was wiped or replaced, remove it first: \
         `solder member remove {id:x}`"
    ))
    .with_code(ErrorCode::AlreadyExists))
}

/// Resolves the member argument. In etcdctl mode, accepts only IDs and does not look them up.
async fn resolve_id(members: &[String], session: &Session) -> CliResult<u64> {
    const MISSING: &str = "member ID is not provided";
    match (members, session.as_etcdctl) {
        ([member], true) => go::parse_uint(member, 16).map_err(|error| {
            CliError::usage(format!("bad member ID arg ({error}), expecting ID in Hex"))
        }),
        (_, true) => Err(CliError::usage(MISSING)),
        (members, false) => member_id::resolve(member_id::single(members, MISSING)?, session).await,
    }
}

/// Splits and validates a list of peer URLs. Errors have the wording of etcd's client, which also
/// checks URLs locally.
fn parse_peer_urls(urls: &str, as_etcdctl: bool) -> CliResult<Vec<String>> {
    if urls.is_empty() {
        return Err(CliError::usage("member peer urls not provided"));
    }
    if SecretUrl::from(urls).has_login() {
        return Err(CliError::other("a peer URL cannot contain a user name or password"));
    }

    let urls: Vec<String> = if as_etcdctl {
        urls.split(',').map(str::to_owned).collect()
    } else {
        input::split_words(urls).map(str::to_owned).collect()
    };

    let hint = if as_etcdctl { "" } else { ". Use a URL such as http://192.168.1.20:2380" };
    for url in &urls {
        peer_url::check(url).map_err(|error| {
            CliError::other(format!("{error}{hint}")).with_code(ErrorCode::Usage)
        })?;
    }
    Ok(urls)
}

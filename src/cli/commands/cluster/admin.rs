//! Small cluster-wide commands: `alarm`, `move-leader`, `compaction`, `version`, and `cluster` for
//! the cluster settings.

use clap::{Args, Subcommand};
use solder_base::input::{self, DurationError};
use solder_base::types::limits;
use solder_client::rpc::{
    AlarmAction, AlarmMember, AlarmRequest, AlarmResponse, AlarmType, ClusterSetRequest,
    CompactionRequest, MemberListRequest, MoveLeaderRequest,
};

use super::member_id;
use super::targets::name_and_id;
use crate::support::error::needs_diagnosis;
use crate::{CliError, CliResult, Output, Response, Session, go, print_line, values};

#[derive(Subcommand)]
pub(crate) enum AlarmCommand {
    /// List active alarms.
    List,
    /// Clear all alarms.
    Disarm,
}

#[derive(Subcommand)]
pub(crate) enum ClusterCommand {
    /// Show the cluster-wide settings.
    Get,
    /// Change cluster-wide settings on all members.
    Set(ClusterSetArgs),
}

#[derive(Args)]
#[group(required = true, multiple = true)]
pub(crate) struct ClusterSetArgs {
    /// Time between the leader's heartbeats, in milliseconds.
    #[arg(long, value_name = "MS", value_parser = milliseconds)]
    heartbeat_interval: Option<u32>,
    /// Time without a heartbeat before a new leader is elected, in milliseconds. Must be at least
    /// five heartbeat intervals.
    #[arg(long, value_name = "MS", value_parser = milliseconds)]
    election_timeout: Option<u32>,
    /// Select an odd number of voters automatically, up to N. With 0, you select the voters with
    /// 'solder member promote'.
    #[arg(long, value_name = "N", value_parser = values::integer::<u16>(0..=i64::from(limits::VOTERS_MAX)))]
    voters: Option<u16>,
    /// Replace a voter with a learner after the voter has been unreachable for this time, such as
    /// 10m or 1h. Applies only if the cluster selects its voters automatically.
    #[arg(long, value_name = "DURATION", value_parser = seconds)]
    replace_after: Option<u32>,
    /// Maximum number of learners (members that store all data but do not vote).
    #[arg(long, value_name = "N", value_parser = values::integer::<u32>(1..=i64::from(limits::LEARNERS_MAX)))]
    max_learners: Option<u32>,
    /// Wait for only N founding boards, and accept writes once they have joined. Applies only while
    /// a new cluster is waiting for its founding boards.
    #[arg(long, value_name = "N", value_parser = values::integer::<u32>(1..=i64::from(limits::DISCOVERY_SIZE_MAX)))]
    size: Option<u32>,
}

#[derive(Args)]
pub(crate) struct MoveLeaderArgs {
    /// The name or ID of the new leader.
    member: Vec<String>,
}

#[derive(Args)]
pub(crate) struct CompactionArgs {
    /// Delete the history before this revision.
    revision: Option<String>,
    /// Wait until the history has been removed from the database.
    #[arg(long)]
    physical: bool,
}

pub(crate) async fn alarm(command: AlarmCommand, session: &Session) -> CliResult {
    let response = match command {
        AlarmCommand::List => list_alarms(session).await?,
        AlarmCommand::Disarm => disarm(session).await?,
    };
    session.print(&Response::Alarms(&response))
}

/// Returns the cluster's alarms. Without a leader, falls back to the local view of the board that
/// responds.
async fn list_alarms(session: &Session) -> CliResult<AlarmResponse> {
    // Without a leader, an `impatient` client fails immediately instead of waiting.
    // `needs_diagnosis` recognizes that kind of failure.
    match session.client.impatient().alarm(&AlarmRequest::default()).await {
        Err(error) if needs_diagnosis(&error) => {
            let Ok(status) = session.client.status().await else { return Err(error.into()) };
            session.warn_local_view("alarms").await;
            let active = status.errors.iter().filter_map(|error| parse_alarm(error)).collect();
            Ok(AlarmResponse { header: status.header, alarms: active })
        }
        response => Ok(response?),
    }
}

/// Parses an alarm in a status: `memberID:7 alarm:NOSPACE `.
fn parse_alarm(error: &str) -> Option<AlarmMember> {
    let (member, alarm) = error.trim().strip_prefix("memberID:")?.split_once(" alarm:")?;
    let alarm = [AlarmType::NoSpace, AlarmType::Corrupt]
        .into_iter()
        .find(|kind| kind.name() == Some(alarm))?;
    Some(AlarmMember { member_id: member.parse().ok()?, alarm })
}

/// Clears the alarms one by one, as etcd's client does.
async fn disarm(session: &Session) -> CliResult<AlarmResponse> {
    let mut disarmed = AlarmResponse::default();
    let active = session.client.alarm(&AlarmRequest::default()).await?.alarms;
    for AlarmMember { member_id, alarm } in active {
        let request = AlarmRequest { action: AlarmAction::Deactivate, member_id, alarm };
        disarmed.alarms.extend(session.client.alarm(&request).await?.alarms);
    }
    Ok(disarmed)
}

pub(crate) async fn cluster(command: ClusterCommand, session: &Session) -> CliResult {
    let response = match command {
        ClusterCommand::Get => session.client.cluster_settings().await?,
        ClusterCommand::Set(settings) => {
            // In the request, 0 leaves a setting unchanged. So `--voters 0` (operators choose) is
            // sent as -1.
            let request = ClusterSetRequest {
                heartbeat_interval: settings.heartbeat_interval.unwrap_or(0),
                election_timeout: settings.election_timeout.unwrap_or(0),
                voters: match settings.voters {
                    None => 0,
                    Some(0) => -1,
                    Some(voters) => voters.into(),
                },
                replace_after: settings.replace_after.unwrap_or(0),
                max_learners: settings.max_learners.unwrap_or(0),
                size: settings.size.unwrap_or(0),
            };
            session.client.cluster_set(&request).await?
        }
    };
    session.print(&Response::ClusterSettings(&response))
}

/// An invalid value for a cluster setting.
#[derive(Debug, thiserror::Error)]
enum SettingError {
    #[error(transparent)]
    Duration(#[from] DurationError),
    #[error("must be between 1 and {} ms", limits::ELECTION_MS_MAX)]
    TimeoutRange,
    #[error(
        "must be between {} s and {} days",
        limits::REPLACE_AFTER_S_MIN,
        limits::REPLACE_AFTER_S_MAX / 86_400
    )]
    ReplaceAfterRange,
}

/// A number without a unit is in milliseconds, as in the setting of that name.
fn milliseconds(text: &str) -> Result<u32, SettingError> {
    let duration = input::parse_duration(text, input::MILLISECOND)?;
    match u32::try_from(duration.as_millis()) {
        Ok(ms @ 1..=limits::ELECTION_MS_MAX) => Ok(ms),
        _ => Err(SettingError::TimeoutRange),
    }
}

/// Parses `--replace-after` into whole seconds.
fn seconds(text: &str) -> Result<u32, SettingError> {
    match u32::try_from(values::duration(text)?.as_secs()) {
        Ok(seconds @ limits::REPLACE_AFTER_S_MIN..=limits::REPLACE_AFTER_S_MAX) => Ok(seconds),
        _ => Err(SettingError::ReplaceAfterRange),
    }
}

/// Finds the leader among the endpoints and sends it the transfer request.
pub(crate) async fn move_leader(args: MoveLeaderArgs, session: &Session) -> CliResult {
    let as_etcdctl = session.as_etcdctl;
    const MISSING: &str = "move-leader command needs 1 argument";
    let target_id = match (&args.member[..], as_etcdctl) {
        ([id], true) => go::parse_uint(id, 16).map_err(CliError::usage)?,
        (_, true) => return Err(CliError::usage(MISSING)),
        (members, false) => {
            member_id::resolve(member_id::single(members, MISSING)?, session).await?
        }
    };

    let mut first_error = None;
    for endpoint in session.endpoints() {
        let client = session.client.of(endpoint);
        let status = match client.status().await {
            Ok(status) => status,
            Err(error) if as_etcdctl => return Err(error.into()),
            // Another endpoint may be the leader's.
            Err(error) => {
                first_error.get_or_insert(error);
                continue;
            }
        };
        if status.header.is_some_and(|header| header.member_id == status.leader) {
            client.move_leader(&MoveLeaderRequest { target_id }).await?;
            return session.print(&Response::LeaderMoved { from: status.leader, to: target_id });
        }
    }

    let endpoints = session.endpoint_list();
    let hint = if as_etcdctl { String::new() } else { leader_hint(session).await };
    if hint.is_empty()
        && let Some(error) = first_error
    {
        return Err(error.into());
    }
    let failure = CliError::usage(format!("no leader endpoint given at [{endpoints}]{hint}"));
    // In etcdctl mode, send no further requests to diagnose the failure.
    Err(failure.diagnose_if(!as_etcdctl))
}

/// Returns a suffix for an error message that names the leader and its client URLs. Empty if the
/// leader is unknown.
async fn leader_hint(session: &Session) -> String {
    let Ok(status) = session.client.status().await else { return String::new() };
    let list = session.client.member_list(&MemberListRequest::default()).await.unwrap_or_default();
    match list.members.iter().find(|member| member.id == status.leader) {
        Some(leader) => format!(
            ". The leader is {}, at {}. Run this command on the leader, or pass its URL to \
             --endpoints",
            name_and_id(leader),
            leader.client_urls.join(",")
        ),
        None => String::new(),
    }
}

pub(crate) async fn compaction(args: CompactionArgs, session: &Session) -> CliResult {
    let text =
        args.revision.ok_or_else(|| CliError::usage("compaction command needs 1 argument"))?;
    let revision = go::parse_int(input::unquote(&text), 10)?;
    session.client.compact(&CompactionRequest { revision, physical: args.physical }).await?;
    print_line(format!("compacted revision {revision}"))
}

/// Prints the version. Scripts that invoke this binary as `etcdctl` expect etcdctl's version line.
pub(crate) fn version(as_etcdctl: bool) -> CliResult {
    let mut output = Output::new();
    if as_etcdctl {
        output.line("etcdctl version: 3.5.30");
    }
    output.line(format_args!("solder version: {}", env!("CARGO_PKG_VERSION")));
    output.line("API version: 3.5");
    if !as_etcdctl && let Some(Some(commit)) = crate::COMMIT.get() {
        output.line(format_args!("commit: {commit}"));
    }
    Ok(())
}

//! Small cluster-wide commands: `alarm`, `move-leader`, `compaction`, `version`, and `cluster` for
//! the cluster settings.

use clap::{Args, Subcommand};
use serde::Serialize;
use solder_base::input::{self, DurationError};
use solder_base::types::limits;
use solder_client::internal::ErrorKind;
use solder_client::rpc::{
    AlarmAction, AlarmMember, AlarmRequest, AlarmResponse, AlarmType, ClusterSetRequest,
    ClusterSettingsResponse, CompactionRequest, Condition, MoveLeaderRequest, RelayAction,
    conditions,
};

use super::member_id;
use super::targets::{self, name_and_id};
use crate::support::error::needs_diagnosis;
use crate::{
    CliError, CliResult, ErrorCode, Format, Output, Report, Response, Session, go, values,
};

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
    match command {
        AlarmCommand::List => session.print(&Response::Alarms(&list_alarms(session).await?)),
        AlarmCommand::Disarm => {
            let disarmed = disarm(session).await?;
            session.print_change(&Response::Alarms(&disarmed), !disarmed.alarms.is_empty())
        }
    }
}

/// Returns the cluster's alarms. Without a leader, falls back to the local view of the board that
/// responds.
async fn list_alarms(session: &Session) -> CliResult<AlarmResponse> {
    // Without a leader, this client fails immediately instead of waiting.
    // `needs_diagnosis` recognizes that kind of failure.
    match session.client.failing_without_leader().alarm(&AlarmRequest::default()).await {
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
    match command {
        ClusterCommand::Get => {
            session.print(&Response::ClusterSettings(&session.client.cluster_settings().await?))
        }
        ClusterCommand::Set(settings) => set_cluster(&settings, session).await,
    }
}

async fn set_cluster(args: &ClusterSetArgs, session: &Session) -> CliResult {
    let client = &session.client;
    let mut request = args.request();
    let before = client.cluster_settings().await?;

    // The server rejects a size once the cluster has formed, even a size that it has reached.
    let mut forming = None;
    if let Some(size) = args.size {
        forming = forming_state(session).await?;
        if forming.is_none() && session.members().await?.members.len() >= size as usize {
            request.size = 0;
        }
    }
    if request == ClusterSetRequest::default() {
        return session.print_change(&Response::ClusterSettings(&before), false);
    }

    let after = client.cluster_set(&request).await?;
    let has_new_size = forming.is_some() && forming_state(session).await.ok() != Some(forming);
    let has_new_settings =
        after != ClusterSettingsResponse { header: after.header.clone(), ..before };
    session.print_change(&Response::ClusterSettings(&after), has_new_size || has_new_settings)
}

/// Returns `None` unless the cluster waits for founding boards.
async fn forming_state(session: &Session) -> CliResult<Option<Condition>> {
    let all = session.client.conditions().await?;
    Ok(all.into_iter().find(|condition| condition.is(conditions::FORMING)))
}

impl ClusterSetArgs {
    /// In the request, 0 leaves a setting unchanged. So `--voters 0` (operators choose) is -1.
    fn request(&self) -> ClusterSetRequest {
        ClusterSetRequest {
            heartbeat_interval: self.heartbeat_interval.unwrap_or(0),
            election_timeout: self.election_timeout.unwrap_or(0),
            voters: match self.voters {
                None => 0,
                Some(0) => -1,
                Some(voters) => voters.into(),
            },
            replace_after: self.replace_after.unwrap_or(0),
            max_learners: self.max_learners.unwrap_or(0),
            size: self.size.unwrap_or(0),
        }
    }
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

/// The result of `move-leader`. The IDs are hexadecimal, as in `solder status`.
#[derive(Serialize)]
struct LeaderMoved {
    from: String,
    to: String,
}

impl Report for LeaderMoved {
    fn write_text(&self, output: &mut Output, _: Format) {
        output.line(format_args!("Leadership transferred from {} to {}", self.from, self.to));
    }
}

pub(crate) async fn move_leader(args: MoveLeaderArgs, session: &Session) -> CliResult {
    const MISSING: &str = "move-leader command needs 1 argument";
    let to = match (&args.member[..], session.as_etcdctl) {
        ([id], true) => go::parse_uint(id, 16).map_err(CliError::usage)?,
        (_, true) => return Err(CliError::usage(MISSING)),
        (members, false) => {
            member_id::resolve(member_id::single(members, MISSING)?, session).await?
        }
    };

    let from = match transfer(to, session).await {
        // etcd's error does not say what is wrong with the target.
        Err(error) if error.kind() == ErrorKind::OtherEtcd && !session.as_etcdctl => {
            return Err(explain_learner(error, to, session).await);
        }
        result => result?,
    };

    if session.as_etcdctl {
        return session.print(&Response::LeaderMoved { from, to });
    }
    let report = LeaderMoved { from: format!("{from:x}"), to: format!("{to:x}") };
    session.printer().print_change(&report, from != to)
}

/// Transfers the leadership, and returns the ID of the previous leader.
async fn transfer(target_id: u64, session: &Session) -> CliResult<u64> {
    match transfer_at_leader_endpoint(target_id, session).await? {
        Some(leader) => Ok(leader),
        None if session.as_etcdctl => {
            let endpoints = session.endpoint_list();
            Err(CliError::usage(format!("no leader endpoint given at [{endpoints}]")))
        }
        None => relay_transfer(target_id, session).await,
    }
}

/// Adds the voters' names to the error if the target of the transfer is a learner.
async fn explain_learner(error: CliError, target_id: u64, session: &Session) -> CliError {
    let list = session.client.known_members().await.unwrap_or_default();
    let (learners, voters): (Vec<_>, Vec<_>) =
        list.members.iter().partition(|member| member.is_learner);
    let Some(target) = learners.iter().find(|member| member.id == target_id) else { return error };

    // A voter has no name until it has started.
    let mut names: Vec<&str> = voters.iter().map(|voter| voter.name.as_str()).collect();
    names.retain(|name| !name.is_empty());
    names.sort_by(|left, right| input::natural_order(left, right));

    error.map_message(|message| {
        format!(
            "{message}. {} is a learner, and only a voter can lead. Choose one of: {}",
            name_and_id(target),
            names.join(", ")
        )
    })
}

/// Sends the transfer request to the leader if it is among the endpoints, as etcdctl does. Returns
/// the ID of that leader.
async fn transfer_at_leader_endpoint(target_id: u64, session: &Session) -> CliResult<Option<u64>> {
    for endpoint in session.endpoints() {
        let client = session.client.for_endpoint(endpoint);
        let status = match client.status().await {
            Ok(status) => status,
            Err(error) if session.as_etcdctl => return Err(error.into()),
            // Another endpoint may be the leader's.
            Err(_) => continue,
        };

        if status.header.is_some_and(|header| header.member_id == status.leader) {
            client.move_leader(&MoveLeaderRequest { target_id }).await?;
            return Ok(Some(status.leader));
        }
    }
    Ok(None)
}

/// Has the connected board pass the transfer request on to the leader. Returns the ID of that
/// leader.
async fn relay_transfer(target_id: u64, session: &Session) -> CliResult<u64> {
    let leader = session.client.status().await?.leader;
    if leader == 0 {
        let error = CliError::usage("there is no leader that could transfer its leadership");
        return Err(error.with_code(ErrorCode::NoQuorum).diagnose_if(true));
    }

    let mut request = targets::relay_request(leader, RelayAction::MoveLeader, session);
    request.target_id = target_id;
    let error = match session.client.call(&request).await {
        Ok(_) => return Ok(leader),
        Err(error) => error,
    };

    let list = session.client.known_members().await.unwrap_or_default();
    let member = list.members.iter().find(|member| member.id == leader);
    let name = member.map_or_else(|| format!("member {leader:x}"), name_and_id);

    let failure = CliError::from(error);
    Err(failure.map_message(|reason| format!("the request to the leader {name} failed: {reason}")))
}

/// The result of `compaction`.
#[derive(Serialize)]
struct Compacted {
    revision: i64,
}

impl Report for Compacted {
    fn write_text(&self, output: &mut Output, _: Format) {
        output.line(format_args!("compacted revision {}", self.revision));
    }
}

pub(crate) async fn compaction(args: CompactionArgs, session: &Session) -> CliResult {
    let text =
        args.revision.ok_or_else(|| CliError::usage("compaction command needs 1 argument"))?;
    let revision = go::parse_int(input::unquote(&text), 10)?;

    session.client.compact(&CompactionRequest { revision, physical: args.physical }).await?;
    session.etcdctl_text_printer().print(&Compacted { revision })
}

/// The result of `version`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Versions {
    /// Scripts that invoke this binary as `etcdctl` expect etcdctl's version line.
    #[serde(skip)]
    etcdctl_version: Option<&'static str>,
    version: &'static str,
    api_version: &'static str,
    commit: Option<&'static str>,
}

impl Report for Versions {
    fn write_text(&self, output: &mut Output, _: Format) {
        if let Some(version) = self.etcdctl_version {
            output.line(format_args!("etcdctl version: {version}"));
        }
        output.line(format_args!("solder version: {}", self.version));
        output.line(format_args!("API version: {}", self.api_version));
        if let Some(commit) = self.commit {
            output.line(format_args!("commit: {commit}"));
        }
    }
}

pub(crate) fn version(session: &Session) -> CliResult {
    let commit = crate::Program::running().commit;
    // As `etcdctl`, the commands have the flags and the output of etcdctl 3.5, whatever the server.
    session.etcdctl_text_printer().print(&Versions {
        etcdctl_version: session.as_etcdctl.then_some("3.5.30"),
        version: env!("CARGO_PKG_VERSION"),
        api_version: if session.as_etcdctl { "3.5" } else { solder_api::API_VERSION },
        commit: commit.filter(|_| !session.as_etcdctl),
    })
}

//! Formats responses, with one module for each of etcdctl's output formats. The output follows
//! etcdctl's, with additions for Solder's own features. In *etcdctl mode*, the binary was invoked
//! as `etcdctl`.
//!
//! This module only produces bytes. It sends no requests, parses no flags and does not write to
//! standard output.

mod fields;
mod json;
mod rows;
mod simple;
pub(super) mod table;

use std::time::Duration;

use clap::ValueEnum;
use solder_client::rpc;
use solder_replica::snapshot;

pub(crate) use self::rows::time_left;
use crate::{CliError, CliResult, Status, go};

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Format {
    Simple,
    Json,
    Table,
    Fields,
}

/// The members, their roles and their replication positions. Roles and positions are empty in
/// etcdctl mode.
pub(crate) struct MemberListing {
    pub(crate) list: rpc::MemberListResponse,
    pub(crate) roles: rpc::ClusterRolesResponse,
    pub(crate) positions: Vec<rpc::MemberPosition>,
}

impl MemberListing {
    /// Whether the listing has only what etcd would report.
    fn is_plain(&self) -> bool {
        !self.has_roles() && self.roles.unreached.is_empty() && self.positions.is_empty()
    }

    /// Whether the cluster chooses its voters automatically.
    fn has_roles(&self) -> bool {
        !self.roles.roles.is_empty()
    }

    fn is_unreachable(&self, id: u64) -> bool {
        self.roles.unreached.iter().any(|unreached| unreached.id == id)
    }

    fn role(&self, id: u64) -> rpc::MemberRole {
        self.roles.roles.iter().find(|role| role.id == id).cloned().unwrap_or_default()
    }

    fn position(&self, id: u64) -> Option<&rpc::MemberPosition> {
        self.positions.iter().find(|position| position.id == id)
    }
}

/// How responses are formatted.
#[derive(Clone, Copy, Debug)]
pub struct Style {
    pub format: Format,
    pub(crate) hex: bool,
    /// Print values without their keys. Applies only to `Simple`.
    pub(crate) value_only: bool,
}

/// A response that can be printed in more than one format.
pub(crate) enum Response<'a> {
    Get(&'a rpc::RangeResponse),
    Put(&'a rpc::PutResponse),
    Delete(&'a rpc::DeleteRangeResponse),
    Txn(&'a rpc::TxnResponse),
    Watch(&'a rpc::WatchResponse),
    Grant(&'a rpc::LeaseGrantResponse),
    /// The lease ID and the response.
    Revoke(i64, &'a rpc::LeaseRevokeResponse),
    KeepAlive(&'a rpc::LeaseKeepAliveResponse),
    TimeToLive {
        response: &'a rpc::LeaseTimeToLiveResponse,
        keys: bool,
    },
    Leases(&'a rpc::LeaseLeasesResponse),
    Alarms(&'a rpc::AlarmResponse),
    Members(&'a MemberListing),
    MemberChanged {
        id: u64,
        /// For example "removed from".
        done: &'static str,
        added: Option<&'a rpc::Member>,
        header: &'a Option<rpc::ResponseHeader>,
        members: &'a Vec<rpc::Member>,
    },
    /// The member ID and the response.
    KeyRenewed(u64, &'a rpc::MemberRenewKeyResponse),
    ClusterSettings(&'a rpc::ClusterSettingsResponse),
    Invited(&'a rpc::InviteResponse),
    Invites(&'a rpc::InviteListResponse),
    AccessTokenCreated(&'a rpc::AccessNewResponse),
    AccessTokens(&'a rpc::AccessListResponse),
    AuthStatus(&'a rpc::AuthStatusResponse),
    Users(&'a rpc::AuthUserListResponse),
    /// The user name and the response.
    User(&'a str, &'a rpc::AuthUserGetResponse),
    Roles(&'a rpc::AuthRoleListResponse),
    /// The role name and the response.
    Role(&'a str, &'a rpc::AuthRoleGetResponse),
    /// The confirmation message and the response for a change to users or roles.
    AuthChanged(&'a str, &'a rpc::AuthChangeResponse),
    EndpointHealth(&'a [EndpointHealth]),
    Status(&'a [(String, rpc::StatusResponse)]),
    Hashes(&'a [(String, rpc::HashKVResponse)]),
    Snapshot(&'a snapshot::SnapshotSummary),
    LeaderMoved {
        from: u64,
        to: u64,
    },
}

impl Response<'_> {
    /// Whether this is a list for which Solder has a `table` format, but etcdctl has none.
    pub(crate) fn lacks_etcdctl_table(&self) -> bool {
        matches!(
            self,
            Response::Leases(_) | Response::Alarms(_) | Response::Users(_) | Response::Roles(_)
        )
    }

    /// Whether the command has changed something, and so must not fail over the output format.
    pub(crate) fn reports_change(&self) -> bool {
        matches!(
            self,
            Response::Put(_)
                | Response::Delete(_)
                | Response::Txn(_)
                | Response::Grant(_)
                | Response::Revoke(..)
                | Response::KeepAlive(_)
                | Response::MemberChanged { .. }
                | Response::KeyRenewed(..)
                | Response::ClusterSettings(_)
                | Response::Invited(_)
                | Response::AccessTokenCreated(_)
                | Response::AuthChanged(..)
                | Response::LeaderMoved { .. }
        )
    }

    /// Wraps the response to one operation of a transaction, so that it prints like the standalone
    /// command.
    fn from_operation(response: &rpc::ResponseOp) -> Option<Response<'_>> {
        match response {
            rpc::ResponseOp::Range(response) => Some(Response::Get(response)),
            rpc::ResponseOp::Put(response) => Some(Response::Put(response)),
            rpc::ResponseOp::DeleteRange(response) => Some(Response::Delete(response)),
            rpc::ResponseOp::Txn(response) => Some(Response::Txn(response)),
            rpc::ResponseOp::None => None,
        }
    }
}

/// The health of an endpoint.
#[derive(Default)]
pub(crate) struct EndpointHealth {
    pub(crate) endpoint: String,
    pub(crate) took: Duration,
    pub(crate) failure: Option<HealthFailure>,
}

/// Why an endpoint is not known to be healthy. Each variant holds the explanation to print.
#[derive(derive_more::Display)]
pub(crate) enum HealthFailure {
    /// The member reported a problem, or did not respond.
    Unhealthy(String),
    /// The member cannot be checked from this machine.
    Skipped(String),
    /// Like `Skipped`, but the other members report the member as unreachable.
    Down(String),
}

impl EndpointHealth {
    /// The error message, or an empty string for a healthy endpoint.
    fn error(&self) -> String {
        self.failure.as_ref().map_or_else(String::new, ToString::to_string)
    }
}

impl Format {
    /// The error of a command that has no output in this format.
    pub(crate) fn unsupported(self) -> CliError {
        let value = self.to_possible_value().expect("every format has a name");
        CliError::new(
            Status::BadFeature,
            format!("{} not supported as output format", value.get_name()),
        )
    }
}

impl Style {
    /// Formats a key or value as a line, in hexadecimal with `--hex`.
    pub fn line(&self, bytes: &[u8]) -> Vec<u8> {
        if self.hex { (go::hex(bytes) + "\n").into_bytes() } else { [bytes, b"\n"].concat() }
    }

    /// Formats the response of a setup command as JSON, with the field `changed`.
    pub(crate) fn render_change(&self, printable: &Response<'_>, changed: bool) -> String {
        json::with_changed(json::text(printable, self), changed)
    }

    /// Formats a response. Fails if the format does not support this kind of response.
    pub(crate) fn render(&self, printable: &Response<'_>) -> CliResult<Vec<u8>> {
        let mut out = Vec::new();
        let is_supported = match self.format {
            Format::Simple => simple::print(printable, self, &mut out),
            Format::Json => return Ok((json::text(printable, self) + "\n").into_bytes()),
            Format::Table => table::print(printable, &mut out),
            Format::Fields => fields::print(printable, &mut out),
        };

        if is_supported { Ok(out) } else { Err(self.format.unsupported()) }
    }
}

/// Appends a formatted line.
macro_rules! line {
    ($out:expr, $($arg:tt)*) => {{
        $out.extend_from_slice(format!($($arg)*).as_bytes());
        $out.push(b'\n');
    }};
}
use line;

//! `lease grant|revoke|timetolive|list|keep-alive`: manages leases, with etcdctl's messages and
//! exit statuses.

use clap::Subcommand;
use serde::Serialize;
use solder_base::input;
use solder_client::client::ClientError;
use solder_client::internal::KeepAlive;
use solder_client::rpc::{LeaseGrantRequest, LeaseRevokeRequest, LeaseTimeToLiveRequest};

use crate::{
    CliError, CliResult, ErrorCode, Format, Output, Report, Response, Session, Status, go,
};

#[derive(Subcommand)]
pub(crate) enum LeaseCommand {
    /// Create a lease.
    Grant {
        /// Time until the lease expires unless it is kept alive: a number of seconds, or a duration
        /// such as 10min or 1d.
        ttl: Option<String>,
    },
    /// Revoke a lease and delete its keys.
    Revoke {
        /// The lease ID, in hexadecimal.
        id: Option<String>,
    },
    /// Show the time until a lease expires.
    Timetolive {
        /// The lease ID, in hexadecimal.
        id: Option<String>,
        /// Also list the keys attached to the lease.
        #[arg(long)]
        keys: bool,
    },
    /// List all leases.
    List,
    /// Keep a lease alive until interrupted.
    KeepAlive {
        /// The lease ID, in hexadecimal.
        id: Option<String>,
        /// Renew the lease once and exit.
        #[arg(long)]
        once: bool,
    },
}

pub(crate) async fn run(command: LeaseCommand, session: &Session) -> CliResult {
    match command {
        LeaseCommand::Grant { ttl } => {
            let request = LeaseGrantRequest { ttl: parse_ttl(ttl, session.as_etcdctl)?, id: 0 };
            let response = session.client.lease_grant(&request).await;
            let response = response.map_err(|error| lease_error("grant", &error))?;
            session.print(&Response::Grant(&response))
        }
        LeaseCommand::Revoke { id } => {
            let id = parse_id(id, "lease revoke command needs 1 argument")?;
            let response = session.client.lease_revoke(&LeaseRevokeRequest { id }).await;
            let response = response.map_err(|error| lease_error("revoke", &error))?;
            session.print(&Response::Revoke(id, &response))
        }
        LeaseCommand::Timetolive { id, keys } => {
            let id = parse_id(id, "lease timetolive command needs lease ID as argument")?;
            let response =
                session.client.lease_time_to_live(&LeaseTimeToLiveRequest { id, keys }).await;
            let response = response.map_err(bad_connection)?;
            session.print(&Response::TimeToLive { response: &response, keys })
        }
        LeaseCommand::List => session.print(&Response::Leases(&session.client.leases().await?)),
        LeaseCommand::KeepAlive { id, once } => {
            let id = parse_id(id, "lease keep-alive command needs lease ID as argument")?;
            if once { keep_alive_once(id, session).await } else { keep_alive(id, session).await }
        }
    }
}

/// Parses a TTL into seconds. In etcdctl mode, negative numbers are passed on and errors have
/// etcdctl's wording.
fn parse_ttl(ttl: Option<String>, as_etcdctl: bool) -> CliResult<i64> {
    let ttl = ttl.ok_or_else(|| CliError::usage("lease grant command needs TTL argument"))?;

    let number = go::parse_int(&ttl, 10);
    if let Ok(seconds) = number
        && (as_etcdctl || seconds >= 0)
    {
        return Ok(seconds);
    }

    let reason = match (input::parse_duration(&ttl, input::SECOND), number) {
        (Ok(duration), _) => return Ok(input::ceil_seconds(duration)),
        (Err(_), Err(number_error)) if as_etcdctl => number_error.to_string(),
        (Err(duration_error), _) => duration_error.to_string(),
    };
    Err(CliError::usage(format!("bad TTL ({reason})")))
}

fn lease_error(verb: &str, error: &ClientError) -> CliError {
    CliError::request(Status::Error, error, |error| format!("failed to {verb} lease ({error})"))
}

async fn keep_alive_once(id: i64, session: &Session) -> CliResult {
    let response = KeepAlive::new(&session.client, id).once().await.map_err(bad_connection)?;
    if response.ttl <= 0 {
        return Err(CliError::new(Status::BadConnection, "etcdserver: requested lease not found")
            .with_code(ErrorCode::NotFound));
    }
    session.print(&Response::KeepAlive(&response))
}

/// etcdctl reports every error of this call as a bad connection.
fn bad_connection(error: ClientError) -> CliError {
    CliError::request(Status::BadConnection, &error, ToString::to_string)
}

/// The last event of `lease keep-alive`. Its fields are named like those of a renewal.
#[derive(Serialize)]
struct LeaseEnded {
    #[serde(rename = "ID")]
    id: i64,
    #[serde(rename = "TTL")]
    ttl: i64,
}

impl Report for LeaseEnded {
    fn write_text(&self, output: &mut Output, _: Format) {
        output.line(format_args!("lease {:016x} expired or revoked.", self.id));
    }
}

async fn keep_alive(id: i64, session: &Session) -> CliResult {
    let mut keep_alive = KeepAlive::new(&session.client, id);
    while let Some(response) = keep_alive.next().await.map_err(bad_connection)? {
        session.print(&Response::KeepAlive(&response))?;
    }
    session.etcdctl_text_printer().print(&LeaseEnded { id, ttl: 0 })
}

fn parse_id(id: Option<String>, missing: &str) -> CliResult<i64> {
    let id = id.ok_or_else(|| CliError::usage(missing))?;
    go::parse_int(input::strip_hex_prefix(&id), 16).map_err(|error| {
        CliError::usage(format!("bad lease ID arg ({error}), expecting ID in Hex"))
    })
}

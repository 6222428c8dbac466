//! `lease grant|revoke|timetolive|list|keep-alive`: manages leases, with etcdctl's messages and exit statuses.

use clap::Subcommand;
use solder_base::input;
use solder_client::{
    client::ClientError,
    rpc::{LeaseGrantRequest, LeaseRevokeRequest, LeaseTimeToLiveRequest},
};

use crate::{Answer, Failure, Session, Status, go, say};

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Create a lease of so many seconds.
    Grant {
        /// Time after which the lease ends unless it is kept alive: a number of seconds, or 10min, 1d.
        ttl: Option<String>,
    },
    /// End a lease, and delete its keys.
    Revoke {
        /// The lease (hexadecimal).
        id: Option<String>,
    },
    /// Print the remaining time of a lease.
    Timetolive {
        /// The lease (hexadecimal).
        id: Option<String>,
        /// Print its keys, too.
        #[arg(long)]
        keys: bool,
    },
    /// List the leases.
    List,
    /// Keep a lease alive, for as long as this runs.
    KeepAlive {
        /// The lease (hexadecimal).
        id: Option<String>,
        /// Renew it once, now.
        #[arg(long)]
        once: bool,
    },
}

pub(crate) async fn run(command: Command, session: &Session) -> Result<(), Failure> {
    match command {
        Command::Grant { ttl } => {
            let request = LeaseGrantRequest { ttl: ttl_s(ttl, session.as_etcdctl)?, id: 0 };
            let response = session.client.lease_grant(&request).await;
            session.print(&Answer::Grant(&response.map_err(|error| failed("grant", &error))?))
        }
        Command::Revoke { id } => {
            let id = lease(id, "lease revoke command needs 1 argument")?;
            let response = session.client.lease_revoke(&LeaseRevokeRequest { id }).await;
            session.print(&Answer::Revoke(id, &response.map_err(|error| failed("revoke", &error))?))
        }
        Command::Timetolive { id, keys } => {
            let id = lease(id, "lease timetolive command needs lease ID as argument")?;
            let response = session.client.lease_time_to_live(&LeaseTimeToLiveRequest { id, keys }).await;
            let response = response.map_err(bad_connection)?;
            session.print(&Answer::TimeToLive { response: &response, keys })
        }
        Command::List => session.print(&Answer::Leases(&session.client.leases().await?)),
        Command::KeepAlive { id, once } => {
            let id = lease(id, "lease keep-alive command needs lease ID as argument")?;
            if once { keep_alive_once(id, session).await } else { keep_alive(id, session).await }
        }
    }
}

/// Parses a TTL into seconds. In etcdctl mode, negative numbers are passed on and errors have etcdctl's wording.
fn ttl_s(ttl: Option<String>, as_etcdctl: bool) -> Result<i64, Failure> {
    let ttl = ttl.ok_or_else(|| Failure::bad_arguments("lease grant command needs TTL argument"))?;
    let number = go::parse_int(&ttl, 10);
    if let Some(seconds) = number.as_ref().ok().filter(|seconds| as_etcdctl || **seconds >= 0) {
        return Ok(*seconds);
    }
    input::duration(&ttl, input::SECOND).map(input::whole_seconds).map_err(|error| {
        let complaint = number.err().filter(|_| as_etcdctl).unwrap_or(error);
        Failure::bad_arguments(format!("bad TTL ({complaint})"))
    })
}

fn failed(what: &str, error: &ClientError) -> Failure {
    Failure::call(Status::Error, error, |error| format!("failed to {what} lease ({error})"))
}

async fn keep_alive_once(id: i64, session: &Session) -> Result<(), Failure> {
    let response = session.client.keep_alive(id).once().await.map_err(bad_connection)?;
    match response.ttl {
        ..=0 => Err(Failure::new(Status::BadConnection, "etcdserver: requested lease not found")),
        _ => session.print(&Answer::KeepAlive(&response)),
    }
}

/// etcdctl reports every error of this call as a bad connection.
fn bad_connection(error: ClientError) -> Failure {
    Failure::call(Status::BadConnection, &error, ToString::to_string)
}

async fn keep_alive(id: i64, session: &Session) -> Result<(), Failure> {
    let mut keep_alive = session.client.keep_alive(id);
    while let Some(response) = keep_alive.next().await.map_err(bad_connection)? {
        session.print(&Answer::KeepAlive(&response))?;
    }
    say(format!("lease {id:016x} expired or revoked."))
}

fn lease(id: Option<String>, needs: &str) -> Result<i64, Failure> {
    let id = id.ok_or_else(|| Failure::bad_arguments(needs))?;
    go::parse_int(input::hexadecimal(&id), 16)
        .map_err(|error| Failure::bad_arguments(format!("bad lease ID arg ({error}), expecting ID in Hex")))
}

//! `solder upgrade-lock`: lets the package's script restart one board at a time, so that the cluster
//! keeps its quorum. The command waits for the lock, and prints the ID of the lease that holds it.
//!
//! The script has no password, so it cannot use `solder lock` if users are enabled. Instead, each
//! request proves that its sender can write to the data directory (see `console`).

use std::time::{Duration, Instant};

use async_io::Timer;
use clap::Args;
use solder_client::client::{Client, ClientError, Options};
use solder_client::rpc::{Call, LeaseGrantRequest, LeaseRevokeRequest, LockRequest};

use crate::support::console;
use crate::support::error::needs_login;
use crate::{CliError, CliResult, GlobalArgs, Session};

const NAME: &str = "solder/upgrade";

/// The lease is never renewed. It outlasts one attempt, and the script's 30 s for the restart.
const LEASE_TTL_S: i64 = 60;
const ATTEMPT_TIME_LIMIT: Duration = Duration::from_secs(20);

/// A board that is stuck must not keep the others from upgrading.
const TIME_LIMIT: Duration = Duration::from_mins(5);

/// Long enough for an election. A cluster that stays unavailable has no quorum to protect.
const OUTAGE_TIME_LIMIT: Duration = Duration::from_secs(15);
const RETRY_DELAY: Duration = Duration::from_millis(500);

#[derive(Args)]
pub(crate) struct UpgradeLockArgs {
    /// Release the lock that this lease holds.
    #[arg(long, value_name = "LEASE")]
    release: Option<i64>,
}

pub(crate) async fn run(args: &UpgradeLockArgs, globals: GlobalArgs) -> CliResult {
    let needs_server = true;
    let as_etcdctl = false;
    let client = Session::new(globals, needs_server, as_etcdctl)?.client;

    if let Some(id) = args.release {
        call_with_retries(&client, &LeaseRevokeRequest { id }).await?;
    } else {
        let lease = acquire(&client).await?;
        outln!("{lease}");
    }
    Ok(())
}

/// Returns the lease that holds the lock.
async fn acquire(client: &Client) -> CliResult<i64> {
    let waiting_client =
        Client::new(Options { command_timeout: ATTEMPT_TIME_LIMIT, ..client.options().clone() });

    let started_at = Instant::now();
    while started_at.elapsed() < TIME_LIMIT {
        let grant = LeaseGrantRequest { ttl: LEASE_TTL_S, id: 0 };
        let lease = call_with_retries(client, &grant).await?.id;

        let lock = LockRequest { name: NAME.as_bytes().to_vec().into(), lease };
        let Err(error) = call(&waiting_client, &lock).await else { return Ok(lease) };

        // If this fails, the lease expires.
        let _ = call_with_retries(client, &LeaseRevokeRequest { id: lease }).await;
        if !error.is_transient() {
            return Err(error.into());
        }
        Timer::after(RETRY_DELAY).await;
    }
    Err(CliError::other(format!("another board still holds the lock {NAME}")))
}

async fn call_with_retries<C: Call>(
    client: &Client,
    request: &C,
) -> Result<C::Response, ClientError> {
    let started_at = Instant::now();
    loop {
        match call(client, request).await {
            Err(error) if error.is_transient() && started_at.elapsed() < OUTAGE_TIME_LIMIT => {
                Timer::after(RETRY_DELAY).await;
            }
            response => return response,
        }
    }
}

/// Sends the request, and repeats it with the proof if the server asks for a login.
async fn call<C: Call>(client: &Client, request: &C) -> Result<C::Response, ClientError> {
    match client.call(request).await {
        Err(error) if needs_login(&error) => {
            console::call(client, request).await.unwrap_or(Err(error))
        }
        response => response,
    }
}

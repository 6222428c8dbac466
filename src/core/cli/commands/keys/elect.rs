//! `elect NAME VALUE` campaigns in an election and leads until it is stopped. `elect --listen NAME`
//! prints each leader.

use std::ffi::OsString;
use std::time::Duration;

use clap::Args;
use futures_lite::future::or;
use solder_base::types::Bytes;
use solder_client::internal::Leaders;
use solder_client::rpc::{LeaderResponse, RangeResponse};

use super::lock::{LockTimes, hold, with_lock};
use crate::{CliError, CliResult, Output, Response, Session, child, os_bytes, values};

#[derive(Args)]
pub(crate) struct ElectArgs {
    /// The name of the election.
    name: Option<OsString>,
    /// The value to publish while this candidate is the leader.
    proposal: Option<OsString>,
    /// Print each leader and its value, without campaigning.
    #[arg(short, long)]
    listen: bool,
    /// Time until another candidate takes over if this process or its machine fails.
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = values::nonzero_duration)]
    ttl: Duration,
}

pub(crate) async fn run(args: ElectArgs, session: &Session) -> CliResult {
    let ElectArgs { name, proposal, listen, ttl } = args;
    let name = name.ok_or_else(|| {
        CliError::usage("elect takes one election name argument and an optional proposal argument")
    })?;

    match (proposal, listen) {
        (None, false) => Err(CliError::usage("no proposal argument but -l not set")),
        (Some(_), true) => Err(CliError::usage("proposal given but -l is set")),
        (None, true) => observe(&os_bytes(&name), session).await,
        (Some(value), false) => {
            let times = LockTimes { ttl, max_wait: None };
            with_lock(session, &name, os_bytes(&value), times, async |held, _, lost, signals| {
                print_leadership(&held, session)?;
                hold(lost, signals).await
            })
            .await
        }
    }
}

/// Prints the two lines that etcdctl prints, followed by the fencing revision.
fn print_leadership(held: &RangeResponse, session: &Session) -> CliResult {
    match held.kvs.first() {
        Some(kv) if session.prints_plain_text() && !session.as_etcdctl => {
            let mut output = Output::stdout();
            output.bytes(&session.style.line(&kv.key));
            output.bytes(&session.style.line(&kv.value));
            output.line(kv.create_revision);
            Ok(())
        }
        _ => session.print(&Response::Get(held)),
    }
}

async fn observe(name: &Bytes, session: &Session) -> CliResult {
    let mut signals = child::stop_signals()?;

    let follow = async {
        let mut leaders = Leaders::new(&session.client, name);
        loop {
            let LeaderResponse { header, kv } = leaders.next().await?;
            let response =
                RangeResponse { header, kvs: kv.into_iter().collect(), ..Default::default() };
            session.print(&Response::Get(&response))?;
        }
    };
    or(follow, child::wait_for_stop(&mut signals)).await.map_err(CliError::of_read)
}

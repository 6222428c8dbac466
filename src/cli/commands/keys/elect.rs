//! `elect NAME VALUE` campaigns in an election and leads until it is stopped. `elect --listen NAME` prints each leader.

use std::{ffi::OsString, time::Duration};

use clap::Args;
use futures_lite::future::or;
use solder_base::types::Bytes;
use solder_client::rpc::{LeaderResponse, RangeResponse};

use super::lock::{hold, with_turn};
use crate::{Answer, Failure, Format, Output, Session, bytes, child, values};

#[derive(Args)]
pub(crate) struct Arguments {
    /// The name of the election.
    name: Option<OsString>,
    /// The value that the others see while this candidate leads.
    proposal: Option<OsString>,
    /// Print each leader and its value, and take no part.
    #[arg(short, long)]
    listen: bool,
    /// Time after which another candidate leads if this command, or its machine, is gone.
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = values::nonzero_duration)]
    ttl: Duration,
}

pub(crate) async fn run(arguments: Arguments, session: &Session) -> Result<(), Failure> {
    let Arguments { name, proposal, listen, ttl } = arguments;
    let name = name.ok_or_else(|| {
        Failure::bad_arguments("elect takes one election name argument and an optional proposal argument")
    })?;
    match (proposal, listen) {
        (None, false) => Err(Failure::bad_arguments("no proposal argument but -l not set")),
        (Some(_), true) => Err(Failure::bad_arguments("proposal given but -l is set")),
        (None, true) => observe(&bytes(&name), session).await,
        (Some(value), false) => {
            with_turn(session, &name, bytes(&value), (ttl, None), async |held, lost, signals| {
                session.print(&Answer::Get(&held))?;
                // Print the fencing revision after the two lines that etcdctl prints.
                if session.style.format == Format::Simple && !session.as_etcdctl {
                    Output::new().line(held.kvs.first().map_or(0, |kv| kv.create_revision));
                }
                hold(lost, signals).await
            })
            .await
        }
    }
}

async fn observe(name: &Bytes, session: &Session) -> Result<(), Failure> {
    let mut signals = child::stop_signals()?;
    let follow = async {
        let mut leaders = session.client.leaders(name);
        loop {
            let LeaderResponse { header, kv } = leaders.next().await?;
            let response = RangeResponse { header, kvs: kv.into_iter().collect(), ..Default::default() };
            session.print(&Answer::Get(&response))?;
        }
    };
    or(follow, child::stopped(&mut signals)).await
}

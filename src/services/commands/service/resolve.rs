//! `service resolve`: prints the addresses of a service's healthy instances.
//!
//! `--wait` polls instead of watching keys, because a board without a leader finds healthy
//! instances without a write.

use std::collections::BTreeSet;
use std::time::Duration;

use async_io::Timer;
use clap::Args;
use serde::Serialize;
use solder_base::input::write_duration;
use solder_base::signal::within;
use solder_cli::{Format, Output, Report, Session, values};
use solder_cli_base::{CliError, CliResult, ErrorCode};
use solder_client::internal::ErrorKind;
use solder_service_runtime::{Instance, InstanceId};

use super::instance::{InstanceEntry, address_text, has_tags};
use crate::client::listing::{self, ServiceListing};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Args)]
pub(crate) struct ResolveArgs {
    /// The name of the service.
    service: String,
    /// Print only instances with this tag. If repeated, an instance needs all the tags.
    #[arg(long = "tag", value_name = "TAG")]
    tags: Vec<String>,
    /// Wait until Solder is running and an instance is healthy. With a time, fail if that takes
    /// longer.
    #[arg(long, value_name = "TIME", num_args = 0..=1, value_parser = values::nonzero_duration)]
    wait: Option<Option<Duration>>,
}

/// One healthy instance for each distinct address.
#[derive(Serialize)]
struct AddressList<'a>(Vec<InstanceEntry<'a>>);

impl Report for AddressList<'_> {
    fn write_text(&self, output: &mut Output, _: Format) {
        for instance in self.0.iter().filter_map(|entry| entry.instance) {
            output.single_line(address_text(instance));
        }
    }
}

pub(super) async fn run(args: &ResolveArgs, session: &Session) -> CliResult {
    let listing = match args.wait {
        Some(timeout) => wait_until_healthy(args, timeout, session).await?,
        None => ServiceListing::fetch(Some(&args.service), session).await?,
    };
    listing.warn_if_local();

    let healthy = healthy_instances(args, &listing)?;
    let entries =
        healthy.iter().map(|(id, board, instance)| InstanceEntry::new(id, board, Some(instance)));
    session.printer().print(&AddressList(entries.collect()))
}

/// Returns the first listing with a healthy instance.
async fn wait_until_healthy(
    args: &ResolveArgs,
    timeout: Option<Duration>,
    session: &Session,
) -> CliResult<ServiceListing> {
    let mut last_error = CliError::other("the server did not respond");
    let polling = async {
        loop {
            last_error = match ServiceListing::fetch(Some(&args.service), session).await {
                Ok(listing) => match healthy_instances(args, &listing) {
                    Ok(_) => return Ok(listing),
                    Err(error) => error,
                },
                Err(error) if is_temporary(&error) => error,
                Err(error) => return Err(error),
            };
            Timer::after(POLL_INTERVAL).await;
        }
    };

    let Some(timeout) = timeout else { return polling.await };
    within(timeout, polling).await.unwrap_or_else(|| {
        Err(CliError::other(format!("timed out after {}: {last_error}", write_duration(timeout)))
            .with_code(ErrorCode::Timeout))
    })
}

/// Returns whether a server that is starting or restarting can cause this error.
fn is_temporary(error: &CliError) -> bool {
    let Some(cause) = error.cause() else { return false };
    let kind = cause.kind();
    if kind.is_server_certificate() || kind.is_client_certificate() {
        return false;
    }

    cause.is_transient() || error.needs_diagnosis || kind == ErrorKind::HttpStatus(503)
}

/// Returns at least one instance with its board, or explains why there is none.
fn healthy_instances<'a>(
    args: &ResolveArgs,
    listing: &'a ServiceListing,
) -> CliResult<Vec<(InstanceId, &'a str, &'a Instance)>> {
    let service = &args.service;
    let mut instances = Vec::from_iter(listing::instances(&listing.services));
    if instances.is_empty() {
        return Err(CliError::other(format!(
            "no board serves {service}. See `solder service list`"
        ))
        .with_code(ErrorCode::NotFound));
    }

    instances.retain(|(_, _, instance)| has_tags(instance, &args.tags));
    instances.sort_by_key(|(_, _, instance)| instance.is_standby());

    // Several boards can register the same address, for example that of a printer.
    let mut addresses = BTreeSet::new();
    let mut healthy = instances.clone();
    healthy.retain(|(_, _, instance)| instance.healthy && addresses.insert(address_text(instance)));
    if !healthy.is_empty() {
        return Ok(healthy);
    }

    let tags = args.tags.join(" and ");
    let subject =
        if tags.is_empty() { service.clone() } else { format!("{service} with the tag {tags}") };
    let (code, problem) = if instances.is_empty() {
        (ErrorCode::NotFound, format!("no board serves {subject}"))
    } else if instances.iter().all(|(_, _, instance)| instance.drained.is_some()) {
        (ErrorCode::NoHealthyInstance, format!("every instance of {subject} is drained"))
    } else {
        (ErrorCode::NoHealthyInstance, format!("no instance of {subject} is healthy"))
    };
    Err(CliError::other(format!("{problem}. See `solder service list {service}`")).with_code(code))
}

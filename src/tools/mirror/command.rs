//! `mirror URL`: the arguments and output of [`crate::mirror`].

use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use solder_base::secret::Secret;
use solder_base::tls::{self, Trust};
use solder_base::types::TASK_ERRORS_PREFIX;
use solder_cli::{
    ClientNeeds, Endpoints, Format, GlobalArgs, LongRunning, Output, Report, Session, os_bytes,
    prompt,
};
use solder_cli_base::{CliError, CliResult};
use solder_client::client::{Endpoint, Security};
use solder_client::rpc::AuthenticateRequest;
use solder_device_logic::DEVICES;

use crate::mirror::{self, ExistingKeys, MirrorEvent, MirrorOptions, MirrorReport, Remote};

#[derive(Args)]
pub(crate) struct MirrorArgs {
    #[command(flatten)]
    remote: RemoteArgs,
    /// Copy only the keys that start with this prefix [default: all keys].
    #[arg(long, value_name = "KEY")]
    prefix: Option<OsString>,
    /// Reverse the direction: copy from this cluster to the other cluster.
    #[arg(long)]
    to: bool,
    /// Copy the current keys and leases, then exit. Run the command again to copy later changes.
    /// Each run copies one consistent state, and warns if the source has changed since.
    #[arg(long)]
    once: bool,
    /// Make the target match the source under the prefix, even if that deletes keys that this
    /// mirror did not copy. Do not use this in a service, which would apply it at every start.
    #[arg(long)]
    overwrite: bool,
    /// Start even if the target already has keys under the prefix. Those keys are kept, unless the
    /// source has keys with the same names.
    #[arg(long, conflicts_with = "overwrite")]
    merge: bool,
}

impl MirrorArgs {
    pub(crate) fn needs(&self) -> ClientNeeds {
        let prefix = self.prefix.as_ref().map(os_bytes).unwrap_or_default();
        let mut writable = vec![TASK_ERRORS_PREFIX.to_owned()];
        if !self.to {
            writable.push(writable_prefix(&prefix));
        }

        let name = format!("mirror of {}", mirror::describe_keys(&prefix));
        LongRunning::new(name).with_unit_token(writable).into()
    }

    fn existing_keys(&self) -> ExistingKeys {
        if self.overwrite {
            ExistingKeys::Overwrite
        } else if self.merge {
            ExistingKeys::Merge
        } else {
            ExistingKeys::Refuse
        }
    }
}

/// The prefix that a token needs in order to copy `prefix` into this cluster.
fn writable_prefix(prefix: &[u8]) -> String {
    /// A token's prefixes are text of a limited length.
    const CHARS_MAX: usize = 256;

    let text = prefix.utf8_chunks().next().map_or("", |chunk| chunk.valid());
    // Only a token for all keys may write the states and limits of devices.
    if text.starts_with(DEVICES) || DEVICES.starts_with(text) {
        return String::new();
    }
    text.chars().take(CHARS_MAX).collect()
}

#[derive(Args)]
#[group(id = "remote")]
struct RemoteArgs {
    /// The other Solder or etcd cluster: comma-separated client URLs, or a URL from 'solder access
    /// new'.
    url: Endpoints,
    /// CA certificate for verifying the other cluster [default: --cacert, or the system's CA
    /// certificates].
    #[arg(long, value_name = "FILE")]
    remote_cacert: Option<PathBuf>,
    /// Client certificate to present to the other cluster [default: --cert].
    #[arg(long, value_name = "FILE", requires = "remote_key")]
    remote_cert: Option<PathBuf>,
    /// Private key for --remote-cert.
    #[arg(long, value_name = "FILE", requires = "remote_cert")]
    remote_key: Option<PathBuf>,
    /// Log in to the other cluster as this user. If you omit the password, Solder prompts for it.
    /// The user needs permission for the prefix and for solder/mirror/.
    #[arg(long, value_name = "NAME:PASSWORD", env = "SOLDER_REMOTE_USER")]
    remote_user: Option<Secret>,
}

pub(crate) async fn run(args: MirrorArgs, session: &Session) -> CliResult {
    let options = MirrorOptions {
        remote: remote(&args.remote, &session.globals)?,
        prefix: args.prefix.as_ref().map(os_bytes).unwrap_or_default(),
        to_remote: args.to,
        once: args.once,
        existing: args.existing_keys(),
    };
    session.hint_if_wildcard(&options.prefix);
    mirror::run(&options, &session.client, &|report| session.printer().print(report)).await
}

fn remote(args: &RemoteArgs, globals: &GlobalArgs) -> CliResult<Remote> {
    let mut endpoints = args.url.0.clone().map_err(CliError::usage)?;
    if endpoints.iter().any(Endpoint::lacks_security) {
        let security = Arc::new(security(args, globals)?);
        endpoints = endpoints.into_iter().map(|endpoint| endpoint.secured(&security)).collect();
    }

    let login = login_request(args)?;
    Ok(Remote { options: globals.options(endpoints), login })
}

/// Builds the login for `--remote-user`, and prompts for the password if it is missing.
fn login_request(args: &RemoteArgs) -> CliResult<Option<AuthenticateRequest>> {
    let Some(user) = &args.remote_user else { return Ok(None) };

    let credential = prompt::credential(user.expose(), None)?;
    let Some((name, password)) = credential.split_once(':') else { return Ok(None) };
    Ok(Some(AuthenticateRequest { name: name.into(), password: password.into() }))
}

/// Loads the TLS settings. The `--remote-` flags take precedence over the global flags.
fn security(args: &RemoteArgs, globals: &GlobalArgs) -> CliResult<Security> {
    let trust = match (&args.remote_cacert, globals.trust()?) {
        (Some(path), _) => Trust::Authorities(tls::read_certificates(path)?),
        (None, Some(trust)) => trust,
        (None, None) => Trust::Authorities(tls::system_authorities()?),
    };

    let identity = match (&args.remote_cert, &args.remote_key) {
        (Some(cert), Some(key)) => Some((cert.as_path(), key.as_path())),
        _ => None,
    };
    globals.security(&trust, identity)
}

impl Report for MirrorReport<'_> {
    /// For people, progress is a log message, so it goes to standard error.
    fn write_text(&self, output: &mut Output, _: Format) {
        let MirrorReport { source, target, revision, .. } = self;
        let keys = mirror::describe_keys(self.prefix);

        match self.event {
            MirrorEvent::Compared(counts) => {
                errln!("compared {keys} at revision {revision}: {counts}");
            }
            MirrorEvent::Synced => {
                errln!("mirroring {keys} from {source} to {target}: at revision {revision}");
            }
            MirrorEvent::Copied { counts, leases, .. } => {
                let leases = match leases {
                    0 => String::new(),
                    1 => ", 1 lease copied".to_owned(),
                    _ => format!(", {leases} leases copied"),
                };
                output.line(format_args!(
                    "copied {keys} as of revision {revision} of {source}: {counts}{leases}"
                ));
            }
        }
    }
}

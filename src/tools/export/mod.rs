//! `solder export` and `solder import`: keep a cluster's configuration in a text file.
//!
//! ```text
//!   cluster or backup --export--> file --import--> cluster
//! ```
//!
//! `kinds` decides which keys are configuration, and `file` defines the format. `plain` reads the
//! formats of other programs. This file is the export. It prints nothing until it has read all
//! keys, and its output depends only on them.

mod file;
pub(crate) mod import;
mod kinds;
mod plain;
mod source;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Args, value_parser};
use solder_backup::file::reject_directory;
use solder_base::types::{Bytes, is_private};
use solder_cli::{ClientNeeds, Session, os_bytes, reject_stdin};
use solder_cli_base::{CliError, CliResult, go};
use solder_device_logic::controller::SavedState;
use solder_device_logic::{DeviceName, KeyPart, Overview, replace_units};

use self::file::ExportFile;
use self::kinds::Omitted;
use self::source::StoredKeys;

#[derive(Args)]
pub(crate) struct ExportArgs {
    /// Export only the keys that start with this prefix [default: all keys].
    prefix: Option<OsString>,
    /// Read the keys from a backup file or an etcd snapshot instead of a server.
    #[arg(long, visible_alias = "from", alias = "snapshot", value_name = "FILE")]
    backup: Option<PathBuf>,
    /// Export the keys as they were at this revision, for example to undo a delete.
    #[arg(long, value_name = "REVISION", conflicts_with = "backup", value_parser = value_parser!(i64).range(1..))]
    rev: Option<i64>,
}

impl ExportArgs {
    pub(crate) fn needs(&self) -> ClientNeeds {
        if self.backup.is_some() { ClientNeeds::NO_SERVER } else { ClientNeeds::SERVER }
    }
}

pub(crate) async fn run(args: ExportArgs, session: &Session) -> CliResult {
    let prefix = args.prefix.as_ref().map(os_bytes).unwrap_or_default();
    if is_private(&prefix) {
        return Err(CliError::usage(format!(
            "the keys under {} are {}, and cannot be exported",
            go::quote(&prefix),
            Omitted::Internal
        )));
    }

    let stored = match (&args.backup, args.rev) {
        (Some(path), _) => {
            reject_stdin(path)?;
            reject_directory(path)?;
            source::read_backup(path, &prefix)?
        }
        (None, Some(revision)) => {
            source::read_revision(&source::bulk_client(session), &prefix, revision).await?
        }
        (None, None) => source::read_cluster(&source::bulk_client(session), &prefix).await?,
    };
    note_set_points(&stored);
    let total = stored.len();
    let keys = configuration(stored);

    for (key, value) in &keys {
        if let Err(error) = kinds::check_syntax(key, value) {
            errln!("Warning: {} is invalid, so an import cannot write it: {error}", go::quote(key));
        }
    }
    if total == 0 {
        session.hint_if_wildcard(&prefix);
    }
    if total == 0 && args.backup.is_some() {
        errln!("Note: the backup has no such keys. For a newer key, try `solder get KEY --rev N`.");
    }
    if keys.len() < total {
        let omitted = count(total - keys.len(), "key");
        errln!("Note: left out {omitted} with a lease, live state or a command.");
    }
    session.printer().print(&ExportFile { prefix, keys })
}

/// People change a set point from day to day, and importing an old file must not undo that. So its
/// value is left out, like the level of a switch.
fn note_set_points(stored: &StoredKeys) {
    for (key, stored) in stored {
        if let Some((device, KeyPart::Saved)) = DeviceName::from_key(key)
            && let Ok(SavedState { value: Some(value), .. }) = serde_json::from_slice(&stored.value)
        {
            errln!(
                "Note: left out the set point {device}, which is {value}. On a new cluster, set it \
                 with `solder gpio set`."
            );
        }
    }
}

fn configuration(stored: StoredKeys) -> BTreeMap<Bytes, Bytes> {
    let overview = source::overview(&stored);
    let mut keys = BTreeMap::new();
    for (key, stored) in stored.into_iter().filter(|(key, stored)| stored.is_configuration(key)) {
        let value = with_units(&key, &stored.value, &overview).map_or(stored.value, Bytes::from);
        keys.insert(key, value);
    }
    keys
}

/// Adds its unit to each comparison, because the devices may have other units at the import.
fn with_units(key: &[u8], value: &[u8], overview: &Overview) -> Option<Vec<u8>> {
    let (_, part) = DeviceName::from_key(key)?;
    let text = replace_units(&part, str::from_utf8(value).ok()?, |comparison| {
        comparison.unit.clone().or_else(|| overview.common_unit(comparison))
    });
    text.map(String::into_bytes)
}

/// Formats a number with its noun: "1 key" or "2 keys".
fn count(number: usize, noun: &str) -> String {
    let plural = if number == 1 { "" } else { "s" };
    format!("{number} {noun}{plural}")
}

//! `services.toml` in the data directory, which persists the instances that requests have added.
//!
//! ```toml
//! format = 1
//!
//! [services.web]
//! port = "8080"
//! check = "/health"
//!
//! [instances.web-2]
//! name = "web"
//! id = "web-2"
//! port = 8081
//! tags = ["traefik.enable=true"]
//! ```
//!
//! Versions before 0.3 read only `services`, so every definition that they can run is stored there.
//! `instances` has the definitions that `services` cannot hold exactly, and takes precedence.
//!
//! Solder never destroys what it cannot read. It writes an invalid entry back, moves a damaged file
//! to a backup, and does not replace an unreadable or newer file.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

use serde::{Deserialize, Serialize};
use solder_base::system::{if_exists, rename_durably, write_atomic};
use toml::Table;

use super::{Definition, DefinitionError, Service};

pub const FILE: &str = solder_cluster::board::record::SERVICES_FILE;
const FORMAT: u32 = 1;

/// A failure to read or write the file.
#[derive(Debug, thiserror::Error)]
pub enum ServicesFileError {
    #[error("{path} cannot be read: {source}")]
    Read { path: PathBuf, source: io::Error },
    #[error("{path} cannot be written: {source}")]
    Write { path: PathBuf, source: io::Error },
    #[error("{} is damaged: {}", path.display(), source.message())]
    Damaged { path: PathBuf, source: Box<toml::de::Error> },
    #[error("{path} was written by a newer version of Solder")]
    NewerFormat { path: PathBuf },
}

/// Why one entry of the file is invalid.
#[derive(Debug, thiserror::Error)]
pub(super) enum EntryError {
    #[error("{}", .0.message())]
    Toml(#[from] Box<toml::de::Error>),
    #[error(transparent)]
    Definition(#[from] DefinitionError),
    #[error("the name of the table is not the ID of the instance")]
    WrongId,
}

/// The entries of the file, by instance ID.
pub(super) type SavedEntries = BTreeMap<String, SavedEntry>;

/// The tables of one instance, as text. That is compact, and a save only has to join the entries.
#[derive(derive_more::Debug, Default, PartialEq, Eq)]
pub(super) struct SavedEntry(#[debug(skip)] String);

#[derive(Deserialize)]
struct Header {
    format: u32,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Tables<S, I> {
    services: BTreeMap<String, S>,
    instances: BTreeMap<String, I>,
}

impl SavedEntry {
    pub(super) fn new(service: &Service) -> SavedEntry {
        let id = &service.id.id;
        let definition = service.definition();
        let mut entry = SavedEntry::default();

        if let Some(pairs) = definition.released_pairs() {
            entry.push_table("services", id, &pairs);
        }
        if !entry.parse(id).is_ok_and(|parsed| parsed == *service) {
            entry.push_table("instances", id, &definition);
        }
        entry
    }

    fn push_table(&mut self, section: &str, id: &str, table: &impl Serialize) {
        let document = BTreeMap::from([(section, BTreeMap::from([(id, table)]))]);
        self.0.push('\n');
        self.0.push_str(&toml::to_string(&document).expect("a table always serializes"));
    }

    pub(super) fn parse(&self, id: &str) -> Result<Service, EntryError> {
        let mut tables: Tables<BTreeMap<String, String>, Definition> =
            toml::from_str(&self.0).map_err(Box::new)?;

        let definition = match (tables.instances.remove(id), tables.services.get(id)) {
            (Some(definition), _) => definition,
            (None, Some(pairs)) => Definition::from_released_pairs(id, pairs)?,
            (None, None) => return Err(EntryError::WrongId),
        };

        let service = Service::requested(definition)?;
        if service.id.id == id { Ok(service) } else { Err(EntryError::WrongId) }
    }
}

/// Reads the file, if it exists.
pub(super) fn read(data_dir: &Path) -> Result<SavedEntries, ServicesFileError> {
    let path = data_dir.join(FILE);
    match if_exists(fs::read(&path)) {
        Ok(Some(bytes)) => decode(&bytes, path),
        Ok(None) => Ok(SavedEntries::new()),
        Err(source) => Err(ServicesFileError::Read { path, source }),
    }
}

fn decode(bytes: &[u8], path: PathBuf) -> Result<SavedEntries, ServicesFileError> {
    let damaged =
        |error| ServicesFileError::Damaged { path: path.clone(), source: Box::new(error) };

    // Check the format first, because another format may have other tables.
    let header: Header = toml::from_slice(bytes).map_err(damaged)?;
    if header.format != FORMAT {
        return Err(ServicesFileError::NewerFormat { path });
    }
    let tables: Tables<Table, Table> = toml::from_slice(bytes).map_err(damaged)?;

    let mut entries = SavedEntries::new();
    for (section, tables) in [("services", tables.services), ("instances", tables.instances)] {
        for (id, table) in tables {
            entries.entry(id.clone()).or_default().push_table(section, &id, &table);
        }
    }
    Ok(entries)
}

/// Returns the IDs of the instances that are saved in a data directory.
pub fn saved_instance_ids(data_dir: &Path) -> Result<Vec<String>, ServicesFileError> {
    Ok(read(data_dir)?.into_keys().collect())
}

/// Adds the instances from another copy of the file. They replace instances with the same ID.
pub fn add_saved_instances(data_dir: &Path, copy: &[u8]) -> Result<(), ServicesFileError> {
    let mut entries = read_or_back_up(data_dir)?;
    entries.extend(decode(copy, FILE.into())?);
    write(data_dir, &encode(&entries))
}

/// Changes whenever the file is written or replaced.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct FileStamp {
    inode: u64,
    size_bytes: u64,
    changed_at: (i64, i64),
}

impl FileStamp {
    /// Returns `None` if there is no such file.
    pub(super) fn read(data_dir: &Path) -> Option<FileStamp> {
        let file = fs::metadata(data_dir.join(FILE)).ok().filter(fs::Metadata::is_file)?;
        let changed_at = (file.ctime(), file.ctime_nsec());
        Some(FileStamp { inode: file.ino(), size_bytes: file.len(), changed_at })
    }
}

/// Returns the IDs of the saved instances whose definitions are too new for some older version.
pub fn newer_instance_ids(
    data_dir: &Path,
    is_newer: fn(&Definition) -> bool,
) -> Result<Vec<String>, ServicesFileError> {
    let mut entries = read(data_dir)?;
    entries
        .retain(|id, entry| entry.parse(id).is_ok_and(|service| is_newer(&service.definition())));
    Ok(entries.into_keys().collect())
}

/// Returns the text for `write`.
pub(super) fn encode(entries: &SavedEntries) -> String {
    let mut text = format!("format = {FORMAT}\n");
    text.extend(entries.values().map(|entry| entry.0.as_str()));
    text
}

pub(super) fn write(data_dir: &Path, text: &str) -> Result<(), ServicesFileError> {
    let path = data_dir.join(FILE);
    write_atomic(&path, text).map_err(|source| ServicesFileError::Write { path, source })
}

/// Like `read`, but moves a damaged file to a backup, so that a new file can be written.
pub(super) fn read_or_back_up(data_dir: &Path) -> Result<SavedEntries, ServicesFileError> {
    let path = match read(data_dir) {
        Err(ServicesFileError::Damaged { path, .. }) => path,
        other => return other,
    };

    let mut backups =
        (1..=u64::MAX).map(|number| data_dir.join(format!("{FILE}.damaged-{number}")));
    let backup = backups.find(|backup| !backup.exists()).expect("some number is unused");
    rename_durably(&path, &backup).map_err(|source| ServicesFileError::Write { path, source })?;

    log::warn!("moved the damaged {FILE} to {}", backup.display());
    Ok(SavedEntries::new())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn definitions_round_trip_and_older_versions_see_only_those_they_can_run() {
        let dir = tempfile::tempdir().unwrap();
        let mut entries = SavedEntries::new();
        let mut services = Vec::new();

        for (name, json, is_released) in [
            ("empty", json!({}), true),
            ("Web", json!({"port": 80, "check": "/health", "tags": ["V2"]}), true),
            ("ldap", json!({"meta": {"base": "dc=home,dc=lan", "x": "1"}}), true),
            ("web", json!({"id": "a \"b\".c", "interval": "1500ms"}), false),
            ("node_exporter", json!({}), false),
            ("tagged", json!({"tags": ["a,b", "line\nbreak"]}), false),
            ("long", json!({"meta": {"text": "x".repeat(300)}}), false),
            ("pihole", json!({"check": "dns"}), false),
            ("nas", json!({"address": "nas.lan"}), false),
        ] {
            let service = Service::requested(Definition::from_json(name, &json).unwrap()).unwrap();
            let entry = SavedEntry::new(&service);
            assert_eq!(entry.0.contains("[services."), is_released, "{}", entry.0);

            entries.insert(service.id.id.clone(), entry);
            services.push(service);
        }
        write(dir.path(), &encode(&entries)).unwrap();

        let entries = read(dir.path()).unwrap();
        for service in services {
            assert_eq!(entries[&service.id.id].parse(&service.id.id).unwrap(), service);
        }
    }
}

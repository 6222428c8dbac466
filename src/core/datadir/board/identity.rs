//! The member's identity, and its encoding in `member.toml`: a `checksum_line`, then TOML.

use std::collections::BTreeMap;
use std::path::Path;

use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use solder_base::types::{ClusterId, NodeId, ProcessStart, StartHistory};
use solder_engine::options::MemberIds;

use super::checksum_line::{self, Integrity};
use super::open_error::OpenError;
use crate::migrate;

/// The format of the data directory that this version writes, and the newest that it reads. Solder
/// refuses a newer format, because it would ignore what it does not know in the data, such as a
/// limit on an output. To raise it, also change `packaging/debian/preinst` and `prerm`.
pub const DATA_FORMAT: u32 = 2;

const FILE_HEADER: &str = "# This member's identity, written by Solder. Do not edit it, and do not \
                           copy it to another board.\n";

/// The identity of this member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Identity {
    pub cluster: ClusterId,
    pub member: NodeId,
    pub name: String,
    /// The host name after which the board was named. `None`: the operator chose its name.
    pub host_name: Option<String>,
    /// The name under which the cluster may still have the keys of this board's devices.
    pub former_name: Option<String>,
    /// The name of the member that this board has joined to replace, while the replacement is still
    /// undecided.
    pub replaces: Option<String>,
    /// A random number chosen when the directory is created. A board with the same ids but a
    /// different incarnation has lost its data.
    pub incarnation: u64,
    /// Saved device state is *stamped* with `incarnation`, so that a board can tell its own state
    /// from state that it has inherited. If this is true, state without a stamp is inherited.
    pub has_always_stamped: bool,
    /// The id of the new cluster while this data is being converted (see `force_new_cluster`).
    pub converting_to: Option<ClusterId>,
    /// A `force-new-cluster` setting in the config file or the environment has already taken
    /// effect. Starting without the setting resets this.
    pub is_forced: bool,
    /// The directory had no checksums when its store was last open (see `migrate`). This is saved
    /// until the store has been opened again, because a power cut may follow the raising of the
    /// format.
    pub needs_migration: bool,
    /// When this member founded its cluster, alone or with others, in Unix seconds by its own
    /// clock. 0: it did not, or the time is unknown.
    pub founded_s: u64,
    /// This member's recent process starts. The last one is the running process. Empty if no start
    /// has been recorded yet.
    pub starts: StartHistory,
}

/// The contents of `member.toml`. TOML's integers are signed, so ids are hexadecimal strings, as
/// everywhere.
#[derive(Serialize, Deserialize)]
struct IdentityFile {
    format: u32,
    cluster_id: String,
    member_id: String,
    name: String,
    host_name: Option<String>,
    former_name: Option<String>,
    replaces: Option<String>,
    incarnation: Option<String>,
    has_always_stamped: Option<bool>,
    /// `Identity::converting_to`.
    becomes: Option<String>,
    is_forced: Option<bool>,
    #[serde(rename = "follows_older_version")]
    needs_migration: Option<bool>,
    /// Absent where `Identity` has 0.
    founded_s: Option<u64>,
    /// Each start as `number-mark`, a counter and a random value in hexadecimal.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    starts: Vec<String>,
    #[serde(flatten, skip_serializing)]
    unknown_fields: BTreeMap<String, IgnoredAny>,
}

/// The part that is read first: it is the same in all formats.
#[derive(Deserialize)]
struct FormatHeader {
    format: u32,
}

/// What is wrong with `member.toml`.
#[derive(Debug, thiserror::Error)]
pub enum IdentityDamage {
    #[error("{}", .0.message().replace('\n', " "))]
    Malformed(Box<toml::de::Error>),
    #[error("{field} {text:?} is not a valid ID")]
    InvalidId { field: &'static str, text: String },
    #[error("the field `starts` is invalid")]
    InvalidStarts,
    #[error("it has an unknown field or format, and no checksum")]
    Unrecognized,
    #[error("its checksum does not match")]
    Checksum,
    #[error("it is missing")]
    Missing,
}

impl Identity {
    pub fn ids(&self) -> MemberIds {
        MemberIds { cluster: self.cluster, member: self.member, incarnation: self.incarnation }
    }

    /// Returns the file without its checksum.
    pub(crate) fn encode(&self) -> Result<String, toml::ser::Error> {
        // 0 means unknown, and TOML cannot store a number above `i64::MAX`.
        let has_founding_time = (1..=i64::MAX as u64).contains(&self.founded_s);

        let file = IdentityFile {
            format: DATA_FORMAT,
            cluster_id: self.cluster.to_string(),
            member_id: self.member.to_string(),
            name: self.name.clone(),
            host_name: self.host_name.clone(),
            former_name: self.former_name.clone(),
            replaces: self.replaces.clone(),
            incarnation: (self.incarnation != 0).then(|| format!("{:x}", self.incarnation)),
            has_always_stamped: self.has_always_stamped.then_some(true),
            becomes: self.converting_to.map(|cluster| cluster.to_string()),
            needs_migration: self.needs_migration.then_some(true),
            is_forced: self.is_forced.then_some(true),
            founded_s: has_founding_time.then_some(self.founded_s),
            starts: self.starts.iter().map(format_start).collect(),
            unknown_fields: BTreeMap::new(),
        };

        let text = toml::to_string(&file)?;
        Ok(format!("{FILE_HEADER}{text}"))
    }

    /// Parses `member.toml`. Never returns `Integrity::Damaged`. `path` is only for errors.
    pub(crate) fn decode(path: &Path, bytes: &[u8]) -> Result<(Identity, Integrity), OpenError> {
        let damaged = |damage| OpenError::DamagedIdentity { path: path.to_owned(), damage };
        let malformed = |error| damaged(IdentityDamage::Malformed(Box::new(error)));

        let (text, integrity) = checksum_line::verify(bytes);
        let FormatHeader { format } = toml::from_slice(&text).map_err(malformed)?;
        let is_supported = (1..=DATA_FORMAT).contains(&format);
        if !is_supported && integrity != Integrity::Unknown {
            return Err(OpenError::UnsupportedFormat { path: path.to_owned(), format });
        }
        if integrity == Integrity::Damaged {
            return Err(damaged(IdentityDamage::Checksum));
        }

        let file: IdentityFile = toml::from_slice(&text).map_err(malformed)?;
        let is_recognized =
            is_supported && file.unknown_fields.keys().all(|name| migrate::is_unused_field(name));
        if integrity == Integrity::Unknown && !is_recognized {
            return Err(damaged(IdentityDamage::Unrecognized));
        }

        let mut identity = Identity::from_file(file).map_err(damaged)?;
        identity.needs_migration |= integrity == Integrity::Unknown;
        Ok((identity, integrity))
    }

    fn from_file(file: IdentityFile) -> Result<Identity, IdentityDamage> {
        let cluster = ClusterId(parse_id("cluster_id", &file.cluster_id)?);
        let member = NodeId(parse_id("member_id", &file.member_id)?);
        let incarnation = match &file.incarnation {
            Some(text) => parse_id("incarnation", text)?,
            None => 0,
        };
        let converting_to = match &file.becomes {
            Some(text) => Some(ClusterId(parse_id("becomes", text)?)),
            None => None,
        };

        Ok(Identity {
            cluster,
            member,
            name: file.name,
            host_name: file.host_name,
            former_name: file.former_name,
            replaces: file.replaces,
            incarnation,
            has_always_stamped: file.has_always_stamped.unwrap_or(false),
            converting_to,
            needs_migration: file.needs_migration.unwrap_or(false),
            is_forced: file.is_forced.unwrap_or(false),
            founded_s: file.founded_s.unwrap_or(0),
            starts: parse_starts(&file.starts).ok_or(IdentityDamage::InvalidStarts)?,
        })
    }
}

/// Reads only the format of `member.toml`, which may be newer than this version.
pub(super) fn decode_format(bytes: &[u8]) -> Result<u32, IdentityDamage> {
    let (text, _) = checksum_line::verify(bytes);
    match toml::from_slice(&text) {
        Ok(FormatHeader { format }) => Ok(format),
        Err(error) => Err(IdentityDamage::Malformed(Box::new(error))),
    }
}

fn parse_id(field: &'static str, text: &str) -> Result<u64, IdentityDamage> {
    match u64::from_str_radix(text, 16) {
        Ok(id) if id != 0 => Ok(id),
        _ => Err(IdentityDamage::InvalidId { field, text: text.to_owned() }),
    }
}

fn parse_starts(entries: &[String]) -> Option<StartHistory> {
    let starts: Option<Vec<_>> = entries.iter().map(|entry| parse_start(entry)).collect();
    starts.map(StartHistory::new)
}

pub(super) fn format_start(start: ProcessStart) -> String {
    format!("{:x}-{:x}", start.number, start.mark)
}

pub(super) fn parse_start(text: &str) -> Option<ProcessStart> {
    let (number, mark) = text.split_once('-')?;
    Some(ProcessStart {
        number: u64::from_str_radix(number, 16).ok()?,
        mark: u64::from_str_radix(mark, 16).ok()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = r#"format = 2
cluster_id = "c000000000000001"
member_id = "a000000000000002"
name = "hall"
incarnation = "3f"
becomes = "c000000000000004"
starts = ["1-ab"]
"#;

    #[test]
    fn the_file_format_is_stable() {
        let text = format!("# checksum: 02669d5a6dfde2a8-00000119\n{FILE_HEADER}{FILE}");
        let (identity, _) =
            Identity::decode(Path::new("member.toml"), text.as_bytes()).expect("a valid file");

        assert_eq!(identity.converting_to, Some(ClusterId(0xc000_0000_0000_0004)));
        assert_eq!(identity.encode().map(|body| checksum_line::prepend(&body)), Ok(text));
    }
}

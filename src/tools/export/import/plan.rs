//! Validates the entries of a file, and compares them with the stored keys. It has no I/O.

use std::collections::BTreeSet;
use std::fmt;

use solder_base::input::{SizeStyle, format_size};
use solder_base::types::Bytes;
use solder_base::types::limits::{KEY_BYTES_MAX, LARGE_COMMAND_BYTES_MAX};
use solder_cli_base::go;
use solder_device_logic::{KeyPart, Normalizer, PhraseError};

use super::order::Boundary;
use super::{limits, spelling};
use crate::export::file::{Entry, ParsedFile};
use crate::export::kinds::{self, KeyKind, Omitted, SyntaxError};
use crate::export::source::{StoredKey, StoredKeys};

/// How much of a key a message shows. An invalid key may be very long.
const KEY_PREVIEW_BYTES: usize = 100;

/// No further rules are checked after this many errors, because describing a long cycle is costly.
pub(super) const ERRORS_MAX: usize = 100;

/// What an import would do. It may run only if there are no errors.
#[derive(Default)]
pub(super) struct Plan {
    pub(super) changes: Vec<Change>,
    /// The number of entries whose value is already stored.
    pub(super) unchanged: usize,
    /// The automations, limits and modes in the file, as they will be stored.
    pub(super) automations: Vec<(KeyPart, Entry)>,
    pub(super) errors: Vec<Problem>,
    pub(super) warnings: Vec<Problem>,
}

/// A key to create, update or delete.
pub(super) struct Change {
    pub(super) key: Bytes,
    pub(super) kind: KeyKind,
    /// `None` if the key does not exist yet.
    pub(super) old: Option<Bytes>,
    /// `None` deletes the key.
    pub(super) new: Option<Bytes>,
    /// The revision of `old`, or 0. The change applies only if the key still has this revision.
    pub(super) mod_revision: i64,
    pub(super) line: Option<usize>,
    /// How this change relates to the previous one. `order::sort` sets it.
    pub(super) boundary: Boundary,
}

/// What is wrong with one entry.
pub(super) struct Problem {
    pub(super) line: Option<usize>,
    key: Bytes,
    message: String,
}

#[derive(Debug, thiserror::Error)]
enum EntryError {
    #[error("a key must have 1 to {KEY_BYTES_MAX} bytes")]
    KeyLength,
    #[error("the key appears twice")]
    Duplicate,
    #[error("the key is outside the file's prefix {}", go::quote(.0))]
    OutsidePrefix(Bytes),
    #[error("the key is {0}, not configuration. Remove it from the file")]
    Omitted(Omitted),
    #[error("the key is unknown. {}", spelling::advice(.0))]
    Unknown(Bytes),
    #[error("the key has a lease in the cluster. Delete it there, or remove it from the file")]
    Leased,
    #[error("the value is too large ({})", format_size(*.0 as u64, SizeStyle::Etcdctl))]
    ValueTooLarge(usize),
    #[error(transparent)]
    Syntax(#[from] SyntaxError),
    #[error(transparent)]
    Phrase(#[from] PhraseError),
}

impl Plan {
    /// `stored` holds all keys under the file's prefix.
    pub(super) fn new(
        file: &ParsedFile,
        stored: &StoredKeys,
        normalizer: &Normalizer,
        should_prune: bool,
    ) -> Plan {
        let mut plan = Plan::default();

        let mut listed = BTreeSet::new();
        for entry in &file.entries {
            let added = if listed.insert(&entry.key) {
                plan.add_entry(entry, &file.prefix, stored.get(&entry.key), normalizer)
            } else {
                Err(EntryError::Duplicate)
            };
            if let Err(error) = added {
                plan.errors.push(Problem::new(&entry.key, entry.line, error));
            }
        }

        for (key, stored) in stored {
            if should_prune && !listed.contains(key) && stored.is_configuration(key) {
                plan.changes.push(Change::new(key, Some(stored), None));
            }
        }
        plan
    }

    fn add_entry(
        &mut self,
        entry: &Entry,
        prefix: &Bytes,
        stored: Option<&StoredKey>,
        normalizer: &Normalizer,
    ) -> Result<(), EntryError> {
        check_key(&entry.key, prefix)?;
        if stored.is_some_and(|stored| stored.has_lease) {
            return Err(EntryError::Leased);
        }

        let mut entry = entry.clone();
        if let KeyKind::Control(_, part) = KeyKind::of(&entry.key) {
            // Boards read a stored value literally, so it keeps that meaning.
            if stored.is_none_or(|stored| stored.value != entry.value) {
                if let Some(text) =
                    normalizer.normalize(&part, &String::from_utf8_lossy(&entry.value))?
                {
                    entry.value = text.as_str().into();
                }

                let old = stored.map(|stored| String::from_utf8_lossy(&stored.value));
                let new = String::from_utf8_lossy(&entry.value);
                if let Some(text) = normalizer.reconcile_units(&part, &new, old.as_deref()) {
                    entry.value = text.as_str().into();
                }
            }
            self.automations.push((part, entry.clone()));
        }
        let entry = &entry;

        // An invalid value that is already stored must not block the other changes.
        let validity = check_value(entry);
        if stored.is_some_and(|stored| stored.value == entry.value) {
            self.unchanged += 1;
            if let Err(error) = validity {
                self.warnings.push(Problem::new(&entry.key, entry.line, error));
            }
            return Ok(());
        }

        validity?;
        self.changes.push(Change::new(&entry.key, stored, Some(entry)));
        Ok(())
    }
}

fn check_key(key: &Bytes, prefix: &Bytes) -> Result<(), EntryError> {
    if key.is_empty() || key.len() > KEY_BYTES_MAX {
        return Err(EntryError::KeyLength);
    }
    if !key.starts_with(prefix) {
        return Err(EntryError::OutsidePrefix(prefix.clone()));
    }

    match KeyKind::of(key) {
        KeyKind::Omitted(Omitted::Unknown) => Err(EntryError::Unknown(key.clone())),
        KeyKind::Omitted(reason) => Err(EntryError::Omitted(reason)),
        KeyKind::Data | KeyKind::Control(..) => Ok(()),
    }
}

fn check_value(entry: &Entry) -> Result<(), EntryError> {
    // No server accepts more. The server's own limit is checked with the transactions.
    if entry.value.len() > LARGE_COMMAND_BYTES_MAX {
        return Err(EntryError::ValueTooLarge(entry.value.len()));
    }
    Ok(kinds::check_syntax(&entry.key, &entry.value)?)
}

impl Change {
    fn new(key: &Bytes, stored: Option<&StoredKey>, entry: Option<&Entry>) -> Change {
        Change {
            key: key.clone(),
            kind: KeyKind::of(key),
            old: stored.map(|stored| stored.value.clone()),
            new: entry.map(|entry| entry.value.clone()),
            mod_revision: stored.map_or(0, |stored| stored.mod_revision),
            line: entry.and_then(|entry| entry.line),
            boundary: Boundary::Independent,
        }
    }

    pub(super) fn is_limit(&self) -> bool {
        matches!(self.kind, KeyKind::Control(_, KeyPart::Limit))
    }

    /// Whether the change may let an output come on when its stored limit keeps it off.
    pub(super) fn weakens_limit(&self) -> bool {
        self.is_limit() && !limits::is_as_strict(self.new.as_deref(), self.old.as_deref())
    }

    /// Whether the new limit may keep an output off when its stored limit does not.
    pub(super) fn tightens_limit(&self) -> bool {
        self.is_limit() && !limits::is_as_strict(self.old.as_deref(), self.new.as_deref())
    }

    pub(super) fn problem(&self, message: impl fmt::Display) -> Problem {
        Problem::new(&self.key, self.line, message)
    }
}

impl Problem {
    pub(super) fn new(key: &Bytes, line: Option<usize>, message: impl fmt::Display) -> Problem {
        Problem { line, key: key.clone(), message: message.to_string() }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(line) = self.line {
            write!(f, "line {line}: ")?;
        }

        let preview = &self.key[..self.key.len().min(KEY_PREVIEW_BYTES)];
        let ellipsis = if preview.len() < self.key.len() { "..." } else { "" };
        write!(f, "{}{ellipsis}: {}", go::quote(preview), self.message)
    }
}

//! Lists what each config file defines: settings and tables.
//!
//! No file overrides another, so everything has exactly one definition. This module rejects a
//! second definition, and tells commands that edit the configuration which file to change.

use std::path::{Path, PathBuf};

use solder_base::input;

use crate::error::ConfigError;
use crate::file::{FileEntry, TableKind, TableName};
use crate::sources::ConfigFile;
use crate::{Key, Sections, Sources};

/// Something that a config file can define.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
pub enum Item {
    /// A top-level key, by its name rather than its alias.
    #[display("`{_0}`")]
    Setting(&'static str),
    Table(TableName),
}

impl Item {
    pub fn table(kind: &'static TableKind, name: &str) -> Item {
        Item::Table(TableName { kind, name: name.to_owned() })
    }

    /// Returns `None` for an unknown key.
    fn of_entry(entry: &FileEntry, sections: Sections) -> Option<Item> {
        let Some(TableName { kind, name }) = &entry.table else {
            return Some(Item::Setting(sections.find_key(&entry.key)?.name));
        };
        Some(Item::Table(TableName { kind, name: input::unquote(name).to_owned() }))
    }

    /// Compares two items, ignoring the case of their names.
    pub fn matches(&self, other: &Item) -> bool {
        match (self, other) {
            (Item::Table(left), Item::Table(right)) => {
                left.kind == right.kind && left.name.to_lowercase() == right.name.to_lowercase()
            }
            _ => self == other,
        }
    }
}

/// Where an item is defined. The line of a table is that of its first setting.
#[derive(Clone, Debug)]
pub struct Definition {
    pub item: Item,
    pub path: PathBuf,
    pub line: usize,
}

/// What one file in `conf.d` defines.
#[derive(Debug, PartialEq, Eq)]
pub struct DropIn {
    pub path: PathBuf,
    pub devices: Vec<String>,
    /// The settings that a reload cannot change, such as `data-dir`.
    pub restart_keys: Vec<&'static str>,
}

impl Sources {
    /// Lists the definitions of all files, including duplicates.
    pub fn definitions(&self, sections: Sections) -> Result<Vec<Definition>, ConfigError> {
        let mut definitions = Vec::new();
        for file in self.files() {
            definitions.extend(list(&file.path, &file.entries(sections)?, sections));
        }
        Ok(definitions)
    }

    /// Lists the keys and unparsed values of one file, including those in tables.
    pub fn values(
        &self,
        path: &Path,
        sections: Sections,
    ) -> Result<Vec<(String, String)>, ConfigError> {
        let Some(file) = self.files().iter().find(|file| file.path == path) else {
            return Ok(Vec::new());
        };
        Ok(file.entries(sections)?.into_iter().map(|entry| (entry.key, entry.text)).collect())
    }

    /// The paths of the main file and the drop-ins.
    pub fn paths(&self) -> impl Iterator<Item = &Path> {
        self.files().iter().map(|file| file.path.as_path())
    }

    /// Describes the files in `conf.d`.
    pub fn drop_ins(&self, sections: Sections) -> Result<Vec<DropIn>, ConfigError> {
        let is_drop_in = |file: &&ConfigFile| Some(file.path.as_path()) != self.config_path();
        self.files()
            .iter()
            .filter(is_drop_in)
            .map(|file| describe_drop_in(file, sections))
            .collect()
    }
}

fn describe_drop_in(file: &ConfigFile, sections: Sections) -> Result<DropIn, ConfigError> {
    let mut devices = Vec::new();
    let mut restart_keys = Vec::new();
    for definition in list(&file.path, &file.entries(sections)?, sections) {
        match definition.item {
            Item::Table(TableName { kind, name }) if kind.is_device => devices.push(name),
            Item::Setting(name) if sections.find_key(name).is_some_and(Key::needs_restart) => {
                restart_keys.push(name);
            }
            _ => {}
        }
    }
    Ok(DropIn { path: file.path.clone(), devices, restart_keys })
}

/// Lists the items of one file.
pub(crate) fn list(path: &Path, entries: &[FileEntry], sections: Sections) -> Vec<Definition> {
    let mut definitions: Vec<Definition> = Vec::new();
    for entry in entries {
        if let Some(item) = Item::of_entry(entry, sections)
            && !definitions.iter().any(|definition| definition.item == item)
        {
            definitions.push(Definition { item, path: path.to_owned(), line: entry.line });
        }
    }
    definitions
}

/// Fails if two files define the same item. The parsers find duplicates within one file.
pub(crate) fn reject_duplicates(definitions: &[Definition]) -> Result<(), ConfigError> {
    for (index, second) in definitions.iter().enumerate() {
        for first in &definitions[..index] {
            if first.path != second.path && first.item.matches(&second.item) {
                return Err(ConfigError::Duplicate {
                    path: second.path.clone(),
                    line: second.line,
                    first: Box::new(first.clone()),
                });
            }
        }
    }
    Ok(())
}

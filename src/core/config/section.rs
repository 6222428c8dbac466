//! What an extension adds to the settings: keys, a kind of table, and the code that parses both.
//!
//! The core merges the sources and parses the files. It then lets each [`Section`] read its values,
//! and keeps the result in [`ExtensionSettings`], without knowing its type. Reading a value also
//! adds it to the report of `solder check-config`.

use std::any::Any;
use std::fmt::Debug;
use std::sync::Arc;

use solder_datadir::board::DeviceKeys;
use solder_program_runner::Program;

use crate::{
    ConfigError, Handling, KEYS, Key, ProgramSettings, Settings, SettingsReader, TableKind,
};

/// An extension's settings.
pub trait Section: Sync {
    /// Each key is a flag, an environment variable and a key of the config file. A reload applies
    /// the keys that are `reloadable`, and all tables.
    fn keys(&self) -> &'static [Key];

    fn table_kind(&self) -> &'static TableKind;

    fn stage(&self) -> Stage;

    /// Parses and checks the keys and tables, and adds the result to `settings`.
    fn read(
        &self,
        reader: &mut SettingsReader<'_>,
        board: &BoardFacts<'_>,
        settings: &mut ExtensionSettings,
    ) -> Result<(), ConfigError>;

    /// Like `read`, for [`ProgramSettings`]. It must not read any file that
    /// a setting names.
    fn read_for_programs(
        &self,
        reader: &mut SettingsReader<'_>,
        board: &BoardFacts<'_>,
        settings: &mut ExtensionSettings,
    ) -> Result<(), ConfigError> {
        self.read(reader, board, settings)
    }

    /// Rejects mistakes that fail `solder check-config`, although the server starts with them.
    fn check(&self, _: &SettingsReader<'_>) -> Result<(), ConfigError> {
        Ok(())
    }

    /// Lists what the settings need but this machine lacks.
    fn hardware_warnings(&self, _: &Settings) -> Vec<String> {
        Vec::new()
    }

    /// If the extension has a systemd unit that runs external programs, returns the key with the
    /// path of that unit's socket.
    fn command_socket_key(&self) -> Option<&'static str> {
        None
    }

    /// Returns the program of a configured health check, for that unit to run.
    fn health_check<'a>(&self, _: &'a ProgramSettings, _id: &str) -> Option<&'a Program> {
        None
    }

    /// Returns true if this board has devices. They keep running without the store, and their keys
    /// contain the board's name.
    fn has_devices(&self, _: &Settings) -> bool {
        false
    }

    fn device_keys(&self) -> Option<&'static dyn DeviceKeys> {
        None
    }
}

/// When a section is read. Reading stops at the first error, so this decides which error the user
/// sees. It also orders the warnings.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// Before all settings of the core. The settings for programs skip this stage.
    First,
    /// After the addresses and the resource limits.
    AfterLimits,
    /// After all settings of the core.
    Last,
}

/// What the core has found out before it reads a section. In [`Stage::First`], that is nothing.
#[derive(Default)]
pub struct BoardFacts<'a> {
    /// The member's name.
    pub name: &'a str,
    /// Boards join this cluster by URL.
    pub uses_board_keys: bool,
    pub has_profile: bool,
}

/// The sections of a program.
#[derive(Clone, Copy, derive_more::Debug)]
pub struct Sections(#[debug(skip)] pub &'static [&'static dyn Section]);

impl Sections {
    /// A program without sections rejects everything that may be meant for an extension.
    pub const NONE: Sections = Sections(&[]);

    pub fn is_empty(self) -> bool {
        self.0.is_empty()
    }

    /// Returns the keys of the core and of all sections, in display order.
    pub fn keys(self) -> Vec<&'static Key> {
        let mut keys: Vec<&Key> = KEYS.iter().collect();
        for key in self.added_keys() {
            let is_successor = |other: &&Key| match key.before {
                Some(name) => other.name == name,
                None => !matches!(other.handling, Handling::Supported(_)),
            };
            let index = keys.iter().position(is_successor).expect("`before` names a key");
            keys.insert(index, key);
        }
        keys
    }

    /// Returns the names and aliases of all keys.
    pub(crate) fn key_names(self) -> impl Iterator<Item = &'static str> {
        self.keys().into_iter().flat_map(Key::names)
    }

    /// Looks up a key by its name or alias, ignoring case.
    pub fn find_key(self, name: &str) -> Option<&'static Key> {
        let mut keys = KEYS.iter().chain(self.added_keys());
        keys.find(|key| key.names().any(|known| known.eq_ignore_ascii_case(name)))
    }

    fn added_keys(self) -> impl Iterator<Item = &'static Key> {
        self.0.iter().flat_map(|section| section.keys())
    }

    /// Looks up a kind of table by its name in the singular or plural, ignoring case.
    pub(crate) fn find_table_kind(self, word: &str) -> Option<&'static TableKind> {
        let singular = word.trim_suffix(['s', 'S']);
        self.table_kinds().find(|kind| kind.name.eq_ignore_ascii_case(singular))
    }

    fn table_kinds(self) -> impl Iterator<Item = &'static TableKind> {
        self.0.iter().map(|section| section.table_kind())
    }

    pub(crate) fn in_stage(self, stage: Stage) -> impl Iterator<Item = &'static dyn Section> {
        self.0.iter().copied().filter(move |section| section.stage() == stage)
    }

    pub fn health_check<'a>(self, settings: &'a ProgramSettings, id: &str) -> Option<&'a Program> {
        self.0.iter().find_map(|section| section.health_check(settings, id))
    }

    /// The layout of the devices' keys in the store.
    pub fn device_keys(self) -> Option<&'static dyn DeviceKeys> {
        self.0.iter().find_map(|section| section.device_keys())
    }
}

impl PartialEq for Sections {
    fn eq(&self, other: &Sections) -> bool {
        self.table_kinds().eq(other.table_kinds())
    }
}

impl Eq for Sections {}

/// What the sections have read. It holds at most one value of each type.
#[derive(Clone, Debug, Default)]
pub struct ExtensionSettings(Vec<Arc<dyn Value>>);

impl ExtensionSettings {
    pub fn insert<T: Any + Debug + Eq + Send + Sync>(&mut self, value: T) {
        self.0.push(Arc::new(value));
    }

    /// Panics if no section has inserted a `T`.
    pub fn get<T: Any>(&self) -> &T {
        let mut values = self.0.iter().map(|value| &**value as &dyn Any);
        values.find_map(<dyn Any>::downcast_ref).expect("the program lists the section")
    }
}

impl PartialEq for ExtensionSettings {
    fn eq(&self, other: &ExtensionSettings) -> bool {
        let mut pairs = self.0.iter().zip(&other.0);
        self.0.len() == other.0.len() && pairs.all(|(left, right)| left.equals(&**right))
    }
}

impl Eq for ExtensionSettings {}

trait Value: Any + Debug + Send + Sync {
    fn equals(&self, other: &dyn Any) -> bool;
}

impl<T: Any + Debug + Eq + Send + Sync> Value for T {
    fn equals(&self, other: &dyn Any) -> bool {
        other.downcast_ref() == Some(self)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Sections that only give the parser's tests two kinds of table.
    pub(crate) const SECTIONS: Sections = Sections(&[&DEVICE, &SERVICE]);

    const DEVICE: Tables = Tables(&TableKind::new("device", "devices"));
    const SERVICE: Tables =
        Tables(&TableKind { has_collections: true, ..TableKind::new("service", "service") });

    struct Tables(&'static TableKind);

    impl Section for Tables {
        fn keys(&self) -> &'static [Key] {
            &[]
        }

        fn table_kind(&self) -> &'static TableKind {
            self.0
        }

        fn stage(&self) -> Stage {
            Stage::Last
        }

        fn read(
            &self,
            _: &mut SettingsReader<'_>,
            _: &BoardFacts<'_>,
            _: &mut ExtensionSettings,
        ) -> Result<(), ConfigError> {
            Ok(())
        }
    }
}

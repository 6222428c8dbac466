//! Board profiles: defaults for a kind of board.
//!
//! A profile is a TOML file of settings with two extra keys: `description` and `models`. `models`
//! lists prefixes of the device tree model names that the profile matches. The profiles in
//! `boards/` are compiled into the binary. They also have defaults for the extensions, which a
//! program without those extensions skips.

use std::io;
use std::path::PathBuf;

use solder_base::input::{self, PathError};

use crate::file::{self, FileEntry, FileError, LineError};
use crate::suggest::Hint;
use crate::{HostInfo, Key, Sections, core_only};

/// Why the value of `--board` gives no profile.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ProfileError {
    #[error(
        "unknown board profile {name:?}{hint} (valid values: {}, auto, none, or the path of a \
         file)",
        Vec::from_iter(Profile::names()).join(", ")
    )]
    Unknown { name: String, hint: Hint },
    #[error(transparent)]
    Path(#[from] PathError),
    #[error("cannot read the profile {}: {source}", path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error("{}: {source}", path.display())]
    Invalid { path: PathBuf, source: FileError },
}

#[derive(Clone, Debug, Default)]
pub struct Profile {
    pub name: String,
    pub description: String,
    models: Vec<String>,
    pub(crate) entries: Vec<(&'static Key, FileEntry)>,
}

/// The keys that describe a profile.
const OWN_KEYS: [&str; 2] = ["description", "models"];

/// The name and TOML text of each built-in profile.
const BUILT_IN: [(&str, &str); 8] = [
    ("rpi-zero-w", include_str!("boards/rpi-zero-w.toml")),
    ("rpi-zero-2w", include_str!("boards/rpi-zero-2w.toml")),
    ("rpi-3b", include_str!("boards/rpi-3b.toml")),
    ("rpi-4b", include_str!("boards/rpi-4b.toml")),
    ("rpi-5", include_str!("boards/rpi-5.toml")),
    ("generic-armv7", include_str!("boards/generic-armv7.toml")),
    ("generic-arm64", include_str!("boards/generic-arm64.toml")),
    ("x86", include_str!("boards/x86.toml")),
];

/// An unknown board with less memory than this gets `LOW_MEMORY_PROFILE`. The limit separates
/// boards with 512 MiB from boards with 1 GiB.
const LOW_MEMORY_BYTES: u64 = 700 << 20;
const LOW_MEMORY_PROFILE: &str = "rpi-zero-2w";

impl Profile {
    /// The names of the built-in profiles.
    pub fn names() -> impl Iterator<Item = &'static str> {
        BUILT_IN.iter().map(|(name, _)| *name)
    }

    /// A built-in profile.
    pub fn built_in(name: &str, sections: Sections) -> Option<Profile> {
        let (name, file) = BUILT_IN.iter().find(|(built_in, _)| *built_in == name)?;
        let profile = file::parse_entries(file.as_bytes(), sections).and_then(|mut entries| {
            if sections.is_empty() {
                entries.retain(|entry| is_core_key(&entry.key));
            }
            Profile::from_entries(name, entries, sections)
        });

        match profile {
            Ok(profile) => Some(profile),
            Err(error) => panic!("the built-in profile {name} is invalid: {error}"),
        }
    }

    /// The profile for the value of `--board`; `None` for `none`.
    pub(crate) fn find(requested: &str, host: &HostInfo) -> Result<Option<Profile>, ProfileError> {
        match requested.to_ascii_lowercase().as_str() {
            "none" => Ok(None),
            "auto" => Ok(Profile::detect(host)),
            path if path.contains('/') || path.ends_with(".toml") => {
                let path = host.resolve_path(requested)?;
                Ok(Some(Profile::read(path, host.sections)?))
            }
            name => {
                let Some(profile) = Profile::built_in(name, host.sections) else {
                    let hint = Hint::similar(name, Profile::names().chain(["auto", "none"]));
                    return Err(ProfileError::Unknown { name: name.into(), hint });
                };
                Ok(Some(profile))
            }
        }
    }

    /// Reads a custom profile from a file.
    fn read(path: PathBuf, sections: Sections) -> Result<Profile, ProfileError> {
        let name = path.display().to_string();
        let file = input::read_settings_file(&path)
            .map_err(|source| ProfileError::Read { path: path.clone(), source })?;
        Profile::parse(&name, &file, sections).map_err(|error| ProfileError::Invalid {
            path,
            source: core_only::with_advice(error, sections),
        })
    }

    fn parse(name: &str, file: &[u8], sections: Sections) -> Result<Profile, FileError> {
        Profile::from_entries(name, file::parse_entries(file, sections)?, sections)
    }

    fn from_entries(
        name: &str,
        entries: Vec<FileEntry>,
        sections: Sections,
    ) -> Result<Profile, FileError> {
        let mut profile = Profile { name: name.into(), ..Profile::default() };
        for entry in entries {
            if entry.table.is_some() {
                return Err(LineError::TableInProfile.at(entry.line));
            }

            match entry.key.as_str() {
                "description" => profile.description = entry.text,
                "models" => profile.models = entry.text.split(',').map(str::to_string).collect(),
                _ => profile.entries.push((profile_key(&entry, sections)?, entry)),
            }
        }
        Ok(profile)
    }

    /// Chooses a profile by the device tree's model, else by memory, else by processor.
    fn detect(host: &HostInfo) -> Option<Profile> {
        let model = host.model.as_deref().unwrap_or_default();
        if let Some(profile) = by_model(model, host.sections) {
            return Some(profile);
        }

        let generic = match host.arch.as_str() {
            "aarch64" => "generic-arm64",
            "arm" => "generic-armv7",
            "x86" | "x86_64" => "x86",
            _ => return None,
        };
        let has_low_memory = host.memory_bytes.is_some_and(|bytes| bytes < LOW_MEMORY_BYTES);
        Profile::built_in(if has_low_memory { LOW_MEMORY_PROFILE } else { generic }, host.sections)
    }

    /// Returns the length of the longest prefix of `model` in `self.models`, or 0 if there is none.
    fn match_length(&self, model: &str) -> usize {
        let matching = self.models.iter().filter(|prefix| model.starts_with(*prefix));
        matching.map(String::len).max().unwrap_or(0)
    }
}

/// Returns the profile with the longest matching prefix, so `Raspberry Pi Zero 2 W` wins over
/// `Raspberry Pi Zero`.
fn by_model(model: &str, sections: Sections) -> Option<Profile> {
    Profile::names()
        .filter_map(|name| Profile::built_in(name, sections))
        .filter(|profile| profile.match_length(model) > 0)
        .max_by_key(|profile| profile.match_length(model))
}

/// Returns true if a program without extensions knows this key of a config file or a profile.
pub(crate) fn is_core_key(key: &str) -> bool {
    OWN_KEYS.contains(&key) || Sections::NONE.find_key(key).is_some()
}

/// Returns the key of a profile's entry. Fails unless profiles may set that key.
fn profile_key(entry: &FileEntry, sections: Sections) -> Result<&'static Key, FileError> {
    let Some(key) = sections.find_key(&entry.key) else {
        let allowed = sections.keys().into_iter().filter(|key| key.is_allowed_in_profiles());
        let hint = Hint::similar(&entry.key, allowed.map(|key| key.name));
        return Err(LineError::UnknownKey { key: entry.key.clone(), hint }.at(entry.line));
    };

    if !key.is_allowed_in_profiles() {
        return Err(LineError::NotAllowedInProfile { key: entry.key.clone() }.at(entry.line));
    }
    Ok(key)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    fn detected(model: &str, arch: &str, mebibytes: u64) -> String {
        let host = HostInfo {
            environment: Default::default(),
            current_dir: "/".into(),
            hostname: "board".into(),
            model: if model.is_empty() { None } else { Some(model.into()) },
            memory_bytes: Some(mebibytes << 20),
            arch: arch.into(),
            word_bits: 64,
            sections: Sections::NONE,
            disk_space: |_: &Path| None,
        };

        Profile::detect(&host).map_or("none".into(), |profile| profile.name)
    }

    #[test]
    fn detects_the_profile_by_model_memory_and_processor() {
        for (model, arch, mebibytes, expected) in [
            ("Raspberry Pi Zero W Rev 1.1", "arm", 427, "rpi-zero-w"),
            ("Raspberry Pi Model B Plus Rev 1.2", "arm", 427, "rpi-zero-w"),
            ("Raspberry Pi Zero 2 W Rev 1.0", "aarch64", 427, "rpi-zero-2w"),
            ("Raspberry Pi 3 Model B Plus Rev 1.3", "aarch64", 906, "rpi-3b"),
            ("Raspberry Pi 2 Model B Rev 1.1", "arm", 920, "rpi-3b"),
            ("Raspberry Pi 4 Model B Rev 1.4", "aarch64", 3794, "rpi-4b"),
            ("Raspberry Pi 400 Rev 1.0", "aarch64", 3794, "rpi-4b"),
            ("Raspberry Pi Compute Module 4 Rev 1.0", "aarch64", 3794, "rpi-4b"),
            ("Raspberry Pi 5 Model B Rev 1.0", "aarch64", 8000, "rpi-5"),
            ("Raspberry Pi Compute Module 5 Rev 1.0", "aarch64", 8000, "rpi-5"),
            ("Radxa ROCK 5B", "aarch64", 8000, "generic-arm64"),
            ("Orange Pi Zero", "arm", 1000, "generic-armv7"),
            ("Orange Pi Zero", "arm", 500, "rpi-zero-2w"),
            ("", "x86_64", 16_000, "x86"),
            ("", "x86_64", 480, "rpi-zero-2w"),
            ("", "riscv64", 16_000, "none"),
        ] {
            assert_eq!(detected(model, arch, mebibytes), expected, "{model} {arch} {mebibytes}");
        }
    }

    #[test]
    fn rejects_unknown_and_disallowed_keys() {
        for (file, expected) in [
            ("name = 'x'", "line 1: `name` is not allowed in a board profile"),
            ("snapshot-count = 1", "line 1: `snapshot-count` is not allowed in a board profile"),
            (
                "\nflush-page-max = 1",
                "line 2: unknown key `flush-page-max`: did you mean `flush-pages-max`?",
            ),
        ] {
            let error = Profile::parse("x", file.as_bytes(), Sections::NONE).expect_err(file);
            assert_eq!(error.to_string(), expected);
        }
    }
}

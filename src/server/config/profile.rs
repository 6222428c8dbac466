//! Board profiles: defaults for a kind of board.
//!
//! A profile is a TOML file of settings with two extra keys: `description` and `models`. `models`
//! lists prefixes of the device tree model names that the profile matches. The profiles in
//! `boards/` are compiled into the binary.

use std::path::PathBuf;
use std::{fs, io};

use solder_base::input::PathError;

use super::file::{self, FileEntry, FileError, LineError};
use super::suggest::Hint;
use super::{HostInfo, KEYS, Key};

/// Why the value of `--board` gives no profile.
#[derive(Debug, thiserror::Error)]
pub enum ProfileError {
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
    pub(super) entries: Vec<(&'static Key, FileEntry)>,
}

const BUILT_IN: [(&str, &str); 8] = [
    ("rpi-zero-w", include_str!("../boards/rpi-zero-w.toml")),
    ("rpi-zero-2w", include_str!("../boards/rpi-zero-2w.toml")),
    ("rpi-3b", include_str!("../boards/rpi-3b.toml")),
    ("rpi-4b", include_str!("../boards/rpi-4b.toml")),
    ("rpi-5", include_str!("../boards/rpi-5.toml")),
    ("generic-armv7", include_str!("../boards/generic-armv7.toml")),
    ("generic-arm64", include_str!("../boards/generic-arm64.toml")),
    ("x86", include_str!("../boards/x86.toml")),
];

/// An unknown board with less than this many bytes of memory gets this profile.
const LOW_MEMORY_PROFILE: (u64, &str) = (700 << 20, "rpi-zero-2w");

impl Profile {
    /// The names of the built-in profiles.
    pub fn names() -> impl Iterator<Item = &'static str> {
        BUILT_IN.iter().map(|(name, _)| *name)
    }

    /// A built-in profile.
    pub fn built_in(name: &str) -> Option<Profile> {
        let (name, file) = BUILT_IN.iter().find(|(built_in, _)| *built_in == name)?;
        let profile = Profile::parse(name, file.as_bytes());
        Some(
            profile
                .unwrap_or_else(|error| panic!("the built-in profile {name} is invalid: {error}")),
        )
    }

    /// The profile for the value of `--board`; `None` for `none`.
    pub(super) fn find(requested: &str, host: &HostInfo) -> Result<Option<Profile>, ProfileError> {
        match requested.to_ascii_lowercase().as_str() {
            "none" => Ok(None),
            "auto" => Ok(Profile::detect(host)),
            path if path.contains('/') || path.ends_with(".toml") => {
                Profile::read(host.resolve_path(requested)?).map(Some)
            }
            name => Profile::built_in(name).map(Some).ok_or_else(|| {
                let hint = Hint::similar(name, Profile::names().chain(["auto", "none"]));
                ProfileError::Unknown { name: name.into(), hint }
            }),
        }
    }

    /// Reads a custom profile from a file.
    fn read(path: PathBuf) -> Result<Profile, ProfileError> {
        let name = path.display().to_string();
        let file =
            fs::read(&path).map_err(|source| ProfileError::Read { path: path.clone(), source })?;
        Profile::parse(&name, &file).map_err(|source| ProfileError::Invalid { path, source })
    }

    fn parse(name: &str, file: &[u8]) -> Result<Profile, FileError> {
        let mut profile = Profile { name: name.into(), ..Profile::default() };
        for entry in file::parse_entries(file)? {
            match entry.key.as_str() {
                _ if entry.table.is_some() => return Err(LineError::TableInProfile.at(entry.line)),
                "description" => profile.description = entry.text,
                "models" => profile.models = entry.text.split(',').map(str::to_string).collect(),
                _ => profile.entries.push((profile_key(&entry)?, entry)),
            }
        }
        Ok(profile)
    }

    /// Chooses a profile by the device tree's model, else by memory, else by processor.
    fn detect(host: &HostInfo) -> Option<Profile> {
        by_model(host.model.as_deref().unwrap_or_default()).or_else(|| {
            let generic = match host.arch.as_str() {
                "aarch64" => "generic-arm64",
                "arm" => "generic-armv7",
                "x86" | "x86_64" => "x86",
                _ => return None,
            };
            let small = host.memory_bytes.is_some_and(|bytes| bytes < LOW_MEMORY_PROFILE.0);
            Profile::built_in(if small { LOW_MEMORY_PROFILE.1 } else { generic })
        })
    }
}

/// Returns the profile with the longest matching prefix, so `Raspberry Pi Zero 2 W` wins over
/// `Raspberry Pi Zero`.
fn by_model(model: &str) -> Option<Profile> {
    let match_length = |profile: &Profile| {
        let prefixes = profile.models.iter().filter(|prefix| !prefix.is_empty());
        prefixes.filter(|prefix| model.starts_with(*prefix)).map(String::len).max()
    };
    let profiles = Profile::names().filter_map(Profile::built_in);
    let matching = profiles.filter_map(|profile| Some((match_length(&profile)?, profile)));
    matching.max_by_key(|(length, _)| *length).map(|(_, profile)| profile)
}

/// Returns the key of a profile's entry. Fails unless profiles may set that key.
fn profile_key(entry: &FileEntry) -> Result<&'static Key, FileError> {
    let line = entry.line;
    match Key::find(&entry.key) {
        Some(key) if key.spec().is_some_and(|spec| spec.in_profiles) => Ok(key),
        Some(_) => Err(LineError::NotAllowedInProfile { key: entry.key.clone() }.at(line)),
        None => {
            let names = KEYS.iter().filter(|key| key.spec().is_some_and(|spec| spec.in_profiles));
            let hint = Hint::similar(&entry.key, names.map(|key| key.name));
            Err(LineError::UnknownKey { key: entry.key.clone(), hint }.at(line))
        }
    }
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
            model: Some(model.into()).filter(|model: &String| !model.is_empty()),
            memory_bytes: Some(mebibytes << 20),
            arch: arch.into(),
            word_bits: 64,
            disk_space: |_: &Path| None,
        };
        Profile::detect(&host).map_or("none".into(), |profile| profile.name)
    }

    #[test]
    fn boards_by_their_models() {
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
    fn what_a_profile_may_not_say() {
        for (file, expected) in [
            ("name = 'x'", "line 1: `name` is not allowed in a board profile"),
            ("snapshot-count = 1", "line 1: `snapshot-count` is not allowed in a board profile"),
            (
                "\nflush-page-max = 1",
                "line 2: unknown key `flush-page-max`: did you mean `flush-pages-max`?",
            ),
        ] {
            assert_eq!(Profile::parse("x", file.as_bytes()).expect_err(file).to_string(), expected);
        }
    }
}

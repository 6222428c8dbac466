//! Loads the settings as the systemd service would, and finds the user and group that it runs as.

use std::path::{Path, PathBuf};
use std::{fs, io};

use solder_base::system::Owner;
use solder_config::{ConfigError, Flags, HostInfo, Sections, Settings, Sources};
use solder_datadir::board::is_in_use;

use super::config_copy::ConfigCopy;
use super::environment::{self, Variables};
use super::service_user::Credentials;
use super::{Unit, exec_start};

/// The `EnvironmentFile=` of the package's unit.
pub const ENVIRONMENT_FILE: &str = "/etc/default/solder";

const PASSWD_FILE: &str = "/etc/passwd";
const GROUP_FILE: &str = "/etc/group";

/// The field of the user's or group's own ID, in both files. Field 0 is the name.
const ID_FIELD: usize = 2;
const PASSWD_GROUP_FIELD: usize = 3;
const PASSWD_HOME_FIELD: usize = 5;
const GROUP_MEMBERS_FIELD: usize = 3;

#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error("cannot read {}: {source}. Run this command with sudo", path.display())]
    ReadEnvironment { path: PathBuf, source: io::Error },
    #[error("cannot find the user that the service runs as")]
    NoUser,
}

/// Returns the flags and the environment to resolve settings with. They are the service's if there
/// is a service, unless flags or variables describe another server that is started by hand.
pub fn config_context(
    flags: Flags,
    sections: Sections,
) -> Result<(Flags, HostInfo), SettingsError> {
    let current = HostInfo::detect(sections)?;
    match Unit::find() {
        Some(unit) if !solder_config::has_explicit_settings(&flags, &current) => {
            unit.config_context(sections)
        }
        _ => Ok((flags, current)),
    }
}

/// The data directory of this board's server.
pub fn data_dir(sections: Sections) -> Result<PathBuf, SettingsError> {
    let flags = Flags::default();

    // The config file may have been edited since the service started. So prefer the copy that was
    // saved at that start, if a server still has its data directory locked.
    if !solder_config::has_explicit_settings(&flags, &HostInfo::detect(sections)?)
        && let Some(copy) = ConfigCopy::current()
        && let Ok(running) = copy.sources.program_settings(sections)
        && is_in_use(&running.data_dir)
    {
        return Ok(running.data_dir);
    }

    let (flags, host) = config_context(flags, sections)?;
    Ok(solder_config::resolve(&flags, &host)?.data_dir)
}

impl Unit {
    /// Where `solder.toml` is.
    pub fn config_dir(&self) -> PathBuf {
        directory("CONFIGURATION_DIRECTORY", "/etc", self.property("ConfigurationDirectory"))
    }

    pub fn state_dir(&self) -> PathBuf {
        directory("STATE_DIRECTORY", "/var/lib", self.property("StateDirectory"))
    }

    /// Loads the service's settings.
    pub fn settings(&self, sections: Sections) -> Result<Settings, SettingsError> {
        let (flags, host) = self.config_context(sections)?;
        Ok(solder_config::resolve(&flags, &host)?)
    }

    /// Reads the config files with the service's flags and environment.
    pub fn sources(&self, sections: Sections) -> Result<Sources, SettingsError> {
        let (flags, host) = self.config_context(sections)?;
        Ok(Sources::read(&flags, &host, None)?)
    }

    /// The flags and the environment that the service would start with.
    pub fn config_context(&self, sections: Sections) -> Result<(Flags, HostInfo), SettingsError> {
        let environment = self.environment()?;
        let flags = exec_start::flags_in(self.property("ExecStart"), &environment, sections);
        let host = HostInfo { environment, current_dir: "/".into(), ..HostInfo::detect(sections)? };
        Ok((flags.unwrap_or_default(), host))
    }

    /// Later sources win: systemd's own variables, `Environment=`, then the files.
    fn environment(&self) -> Result<Variables, SettingsError> {
        let users = fs::read_to_string(PASSWD_FILE).unwrap_or_default();
        let home = lookup_field(&users, self.property("User"), PASSWD_HOME_FIELD);
        let mut variables = Variables::from([
            ("HOME".into(), home.unwrap_or_else(|| "/".into())),
            ("CONFIGURATION_DIRECTORY".into(), self.config_dir().display().to_string()),
            ("STATE_DIRECTORY".into(), self.state_dir().display().to_string()),
        ]);

        for word in environment::split_shown(self.property("Environment")) {
            variables.extend(word.split_once('=').map(|(name, value)| (name.into(), value.into())));
        }
        for path in self.environment_files()? {
            let file = optional(&path, fs::read(&path))?;
            variables.extend(environment::parse_file(&file).unwrap_or_default());
        }

        let unset = environment::split_shown(self.property("UnsetEnvironment"));
        variables.retain(|name, value| {
            !unset.contains(name) && !unset.contains(&format!("{name}={value}"))
        });
        Ok(variables)
    }

    /// The files of the unit's `EnvironmentFile=` lines, which need not exist.
    pub fn environment_files(&self) -> Result<Vec<PathBuf>, SettingsError> {
        // In a chroot, no systemd describes the unit.
        if !self.properties.contains_key("Environment") {
            return Ok(vec![ENVIRONMENT_FILE.into()]);
        }

        let mut files = Vec::new();
        for line in self.property("EnvironmentFiles").lines() {
            let (pattern, _) = line.rsplit_once(" (ignore_errors=").unwrap_or((line, ""));
            let pattern = Path::new(pattern);
            files.extend(optional(pattern, environment::expand(pattern))?);
        }
        Ok(files)
    }

    /// The UID and GID of the service. They come from the data directory if the service has created
    /// it, or else from the unit.
    pub fn owner(&self, data: &Path) -> Option<Owner> {
        if let Ok(owner) = Owner::of(data) {
            return Some(owner);
        }
        self.credentials().map(|Credentials { uid, gid, .. }| Owner { uid, gid })
    }

    /// The IDs that systemd gives the server.
    pub(super) fn credentials(&self) -> Option<Credentials> {
        let users = fs::read_to_string(PASSWD_FILE).unwrap_or_default();
        let user = self.property("User");
        let uid = lookup_id(&users, user)?;
        let gid = match self.named_group() {
            Some(gid) => gid,
            None => lookup_field(&users, user, PASSWD_GROUP_FIELD)?.parse().ok()?,
        };

        let database = fs::read_to_string(GROUP_FILE).unwrap_or_default();
        let mut names = groups_of(&database, user);
        names.extend(self.property("SupplementaryGroups").split_whitespace());
        let groups = names.iter().filter_map(|name| lookup_id(&database, name)).collect();
        Some(Credentials { uid, gid, groups })
    }

    pub fn group(&self) -> Option<u32> {
        match Owner::of(&self.state_dir()) {
            Ok(owner) => Some(owner.gid),
            Err(_) => self.named_group(),
        }
    }

    pub fn require_owner(&self, data: &Path) -> Result<Owner, SettingsError> {
        self.owner(data).ok_or(SettingsError::NoUser)
    }

    fn named_group(&self) -> Option<u32> {
        lookup_id(&fs::read_to_string(GROUP_FILE).unwrap_or_default(), self.property("Group"))
    }
}

/// Translates between the names and IDs of users or groups.
#[derive(Clone, Copy)]
pub enum Accounts {
    Users,
    Groups,
}

impl Accounts {
    pub fn id(self, name: &str) -> Option<u32> {
        lookup_id(&self.database(), name)
    }

    /// Returns the number if the ID has no name.
    pub fn name(self, id: u32) -> String {
        let id = id.to_string();
        let database = self.database();
        let line = database.lines().find(|line| line.split(':').nth(ID_FIELD) == Some(&id));
        line.and_then(|line| line.split(':').next()).map_or(id, str::to_owned)
    }

    fn database(self) -> String {
        let path = match self {
            Accounts::Users => PASSWD_FILE,
            Accounts::Groups => GROUP_FILE,
        };
        fs::read_to_string(path).unwrap_or_default()
    }
}

/// systemd skips an optional file that it cannot read. But it may read what this user may not.
fn optional<T: Default>(path: &Path, read: io::Result<T>) -> Result<T, SettingsError> {
    match read {
        Err(source) if source.kind() == io::ErrorKind::PermissionDenied => {
            Err(SettingsError::ReadEnvironment { path: path.to_owned(), source })
        }
        read => Ok(read.unwrap_or_default()),
    }
}

/// Returns the directory in `variable`, which systemd sets for a service's processes. Otherwise
/// returns the unit's directory under `base`.
fn directory(variable: &str, base: &str, configured: &str) -> PathBuf {
    if let Some(dir) = std::env::var_os(variable) {
        return dir.into();
    }

    let first = configured.split([' ', ':']).next().filter(|first| !first.is_empty());
    Path::new(base).join(first.unwrap_or("solder"))
}

/// Resolves a user or group to its ID. `name` is a number, or a name in `database`, the text of a
/// file like `/etc/group`.
fn lookup_id(database: &str, name: &str) -> Option<u32> {
    name.parse().ok().or_else(|| lookup_field(database, name, ID_FIELD)?.parse().ok())
}

/// Returns the names of the groups that list `user` as a member.
fn groups_of<'a>(database: &'a str, user: &str) -> Vec<&'a str> {
    let lists_user = |line: &&str| {
        let members = line.split(':').nth(GROUP_MEMBERS_FIELD).unwrap_or_default();
        members.split(',').any(|member| member == user)
    };
    database.lines().filter(lists_user).filter_map(|line| line.split(':').next()).collect()
}

/// Returns a field of the line that begins with this name.
fn lookup_field(database: &str, name: &str, field: usize) -> Option<String> {
    database
        .lines()
        .filter(|line| line.split(':').next() == Some(name))
        .find_map(|line| line.split(':').nth(field))
        .map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_and_groups_by_name_and_number() {
        let groups = "root:x:0:\nsolder-old:x:7:\nsolder:x:998:pi,me\nbroken\n";
        assert_eq!(lookup_id(groups, "solder"), Some(998));
        assert_eq!(lookup_id(groups, "1000"), Some(1000));
        assert_eq!(groups_of(groups, "me"), ["solder"]);
        assert!(groups_of(groups, "m").is_empty());
        assert_eq!(
            [lookup_id(groups, "broken"), lookup_id(groups, "x"), lookup_id(groups, "")],
            [None; 3]
        );
        let users = "solder:x:997:998:Solder key-value store:/var/lib/solder:/usr/sbin/nologin\n";
        assert_eq!(lookup_field(users, "solder", 5).as_deref(), Some("/var/lib/solder"));
        assert_eq!(lookup_field(users, "solder", 3).as_deref(), Some("998"));
    }
}

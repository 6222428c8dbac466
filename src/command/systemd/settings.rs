//! Loads the settings as the systemd service would, and finds the user and group that it runs as.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use solder_base::input::{self, TextError};
use solder_base::system::Owner;
use solder_base::system::if_exists;
use solder_cluster::board::is_in_use;
use solder_config::{ConfigError, Flags, HostInfo, Settings, Sources};

use super::Unit;
use super::config_copy::ConfigCopy;
use super::service_user::Credentials;

/// The unit's `EnvironmentFile=`.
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
    #[error("cannot read {ENVIRONMENT_FILE}: {0}. Run this command with sudo")]
    ReadEnvironment(io::Error),
    #[error("{ENVIRONMENT_FILE}: {0}")]
    DecodeEnvironment(TextError),
    #[error("cannot find the user that the service runs as")]
    NoUser,
}

/// Returns the environment to resolve settings in. This is the service's environment if there is a
/// service, unless flags or variables describe another server that is started by hand.
pub fn config_context(flags: &Flags) -> Result<HostInfo, SettingsError> {
    let current = HostInfo::detect()?;
    match Unit::find() {
        Some(unit) if !solder_config::has_explicit_settings(flags, &current) => {
            unit.config_context()
        }
        _ => Ok(current),
    }
}

/// The data directory of this board's server.
pub fn data_dir() -> Result<PathBuf, SettingsError> {
    let flags = Flags::default();

    // The config file may have been edited since the service started. So prefer the copy that was
    // saved at that start, if a server still has its data directory locked.
    if !solder_config::has_explicit_settings(&flags, &HostInfo::detect()?)
        && let Some(copy) = ConfigCopy::current()
        && let Ok(running) = copy.sources.program_settings()
        && is_in_use(&running.data_dir)
    {
        return Ok(running.data_dir);
    }

    let settings = solder_config::resolve(&flags, &config_context(&flags)?)?;
    Ok(settings.data_dir)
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
    pub fn settings(&self) -> Result<Settings, SettingsError> {
        Ok(solder_config::resolve(&Flags::default(), &self.config_context()?)?)
    }

    /// Reads the config files in the service's environment.
    pub fn sources(&self, flags: &Flags) -> Result<Sources, SettingsError> {
        Ok(Sources::read(flags, &self.config_context()?, None)?)
    }

    /// Rebuilds the service's environment. Later sources win: `Environment=`, the environment file,
    /// then the variables for directories and `HOME`.
    fn config_context(&self) -> Result<HostInfo, SettingsError> {
        let mut environment = parse_environment(self.property("Environment"));
        let env_file =
            if_exists(fs::read(ENVIRONMENT_FILE)).map_err(SettingsError::ReadEnvironment)?;
        environment.extend(parse_env_file(&env_file.unwrap_or_default())?);

        let mut set =
            |name: &str, path: PathBuf| environment.insert(name.into(), path.display().to_string());
        set("CONFIGURATION_DIRECTORY", self.config_dir());
        set("STATE_DIRECTORY", self.state_dir());

        let users = fs::read_to_string(PASSWD_FILE).unwrap_or_default();
        let home = lookup_field(&users, self.property("User"), PASSWD_HOME_FIELD);
        set("HOME", home.unwrap_or_else(|| "/".to_owned()).into());

        let current = HostInfo::detect()?;
        Ok(HostInfo { environment, current_dir: "/".into(), ..current })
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

/// Parses a file of variables as systemd's `EnvironmentFile=` does.
fn parse_env_file(file: &[u8]) -> Result<BTreeMap<String, String>, SettingsError> {
    let text = input::decode_text(file).map_err(SettingsError::DecodeEnvironment)?;

    let mut variables = BTreeMap::new();
    for line in text.lines().map(str::trim) {
        let is_comment = line.starts_with(['#', ';']);
        if !is_comment && let Some((name, value)) = line.split_once('=') {
            variables.insert(name.trim().to_owned(), input::unquote(value).to_owned());
        }
    }
    Ok(variables)
}

/// Parses variables as `systemctl show` prints them: `A=b "C=d e"`.
fn parse_environment(shown: &str) -> BTreeMap<String, String> {
    let mut found = BTreeMap::new();
    let mut rest = shown.trim();
    while !rest.is_empty() {
        let (word, after) = match rest.strip_prefix('"') {
            Some(quoted) => quoted.split_once('"').unwrap_or((quoted, "")),
            None => rest.split_once(' ').unwrap_or((rest, "")),
        };
        if let Some((name, value)) = word.split_once('=') {
            found.insert(name.to_owned(), value.to_owned());
        }
        rest = after.trim_start();
    }
    found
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

    #[test]
    fn variables_as_systemctl_shows_them() {
        let found = parse_environment(
            "SOLDER_COMMAND_SOCKET=/run/solder-command \"SOLDER_NAME=the hall\" A=",
        );
        let expected = [
            ("SOLDER_COMMAND_SOCKET", "/run/solder-command"),
            ("SOLDER_NAME", "the hall"),
            ("A", ""),
        ];
        assert_eq!(found, expected.map(|(name, value)| (name.to_owned(), value.to_owned())).into());
        assert!(parse_environment("").is_empty());
    }
}

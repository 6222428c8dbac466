//! Loads the settings as the systemd service would, and finds the user and group that it runs as.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use solder_base::input;
use solder_base::system::if_exists;
use solder_node::member::is_in_use;
use solder_server::config::{self, Flags, HostInfo, Settings};

use super::Unit;
use super::config_copy::ConfigCopy;

/// The unit's `EnvironmentFile=`.
pub(crate) const ENVIRONMENT_FILE: &str = "/etc/default/solder";

const PASSWD_FILE: &str = "/etc/passwd";
const GROUP_FILE: &str = "/etc/group";

/// Returns the environment to resolve settings in. This is the service's environment if there is a
/// service, unless flags or variables describe another server that is started by hand.
pub(crate) fn config_context(flags: &Flags) -> Result<HostInfo, String> {
    let current = HostInfo::detect()?;
    match Unit::find().filter(|_| !config::has_explicit_settings(flags, &current)) {
        Some(unit) => unit.config_context(None),
        None => Ok(current),
    }
}

/// The data directory of this board's server.
pub(crate) fn data_dir() -> Result<PathBuf, String> {
    let flags = Flags::default();

    // The config file may have been edited since the service started.
    if !config::has_explicit_settings(&flags, &HostInfo::detect()?)
        && let Some(copy) = ConfigCopy::current()
        && let Ok(running) = copy.sources.program_settings()
        && is_in_use(&running.data_dir)
    {
        return Ok(running.data_dir);
    }

    config::resolve(&flags, &config_context(&flags)?).map(|settings| settings.data_dir)
}

impl Unit {
    /// Where `solder.toml` is.
    pub(crate) fn config_dir(&self) -> PathBuf {
        directory("CONFIGURATION_DIRECTORY", "/etc", self.property("ConfigurationDirectory"))
    }

    pub(crate) fn state_dir(&self) -> PathBuf {
        directory("STATE_DIRECTORY", "/var/lib", self.property("StateDirectory"))
    }

    /// Loads the service's settings. `file` overrides the path of the config file.
    pub(crate) fn settings(&self, file: Option<&Path>) -> Result<Settings, String> {
        config::resolve(&Flags::default(), &self.config_context(file)?)
    }

    /// Rebuilds the service's environment. Later sources win: `Environment=`, the environment file,
    /// then the variables for directories, the config file and `HOME`.
    fn config_context(&self, file: Option<&Path>) -> Result<HostInfo, String> {
        let mut environment = parse_environment(self.property("Environment"));
        let env_file = if_exists(fs::read(ENVIRONMENT_FILE)).map_err(|error| {
            format!("cannot read {ENVIRONMENT_FILE}: {error}. Run this command with sudo")
        })?;
        environment.extend(parse_env_file(&env_file.unwrap_or_default())?);
        let mut set =
            |name: &str, path: PathBuf| environment.insert(name.into(), path.display().to_string());
        set("CONFIGURATION_DIRECTORY", self.config_dir());
        set("STATE_DIRECTORY", self.state_dir());
        if let Some(file) = file {
            set("SOLDER_CONFIG_FILE", file.to_owned());
        }
        let home = lookup_field(
            &fs::read_to_string(PASSWD_FILE).unwrap_or_default(),
            self.property("User"),
            5,
        );
        set("HOME", home.unwrap_or_else(|| "/".to_owned()).into());
        let current = HostInfo::detect()?;
        Ok(HostInfo { environment, current_dir: "/".into(), ..current })
    }

    /// The UID and GID of the service. They come from the data directory if the service has created
    /// it, or else from the unit.
    pub(crate) fn owner(&self, data: &Path) -> Option<(u32, u32)> {
        let from_data_dir = fs::metadata(data).map(|found| (found.uid(), found.gid()));
        let users = fs::read_to_string(PASSWD_FILE).unwrap_or_default();
        let named = || {
            let user = lookup_id(&users, self.property("User"))?;
            let own_group = || lookup_field(&users, self.property("User"), 3)?.parse().ok();
            Some((user, self.named_group().or_else(own_group)?))
        };
        from_data_dir.ok().or_else(named)
    }

    pub(crate) fn group(&self) -> Option<u32> {
        let from_data_dir = fs::metadata(self.state_dir()).map(|found| found.gid());
        from_data_dir.ok().or_else(|| self.named_group())
    }

    fn named_group(&self) -> Option<u32> {
        lookup_id(&fs::read_to_string(GROUP_FILE).unwrap_or_default(), self.property("Group"))
    }
}

/// Returns the directory in `variable`, which systemd sets for a service's processes. Otherwise
/// returns the unit's directory under `base`.
fn directory(variable: &str, base: &str, configured: &str) -> PathBuf {
    let first = configured.split([' ', ':']).next().filter(|first| !first.is_empty());
    std::env::var_os(variable)
        .map_or_else(|| Path::new(base).join(first.unwrap_or("solder")), PathBuf::from)
}

/// Resolves a user or group to its ID. `name` is a number, or a name in `database`, the text of a
/// file like `/etc/group`.
fn lookup_id(database: &str, name: &str) -> Option<u32> {
    name.parse().ok().or_else(|| lookup_field(database, name, 2)?.parse().ok())
}

/// A field of the line that begins with this name. Fields count from 0. Field 2 is the ID. In
/// `/etc/passwd`, field 3 is the group ID and field 5 the home directory.
fn lookup_field(database: &str, name: &str, field: usize) -> Option<String> {
    let mut lines = database.lines().map(|line| line.split(':'));
    lines
        .find_map(|mut fields| (fields.next() == Some(name)).then(|| fields.nth(field - 1))?)
        .map(str::to_owned)
}

/// Parses a file of variables as systemd's `EnvironmentFile=` does.
fn parse_env_file(file: &[u8]) -> Result<BTreeMap<String, String>, String> {
    let text = input::decode_text(file).map_err(|error| format!("{ENVIRONMENT_FILE}: {error}"))?;
    let settings = text.lines().map(str::trim).filter(|line| !line.starts_with(['#', ';']));
    let pairs = settings.filter_map(|line| line.split_once('='));
    Ok(pairs
        .map(|(name, value)| (name.trim().to_owned(), input::unquote(value).to_owned()))
        .collect())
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
        found.extend(word.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned())));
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

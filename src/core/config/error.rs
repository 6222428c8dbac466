//! Configuration errors. [`ConfigError`] says where the problem is, and the types inside it say
//! what is wrong there.

use std::error::Error;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use solder_base::input::{
    DurationError, IntegerError, PathError, SizeError, TextError, Url, UrlError, write_duration,
};
use solder_base::secret::SecretUrl;
use solder_base::types;
use solder_join::JoinUrlError;

use crate::USE_SOLDER;
use crate::definitions::Definition;
use crate::file::{FileError, TableKind, TableName};
use crate::origin::{Origin, SettingLocation};

/// Why the settings cannot be used. The message is one line with the setting's source and the fix.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("{location}: {source}")]
    Setting { location: SettingLocation, source: Cause },
    #[error("{}: line {line}: {table}: {source}", path.display())]
    Table { path: PathBuf, line: usize, table: TableName, source: Cause },
    #[error(transparent)]
    Conflict(#[from] ConflictError),
    #[error("{}", join_errors(.0))]
    Several(Vec<ConfigError>),
    #[error("{}: {source}", path.display())]
    File { path: PathBuf, source: FileError },
    #[error("{}: cannot read the config file: {source}{}", path.display(), read_advice(path, source))]
    ReadFile { path: PathBuf, source: io::Error },
    #[error(
        "{}: line {line}: {} is already defined in {}, line {}. Remove one of the definitions",
        path.display(), first.item, first.path.display(), first.line
    )]
    Duplicate { path: PathBuf, line: usize, first: Box<Definition> },
    #[error("{}: not a regular file. Put the settings in a regular file", path.display())]
    NotRegularFile { path: PathBuf },
    #[error("{}: the file name is not UTF-8. Rename the file", path.display())]
    FileNameNotUtf8 { path: PathBuf },
    #[error(
        "{path} belongs to user {owner}, who does not own solder.toml. If you trust its files, run \
         `sudo chown -R root {path}`"
    )]
    UntrustedDirectory { path: PathBuf, owner: u32 },
    #[error(
        "{}: this build of Solder does not support {}. Remove them from the file",
        path.display(), kind.prefix
    )]
    UnsupportedTables { path: PathBuf, kind: &'static TableKind },
    #[error("{name} is unknown. {USE_SOLDER}")]
    ExtensionVariable { name: String },
    #[error("{name}: not UTF-8")]
    VariableNotUtf8 { name: String },
    #[error("cannot determine the current directory: {0}")]
    CurrentDir(#[source] io::Error),
}

impl ConfigError {
    pub(crate) fn setting(
        key: &'static str,
        origin: Origin,
        error: impl Into<Cause>,
    ) -> ConfigError {
        ConfigError::Setting { location: SettingLocation { key, origin }, source: error.into() }
    }

    /// Returns a function for `map_err` that adds `path` to an I/O error.
    pub(crate) fn reading(path: &Path) -> impl FnOnce(io::Error) -> ConfigError {
        move |source| ConfigError::ReadFile { path: path.to_owned(), source }
    }

    /// Returns the line, flag or variable to fix, or `None` if the error is not about a single one.
    pub fn origin(&self) -> Option<Origin> {
        match self {
            Self::Setting { location, .. } => Some(location.origin.clone()),
            Self::Table { path, line, .. } | Self::Duplicate { path, line, .. } => {
                Some(Origin::File { path: path.clone(), line: *line })
            }
            Self::File { path, source } => {
                Some(Origin::File { path: path.clone(), line: source.line()? })
            }
            Self::VariableNotUtf8 { name } | Self::ExtensionVariable { name } => {
                Some(Origin::Variable { name: name.clone() })
            }
            Self::Conflict(_)
            | Self::Several(_)
            | Self::ReadFile { .. }
            | Self::NotRegularFile { .. }
            | Self::FileNameNotUtf8 { .. }
            | Self::UntrustedDirectory { .. }
            | Self::UnsupportedTables { .. }
            | Self::CurrentDir(_) => None,
        }
    }
}

fn join_errors(errors: &[ConfigError]) -> String {
    let messages: Vec<String> = errors.iter().map(ToString::to_string).collect();
    messages.join("; ")
}

fn read_advice(path: &Path, error: &io::Error) -> String {
    if error.kind() != io::ErrorKind::PermissionDenied {
        return String::new();
    }

    let path = path.display();
    format!(
        ". Run this command with sudo. If the service cannot read it, run \
         `sudo chgrp solder {path} && sudo chmod g+rX {path}`"
    )
}

/// Settings that are valid separately, but not together.
#[derive(Debug, thiserror::Error)]
pub enum ConflictError {
    #[error(
        "multiple discovery or bootstrap flags are set. Choose either --discovery or \
         --initial-cluster"
    )]
    DiscoveryWithInitialCluster,
    #[error(
        "with --discovery, this board generates its own keys. Remove --peer-cert-file, \
         --peer-key-file and --peer-trusted-ca-file"
    )]
    DiscoveryWithPeerTls,
    #[error(
        "{url} needs --peer-cert-file, --peer-key-file and --peer-trusted-ca-file, because TLS \
         peers authenticate each other"
    )]
    PeerTlsRequired { url: String },
    #[error(
        "--{missing} is missing. Set all of --peer-cert-file, --peer-key-file, \
         --peer-trusted-ca-file"
    )]
    PeerTlsIncomplete { missing: &'static str },
    #[error("--{key} cannot be enforced at {url}. Use https:// in --listen-peer-urls")]
    PeerRuleWithoutTls { key: &'static str, url: Url },
    #[error("--{key} cannot be enforced over plain HTTP. Use https:// in --listen-client-urls")]
    ClientRuleWithoutTls { key: &'static str },
    #[error("--{key} and --{other} are mutually exclusive. Remove one of them")]
    Exclusive { key: &'static str, other: &'static str },
    #[error("--{key} is missing. --{required_by} requires it")]
    Missing { key: &'static str, required_by: &'static str },
    #[error(transparent)]
    Timeouts(types::Error),
}

/// What is wrong with a value or a table. The parsers of the sections have their own types.
pub type Cause = Box<dyn Error + Send + Sync>;

/// What is wrong with the value of one key.
#[derive(Debug, thiserror::Error)]
pub enum ValueError {
    // Values of any key.
    #[error("empty")]
    Empty,
    #[error("{because}. Remove this setting")]
    Unsupported { because: &'static str },
    #[error("{text:?} is neither true nor false")]
    NotBool { text: String },
    #[error("{text:?} is not one of {}", choices.join(", "))]
    NotAChoice { text: String, choices: Vec<&'static str> },
    #[error("{text:?} is not a whole number of milliseconds")]
    NotWholeMilliseconds { text: String },
    #[error("{} is too short. The minimum is {}", write_duration(*duration), write_duration(*min))]
    TooShort { duration: Duration, min: Duration },
    #[error("{url:?} contains a user name or password, which this setting does not accept")]
    UnexpectedLogin { url: SecretUrl },
    #[error("{url} is listed twice")]
    DuplicateUrl { url: String },
    #[error(transparent)]
    Integer(#[from] IntegerError),
    #[error(transparent)]
    Duration(#[from] DurationError),
    #[error(transparent)]
    Size(#[from] SizeError),
    #[error(transparent)]
    Path(#[from] PathError),
    #[error(transparent)]
    Url(#[from] UrlError),

    #[error(
        "one board sends the alerts of the whole cluster, and this program would miss those of \
         devices and services. Use `solder`, or remove this setting"
    )]
    AlertsWithoutExtensions,

    // The member and its cluster.
    #[error("a member needs a name")]
    EmptyName,
    #[error("{name:?} must not contain {character:?}")]
    InvalidName { name: String, character: char },
    #[error(transparent)]
    JoinUrl(#[from] JoinUrlError),
    #[error("{text:?} is neither a URL nor an existing file")]
    NotUrlOrFile { text: SecretUrl },
    #[error("cannot read {}: {source}", path.display())]
    ReadUrlFile { path: PathBuf, source: io::Error },
    #[error("{}: {source}", path.display())]
    DecodeUrlFile { path: PathBuf, source: TextError },
    #[error("{} is empty. Save the URL from `solder invite` in that file", path.display())]
    EmptyUrlFile { path: PathBuf },
    #[error("the maximum is 30 days")]
    ReplaceAfterTooLong,
    #[error("at least one URL is required")]
    NoPeerUrl,
    #[error("other members cannot connect to {url}. Use a specific address")]
    UnspecifiedPeerUrl { url: Url },
    #[error("{text:?} does not have the form NAME=URL")]
    InvalidMember { text: String },
    #[error(
        "couldn't find local name {name:?} in the initial cluster configuration. --name must be \
         one of {}",
        members.join(", ")
    )]
    NameNotListed { name: String, members: Vec<String> },
    #[error("this member's URLs do not match --initial-advertise-peer-urls")]
    PeerUrlsDiffer,

    // Clients.
    #[error("at least one URL is required to serve clients")]
    NoClientUrl,
    #[error("the socket's path is missing. Example: unix:///run/solder/clients.sock")]
    NoSocketPath,
    #[error(
        "client TLS key/cert (--cert-file, --key-file) must be provided for metrics secure url"
    )]
    MetricsWithoutCertificate,
    #[error("{text:?} is neither a host name nor an IP address")]
    InvalidHost { text: String },
    #[error("min version (TLS1.3) is greater than max version (TLS1.2)")]
    NoTlsVersion,
    #[error("unexpected TLS cipher suite {name:?}. Example: TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256")]
    UnknownCipherSuite { name: String },
    #[error("Solder does not support {}. Use ECDHE with AES-GCM or ChaCha20", names.join(", "))]
    ObsoleteCipherSuites { names: Vec<String> },
    #[error("TLS 1.2 cipher suites cannot be configured when only TLS1.3 is enabled")]
    CipherSuitesWithTls13,
    #[error("these suites need TLS 1.3. List a TLS 1.2 suite, or remove --tls-max-version")]
    NoCipherSuite,
    #[error("{text:?} is not supported. Use TLS1.2 or TLS1.3")]
    InvalidTlsVersion { text: String },
    #[error("{text:?} is not a valid origin. Use the form http://host:port, or *")]
    InvalidCorsOrigin { text: String },

    // The board and its store.
    #[error("{bytes} is not a multiple of 4096")]
    UnalignedSegment { bytes: i64 },
    #[error("{bytes} is too large for this board's address space. The maximum is {max}")]
    MapTooLarge { bytes: u64, max: u64 },
    #[error("{bytes} is more than half of db-map-bytes. The maximum is {max}")]
    QuotaTooLarge { bytes: u64, max: u64 },
    #[error("{0}. Specify a number of revisions")]
    InvalidRevisions(#[source] IntegerError),
    #[error("{text:?} is too small for an SD card. Use the manufacturer's rating, such as 30TB")]
    EnduranceTooSmall { text: String },
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::section::tests::SECTIONS;
    use crate::{Flags, HostInfo, resolve};

    fn host(variables: &[(&str, &str)]) -> HostInfo {
        let environment = variables.iter().map(|&(name, text)| (name.into(), text.into()));
        HostInfo { environment: environment.collect(), ..HostInfo::detect(SECTIONS).unwrap() }
    }

    #[test]
    fn keeps_the_flag_or_variable() {
        let host = host(&[("SOLDER_VOTERS", "many")]);
        let error = resolve(&Flags::default(), &host).unwrap_err();
        assert_eq!(error.origin(), Some(Origin::Variable { name: "SOLDER_VOTERS".into() }));

        let flags = Flags::from_pairs([("voters", Some("few".into()))]);
        let error = resolve(&flags, &host).unwrap_err();
        assert_eq!(error.origin(), Some(Origin::Flag { name: "voters" }));
    }

    #[test]
    fn keeps_the_file_and_line() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("solder.toml");
        let flags = Flags::from_pairs([("config-file", Some(path.display().to_string()))]);

        for (text, line) in [("name = 'a'\nvoters = 'many'", 2), ("nmae = 'a'", 1)] {
            std::fs::write(&path, text).unwrap();

            let error = resolve(&flags, &host(&[])).unwrap_err();
            assert_eq!(error.origin(), Some(Origin::File { path: path.clone(), line }), "{error}");
        }
    }
}

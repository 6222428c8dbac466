//! Why a reload has failed, and the condition by which `solder status` reports that.

use std::io;
use std::path::PathBuf;

use solder_base::logging::hide_secrets;
use solder_client::rpc::Condition;
use solder_client::rpc::conditions::{CONFIG_INVALID, RELOAD_FAILED};
use solder_config::ConfigError;

use crate::ReloadRefusal;

/// A config error may quote a value of any length, and conditions are sent to other boards.
const REASON_CHARS_MAX: usize = 1000;

#[derive(Debug, thiserror::Error)]
pub(crate) enum ReloadError {
    #[error(transparent)]
    Invalid(ConfigError),
    #[error("{}: the server has no permission to read it", .0.display())]
    Unreadable(PathBuf),
    /// Root's reason to keep the last valid configuration.
    #[error("{0}")]
    StillInvalid(String),
    #[error("a setting from the server's start is no longer valid: {0}")]
    StartedSettingInvalid(ConfigError),
    #[error("the config files changed during the reload")]
    FilesChanged,
    #[error(transparent)]
    Retire(#[from] ReloadRefusal),
    #[error("cannot update the crash handler: {0}")]
    CrashHandler(io::Error),
    #[error("cannot ask systemd for a reload: {0}")]
    RequestFile(io::Error),
    #[error("systemd did not start a reload after SIGHUP")]
    NotStarted,
    #[error("cannot read the request of `solder reload`: {0}")]
    BadRequest(io::Error),
    #[error("`solder reload` was interrupted, or could not save the new configuration")]
    Interrupted,
    #[error("root's copy of the configuration is unreadable, or is for another config file")]
    NoRootCopy,
}

impl From<ConfigError> for ReloadError {
    fn from(error: ConfigError) -> ReloadError {
        match error {
            ConfigError::ReadFile { path, source }
                if source.kind() == io::ErrorKind::PermissionDenied =>
            {
                ReloadError::Unreadable(path)
            }
            error => ReloadError::Invalid(error),
        }
    }
}

impl ReloadError {
    pub(super) fn condition(&self) -> Condition {
        let details =
            format!("{} The previous configuration is running", sentence(&self.to_string()));

        match self {
            Self::Invalid(_) | Self::Unreadable(_) | Self::StillInvalid(_) => {
                CONFIG_INVALID.with(details, self.fix())
            }
            _ => RELOAD_FAILED.with(details, self.fix()),
        }
    }

    fn fix(&self) -> String {
        match self {
            Self::Invalid(_) | Self::StillInvalid(_) => CONFIG_INVALID.fix().into(),
            Self::Unreadable(path) => format!(
                "run `sudo chgrp solder {0}` and `sudo chmod g+rX {0}`, then reload again",
                path.display()
            ),
            Self::Retire(refusal) => refusal.fix.into(),
            Self::StartedSettingInvalid(_) | Self::BadRequest(_) | Self::NoRootCopy => {
                "restart instead, with `sudo systemctl restart solder`".into()
            }
            Self::FilesChanged
            | Self::CrashHandler(_)
            | Self::RequestFile(_)
            | Self::NotStarted
            | Self::Interrupted => "run `sudo solder reload`".into(),
        }
    }
}

/// Reports that the server has started with the last valid configuration. Unlike a failed reload,
/// this is an error: the start has succeeded, so the operator may believe that the edits apply.
pub(super) fn fallback_condition(reason: &str) -> Condition {
    let details =
        format!("{} Solder has started with the last valid configuration", sentence(reason));
    let mut condition = CONFIG_INVALID.report(details);
    condition.severity = "error".to_owned();
    condition
}

/// Makes an error message fit for the start of a condition's details.
fn sentence(message: &str) -> String {
    let mut sentence: String = hide_secrets(message).chars().take(REASON_CHARS_MAX).collect();
    if !sentence.ends_with(['.', '?']) {
        sentence.push('.');
    }
    sentence
}

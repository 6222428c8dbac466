//! The rights of an access token as an operator lists them, and the checks of that list.

use serde::{Deserialize, Serialize};
use solder_base::types::Bytes;
use solder_base::types::reserved::SWITCH_MARKER;

use super::rights::{DEVICES_PREFIX, Rights, device_of_prefix};

/// Every key of a request is compared with each prefix.
const PREFIXES_MAX: usize = 64;

/// The total length of a token's prefixes. Every board keeps all tokens in memory.
const PREFIX_BYTES_MAX: usize = 2048;

/// The unchecked form of [`Rights`]. A field from a newer version could be a restriction, so a
/// stored scope with an unknown field is invalid.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Scope {
    pub write_prefixes: Vec<String>,
    pub read_prefixes: Vec<String>,
    /// Lets the token see and switch devices, and do nothing else with them. It covers all devices,
    /// unless `write_prefixes` names some as `devices/BOARD/NAME/`.
    pub switch_devices: bool,
}

#[derive(Debug, thiserror::Error)]
pub enum ScopeError {
    #[error("the token could do nothing. Give it a prefix, or let it switch devices")]
    Empty,
    #[error(
        "a token can have at most {PREFIXES_MAX} prefixes, with {PREFIX_BYTES_MAX} bytes in total. \
         Use a shorter prefix that covers several of them"
    )]
    TooLarge,
    #[error(
        "{read:?} would not be read-only, because the writable prefix {write:?} covers it. Choose \
         a longer writable prefix, or omit the read-only prefix"
    )]
    WritableReadPrefix { read: String, write: String },
    #[error(
        "the writable prefix {0:?} would let the token change rules, and would not limit which \
         devices it switches. To limit --switch-devices, use --device BOARD/NAME"
    )]
    WritableDevices(String),
    #[error("the prefix {0:?} is reserved. Choose another prefix")]
    Reserved(String),
}

impl Scope {
    /// Removes the prefixes that select the devices to switch, and returns them.
    pub fn take_device_prefixes(&mut self) -> Vec<String> {
        let is_device = |prefix: &mut String| {
            self.switch_devices && device_of_prefix(prefix.as_bytes()).is_some()
        };
        self.write_prefixes.extract_if(.., is_device).collect()
    }

    fn check_reserved(&self) -> Result<(), ScopeError> {
        match self.read_prefixes.iter().find(|prefix| prefix.starts_with(SWITCH_MARKER)) {
            Some(prefix) => Err(ScopeError::Reserved(prefix.clone())),
            None => Ok(()),
        }
    }

    /// Rights only add up. Rejects the combinations in which one right looks like a restriction of
    /// another.
    fn check_overlaps(&self) -> Result<(), ScopeError> {
        for write in &self.write_prefixes {
            if let Some(read) = self.read_prefixes.iter().find(|read| read.starts_with(write)) {
                return Err(ScopeError::WritableReadPrefix {
                    read: read.clone(),
                    write: write.clone(),
                });
            }

            let has_devices =
                write.starts_with(DEVICES_PREFIX) || DEVICES_PREFIX.starts_with(write);
            if self.switch_devices && has_devices {
                return Err(ScopeError::WritableDevices(write.clone()));
            }
        }
        Ok(())
    }

    fn check_size(&self) -> Result<(), ScopeError> {
        let count = self.write_prefixes.len() + self.read_prefixes.len();
        if count == 0 && !self.switch_devices {
            return Err(ScopeError::Empty);
        }

        let prefixes = self.write_prefixes.iter().chain(&self.read_prefixes);
        if count > PREFIXES_MAX || prefixes.map(String::len).sum::<usize>() > PREFIX_BYTES_MAX {
            return Err(ScopeError::TooLarge);
        }
        Ok(())
    }
}

impl TryFrom<Scope> for Rights {
    type Error = ScopeError;

    fn try_from(mut scope: Scope) -> Result<Rights, ScopeError> {
        scope.check_size()?;
        scope.check_reserved()?;

        let mut switch = scope.take_device_prefixes();
        if scope.switch_devices && switch.is_empty() {
            switch.push(DEVICES_PREFIX.to_owned());
        }
        scope.check_overlaps()?;

        let to_bytes = |prefixes: &[String]| {
            prefixes.iter().map(|prefix| Bytes::from(prefix.as_bytes())).collect()
        };
        let write = to_bytes(&scope.write_prefixes);
        let read = to_bytes(&scope.read_prefixes);
        Ok(Rights::new(write, read, to_bytes(&switch)))
    }
}

impl From<&Rights> for Scope {
    fn from(rights: &Rights) -> Scope {
        let to_text = |prefix: &Bytes| String::from_utf8_lossy(prefix).into_owned();
        let write_prefixes = rights.write_prefixes().iter().chain(rights.device_prefixes());
        Scope {
            write_prefixes: write_prefixes.map(to_text).collect(),
            read_prefixes: rights.read_prefixes().iter().map(to_text).collect(),
            switch_devices: rights.switches_devices(),
        }
    }
}

//! The number of a release.

use std::str::FromStr;

use serde::{Serialize, Serializer};
use solder_base::input;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
#[display("{_0}.{_1}.{_2}")]
pub(super) struct Version(u32, u32, u32);

impl Version {
    pub(super) const V0_4: Version = Version(0, 4, 0);
    pub(super) const V0_5: Version = Version(0, 5, 0);
}

#[derive(Debug, thiserror::Error)]
#[error("expected a version such as 0.4.0")]
pub(super) struct ParseVersionError;

impl FromStr for Version {
    type Err = ParseVersionError;

    /// Also accepts the versions of packages, such as `0.3.0-1` and `0.3.0~git20260101`.
    fn from_str(text: &str) -> Result<Version, ParseVersionError> {
        let text = input::unquote(text).trim_start_matches(['v', 'V']);
        let release = text.split(['-', '~', '+']).next().unwrap_or_default();
        let numbers: Result<Vec<u32>, _> = release.split('.').map(str::parse).collect();

        match numbers.as_deref() {
            Ok(&[major, minor]) => Ok(Version(major, minor, 0)),
            Ok(&[major, minor, patch]) => Ok(Version(major, minor, patch)),
            _ => Err(ParseVersionError),
        }
    }
}

impl Serialize for Version {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

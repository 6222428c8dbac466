//! Expands `~` where no shell has done so: `--data-dir=~/solder`, a setting, a variable.

use std::env;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

/// Why the start of a path cannot be expanded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PathError {
    #[error("{0}: this user has no home directory. Use the full path")]
    NoHome(PathBuf),
    #[error(
        "{0}: only ~/ and $HOME/ are expanded. Use the full path, or ./{0} for a file of that name"
    )]
    UnsupportedPrefix(PathBuf),
}

/// The home directory of the user that this process runs as.
pub fn home() -> Option<PathBuf> {
    env::home_dir().filter(|home| home.is_absolute())
}

/// Replaces a leading `~` or `$HOME` with `home`. To name a directory that is called `~`, write
/// `./~`.
pub fn expand_home(input: impl AsRef<OsStr>, home: Option<&Path>) -> Result<PathBuf, PathError> {
    let input = input.as_ref();
    let bytes = input.as_bytes();
    let prefixes: [&[u8]; 3] = [b"~", b"$HOME", b"${HOME}"];
    let rest = prefixes.iter().find_map(|home| bytes.strip_prefix(*home));

    let home = || home.ok_or_else(|| PathError::NoHome(input.into()));
    match rest {
        None if !bytes.starts_with(b"$") => Ok(input.into()),
        Some(b"") => home().map(Path::to_path_buf),
        Some(rest @ [b'/', ..]) => {
            let start = rest.iter().position(|byte| *byte != b'/').unwrap_or(rest.len());
            Ok(home()?.join(OsStr::from_bytes(&rest[start..])))
        }
        _ => Err(PathError::UnsupportedPrefix(input.into())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tilde_is_the_home_directory() {
        let read = |text: &str| expand_home(text, Some(Path::new("/home/ann")));
        for (text, expected) in [
            ("~/x", "/home/ann/x"),
            ("~", "/home/ann"),
            ("~/", "/home/ann/"),
            ("~//x", "/home/ann/x"),
            ("$HOME/x", "/home/ann/x"),
            ("${HOME}", "/home/ann"),
            ("./$HOME", "./$HOME"),
            ("/a/~/x", "/a/~/x"),
            ("./~", "./~"),
            ("a", "a"),
            ("", ""),
        ] {
            assert_eq!(read(text), Ok(expected.into()), "{text}");
        }
        for other in ["~bob/x", "$HOMES/x", "$XDG_DATA_HOME/x", "$"] {
            assert_eq!(read(other), Err(PathError::UnsupportedPrefix(other.into())));
        }
        assert_eq!(expand_home("~/x", None), Err(PathError::NoHome("~/x".into())));
    }
}

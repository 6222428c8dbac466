//! Expands `~` where no shell has done so: `--data-dir=~/solder`, a setting, a variable.

use std::env;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

/// The ways to write the home directory at the start of a path.
const HOME_PREFIXES: [&[u8]; 3] = [b"~", b"$HOME", b"${HOME}"];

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
    if !bytes.starts_with(b"~") && !bytes.starts_with(b"$") {
        return Ok(input.into());
    }

    // Reject other users' directories (`~bob`) and other variables (`$HOMES`).
    let rest = match HOME_PREFIXES.iter().find_map(|prefix| bytes.strip_prefix(*prefix)) {
        Some(rest) if rest.is_empty() || rest.starts_with(b"/") => rest,
        _ => return Err(PathError::UnsupportedPrefix(input.into())),
    };

    let home = home.ok_or_else(|| PathError::NoHome(input.into()))?;
    if rest.is_empty() {
        return Ok(home.to_path_buf());
    }

    // Joining a path that starts with a slash would discard `home`.
    let slashes = rest.iter().take_while(|&&byte| byte == b'/').count();
    Ok(home.join(OsStr::from_bytes(&rest[slashes..])))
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

//! Expands `~` where no shell has done so: `--data-dir=~/solder`, a setting, a variable.

use std::{
    env,
    ffi::OsStr,
    os::unix::ffi::OsStrExt as _,
    path::{Path, PathBuf},
};

/// The home directory of the user that this process runs as.
pub fn home() -> Option<PathBuf> {
    env::home_dir().filter(|home| home.is_absolute())
}

/// Replaces a leading `~` or `$HOME` with `home`. To name a directory that is called `~`, write `./~`.
pub fn path(given: impl AsRef<OsStr>, home: Option<&Path>) -> Result<PathBuf, String> {
    let given = given.as_ref();
    let bytes = given.as_bytes();
    let homes: [&[u8]; 3] = [b"~", b"$HOME", b"${HOME}"];
    let rest = homes.iter().find_map(|home| bytes.strip_prefix(*home));
    let shown = given.display();
    let home =
        || home.ok_or_else(|| format!("{shown}: this user has no home directory: write the whole path"));
    match rest {
        None if !bytes.starts_with(b"$") => Ok(given.into()),
        Some(b"") => home().map(Path::to_path_buf),
        Some(rest @ [b'/', ..]) => {
            let below = rest.iter().position(|byte| *byte != b'/').unwrap_or(rest.len());
            Ok(home()?.join(OsStr::from_bytes(&rest[below..])))
        }
        _ => Err(format!(
            "{shown}: only ~/ and $HOME/ are known here: write the whole path, or ./{shown} for a file of that name"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tilde_is_the_home_directory() {
        let read = |text: &str| path(text, Some(Path::new("/home/ann")));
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
            assert!(read(other).expect_err(other).contains("write the whole path"));
        }
        assert!(path("~/x", None).expect_err("no home").contains("has no home directory"));
    }
}

//! Checks that a program can be run, without running it.

use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::{fs, io};

use super::Program;

/// The bits of a file's mode that let its owner, its group and other users execute it.
const EXECUTE_BITS: u32 = 0o111;

/// What is wrong with the file of a program.
#[derive(Debug, thiserror::Error)]
pub enum ProgramFileError {
    #[error("cannot run {path}: {error}")]
    Unavailable { path: PathBuf, error: io::Error },
    #[error("{path} is not a program")]
    NotAFile { path: PathBuf },
    #[error("{path} is not executable. Run `sudo chmod +x {path}`")]
    NotExecutable { path: PathBuf },
}

impl Program {
    /// Checks that the program exists and is executable.
    pub fn check(&self) -> Result<(), ProgramFileError> {
        let path = self.argv.first().map(PathBuf::from).unwrap_or_default();
        match fs::metadata(&path) {
            Err(error) => Err(ProgramFileError::Unavailable { path, error }),
            Ok(metadata) if !metadata.is_file() => Err(ProgramFileError::NotAFile { path }),
            Ok(metadata) if metadata.permissions().mode() & EXECUTE_BITS == 0 => {
                Err(ProgramFileError::NotExecutable { path })
            }
            Ok(_) => Ok(()),
        }
    }
}

//! Reads and writes `services.toml` in the data directory, which persists the services that were
//! added by requests.
//!
//! ```toml
//! format = 1
//! [services.web]
//! port = "8080"
//! check = "/health"
//! ```

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use solder_node::board::file::{self, FileError};

pub const FILE: &str = "services.toml";
const FORMAT: u32 = 1;

/// The settings of each service, as keys and string values.
pub(super) type ServiceDefinitions = BTreeMap<String, BTreeMap<String, String>>;

#[derive(Serialize, Deserialize)]
struct ServicesFile {
    format: u32,
    #[serde(default)]
    services: ServiceDefinitions,
}

/// A failure to read or write the file.
#[derive(Debug, thiserror::Error)]
pub enum ServicesFileError {
    #[error(transparent)]
    Io(#[from] FileError),
    #[error("{} is damaged: {}", path.display(), source.message())]
    Damaged { path: PathBuf, source: Box<toml::de::Error> },
    #[error("{} was written by a newer version of Solder", path.display())]
    NewerFormat { path: PathBuf },
}

/// Reads the file, if it exists.
pub(super) fn read(data_dir: &Path) -> Result<ServiceDefinitions, ServicesFileError> {
    let path = data_dir.join(FILE);
    let Some(text) = file::read(data_dir, FILE)? else { return Ok(ServiceDefinitions::new()) };

    match toml::from_str(&text) {
        Ok(ServicesFile { format: FORMAT, services }) => Ok(services),
        Ok(_) => Err(ServicesFileError::NewerFormat { path }),
        Err(error) => Err(ServicesFileError::Damaged { path, source: Box::new(error) }),
    }
}

pub(super) fn write(
    data_dir: &Path,
    services: &ServiceDefinitions,
) -> Result<(), ServicesFileError> {
    let contents = ServicesFile { format: FORMAT, services: services.clone() };
    Ok(file::write(data_dir, FILE, &contents)?)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn saved_services_round_trip() {
        let dir = tempfile::TempDir::new().expect("a temporary directory");
        assert_eq!(read(dir.path()).unwrap(), ServiceDefinitions::new());

        let web = BTreeMap::from([("port".to_owned(), "8080".to_owned())]);
        let services = ServiceDefinitions::from([("web".to_owned(), web)]);
        write(dir.path(), &services).expect("a writable directory");

        assert_eq!(read(dir.path()).unwrap(), services);
    }

    #[test]
    fn rejects_damaged_and_newer_files() {
        let dir = tempfile::TempDir::new().expect("a temporary directory");

        for (text, expected) in [("format = ", "is damaged"), ("format = 2", "newer version")] {
            fs::write(dir.path().join(FILE), text).expect("a writable directory");

            let error = read(dir.path()).expect_err(text).to_string();
            assert!(error.contains("services.toml") && error.contains(expected), "{error}");
        }
    }
}

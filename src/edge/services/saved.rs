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
use std::path::Path;

use serde::{Deserialize, Serialize};
use solder_node::member::file;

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

/// Reads the file, if it exists. An error is a one-line message that names the file.
pub(super) fn read(data_dir: &Path) -> Result<ServiceDefinitions, String> {
    let path = data_dir.join(FILE);
    let Some(text) = file::read(data_dir, FILE)? else { return Ok(ServiceDefinitions::new()) };
    let contents: ServicesFile = toml::from_str(&text)
        .map_err(|error| format!("{} is damaged: {}", path.display(), error.message()))?;
    if contents.format == FORMAT {
        Ok(contents.services)
    } else {
        Err(format!("{} was written by a newer version of Solder", path.display()))
    }
}

pub(super) fn write(data_dir: &Path, services: &ServiceDefinitions) -> Result<(), String> {
    file::write(data_dir, FILE, &ServicesFile { format: FORMAT, services: services.clone() })
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn what_is_written_is_read() {
        let dir = tempfile::TempDir::new().expect("a temporary directory");
        assert_eq!(read(dir.path()), Ok(ServiceDefinitions::new()));
        let web = BTreeMap::from([("port".to_owned(), "8080".to_owned())]);
        let services = ServiceDefinitions::from([("web".to_owned(), web)]);
        write(dir.path(), &services).expect("room");
        assert_eq!(read(dir.path()), Ok(services));
        for (text, expected) in [("format = ", "is damaged"), ("format = 2", "newer version")] {
            fs::write(dir.path().join(FILE), text).expect("room");
            let error = read(dir.path()).expect_err(text);
            assert!(error.contains("services.toml") && error.contains(expected), "{error}");
        }
    }
}

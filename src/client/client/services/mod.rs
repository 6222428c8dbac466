//! Service discovery: registers this program, and finds the instances of other services.

#[expect(missing_docs, reason = "only `internal` exports it")]
mod board;
mod definition;
mod follow;
mod listing;
mod registration;

pub use self::board::{BoardError, REGISTRANT_HEADER, ServiceBoard, TemporaryInstance};
pub use self::definition::Service;
pub use self::follow::ServiceEvents;
pub use self::listing::{RawListing, ServiceInstance};
pub use self::registration::Registration;
use super::{Client, Error};

/// The prefix of the keys in which boards publish their instances.
const KEY_PREFIX: &str = "services/";

/// Registers and finds services. [`Client::services`] creates it.
#[derive(Clone, Debug)]
pub struct Services {
    client: Client,
}

impl Client {
    /// Returns the methods for service discovery.
    pub fn services(&self) -> Services {
        Services { client: self.clone() }
    }
}

/// Returns the name as keys and paths have it. The server applies the remaining rules for names.
fn normalize_name(text: &str) -> Result<String, Error> {
    let name = solder_client_base::input::unquote(text).to_ascii_lowercase();

    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    if !name.starts_with(|c: char| c.is_ascii_alphanumeric()) || !name.chars().all(is_allowed) {
        return Err(Error::Invalid(format!(
            "{text:?} is not a valid service name. Use letters and digits, joined by '-', '_' or \
             '.', as in web or hot-water"
        )));
    }
    Ok(name)
}

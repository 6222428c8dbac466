//! The names of services and boards, as used in keys and in DNS.
//!
//! An instance's ID defaults to the service's name. Each instance has a key with a lease, and a
//! hidden *registration* without a lease, from which it is shown as down while its board is
//! offline:
//!
//! ```text
//!                  default ID                       any other ID (percent-encoded)
//!   instance       services/NAME/BOARD              services/NAME/BOARD/ID
//!   registration   /_solder/services/NAME/MEMBER    /_solder/instances/NAME/MEMBER/ID
//! ```

use solder_base::input::percent::decode_path;
use solder_base::input::{self, percent_encode};
use solder_base::types::reserved::{DEFAULT_REGISTRATIONS, OTHER_REGISTRATIONS};
use solder_base::types::{Bytes, NodeId};

/// The key prefix of all service instances.
pub const SERVICES_PREFIX: &str = "services/";

pub(super) const REGISTRATION_PREFIXES: [&str; 2] = [DEFAULT_REGISTRATIONS, OTHER_REGISTRATIONS];

/// Percent-encoding can triple an ID's length, and the result must fit in a key.
const ID_BYTES_MAX: usize = 128;

/// The maximum length of a DNS label.
const LABEL_BYTES_MAX: usize = 63;

/// Labels with a special meaning in DNS, as in `kitchen.board.solder.internal`.
const RESERVED: [&str; 2] = ["board", "addr"];

/// `services/web/kitchen`: the default instance of the service `web` on the board `kitchen`.
pub fn key(service: &str, board: &str) -> Bytes {
    format!("{SERVICES_PREFIX}{service}/{board}").into_bytes().into()
}

/// Identifies an instance on its board.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct InstanceId {
    pub service: String,
    pub id: String,
}

impl InstanceId {
    /// An ID that equals the service's name, in any case, is the default ID.
    pub fn new(name: &str, id: &str) -> InstanceId {
        let service = name.to_ascii_lowercase();
        let id = if id.eq_ignore_ascii_case(name) { service.clone() } else { id.to_owned() };
        InstanceId { service, id }
    }

    pub fn is_default(&self) -> bool {
        self.id.eq_ignore_ascii_case(&self.service)
    }

    pub fn key(&self, board: &str) -> Bytes {
        self.key_under(SERVICES_PREFIX, board)
    }

    pub fn registration_key(&self, member: NodeId) -> Bytes {
        let prefix = if self.is_default() { DEFAULT_REGISTRATIONS } else { OTHER_REGISTRATIONS };
        self.key_under(prefix, &member.to_string())
    }

    fn key_under(&self, prefix: &str, owner: &str) -> Bytes {
        let mut key = format!("{prefix}{}/{owner}", self.service);
        if !self.is_default() {
            key.push('/');
            key.push_str(&encode_id(&self.id));
        }
        key.into_bytes().into()
    }
}

/// Splits an instance's key into the instance and its board. Returns `None` for any other key.
pub fn parse_instance_key(key: &[u8]) -> Option<(InstanceId, &str)> {
    parse_path(str::from_utf8(key).ok()?.strip_prefix(SERVICES_PREFIX)?)
}

/// Splits a registration's key into the instance and its member. Returns `None` for any other key.
pub fn parse_registration_key(key: &[u8]) -> Option<(InstanceId, NodeId)> {
    let key = str::from_utf8(key).ok()?;
    let path = REGISTRATION_PREFIXES.iter().find_map(|prefix| key.strip_prefix(prefix))?;

    let (id, member) = parse_path(path)?;
    Some((id, parse_member(member)?))
}

/// Parses `NAME/OWNER` or `NAME/OWNER/ID`.
fn parse_path(path: &str) -> Option<(InstanceId, &str)> {
    let mut segments = path.splitn(3, '/');
    let service = segments.next().filter(|service| !service.is_empty())?;
    let owner = segments.next().filter(|owner| !owner.is_empty())?;

    let id = match segments.next() {
        Some(segment) => decode_id(segment).filter(|id| !id.eq_ignore_ascii_case(service))?,
        None => service.to_owned(),
    };
    Some((InstanceId { service: service.to_owned(), id }, owner))
}

pub(super) fn parse_member(segment: &str) -> Option<NodeId> {
    u64::from_str_radix(segment, 16).ok().map(NodeId)
}

pub(super) fn encode_id(id: &str) -> String {
    percent_encode(id, &[])
}

/// Accepts only what `encode_id` returns, so that two keys never name the same instance.
pub(super) fn decode_id(segment: &str) -> Option<String> {
    let id = String::from_utf8(decode_path(segment).ok()?).ok()?;
    validate_id(&id).ok().filter(|id| encode_id(id) == segment)
}

/// A name that a service cannot have, or an ID that an instance cannot have.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    #[error(
        "{name:?} is not a valid name. Use letters and digits, joined by '-', '_' or '.', as in \
         web or hot-water"
    )]
    Invalid { name: String },
    #[error("{id:?} is not a valid ID. Use 1 to {ID_BYTES_MAX} bytes without control characters")]
    InvalidId { id: String },
    #[error("{name:?} is too long. The maximum is {LABEL_BYTES_MAX} characters")]
    TooLong { name: String },
    #[error("{name:?} is reserved in DNS. Use another name")]
    Reserved { name: String },
}

/// Validates the name of a service, and converts it to lower case.
pub fn validate_name(text: &str) -> Result<String, NameError> {
    let name = input::unquote(text).to_ascii_lowercase();
    let separators = ['-', '_', '.'];
    let has_valid_chars =
        name.chars().all(|c| c.is_ascii_alphanumeric() || separators.contains(&c));
    let has_valid_ends = !name.starts_with(separators) && !name.ends_with(separators);

    if name.is_empty() || !has_valid_chars || !has_valid_ends {
        Err(NameError::Invalid { name })
    } else if name.len() > LABEL_BYTES_MAX {
        Err(NameError::TooLong { name })
    } else if RESERVED.contains(&name.as_str()) {
        Err(NameError::Reserved { name })
    } else {
        Ok(name)
    }
}

/// Validates the ID of an instance.
pub fn validate_id(text: &str) -> Result<String, NameError> {
    let id = text.to_owned();
    if id.is_empty() || id.len() > ID_BYTES_MAX || id.contains(char::is_control) {
        return Err(NameError::InvalidId { id });
    }
    Ok(id)
}

/// Converts a name into a DNS label, in which only letters, digits and '-' are safe.
pub fn dns_label(name: &str) -> String {
    let safe = |c: char| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '-' };
    let label: String = name.chars().map(safe).take(LABEL_BYTES_MAX).collect();
    label.trim_matches('-').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_parsed_as_they_were_built() {
        for (id, key, registration) in [
            ("WEB", "services/web/hall", "/_solder/services/web/1f"),
            (
                "A/b ü",
                "services/web/hall/A%2Fb%20%C3%BC",
                "/_solder/instances/web/1f/A%2Fb%20%C3%BC",
            ),
        ] {
            let id = InstanceId::new("Web", id);

            assert_eq!(&id.key("hall")[..], key.as_bytes());
            assert_eq!(&id.registration_key(NodeId(0x1f))[..], registration.as_bytes());
            assert_eq!(parse_instance_key(key.as_bytes()), Some((id.clone(), "hall")));
            assert_eq!(parse_registration_key(registration.as_bytes()), Some((id, NodeId(0x1f))));
        }
    }

    #[test]
    fn ignores_other_keys_and_second_spellings() {
        for other in [
            "services/web",
            "services/web/",
            "services//kitchen",
            "services/web/kitchen/",
            "services/web/kitchen/a/b",
            "services/web/kitchen/Web",
            "services/web/kitchen/%61",
            "services/web/kitchen/%0A",
            "web/kitchen",
        ] {
            assert_eq!(parse_instance_key(other.as_bytes()), None, "{other}");
        }
    }

    #[test]
    fn validates_service_names() {
        assert_eq!(validate_name(" \"Web\" ").as_deref(), Ok("web"));
        for good in ["hot-water2", "node_exporter", "api.v1"] {
            assert_eq!(validate_name(good).as_deref(), Ok(good));
        }

        for bad in ["", "-web", "web-", "_web", "..", "a/b", "küche", "board", &"x".repeat(64)] {
            assert!(validate_name(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn converts_board_names_to_dns_labels() {
        assert_eq!(dns_label("Kitchen"), "kitchen");
        assert_eq!(dns_label("Küche 1.OG"), "k-che-1-og");
        assert_eq!(dns_label("-a_"), "a");
    }
}

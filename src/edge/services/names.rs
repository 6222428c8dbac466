//! The names of services and boards, as used in keys and in DNS.
//!
//! An *instance* is one service on one board. A DNS *label* is a part of a domain name between two
//! dots. The names of services and tags must be valid labels, while a board's name is converted.

use solder_base::input;
use solder_base::types::Bytes;

/// The key prefix of all service instances.
pub const SERVICES_PREFIX: &str = "services/";

/// `/_solder/services/web/MEMBER-ID` holds the address of an instance. Unlike the instance's key,
/// it has no lease, so the services of an offline board can be shown as down. Clients do not see
/// it.
pub(super) const REGISTRY_PREFIX: &str = "/_solder/services/";

/// The key `solder/trouble/HOST/TASK` holds the current error of a long-running command such as
/// `solder render`.
pub const TASK_ERRORS_PREFIX: &str = "solder/trouble/";

/// The maximum length of a DNS label.
const LABEL_BYTES_MAX: usize = 63;

/// Labels with a special meaning in DNS, as in `kitchen.board.solder.internal`.
const RESERVED: [&str; 2] = ["board", "addr"];

/// `services/web/kitchen`: the instance of the service `web` on the board `kitchen`.
pub fn key(service: &str, board: &str) -> Bytes {
    format!("{SERVICES_PREFIX}{service}/{board}").into_bytes().into()
}

/// Splits an instance's key into service and board. Returns `None` for any other key.
pub fn parse_key(key: &[u8]) -> Option<(&str, &str)> {
    let path = str::from_utf8(key).ok()?.strip_prefix(SERVICES_PREFIX)?;
    let (service, board) = path.split_once('/')?;
    if service.is_empty() || board.is_empty() || board.contains('/') {
        return None;
    }

    Some((service, board))
}

/// A name that a service or tag cannot have.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    #[error("{name:?} is not a valid name. Use letters, digits and '-', as in web or hot-water")]
    Invalid { name: String },
    #[error("{name:?} is too long. The maximum is {LABEL_BYTES_MAX} characters")]
    TooLong { name: String },
    #[error("{name:?} is reserved in DNS. Use another name")]
    Reserved { name: String },
}

/// Validates the name of a service or tag, and converts it to lower case.
pub fn validate_name(text: &str) -> Result<String, NameError> {
    let name = input::unquote(text).to_ascii_lowercase();
    let has_valid_chars = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    let is_label = !name.is_empty() && !name.starts_with('-') && !name.ends_with('-');

    if !has_valid_chars || !is_label {
        Err(NameError::Invalid { name })
    } else if name.len() > LABEL_BYTES_MAX {
        Err(NameError::TooLong { name })
    } else if RESERVED.contains(&name.as_str()) {
        Err(NameError::Reserved { name })
    } else {
        Ok(name)
    }
}

/// Converts a board's name into a DNS label, in which only letters, digits and '-' are safe.
pub fn dns_label(board: &str) -> String {
    let safe = |c: char| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '-' };
    let label: String = board.chars().map(safe).take(LABEL_BYTES_MAX).collect();
    label.trim_matches('-').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn instance_keys_have_exactly_a_service_and_a_board() {
        assert_eq!(key("web", "kitchen")[..], *b"services/web/kitchen");
        assert_eq!(parse_key(b"services/web/kitchen"), Some(("web", "kitchen")));

        for other in [
            "services/web",
            "services/web/",
            "services//kitchen",
            "services/web/a/b",
            "web/kitchen",
        ] {
            assert_eq!(parse_key(other.as_bytes()), None, "{other}");
        }
    }

    #[test]
    fn service_names_must_be_dns_labels() {
        assert_eq!(validate_name(" \"Web\" ").as_deref(), Ok("web"));
        assert_eq!(validate_name("hot-water2").as_deref(), Ok("hot-water2"));

        for bad in
            ["", "-web", "web-", "hot_water", "a.b", "a/b", "küche", "board", &"x".repeat(64)]
        {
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

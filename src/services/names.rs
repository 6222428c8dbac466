//! Names of services and boards, as keys and as DNS have them.

use crate::{input, types::Bytes};

/// All instances of services are below this.
pub const SERVICES: &str = "services/";

/// `/_solder/services/web/MEMBER-ID` holds the address of an instance. Unlike the instance's key, it has no lease, so the services of
/// an offline board can be shown as down. Clients do not see it.
pub(super) const REGISTERED: &str = "/_solder/services/";

/// `solder/trouble/HOST/TASK` says why a long-running command such as `solder render` does not get its work done.
pub const TROUBLES: &str = "solder/trouble/";

/// The limit of DNS for a part of a name.
const LABEL_BYTES_MAX: usize = 63;

/// They have a meaning of their own in DNS: `kitchen.board.solder.internal`.
const RESERVED: [&str; 2] = ["board", "addr"];

/// `services/web/kitchen`: the instance of the service `web` on the board `kitchen`.
pub fn key(service: &str, board: &str) -> Bytes {
    format!("{SERVICES}{service}/{board}").into_bytes().into()
}

/// Service and board. `None`: the key is no instance's.
pub fn of_key(key: &[u8]) -> Option<(&str, &str)> {
    let path = std::str::from_utf8(key).ok()?.strip_prefix(SERVICES)?;
    let (service, board) = path.split_once('/')?;
    (!service.is_empty() && !board.is_empty() && !board.contains('/')).then_some((service, board))
}

/// A name for a service or a tag, in small letters. The error is a sentence.
pub fn plain_name(given: &str) -> Result<String, String> {
    let name = input::bare(given).to_ascii_lowercase();
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    let is_label = !name.is_empty() && !name.starts_with('-') && !name.ends_with('-');
    match () {
        () if !is_plain || !is_label => {
            Err(format!("{name:?} cannot be a name: use letters, digits and '-', as in web or hot-water"))
        }
        () if name.len() > LABEL_BYTES_MAX => {
            Err(format!("{name:?} is too long: a name has at most {LABEL_BYTES_MAX} letters"))
        }
        () if RESERVED.contains(&&*name) => {
            Err(format!("{name:?} has another meaning in DNS: use another name"))
        }
        () => Ok(name),
    }
}

/// The name of a board as a part of a name in DNS, where only letters, digits and '-' are safe.
pub fn label(board: &str) -> String {
    let safe = |c: char| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '-' };
    let label: String = board.chars().map(safe).take(LABEL_BYTES_MAX).collect();
    label.trim_matches('-').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys() {
        assert_eq!(key("web", "kitchen")[..], *b"services/web/kitchen");
        assert_eq!(of_key(b"services/web/kitchen"), Some(("web", "kitchen")));
        for other in ["services/web", "services/web/", "services//kitchen", "services/web/a/b", "web/kitchen"]
        {
            assert_eq!(of_key(other.as_bytes()), None, "{other}");
        }
    }

    #[test]
    fn names() {
        assert_eq!(plain_name(" \"Web\" ").as_deref(), Ok("web"));
        assert_eq!(plain_name("hot-water2").as_deref(), Ok("hot-water2"));
        for bad in ["", "-web", "web-", "hot_water", "a.b", "a/b", "küche", "board", &"x".repeat(64)] {
            assert!(plain_name(bad).is_err(), "{bad}");
        }
        assert_eq!([label("Kitchen"), label("Küche 1.OG"), label("-a_")], ["kitchen", "k-che-1-og", "a"]);
    }
}

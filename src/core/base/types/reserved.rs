//! Every row, key prefix and name that Solder reserves for itself in the store. All are part of the
//! data format, so a value must never change or get another meaning.

use super::NodeId;

/// Declares each entry as a constant, and lists the entries for the test that none collide.
macro_rules! table {
    ($list:ident: $type:ty; $($(#[$doc:meta])* $name:ident = $value:expr;)*) => {
        $($(#[$doc])* pub const $name: $type = $value;)*
        #[cfg(test)]
        const $list: &[$type] = &[$($name),*];
    };
}

// The rows of the `members` table that are not members.
table! {
    ROWS: NodeId;
    /// The cluster's settings.
    SETTINGS_ROW = NodeId(0);
    /// The users and roles.
    USERS_ROW = NodeId(u64::MAX);
    /// The cluster's founder and ancestors.
    IDENTITY_ROW = NodeId(u64::MAX - 1);
    /// The hash of the discovery token that has founded the cluster. A snapshot may also have its
    /// omitted tokens under this ID.
    FOUNDING_TOKEN_ROW = NodeId(u64::MAX - 2);
    /// The names of the access tokens that a snapshot omits. This row never reaches a store.
    OMITTED_TOKENS_ROW = NodeId(u64::MAX - 3);
}

/// The first byte of each row that the member table skips. No member's row starts with it.
pub const ROW_TAG: u8 = 0xff;

// The prefixes of private keys. Each starts with `PRIVATE_PREFIX`.
table! {
    KEY_PREFIXES: &str;
    /// Access tokens. The token's name follows.
    ACCESS_PREFIX = "/_solder/access/";
    INVITATION_PREFIX = "/_solder/join/";
    /// The boards that have used an invitation.
    INVITATION_USE_PREFIX = "/_solder/joined/";
    /// Registrations of service instances that have the default ID.
    DEFAULT_REGISTRATIONS = "/_solder/services/";
    OTHER_REGISTRATIONS = "/_solder/instances/";
    DRAINS_PREFIX = "/_solder/drains/";
    /// The names of drained boards.
    DRAINED_NAMES_PREFIX = "/_solder/drained/";
    /// No keys have these two prefixes. They encode the rights of an access token.
    SCOPE_MARKER = "/_solder/needs-0.4/";
    SWITCH_MARKER = "/_solder/switch/";
}

/// A mirror stores its position in the key `MIRROR_PREFIX` + its prefix. An access token for the
/// prefix has the same rights on that key.
pub const MIRROR_PREFIX: &str = "solder/mirror/";

/// The position is JSON, and its field `lease` names a lease that the mirror renews. The TTL
/// outlasts a restart of the mirror or of a Wi-Fi link.
pub const MIRROR_LEASE_TTL_S: i64 = 60;

/// The key `solder/trouble/BOARD/TASK` holds the current error of a long-running command such as
/// `solder render`. A machine that is not a board uses its host name.
pub const TASK_ERRORS_PREFIX: &str = "solder/trouble/";

/// Starts every name under `ACCESS_PREFIX` that is not a client's token. A board's own token has
/// the member's ID after it.
pub const BOARD_PREFIX: &str = "~";

// The other names under `ACCESS_PREFIX`. Every member keeps those keys in memory, and sees their
// changes immediately. A member skips the names that it does not know.
table! {
    ACCESS_NAMES: &str;
    /// The secret of a browser that uses the token whose name follows.
    BROWSER_PREFIX = "~browser.";
    /// The hash of a token's one-time code.
    CODE_PREFIX = "~code.";
    /// The tokens that were revoked.
    REVOKED_ROW = "~revoked";
    /// The certificate authority for HTTPS.
    CA_ROW = "~ca";
    /// The SD card of the member whose ID follows was stolen, and the CA is not replaced yet.
    STOLEN_PREFIX = "~stolen.";
    /// A stolen SD card may hold the key for JSON Web Tokens whose fingerprint follows.
    STOLEN_JWT_KEY_PREFIX = "~stolen-jwt.";
    /// A secret that unlisted members must prove after a theft. A random name follows.
    GUEST_SECRET_PREFIX = "~guest.";
    /// Asks the member whose ID follows to renew its key. The value is empty, or tells why that
    /// member has not done so.
    RENEWAL_PREFIX = "~renew.";
    /// Corrects the time at which members got their roles. If `~since.1798300000` has the value
    /// 1798559200, the members whose rows have the first time really got their roles at the second.
    ROLE_TIME_PREFIX = "~since.";
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::types::is_private;

    #[test]
    fn no_two_entries_collide() {
        assert_eq!(BTreeSet::from_iter(ROWS).len(), ROWS.len());

        for names in [KEY_PREFIXES, ACCESS_NAMES] {
            for name in names {
                let covered = Vec::from_iter(names.iter().filter(|other| other.starts_with(name)));
                assert_eq!(covered, [name]);
            }
        }
    }

    #[test]
    fn clients_cannot_use_a_reserved_name() {
        assert!(KEY_PREFIXES.iter().all(|prefix| is_private(prefix.as_bytes())));
        assert!(ACCESS_NAMES.iter().all(|name| name.starts_with(BOARD_PREFIX)));
    }
}

//! How far rules and limits may rely on the value of a device.

use serde::{Deserialize, Serialize};

/// How far a value may be relied on, from best to worst.
///
/// | trust | may switch an output on | satisfies a limit | keeps a rule's output on |
/// |---|---|---|---|
/// | `Current` | yes | yes | yes |
/// | `Assumed` | yes | no | yes |
/// | `Overdue` | no | only while the output is on | yes |
/// | `Stale` | no | no | yes |
/// | `Unknown` | as `if-unknown` says | no | as `if-unknown` says |
///
/// A value from another board loses trust with its age. A virtual switch inherits the trust of the
/// values that drive it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Trust {
    #[default]
    Current,
    /// A virtual switch is on because of `if-unknown on`.
    Assumed,
    /// The value has not been confirmed for as long as makes a board offline.
    Overdue,
    Stale,
    Unknown,
    /// The first value has yet to arrive. Rules wait for it instead of applying `if-unknown`.
    #[serde(other)]
    Unread,
}

impl Trust {
    pub(super) fn may_switch_on(self) -> bool {
        self <= Trust::Assumed
    }

    pub(super) fn satisfies_limit(self, is_output_on: bool) -> bool {
        self == Trust::Current || (self == Trust::Overdue && is_output_on)
    }

    pub(super) fn is_known(self) -> bool {
        self < Trust::Unknown
    }

    /// The trust in a result that any one of its terms can decide alone, as a false term decides an
    /// "and". Each term comes with whether it does.
    pub(super) fn of_terms(terms: impl IntoIterator<Item = (Trust, bool)>) -> Trust {
        let mut worst = Trust::Current;
        let mut best_decisive = Trust::Unread;
        for (trust, is_decisive) in terms {
            worst = worst.max(trust);
            if is_decisive {
                best_decisive = best_decisive.min(trust);
            }
        }
        worst.min(best_decisive)
    }
}

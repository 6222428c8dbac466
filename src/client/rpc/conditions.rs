//! Conditions: structured reports of cluster health. `solder status`, the web UI and `/metrics` all
//! display them.
//!
//! Codes are stable, and `docs/operate/troubleshooting.md` has an entry for each. The texts are for
//! people and may change.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::ResponseHeader;
pub use super::condition_codes::*;

calls! {
    "/v3/maintenance/conditions" = Read MAINTENANCE.Conditions:
        ConditionsRequest => ConditionsResponse;
}

message! {
    /// Asks a member for the conditions that it knows of locally. It responds immediately, with or
    /// without a leader.
    pub struct ConditionsRequest {}

    pub struct ConditionsResponse {
        header: Option<ResponseHeader> = 1,
        conditions: Vec<Condition> = 2,
    }

    /// Something that an operator should know.
    #[derive(Serialize, Deserialize)]
    #[serde(default)]
    pub struct Condition {
        code: String = 1,
        /// `error`, `warning` or `info`.
        severity: String = 2,
        /// `cluster`, or the name of a board, device, service or task.
        subject: String = 3,
        /// The member's ID in hexadecimal, if the subject is a board.
        member: String = 4,
        details: String = 5,
        /// What to do, with commands in backticks. Empty if waiting is enough.
        fix: String = 6,
    }
}

impl ConditionsResponse {
    pub fn new(header: ResponseHeader, conditions: Vec<Condition>) -> ConditionsResponse {
        ConditionsResponse { header: Some(header), conditions }
    }
}

impl Code {
    /// Creates a condition whose subject is the cluster.
    pub fn with(self, details: impl Into<String>, fix: impl Into<String>) -> Condition {
        Condition {
            code: self.name.to_owned(),
            severity: self.severity.to_owned(),
            subject: "cluster".to_owned(),
            member: String::new(),
            details: details.into(),
            fix: fix.into(),
        }
    }
}

impl Condition {
    pub fn is(&self, code: Code) -> bool {
        self.code == code.name
    }

    fn is_any_of(&self, codes: &[Code]) -> bool {
        codes.iter().any(|&code| self.is(code))
    }

    pub fn needs_attention(&self) -> bool {
        self.severity != "info"
    }

    /// Tells whether this is why the member cannot commit writes.
    pub fn blocks_writes(&self) -> bool {
        self.is_any_of(&[NO_QUORUM, NO_LEADER, LEADER_UNREACHABLE, FORMING, CLUSTER_REPLACED])
    }

    /// Tells whether the board misses changes although it is online.
    pub fn makes_stale(&self) -> bool {
        // A full disk is only a warning while the board can use the space that it has reserved.
        if self.is(DISK_FULL) {
            return self.severity != "warning";
        }
        self.is_any_of(&[
            DISK_HUNG,
            MAP_FULL,
            BOARD_STALLED,
            CATCHING_UP,
            STORAGE_ROLLED_BACK,
            STORAGE_DAMAGED,
            DATA_CONFLICT,
        ])
    }
}

/// One line for logs and error messages.
impl fmt::Display for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.details)?;
        if !self.fix.is_empty() {
            write!(f, ". Fix: {}", self.fix)?;
        }
        Ok(())
    }
}

//! Conditions: structured reports of cluster health. `solder status`, the web UI and `/metrics` all
//! display them.
//!
//! Codes are stable, and `docs/operate/troubleshooting.md` has an entry for each. The texts are for
//! people and may change.

use std::fmt;

use serde::{Deserialize, Serialize};
use solder_common::types::{NodeId, notes};

use super::ResponseHeader;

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

/// A kind of condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Code {
    name: &'static str,
    severity: &'static str,
}

/// Declares a `Code` constant for each entry, and the list `ALL`. Entries are grouped by severity.
macro_rules! codes {
    ($($severity:ident { $($constant:ident = $name:literal,)* })*) => {
        $($(
            pub const $constant: Code = Code { name: $name, severity: stringify!($severity) };
        )*)*

        /// The name and severity of every code.
        pub const ALL: &[(&str, &str)] = &[$($(($name, stringify!($severity)),)*)*];
    };
}

codes! {
    error {
        SERVER_DOWN = "server-down",
        NO_QUORUM = "no-quorum",
        NO_LEADER = "no-leader",
        LEADER_UNREACHABLE = "leader-unreachable",
        FORMING = "forming",
        CLUSTER_REPLACED = "cluster-replaced",
        CLUSTER_SPLIT = "cluster-split",
        DISK_FULL = "disk-full",
        DISK_HUNG = "disk-hung",
        MAP_FULL = "map-full",
        STORAGE_DAMAGED = "storage-damaged",
        DATA_CONFLICT = "data-conflict",
        BOARD_STALLED = "board-stalled",
        ALARM_NOSPACE = "alarm-nospace",
        ALARM_CORRUPT = "alarm-corrupt",
        DEVICES_NOT_RUNNING = "devices-not-running",
        SERVICES_NOT_RUNNING = "services-not-running",
        SERVICES_MISSING = "services-missing",
        SERVICES_SKIPPED = "services-skipped",
        CATALOG_TOO_LARGE = "catalog-too-large",
        MQTT_NOT_RUNNING = "mqtt-not-running",
        DEVICE_FAILED = "device-failed",
        LIMIT_IGNORED = "limit-ignored",
        LIMIT_BROKEN = "limit-broken",
        SERVICE_DOWN = "service-down",
        SINGLETON_DOWN = "singleton-down",
        TASK_FAILED = "task-failed",
    }
    warning {
        BOARD_OFFLINE = "board-offline",
        BOARD_UNRESPONSIVE = "board-unresponsive",
        OLD_BOARD_ONLINE = "old-board-online",
        FORCE_NEW_CLUSTER_SET = "force-new-cluster-set",
        DISK_NEARLY_FULL = "disk-nearly-full",
        QUOTA_NEARLY_FULL = "quota-nearly-full",
        QUOTA_EXCEEDED = "quota-exceeded",
        STORAGE_REPAIRED = "storage-repaired",
        CARD_FAILING = "card-failing",
        DISK_SLOW = "disk-slow",
        CARD_WEAR = "card-wear",
        STORAGE_UNSAFE = "storage-unsafe",
        STORAGE_ROLLED_BACK = "storage-rolled-back",
        WRITES_LOST = "writes-lost",
        BACKUP_FAILED = "backup-failed",
        BACKUP_OVERDUE = "backup-overdue",
        OTHER_DATA_DIR = "other-data-dir",
        PEERS_DISCONNECTED = "peers-disconnected",
        DUPLICATE_PEER_URL = "duplicate-peer-url",
        TIMEOUTS_TOO_SHORT = "timeouts-too-short",
        WIFI_POWER_SAVING = "wifi-power-saving",
        ADDRESS_MISSING = "address-missing",
        DISCOVERY_IGNORED = "discovery-ignored",
        OTHER_CLUSTER_NEARBY = "other-cluster-nearby",
        NOT_REPLACED = "not-replaced",
        HTTP_OPEN = "http-open",
        HTTPS_NO_CERTIFICATE = "https-no-certificate",
        HTTPS_NOT_LISTENING = "https-not-listening",
        NO_PROFILE = "no-profile",
        OUTPUT_ABANDONED = "output-abandoned",
        CAPACITY_EXCEEDED = "capacity-exceeded",
        CLOCK_NOT_SET = "clock-not-set",
        AUTOMATION_BROKEN = "automation-broken",
        RULE_SUSPECT = "rule-suspect",
        LIMIT_UNKNOWN = "limit-unknown",
        OUTPUT_BLOCKED = "output-blocked",
        SWITCH_ALERT = "switch-alert",
        SWITCH_DISARMED = "switch-disarmed",
        THERMOSTAT_OVERRIDDEN = "thermostat-overridden",
        ALERT_FAILED = "alert-failed",
        CONFIG_INVALID = "config-invalid",
        CONFIG_SUSPECT = "config-suspect",
        RELOAD_FAILED = "reload-failed",
        UNDER_VOLTAGE = "under-voltage",
        SERVICES_FILE_DAMAGED = "services-file-damaged",
        LOCAL_NAME_TAKEN = "local-name-taken",
        STATUS_INCOMPLETE = "status-incomplete",
        KEY_INVALID = "key-invalid",
        OTHER = "other",
    }
    info {
        NO_FAILOVER = "no-failover",
        TIMEOUTS_BELOW_PROFILE = "timeouts-below-profile",
        LAZYTIME_OFF = "lazytime-off",
        STARTING = "starting",
        CATCHING_UP = "catching-up",
        SENDING_STORE = "sending-store",
        DEVICE_THROTTLED = "device-throttled",
        RULES_NOT_COMBINED = "rules-not-combined",
        OUTPUT_OVERRIDDEN = "output-overridden",
        OUTPUTS_KEPT = "outputs-kept",
        RESTART_NEEDED = "restart-needed",
        SERVICE_DRAINED = "service-drained",
        LOCAL_NAMES_LIMITED = "local-names-limited",
        KEY_IGNORED = "key-ignored",
    }
}

/// The start of each status note that has a specific code.
const NOTE_PREFIXES: [(&str, Code); 5] = [
    (notes::NO_LEADER, NO_LEADER),
    (notes::WAITING_FOR, FORMING),
    (notes::MISSING_VOTERS, BOARD_OFFLINE),
    (notes::SENDING, SENDING_STORE),
    ("--discovery is ignored", DISCOVERY_IGNORED),
];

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

    /// Lowers the severity of an error that has no effect yet.
    #[doc(hidden)]
    pub fn into_warning(self) -> Condition {
        Condition { severity: "warning".to_owned(), ..self }
    }

    /// Makes a board the subject of the condition.
    #[doc(hidden)]
    pub fn about_board(self, id: NodeId, name: String) -> Condition {
        Condition { subject: name, member: id.to_string(), ..self }
    }

    /// Sets the subject to a device, service or task.
    #[doc(hidden)]
    pub fn about(self, subject: String) -> Condition {
        Condition { subject, ..self }
    }

    /// Converts a status note to a condition. Early 0.2.0 and older report only such sentences.
    #[doc(hidden)]
    pub fn from_note(note: &str) -> Condition {
        for (prefix, code) in NOTE_PREFIXES {
            if note.starts_with(prefix) {
                return code.with(note, "");
            }
        }
        OTHER.with(note, "")
    }
}

/// One line for logs, error messages and the `notes` of a status.
impl fmt::Display for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.details)?;
        if !self.fix.is_empty() {
            write!(f, ". Fix: {}", self.fix)?;
        }
        Ok(())
    }
}

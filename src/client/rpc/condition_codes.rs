//! The kinds of conditions, each with its severity and its usual fix.
//!
//! `solder status` prints that fix, unless it has one with the names and numbers of the case. The
//! fixes in `docs/operate/troubleshooting.md` are generated from this table.

/// A kind of condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Code {
    pub(super) name: &'static str,
    pub(super) severity: &'static str,
    pub(crate) fix: &'static str,
}

/// Declares a `Code` constant for each entry, and the lists of them. Entries are grouped by
/// severity.
macro_rules! codes {
    ($($severity:ident { $($constant:ident = $name:literal: $fix:literal,)* })*) => {
        $($(
            pub const $constant: Code =
                Code { name: $name, severity: stringify!($severity), fix: $fix };
        )*)*

        /// The name and severity of every code.
        pub const ALL: &[(&str, &str)] = &[$($(($name, stringify!($severity)),)*)*];

        /// The name and the usual fix of every code.
        pub(crate) const FIXES: &[(&str, &str)] = &[$($(($name, $fix),)*)*];
    };
}

codes! {
    error {
        SERVER_DOWN = "server-down":
            "on a board, run `sudo systemctl start solder`, and look for the cause with `sudo \
             journalctl -u solder`. On another machine, run `solder login`",
        NO_QUORUM = "no-quorum":
            "start the other boards, or repair the network",
        NO_LEADER = "no-leader":
            "wait a few seconds. If it persists, check the boards' disks and logs, and the \
             network between them",
        LEADER_UNREACHABLE = "leader-unreachable":
            "start the unreachable boards, or repair the network to them. If that does not help, \
             check the reachable boards",
        FORMING = "forming":
            "start the missing boards with the same discovery URL. To continue without them, run \
             `solder cluster set --size N`",
        CLUSTER_REPLACED = "cluster-replaced":
            "run `solder invite` on the new cluster, and `sudo solder join --fresh` on this board",
        CLUSTER_SPLIT = "cluster-split":
            "choose whose data to keep, and let the boards of the other side join again. `solder \
             status` on an old board prints the steps",
        DISK_FULL = "disk-full":
            "free some space on that board. It then catches up automatically",
        DISK_HUNG = "disk-hung":
            "check `dmesg` on that board. If the disk does not recover, switch the board off and \
             on, and replace its SD card",
        MAP_FULL = "map-full":
            "delete keys and run `solder compaction REVISION`, or restart the board with a larger \
             --quota-backend-bytes and --db-map-bytes",
        STORAGE_DAMAGED = "storage-damaged":
            "keep the other boards running, so that the board can repair itself. Check its disk \
             with `dmesg`",
        DATA_CONFLICT = "data-conflict":
            "start any offline boards, because a third copy can settle the conflict. Otherwise \
             choose the board to keep",
        BOARD_STALLED = "board-stalled":
            "check its disk, the MTU of its network, and its log: `journalctl -u solder`",
        ALARM_NOSPACE = "alarm-nospace":
            "free some space if a disk is full. Otherwise delete keys and run `solder compaction \
             REVISION`, or raise --quota-backend-bytes",
        ALARM_CORRUPT = "alarm-corrupt":
            "compare the members with `solder endpoint hashkv --cluster`, and decide whose data \
             to keep. Remove the other members, and let them join again. Then run `solder alarm \
             disarm`",
        DEVICES_NOT_RUNNING = "devices-not-running":
            "Solder keeps retrying. Check this board's other conditions",
        SERVICES_NOT_RUNNING = "services-not-running":
            "make the cluster accept writes again. Solder keeps retrying",
        SERVICES_MISSING = "services-missing":
            "add the services again with `solder service add`",
        SERVICES_SKIPPED = "services-skipped":
            "remove services or their tags and checks, or raise `catalog-bytes-max` and restart \
             Solder",
        CATALOG_TOO_LARGE = "catalog-too-large":
            "remove services or keys under services/, or raise that limit and restart Solder",
        MQTT_NOT_RUNNING = "mqtt-not-running":
            "check that the broker is running and that this board's `mqtt` setting is correct",
        DEVICE_FAILED = "device-failed":
            "check its wiring or its program, and its entry in the board's config file",
        LIMIT_BROKEN = "limit-broken":
            "restore what the limit needs, or remove only that condition with `solder gpio limit \
             OUTPUT --remove --while CONDITION`",
        SERVICE_DOWN = "service-down":
            "start or repair the program, or bring its board online. `solder status` shows why \
             its check fails",
        SINGLETON_DOWN = "singleton-down":
            "check `journalctl -t solder-singleton` on its boards",
        TASK_FAILED = "task-failed":
            "check the log of the command on the machine that runs it",
    }
    warning {
        BOARD_OFFLINE = "board-offline":
            "check its power, its network and its solder service",
        BOARD_UNRESPONSIVE = "board-unresponsive":
            "check whether its process is stopped or its disk is stuck. On a slow network, raise \
             --election-timeout with `solder cluster set`",
        OLD_BOARD_ONLINE = "old-board-online":
            "run `solder invite` on this cluster, and `sudo solder join --fresh` on each old \
             board",
        FORCE_NEW_CLUSTER_SET = "force-new-cluster-set":
            "remove the setting, then run `sudo systemctl restart solder`",
        DISK_NEARLY_FULL = "disk-nearly-full":
            "free some space on that board",
        QUOTA_NEARLY_FULL = "quota-nearly-full":
            "delete keys and run `solder compaction REVISION`, or restart the board with a larger \
             --quota-backend-bytes",
        QUOTA_EXCEEDED = "quota-exceeded":
            "delete keys and run `solder compaction REVISION`, or restart the board with a larger \
             --quota-backend-bytes",
        STORAGE_REPAIRED = "storage-repaired":
            "if this happens again, replace this board's SD card, and check its power supply",
        CARD_FAILING = "card-failing":
            "replace this board's SD card, and check its power supply",
        DISK_SLOW = "disk-slow":
            "stop other programs that write to the disk, or replace the SD card",
        CARD_WEAR = "card-wear":
            "write values only when they change, and batch changes in one transaction. The writes \
             of other programs count too, such as logs. Or move the data to a more durable disk \
             (--data-dir). If the card's rated endurance is higher than --card-endurance, correct \
             that setting",
        STORAGE_UNSAFE = "storage-unsafe":
            "use --data-dir to store the data on a local SD card or disk, with a file system such \
             as ext4",
        STORAGE_ROLLED_BACK = "storage-rolled-back":
            "start each voter that it waits for, or remove that voter with `solder member remove \
             NAME`",
        WRITES_LOST = "writes-lost":
            "start any other boards, which may have those writes. Otherwise repeat your last \
             changes, and replace the SD card",
        BACKUP_FAILED = "backup-failed":
            "on that board, find the cause with `sudo journalctl -u solder-backup`, then run \
             `sudo systemctl start solder-backup`",
        BACKUP_OVERDUE = "backup-overdue":
            "on that board, run `sudo systemctl start solder-backup.timer solder-backup`",
        MIRROR_SILENT = "mirror-silent":
            "check the mirror's service and its link. If the mirror is retired, delete its key \
             under `solder/mirror/`",
        OTHER_DATA_DIR = "other-data-dir":
            "to use the other data, start Solder with --data-dir and that directory. Otherwise \
             move that directory away",
        PEERS_DISCONNECTED = "peers-disconnected":
            "let these boards connect (firewalls, guest Wi-Fi and NAT often prevent it), or lower \
             the number of voters with `solder cluster set --voters N`",
        DUPLICATE_PEER_URL = "duplicate-peer-url":
            "give each member an address that the other members can reach. Run `solder member \
             update NAME --peer-urls=URL`, or set --initial-advertise-peer-urls at the first \
             start",
        TIMEOUTS_TOO_SHORT = "timeouts-too-short":
            "raise both timeouts with `solder cluster set --heartbeat-interval TIME \
             --election-timeout TIME`",
        WIFI_POWER_SAVING = "wifi-power-saving":
            "run `sudo iw dev wlan0 set power_save off`. To keep it off, run `sudo nmcli \
             connection modify NAME wifi.powersave 2`",
        ADDRESS_MISSING = "address-missing":
            "check `ip address`. Solder starts serving as soon as the board has the address",
        DISCOVERY_IGNORED = "discovery-ignored":
            "to keep this data, remove the `discovery` setting. To discard it and join, run `sudo \
             solder join --fresh`. To let other boards join this board, run `solder invite` here",
        OTHER_CLUSTER_NEARBY = "other-cluster-nearby":
            "to join that cluster, run `solder invite` on a member, and start this board with \
             --discovery and the printed mdns:///join/... URL. This board then discards its own \
             store, provided that no client has written to it",
        NOT_REPLACED = "not-replaced":
            "check the name with `solder member list`. To replace a running member, stop it, run \
             `solder member remove NAME`, and start this board with that name",
        HTTP_OPEN = "http-open":
            "remove that address from --listen-client-urls, and create an access token for each \
             machine with `solder access new NAME`",
        HTTPS_NO_CERTIFICATE = "https-no-certificate":
            "check that a voter is online, and that this board's disk is not full",
        HTTPS_NOT_LISTENING = "https-not-listening":
            "free the port. Solder retries every few seconds",
        NO_PROFILE = "no-profile":
            "add `board = \"auto\"` at the top of /etc/solder/solder.toml, run `sudo solder \
             check-config`, and restart Solder. If the database is large, first shrink it with \
             `solder compaction` and `solder defrag`, or set `quota-backend-bytes`. To keep the \
             defaults, set `board = \"none\"`",
        OUTPUT_ABANDONED = "output-abandoned":
            "switch the output off by hand, then delete the files that the status names and \
             restart Solder",
        CAPACITY_EXCEEDED = "capacity-exceeded":
            "remove some devices or rules, or raise `device-capacity` or `rule-capacity` if the \
             board has memory to spare",
        CLOCK_NOT_SET = "clock-not-set":
            "set up NTP (see `timedatectl`) or add an RTC. If you set the clock yourself, add \
             `trust-clock = true` to the board's config file",
        AUTOMATION_BROKEN = "automation-broken":
            "add the missing device again, or correct or remove the automation. See `solder gpio \
             automations`",
        RULE_SUSPECT = "rule-suspect":
            "write the rule or limit again as the status suggests. For an MQTT sender, run `sudo \
             solder gpio edit NAME --availability TOPIC`, or set `max-age`",
        LIMIT_UNKNOWN = "limit-unknown":
            "check the device or the clock that the condition needs. See `solder gpio why OUTPUT`",
        OUTPUT_BLOCKED = "output-blocked":
            "if it is safe to switch on, run `solder gpio set OUTPUT auto`. To let it resume \
             automatically, set `restore = \"rules\"`, or `rest` with `longest-on`",
        SWITCH_ALERT = "switch-alert":
            "see the cause with `solder gpio why SWITCH`. To acknowledge the alarm, run `solder \
             gpio set SWITCH off`",
        SWITCH_DISARMED = "switch-disarmed":
            "to arm it again, run `solder gpio set SWITCH auto`",
        THERMOSTAT_OVERRIDDEN = "thermostat-overridden":
            "to follow the rules now, run `solder gpio set OUTPUT auto`",
        ALERT_FAILED = "alert-failed":
            "install the program, or correct `on-alert` in the board's config file",
        CONFIG_INVALID = "config-invalid":
            "correct the file, then run `sudo solder reload`",
        CONFIG_SUSPECT = "config-suspect":
            "correct the setting, then run `sudo solder reload`",
        RELOAD_FAILED = "reload-failed":
            "correct the problem, then run `sudo solder reload`",
        UNDER_VOLTAGE = "under-voltage":
            "use a stronger power supply or a shorter cable, and power relays and motors \
             separately",
        SERVICES_FILE_DAMAGED = "services-file-damaged":
            "add it again with `solder service add`, or remove it with `solder service rm`",
        LOCAL_NAME_TAKEN = "local-name-taken":
            "rename the service or the other machine",
        STATUS_INCOMPLETE = "status-incomplete":
            "try again, or run `solder status` on another board",
        KEY_INVALID = "key-invalid":
            "write a valid value to the key. If there are too many keys, delete some with `solder \
             del KEY`",
    }
    info {
        NO_FAILOVER = "no-failover":
            "add a third board with `solder invite`. Any always-on machine can be the third voter",
        TIMEOUTS_BELOW_PROFILE = "timeouts-below-profile":
            "set the recommended values with `solder cluster set --heartbeat-interval TIME \
             --election-timeout TIME`",
        LAZYTIME_OFF = "lazytime-off":
            "add `lazytime` to the card's options in /etc/fstab, then run `sudo mount -o \
             remount,lazytime /`",
        STARTING = "starting":
            "wait until it has started. `journalctl -u solder` shows its progress",
        CATCHING_UP = "catching-up":
            "keep it running until the copy is complete, and use another board meanwhile",
        SENDING_STORE = "sending-store":
            "keep both boards running until the copy is complete",
        DEVICE_THROTTLED = "device-throttled":
            "check for a loose wire or a rule without `until`, or set `debounce` on the input",
        RULES_NOT_COMBINED = "rules-not-combined":
            "remove the output's automations (see `solder gpio automations`), and add rules with \
             `solder gpio rule OUTPUT NAME --while CONDITION`",
        OUTPUT_OVERRIDDEN = "output-overridden":
            "to follow the rules now, run `solder gpio set OUTPUT auto`",
        OUTPUTS_KEPT = "outputs-kept":
            "check these outputs and their rules with `solder gpio why`, and switch on those that \
             should run",
        RESTART_NEEDED = "restart-needed":
            "run `sudo systemctl restart solder`",
        SERVICE_DRAINED = "service-drained":
            "after the maintenance, run `solder service undrain NAME`",
        LOCAL_NAMES_LIMITED = "local-names-limited":
            "use NAME.solder.internal to find them",
        KEY_IGNORED = "key-ignored":
            "unless another program needs it, run `solder del KEY`",
    }
}

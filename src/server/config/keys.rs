//! The table of all known keys, and how each is handled.
//!
//! A key is a flag (`--data-dir`), an environment variable (`SOLDER_DATA_DIR`) and a key of the
//! configuration file (`data-dir`). Defaults are etcd's unless a comment says why not.

use Handling::Ignored;

/// One setting.
#[derive(Debug)]
pub struct Key {
    pub name: &'static str,
    /// Its name in other versions of etcd.
    pub alias: Option<&'static str>,
    /// `--key` alone means `--key=true`.
    pub switch: bool,
    pub handling: Handling,
}

/// How Solder handles a key.
#[derive(Debug)]
pub enum Handling {
    /// Solder uses it.
    Supported(KeySpec),
    /// An etcd setting that Solder does not need. It is ignored, with a warning that gives this
    /// reason.
    Ignored(&'static str),
    /// Rejected with the reason `because`, unless the value is one of the harmless values in
    /// `unless`.
    Rejected { unless: &'static [&'static str], because: &'static str },
}

/// The default value and help text of a key that Solder uses.
#[derive(Debug)]
pub struct KeySpec {
    pub default: &'static str,
    pub group: &'static str,
    /// The placeholder for the value in `--help`.
    pub value_name: &'static str,
    pub help: &'static str,
    /// May a board profile set it?
    pub in_profiles: bool,
}

const NO_TLS: &str =
    "Solder does not support this TLS setting. Remove it only if you do not rely on it";
const NO_TUNING: &str = "Solder does not use bbolt";
const NO_GRPC: &str = "Solder's gRPC server has no such setting";
const NO_V2: &str = "Solder has no v2 store";
const NO_PROXY: &str = "Solder has no v2 proxy";
const NOT_FILES: &str = "Solder logs to standard error, one line per event";

const fn key(name: &'static str, handling: Handling) -> Key {
    Key { name, alias: None, switch: false, handling }
}

const fn rejected(unless: &'static [&'static str], because: &'static str) -> Handling {
    Handling::Rejected { unless, because }
}

impl Key {
    const fn switch(mut self) -> Key {
        self.switch = true;
        self
    }

    const fn alias(mut self, alias: &'static str) -> Key {
        self.alias = Some(alias);
        self
    }

    const fn in_profiles(mut self) -> Key {
        if let Handling::Supported(spec) = &mut self.handling {
            spec.in_profiles = true;
        }
        self
    }

    /// The environment variable of a name.
    pub fn env_name(name: &str) -> String {
        format!("SOLDER_{}", name.to_ascii_uppercase().replace('-', "_"))
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &'static str> {
        [Some(self.name), self.alias].into_iter().flatten()
    }

    pub(super) fn spec(&self) -> Option<&KeySpec> {
        match &self.handling {
            Handling::Supported(spec) => Some(spec),
            _ => None,
        }
    }

    pub fn find(name: &str) -> Option<&'static Key> {
        KEYS.iter().find(|key| key.names().any(|known| known.eq_ignore_ascii_case(name)))
    }
}

/// Builds the table of settings.
///
/// The settings that Solder uses come first, in blocks that each have a `cfg` attribute. A row has
/// the group, name, value placeholder, default, optional modifiers and help text.
///
/// The last block has the ignored and rejected settings. A row has a `Handling` and the names that
/// it applies to. The word `switch` marks a boolean flag.
macro_rules! table {
    (
        $(#[$when:meta] { $($group:ident $name:literal $value:literal = $default:literal $(, $($also:ident($($of:literal)?))+)?: $help:literal;)* })*
        { $($handling:expr => $($($switch:ident)? $other:literal)+;)* }
    ) => {
        &[
            $($(
                #[$when]
                key($name, Handling::Supported(KeySpec { default: $default, group: stringify!($group), value_name: $value, help: $help, in_profiles: false }))
                    $($(.$also($($of)?))+)?,
            )*)*
            $($(key($other, $handling)$(.$switch())?,)+)*
        ]
    };
}

/// All settings, in display order. `docs/reference/settings.md` is generated from this table.
pub const KEYS: &[Key] = table! {
    #[cfg(true)] {
        Member "config-file" "FILE" = "": "TOML config file whose keys are the flag names. Flags and environment variables override it";
        Member "name" "NAME" = "": "Name of this member; default: the host name";
        Member "data-dir" "DIR" = "":
            "Data directory; default: $STATE_DIRECTORY (set by systemd and the container image), else NAME.solder or default.solder";
        Member "listen-client-urls" "URLS" = "http://127.0.0.1:2379": "URLs to listen on for clients";
        Member "advertise-client-urls" "URLS" = "": "Client URLs to publish to the cluster; default: the URLs in --listen-client-urls";
        Clients "cert-file" "FILE" = "":
            "Certificate for HTTPS client URLs, followed by its CA certificate; default: boards that joined by URL generate one";
        Clients "key-file" "FILE" = "": "Private key for --cert-file";
        Clients "trusted-ca-file" "FILE" = "": "CA certificate. Clients with a certificate signed by this CA need no access token";
        Clients "client-cert-auth" "BOOL" = "false", switch():
            "Require every HTTPS client to have a certificate signed by --trusted-ca-file";
        Clients "tls-min-version" "VERSION" = "TLS1.2": "Minimum TLS version for clients: TLS1.2 or TLS1.3. Peers always use TLS 1.3";
        Member "listen-metrics-urls" "URLS" = "": "Additional URLs that serve only /metrics and /health";
        Cluster "listen-peer-urls" "URLS" = "http://127.0.0.1:2380": "URLs to listen on for peers";
        Cluster "initial-advertise-peer-urls" "URLS" = "http://localhost:2380": "Peer URLs to publish to the other members";
        Cluster "initial-cluster" "NAME=URL,..." = "": "Members of the cluster to create or join";
        Cluster "initial-cluster-state" "STATE" = "new": "'new', or 'existing' to join a cluster to which this member was added";
        Cluster "initial-cluster-token" "TOKEN" = "etcd-cluster":
            "Token that distinguishes this cluster from other clusters with the same initial members";
        Cluster "discovery" "URL" = "":
            "URL from 'solder invite' or 'solder discovery new'. A board without data uses it to join a cluster. A board with data uses \
             it only to find the other members";
        Cluster "replace" "NAME" = "":
            "Name of a lost member to replace when joining with --discovery. This board inherits its name, and its devices' commands and \
             wires. Ignored if this board has data";
        Cluster "force-new-cluster" "BOOL" = "false", switch():
            "Create a one-member cluster from this member's data. Use this only if the quorum is permanently lost";
        Cluster "peer-cert-file" "FILE" = "": "Certificate for HTTPS peer URLs";
        Cluster "peer-key-file" "FILE" = "": "Private key for --peer-cert-file";
        Cluster "peer-trusted-ca-file" "FILE" = "": "Certificate of the CA that signed the members' certificates";
        Cluster "peer-client-cert-auth" "BOOL" = "false", switch():
            "Require certificates from peers. This is always on with HTTPS peer URLs";
        Cluster "heartbeat-interval" "MS" = "100", in_profiles(): "Milliseconds between heartbeats";
        Cluster "election-timeout" "MS" = "1000", in_profiles(): "Milliseconds without a heartbeat before an election starts";
        Cluster "strict-reconfig-check" "BOOL" = "true", switch(): "Reject membership changes that would lose the quorum";
        Cluster "max-learners" "N" = "1", alias("experimental-max-learners"):
            "Maximum number of learners (members that hold the data but do not vote). If boards join by URL, \
             the default is 100";
        Cluster "voters" "N" = "0":
            "Maximum number of voters in a new cluster. Solder selects an odd number of voters \
             automatically. With 0, you select the voters yourself, unless boards join by URL: Solder then \
             selects up to 5";
        Cluster "replace-after" "DURATION" = "10m":
            "Time after which a learner replaces an unreachable voter, if voters are selected automatically";
        Store "quota-backend-bytes" "BYTES" = "0", in_profiles():
            "Database size above which writes are rejected. 0 means 2 GiB or half of --db-map-bytes, \
             whichever is smaller. A negative value disables the quota";
        Store "auto-compaction-mode" "MODE" = "periodic", in_profiles():
            "'periodic' keeps history for a period of time, and 'revision' keeps a number of revisions";
        Store "auto-compaction-retention" "N" = "0", in_profiles():
            "History to keep: a duration such as '1h', a number of hours, or a number of revisions. 0 keeps everything";
        Clients "auth-token" "TOKEN" = "simple":
            "Type of login token: 'simple', or 'jwt,pub-key=FILE,priv-key=FILE,sign-method=ES256,ttl=5m'";
        Clients "auth-token-ttl" "SECONDS" = "300": "Time after which an unused simple token expires";
        Clients "bcrypt-cost" "COST" = "10", in_profiles(): "Cost of hashing a password. Each step doubles the time";
        Clients "max-request-bytes" "BYTES" = "1572864", in_profiles(): "Maximum size of a request";
        Clients "max-txn-ops" "N" = "128", in_profiles(): "Maximum number of operations in a transaction";
        // etcd defaults to '*', which would let any web page write to a board on its visitor's
        // network.
        Clients "cors" "ORIGINS" = "": "Other web origins that may send requests to this member. '*' allows all";
        // etcd defaults to '*', which would let DNS rebinding reach a member that trusts requests
        // from 127.0.0.1.
        Clients "host-whitelist" "HOSTS" = "":
            "Host names that clients may use in addition to this board's own. '*' allows all. If this is \
             set, Solder checks the Host header of all clients, not only of browsers and loopback clients";
        Clients "watch-progress-notify-interval" "DURATION" = "10m", alias("experimental-watch-progress-notify-interval") in_profiles():
            "Interval of progress notifications for idle watches that request them";
        Clients "warning-unary-request-duration" "DURATION" = "300ms", alias("experimental-warning-unary-request-duration") in_profiles():
            "Log a warning for requests that take longer than this";
        Clients "discovery-public" "BOOL" = "false", switch(): "Allow clients on other machines to create discovery URLs (/new)";
        Log "log-level" "LEVEL" = "info", in_profiles(): "debug, info, warn, error, panic or fatal";
        // etcd defaults to json. Solder's log is meant for people to read.
        Log "log-format" "FORMAT" = "console", in_profiles(): "'console' for readable lines, or 'json' for one JSON object per line";
        Board "board" "BOARD" = "none": "Board profile that provides defaults: a profile name, 'auto', 'none', or the path of a file";
        Board "pending-bytes-max" "BYTES" = "8388608", in_profiles():
            "Memory for changes that are not yet flushed to the database. Writes are throttled above three quarters of this limit";
        Board "flush-interval" "DURATION" = "5m", in_profiles():
            "Maximum time before a change is flushed to the database. The change is already durable in the WAL";
        Board "flush-pages-max" "PAGES" = "192", in_profiles():
            "Maximum number of database pages that a flush writes at a time. On a slow SD card, a put waits for these pages";
        Board "wal-segment-bytes" "BYTES" = "4194304", in_profiles(): "Size of each WAL file";
        Board "db-map-bytes" "BYTES" = "17179869184", in_profiles():
            "Maximum address space for the database. 32-bit systems allow at most 1 GiB";
        Board "max-connections" "N" = "16384", in_profiles(): "Maximum number of client connections";
        Board "card-endurance" "BYTES" = "0":
            "Total writes that the SD card is rated for, such as 30TB. 'solder endpoint status' then estimates its lifetime. 0 means \
             unknown";
        Services "dns" "ADDRESSES" = "":
            "Addresses that serve DNS for names such as web.solder.internal, or 'off'; default: 127.0.0.1:8600 on boards that joined by \
             URL, have a profile, or have services in the config file";
        Services "no-mdns" "BOOL" = "false", switch(): "Do not publish healthy services as names like web.local, or this board while an invitation is open";
        Services "on-alert" "PROGRAM" = "":
            "Run this program when a problem from `solder status` has lasted a minute, and again when it is resolved";
    }
    #[cfg(feature = "gpio")] {
        Devices "gpio" "CHIPS" = "":
            "'auto' publishes this board's GPIO lines and serves the devices in the config file. 'simulated' \
             uses lines in memory, and simulated:GPIO22=GPIO27 also connects those two lines like a cable. \
             'off' disables devices; default: auto if devices are configured";
        Devices "gpio-all" "BOOL" = "false", switch():
            "Allow any board to drive this board's unconfigured lines by name, such as kitchen/GPIO17";
        Devices "location" "DEGREES" = "": "Latitude and longitude of this board, such as 52.52,13.40, for sunrise and sunset in schedules";
        Devices "trust-clock" "BOOL" = "false", switch(): "Run schedules even if neither NTP nor a real-time clock confirms the time";
        Devices "device-report-bytes" "BYTES" = "20971520":
            "Daily budget for the WAL writes of this board's devices. Above it, changes are published less often";
        Devices "command-socket" "PATH" = "":
            "Socket of the systemd unit that runs device programs. The package sets this; default: the server runs them itself";
        Devices "pigpio" "ADDRESSES" = "":
            "Addresses that serve the pigpiod protocol to programs such as gpiozero, for example \
             127.0.0.1:8888. To serve another board's lines, append its name, as in 127.0.0.1:8889=kitchen";
        Devices "pigpio-allow" "ADDRESSES" = "": "IP addresses of other machines that may use --pigpio";
        Devices "pigpio-first-write" "WORD" = "obey":
            "'obey' applies every write. 'keep' ignores a connection's first write to a line if that write \
             would switch the line off. Use 'keep' for programs that write zeros at startup";
        Devices "mqtt" "URL" = "":
            "MQTT broker that receives the devices of all boards, for Home Assistant: mqtt://USER:PASSWORD@HOST, or mqtts:// for TLS";
        Devices "mqtt-ca" "FILE" = "": "CA certificate for mqtts://, or the broker's own certificate; default: the system's trusted CAs";
    }
    {
        // Not implemented yet, or contrary to Solder's guarantees.
        rejected(&["false"], "Solder always syncs a write to disk before acknowledging it. Remove this setting") => switch "unsafe-no-fsync";
        rejected(&[""], "the WAL is always in the data directory. To use another disk, mount or link it at wal/ in that directory") => "wal-dir";
        rejected(&[""], "every client URL serves HTTP. List the addresses in --listen-client-urls instead") => "listen-client-http-urls";
        rejected(&[""], "Solder finds members with --discovery or --initial-cluster. Remove this setting") =>
            "discovery-srv" "discovery-srv-name" "discovery-token" "discovery-endpoints" "discovery-proxy";
        rejected(&[""], NO_TLS) => "client-cert-file" "client-key-file" "client-crl-file" "client-cert-allowed-hostname";
        rejected(&["false"], NO_TLS) => switch "auto-tls";
        rejected(&[""], NO_TLS) =>
            "peer-client-cert-file" "peer-client-key-file" "peer-cert-allowed-cn" "peer-cert-allowed-hostname";
        rejected(&["false"], NO_TLS) => switch "peer-auto-tls";
        rejected(&[""], NO_TLS) => "peer-crl-file" "cipher-suites";
        rejected(&[""], NO_TLS) => "tls-max-version";
        rejected(&["", "off"], NO_PROXY) => "proxy";
        rejected(&["false"], NO_V2) => switch "enable-v2";
        rejected(&[""], NO_V2) => "experimental-enable-v2v3";
        rejected(&["false"], "Solder lets the kernel manage the page cache. Remove this setting") =>
            switch "experimental-memory-mlock" switch "memory-mlock";
        // Settings of etcd that Solder does not need.
        Ignored("Solder flushes the WAL directly to the database, without snapshot files") => "snapshot-count";
        Ignored("Solder limits the in-memory Raft log by size in bytes") => "experimental-snapshot-catchup-entries" "snapshot-catchup-entries";
        Ignored("Solder keeps no snapshot files") => "max-snapshots";
        Ignored("Solder reuses its WAL files") => "max-wals";
        Ignored(NO_TUNING) => "backend-bbolt-freelist-type" "experimental-backend-bbolt-freelist-type";
        Ignored("use --flush-interval instead") => "backend-batch-interval";
        Ignored("use --flush-pages-max instead") => "backend-batch-limit";
        Ignored("a single board never waits for an election") => switch "initial-election-tick-advance";
        Ignored("pre-vote is always on") => switch "pre-vote";
        Ignored(NO_GRPC) => "max-concurrent-streams";
        Ignored("the HTTP/JSON API is always on") => switch "enable-grpc-gateway";
        Ignored(NO_GRPC) => "grpc-keepalive-min-time" "grpc-keepalive-interval" "grpc-keepalive-timeout";
        Ignored("Solder never shares a port with another server") => switch "socket-reuse-port";
        Ignored("address reuse is always on") => switch "socket-reuse-address";
        Ignored("Solder detects broken connections within 5 s") => "raft-read-timeout" "raft-write-timeout";
        Ignored("Solder has no v2 proxy. A board joins the cluster even if it is full") => "discovery-fallback";
        Ignored("--discovery needs no other settings") =>
            "discovery-dial-timeout" "discovery-request-timeout" "discovery-keepalive-time" "discovery-keepalive-timeout"
            switch "discovery-insecure-transport";
        Ignored(NO_V2) => "v2-deprecation";
        Ignored("Solder sets the validity of its certificates") => "self-signed-cert-validity";
        Ignored("Solder is not a Go program, so it has no pprof") => switch "enable-pprof";
        Ignored("metrics have only one level of detail") => "metrics";
        Ignored(NOT_FILES) => "logger" "log-outputs";
        Ignored("use --log-level instead") => "log-package-levels" switch "debug";
        Ignored(NOT_FILES) => switch "enable-log-rotation" "log-rotation-config-json";
        Ignored(NO_PROXY) =>
            "proxy-failure-wait" "proxy-refresh-interval" "proxy-dial-timeout" "proxy-write-timeout" "proxy-read-timeout";
        Ignored("Solder does not support tracing") =>
            switch "experimental-enable-distributed-tracing" "experimental-distributed-tracing-address"
            "experimental-distributed-tracing-service-name" "experimental-distributed-tracing-instance-id"
            "experimental-distributed-tracing-sampling-rate" switch "enable-distributed-tracing" "distributed-tracing-address"
            "distributed-tracing-service-name" "distributed-tracing-instance-id" "distributed-tracing-sampling-rate";
        Ignored("Solder always checks the WAL and the records for corruption") => switch "experimental-initial-corrupt-check";
        Ignored("Solder compares hashes at every compaction") =>
            "experimental-corrupt-check-time" "corrupt-check-time" switch "experimental-compact-hash-check-enabled"
            "experimental-compact-hash-check-time" "compact-hash-check-time";
        Ignored("long leases are always checkpointed") =>
            switch "experimental-enable-lease-checkpoint" switch "experimental-enable-lease-checkpoint-persist";
        Ignored("use --flush-pages-max instead") => "experimental-compaction-batch-limit" "compaction-batch-limit";
        Ignored("compaction runs as part of the regular flushes") => "experimental-compaction-sleep-interval" "compaction-sleep-interval";
        Ignored("Solder does not check host names in client certificates") =>
            switch "experimental-peer-skip-client-san-verification" switch "peer-skip-client-san-verification";
        Ignored("Solder does not support etcd's downgrade procedure") => "experimental-downgrade-check-time" "downgrade-check-time";
        Ignored("use --warning-unary-request-duration instead") => "experimental-warning-apply-duration" "warning-apply-duration";
        Ignored(NO_TUNING) => switch "experimental-txn-mode-write-with-shared-buffer";
        Ignored("use `solder defrag` instead") =>
            "experimental-bootstrap-defrag-threshold-megabytes" "bootstrap-defrag-threshold-megabytes";
        Ignored(NO_GRPC) => switch "experimental-stop-grpc-service-on-defrag";
        Ignored("Solder has no feature gates") => "feature-gates";
    }
};

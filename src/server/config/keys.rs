//! The table of all known keys, and how each is handled.
//!
//! A key is a flag (`--data-dir`), an environment variable (`SOLDER_DATA_DIR`) and a key of the configuration file
//! (`data-dir`). Defaults are etcd's unless a comment says why not.

use Handling::Ignored;

/// One setting.
#[derive(Debug)]
pub(super) struct Key {
    pub(super) name: &'static str,
    /// Its name in other versions of etcd.
    pub(super) alias: Option<&'static str>,
    /// `--key` alone means `--key=true`.
    pub(super) switch: bool,
    pub(super) handling: Handling,
}

/// How Solder handles a key.
#[derive(Debug)]
pub(super) enum Handling {
    /// Solder uses it.
    Supported(KeySpec),
    /// An etcd setting that Solder does not need. It is ignored, with a warning that gives this reason.
    Ignored(&'static str),
    /// Rejected with the reason `because`, unless the value is one of the harmless values in `unless`.
    Rejected { unless: &'static [&'static str], because: &'static str },
}

/// The default value and help text of a key that Solder uses.
#[derive(Debug)]
pub(super) struct KeySpec {
    pub(super) default: &'static str,
    pub(super) group: &'static str,
    /// The placeholder for the value in `--help`.
    pub(super) value_name: &'static str,
    pub(super) help: &'static str,
    /// May a board profile set it?
    pub(super) in_profiles: bool,
}

const NO_TLS: &str = "Solder does not support this TLS setting. Remove it only if you do not rely on it";
const NO_TUNING: &str = "Solder's store is not bbolt";
const NO_GRPC: &str = "Solder's gRPC server has no such setting";
const NO_V2: &str = "there is no v2 store";
const NO_PROXY: &str = "there is no v2 proxy";
const NOT_FILES: &str = "the log goes to standard error, one line an event";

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
    pub(super) fn env_name(name: &str) -> String {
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

    pub(super) fn find(name: &str) -> Option<&'static Key> {
        KEYS.iter().find(|key| key.names().any(|known| known.eq_ignore_ascii_case(name)))
    }
}

/// Builds the table of settings.
///
/// The settings that Solder uses come first, in blocks that each have a `cfg` attribute. A row has the group, name,
/// value placeholder, default, optional modifiers and help text.
///
/// The last block has the ignored and rejected settings. A row has a `Handling` and the names that it applies to. The
/// word `switch` marks a boolean flag.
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

/// All settings, in display order.
pub(super) const KEYS: &[Key] = table! {
    #[cfg(true)] {
        Member "config-file" "FILE" = "": "Settings in TOML, under the names of the flags; flags and environment variables go before it";
        Member "name" "NAME" = "": "Human-readable name of this member; default: the host's name";
        Member "data-dir" "DIR" = "":
            "Data directory; default: $STATE_DIRECTORY (set by systemd and the container image), else NAME.solder or default.solder";
        Member "listen-client-urls" "URLS" = "http://127.0.0.1:2379": "Addresses on which clients are served";
        Member "advertise-client-urls" "URLS" = "": "Client URLs to publish to the cluster; default: those of --listen-client-urls";
        Clients "cert-file" "FILE" = "":
            "Certificate for https client URLs, with that of its CA behind it; default: boards that joined by a URL make their own";
        Clients "key-file" "FILE" = "": "The certificate's key";
        Clients "trusted-ca-file" "FILE" = "": "Certificate of a CA. Clients with a certificate that it has signed need no access token";
        Clients "client-cert-auth" "BOOL" = "false", switch(): "Require a certificate of --trusted-ca-file from every HTTPS client";
        Clients "tls-min-version" "VERSION" = "TLS1.2": "Oldest TLS version for clients: TLS1.2 or TLS1.3. Peers always use TLS 1.3";
        Member "listen-metrics-urls" "URLS" = "": "More addresses for /metrics and /health alone";
        Cluster "listen-peer-urls" "URLS" = "http://127.0.0.1:2380": "Addresses on which peers are served";
        Cluster "initial-advertise-peer-urls" "URLS" = "http://localhost:2380": "Peer URLs to publish to the other members";
        Cluster "initial-cluster" "NAME=URL,..." = "": "Members of the new cluster, or of the one to join";
        Cluster "initial-cluster-state" "STATE" = "new": "'new', or 'existing' to join a cluster to which this member was added";
        Cluster "initial-cluster-token" "TOKEN" = "etcd-cluster":
            "Name that keeps this cluster apart from others founded with the same members";
        Cluster "discovery" "URL" = "":
            "URL by which a board without data joins a cluster, as printed by 'solder invite' or 'solder discovery new'; a board with data \
             uses it only to find the other members";
        Cluster "replace" "NAME" = "":
            "Member that is gone for good: a board without data that joins by --discovery takes its place, with its name and its devices' \
             commands and wires; a board with data ignores it";
        Cluster "force-new-cluster" "BOOL" = "false", switch():
            "Make a new cluster of this member alone, with its data: for when the majority is lost for good";
        Cluster "peer-cert-file" "FILE" = "": "This member's certificate, for https peer URLs";
        Cluster "peer-key-file" "FILE" = "": "The certificate's key";
        Cluster "peer-trusted-ca-file" "FILE" = "": "Certificate of the CA that signed the members' certificates";
        Cluster "peer-client-cert-auth" "BOOL" = "false", switch(): "Peers must show certificates; with https peer URLs they always must";
        Cluster "heartbeat-interval" "MS" = "100", in_profiles(): "Milliseconds between heartbeats";
        Cluster "election-timeout" "MS" = "1000", in_profiles(): "Milliseconds without a heartbeat after which there is an election";
        Cluster "strict-reconfig-check" "BOOL" = "true", switch(): "Refuse membership changes that would lose the quorum";
        Cluster "max-learners" "N" = "1", alias("experimental-max-learners"):
            "Most learners (members that hold the data and do not vote) that the cluster may have at one time; default in a cluster that \
             boards join by a URL: 100";
        Cluster "voters" "N" = "0":
            "When founding a cluster: let it choose its voters by itself, an odd number up to N; 0: operators choose them, until boards \
             join by a URL, then the cluster chooses up to 5";
        Cluster "replace-after" "DURATION" = "10m":
            "Where the cluster chooses its voters: time after which an unreachable voter is replaced by a learner";
        Store "quota-backend-bytes" "BYTES" = "0", in_profiles():
            "Database size at which writes are refused; 0: 2 GiB, or half of what the database's map can hold; negative: no quota";
        Store "auto-compaction-mode" "MODE" = "periodic", in_profiles():
            "'periodic': keep history by time; 'revision': by number of revisions";
        Store "auto-compaction-retention" "N" = "0", in_profiles():
            "What auto-compaction keeps: '1h' or a number of hours, or of revisions; 0: everything";
        Clients "auth-token" "TOKEN" = "simple":
            "Tokens of users that log in: 'simple', or 'jwt,pub-key=FILE,priv-key=FILE,sign-method=ES256,ttl=5m'";
        Clients "auth-token-ttl" "SECONDS" = "300": "Time after which a simple token ends that is not used";
        Clients "bcrypt-cost" "COST" = "10", in_profiles(): "What it costs to check a password; each step doubles the time";
        Clients "max-request-bytes" "BYTES" = "1572864", in_profiles(): "Largest request";
        Clients "max-txn-ops" "N" = "128", in_profiles(): "Most operations in one transaction";
        // etcd defaults to '*', which would let any web page write to a board on its visitor's network.
        Clients "cors" "ORIGINS" = "": "Web origins that may use this member, besides its own; '*': all";
        // etcd defaults to '*', which would let DNS rebinding reach a member that trusts requests from 127.0.0.1.
        Clients "host-whitelist" "HOSTS" = "":
            "Host names that requests to loopback addresses may have, besides this board's own; '*': all";
        Clients "watch-progress-notify-interval" "DURATION" = "10m", alias("experimental-watch-progress-notify-interval") in_profiles():
            "Time between progress notifications to idle watches that asked for them";
        Clients "warning-unary-request-duration" "DURATION" = "300ms", alias("experimental-warning-unary-request-duration") in_profiles():
            "Requests that take longer are named in the log";
        Clients "discovery-public" "BOOL" = "false", switch(): "Make discovery URLs (/new) for clients on other boards, too";
        Log "log-level" "LEVEL" = "info", in_profiles(): "debug, info, warn, error, panic or fatal";
        // etcd defaults to json. Solder's log is meant for people to read.
        Log "log-format" "FORMAT" = "console", in_profiles(): "'console': readable lines; 'json': a JSON object on each line";
        Board "board" "BOARD" = "none": "Profile that sets defaults: its name, 'auto', 'none', or the path of a file";
        Board "pending-bytes-max" "BYTES" = "8388608", in_profiles():
            "Changes held in memory until they are flushed to the database; beyond three quarters of it writes are slowed down";
        Board "flush-interval" "DURATION" = "5m", in_profiles(): "Longest time that a change waits for its flush; it is in the log already";
        Board "flush-pages-max" "PAGES" = "192", in_profiles():
            "Pages of the database that a flush writes at a time: a put waits behind them on a slow card";
        Board "wal-segment-bytes" "BYTES" = "4194304", in_profiles(): "Size of a file of the log";
        Board "db-map-bytes" "BYTES" = "17179869184", in_profiles():
            "Address space that the database may take; with 32-bit words at most 1 GiB";
        Board "max-connections" "N" = "16384", in_profiles(): "Clients connected at one time";
        Board "card-endurance" "BYTES" = "0":
            "What can be written to a new card before it is worn out, as its maker states it, for example 30TB: 'solder endpoint status' \
             tells how long it lasts; 0: not known";
        Services "dns" "ADDRESSES" = "":
            "Answer DNS for names like web.solder.internal at these addresses, or 'off'; default: 127.0.0.1:8600 on boards that joined by \
             a URL, have a profile, or have services in the configuration file";
        Services "no-mdns" "BOOL" = "false", switch(): "Do not publish healthy services as names like web.local";
        Services "on-alert" "PROGRAM" = "":
            "Run this program when a problem from `solder status` has lasted a minute, and again when it is resolved";
    }
    #[cfg(feature = "gpio")] {
        Devices "gpio" "CHIPS" = "":
            "'auto': publish this board's lines, and serve the devices that the configuration file names; 'simulated': lines in memory, \
             wired together with for example simulated:GPIO22=GPIO27; 'off'; default: auto if there are devices";
        Devices "gpio-all" "BOOL" = "false", switch(): "Let any board drive all free lines by their names, for example kitchen/GPIO17";
        Devices "location" "DEGREES" = "": "Latitude and longitude of this board, such as 52.52,13.40, for sunrise and sunset in schedules";
        Devices "trust-clock" "BOOL" = "false", switch(): "Run schedules even if neither NTP nor a real-time clock confirms the time";
        Devices "device-report-bytes" "BYTES" = "20971520":
            "What this board's devices may write into the log in a day; beyond it their changes are published more rarely";
        Devices "command-socket" "PATH" = "":
            "The socket of the unit that runs the programs of devices, which the package sets; default: this process runs them";
        Devices "pigpio" "ADDRESSES" = "":
            "Serve pigpiod's protocol for programs such as gpiozero, for example at 127.0.0.1:8888; 127.0.0.1:8889=kitchen serves another \
             board's lines";
        Devices "pigpio-allow" "ADDRESSES" = "": "Other machines that may use --pigpio, by their IP addresses";
        Devices "pigpio-first-write" "WORD" = "obey":
            "'keep': the first write of a connection switches no output off, as some programs write zeros when they start; 'obey'";
        Devices "mqtt" "URL" = "":
            "Publish the devices of all boards at this broker, where Home Assistant finds them: mqtt://USER:PASSWORD@HOST, or mqtts:// for \
             TLS";
        Devices "mqtt-ca" "FILE" = "":
            "Certificate of the CA that signed the broker's, or the broker's own, for mqtts://; default: the CAs that this system trusts";
    }
    {
        // Not implemented yet, or contrary to Solder's guarantees.
        rejected(&["false"], "Solder never answers before a write is on stable storage: leave it out") => switch "unsafe-no-fsync";
        rejected(&[""], "the log is in the data directory: mount or link another disk at its wal/ instead") => "wal-dir";
        rejected(&[""], "clients all speak HTTP here: name the addresses in --listen-client-urls") => "listen-client-http-urls";
        rejected(&[""], "boards find each other by --discovery, or are named in --initial-cluster: leave it out") =>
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
        rejected(&["false"], "Solder leaves the page cache to the kernel: leave it out") =>
            switch "experimental-memory-mlock" switch "memory-mlock";
        // Settings of etcd that Solder does not need.
        Ignored("there are no snapshot files between log and database") => "snapshot-count";
        Ignored("the log in memory is bounded in bytes") => "experimental-snapshot-catchup-entries" "snapshot-catchup-entries";
        Ignored("there are no snapshot files") => "max-snapshots";
        Ignored("the log's files are reused") => "max-wals";
        Ignored(NO_TUNING) => "backend-bbolt-freelist-type" "experimental-backend-bbolt-freelist-type";
        Ignored("see flush-interval") => "backend-batch-interval";
        Ignored("see flush-pages-max") => "backend-batch-limit";
        Ignored("a board alone does not wait for an election") => switch "initial-election-tick-advance";
        Ignored("it is always on") => switch "pre-vote";
        Ignored(NO_GRPC) => "max-concurrent-streams";
        Ignored("the HTTP/JSON API is always on") => switch "enable-grpc-gateway";
        Ignored(NO_GRPC) => "grpc-keepalive-min-time" "grpc-keepalive-interval" "grpc-keepalive-timeout";
        Ignored("an address belongs to one server") => switch "socket-reuse-port";
        Ignored("it is always on") => switch "socket-reuse-address";
        Ignored("broken connections are noticed in 5 s") => "raft-read-timeout" "raft-write-timeout";
        Ignored("there is no v2 proxy: a board that finds a cluster full joins it all the same") => "discovery-fallback";
        Ignored("--discovery needs no other settings") =>
            "discovery-dial-timeout" "discovery-request-timeout" "discovery-keepalive-time" "discovery-keepalive-timeout"
            switch "discovery-insecure-transport";
        Ignored(NO_V2) => "v2-deprecation";
        Ignored("Solder sets the validity of its certificates") => "self-signed-cert-validity";
        Ignored("Solder is not a Go program") => switch "enable-pprof";
        Ignored("there is one level of detail") => "metrics";
        Ignored(NOT_FILES) => "logger" "log-outputs";
        Ignored("see log-level") => "log-package-levels" switch "debug";
        Ignored(NOT_FILES) => switch "enable-log-rotation" "log-rotation-config-json";
        Ignored(NO_PROXY) =>
            "proxy-failure-wait" "proxy-refresh-interval" "proxy-dial-timeout" "proxy-write-timeout" "proxy-read-timeout";
        Ignored("there is no tracing") =>
            switch "experimental-enable-distributed-tracing" "experimental-distributed-tracing-address"
            "experimental-distributed-tracing-service-name" "experimental-distributed-tracing-instance-id"
            "experimental-distributed-tracing-sampling-rate" switch "enable-distributed-tracing" "distributed-tracing-address"
            "distributed-tracing-service-name" "distributed-tracing-instance-id" "distributed-tracing-sampling-rate";
        Ignored("log and records are always checked") => switch "experimental-initial-corrupt-check";
        Ignored("hashes are compared at every compaction") =>
            "experimental-corrupt-check-time" "corrupt-check-time" switch "experimental-compact-hash-check-enabled"
            "experimental-compact-hash-check-time" "compact-hash-check-time";
        Ignored("long leases are always checkpointed") =>
            switch "experimental-enable-lease-checkpoint" switch "experimental-enable-lease-checkpoint-persist";
        Ignored("see flush-pages-max") => "experimental-compaction-batch-limit" "compaction-batch-limit";
        Ignored("compaction shares the flushes") => "experimental-compaction-sleep-interval" "compaction-sleep-interval";
        Ignored("host names in clients' certificates are not checked") =>
            switch "experimental-peer-skip-client-san-verification" switch "peer-skip-client-san-verification";
        Ignored("there is no downgrade") => "experimental-downgrade-check-time" "downgrade-check-time";
        Ignored("see warning-unary-request-duration") => "experimental-warning-apply-duration" "warning-apply-duration";
        Ignored(NO_TUNING) => switch "experimental-txn-mode-write-with-shared-buffer";
        Ignored("see 'solder defrag'") =>
            "experimental-bootstrap-defrag-threshold-megabytes" "bootstrap-defrag-threshold-megabytes";
        Ignored(NO_GRPC) => switch "experimental-stop-grpc-service-on-defrag";
        Ignored("there are none") => "feature-gates";
    }
};

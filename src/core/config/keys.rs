//! The table of the core's keys, and how each is handled. Each `Section` adds its own.
//!
//! A key is a flag (`--data-dir`), an environment variable (`SOLDER_DATA_DIR`) and a key of the
//! configuration file (`data-dir`). Defaults are etcd's unless a comment says why not.
//!
//! - `supported` takes the key's section in the help, its name, and a placeholder for its value.
//! - `rejected` takes the name, the harmless values that are accepted anyway, and the reason.
//! - `ignored` takes the name, and the reason that the warning gives.
//! - `switch` makes `--key` alone mean `--key=true`.
//! - `in_profiles` lets a board profile, a file of defaults for a kind of board, set the key.
//! - `reloadable` lets a reload change the key.
//! - `with_login` lets the value contain a user name and a password.

use crate::Key;

// Reasons for ignoring or rejecting a key, which several keys share.
const NO_GATEWAY_CLIENT: &str = "Solder's JSON API needs no client certificate of its own";
const NO_BBOLT: &str = "Solder does not use bbolt";
const NO_GRPC: &str = "Solder's gRPC server has no such setting";
const NO_V2: &str = "Solder has no v2 store";
const NO_PROXY: &str = "Solder has no v2 proxy";
const NO_LOG_FILES: &str = "Solder logs to standard error, one line per event";
const NO_OTHER_DISCOVERY: &str =
    "Solder finds members with --discovery, --discovery-token or --initial-cluster";
const NO_MLOCK: &str = "Solder lets the kernel manage the page cache";
const NO_DISCOVERY_TUNING: &str = "Solder retries until the discovery service responds";
const NO_TRACING: &str = "Solder does not support tracing";
const ALWAYS_HASHED: &str = "Solder compares hashes automatically";

/// In display order. `docs/reference/settings.md` is generated from this table and the sections.
pub(crate) const KEYS: &[Key] = &[
    Key::supported("Member", "config-file", "FILE").help(
        "TOML or YAML config file whose keys are the flag names. Flags and environment variables \
         override it. If it is named solder.toml, Solder also reads conf.d/*.toml beside it",
    ),
    Key::supported("Member", "name", "NAME").help("Name of this member; default: the host name"),
    Key::supported("Member", "data-dir", "DIR").help(
        "Data directory; default: $STATE_DIRECTORY (set by systemd and the container \
         image), else NAME.solder or default.solder",
    ),
    Key::supported("Member", "listen-client-urls", "URLS")
        .default("http://127.0.0.1:2379")
        .help("URLs to listen on for clients: http://, https://, unix:// or unixs://"),
    Key::supported("Member", "listen-client-http-urls", "URLS")
        .help("More URLs to listen on for clients. All client URLs serve both HTTP and gRPC"),
    Key::supported("Member", "advertise-client-urls", "URLS")
        .help("Client URLs to publish to the cluster; default: the URLs in --listen-client-urls"),
    Key::supported("Clients", "cert-file", "FILE").help(
        "Certificate for HTTPS client URLs, followed by its CA certificate; default: boards \
         that joined by URL generate one",
    ),
    Key::supported("Clients", "key-file", "FILE").help("Private key for --cert-file"),
    Key::supported("Clients", "trusted-ca-file", "FILE")
        .help("CA certificate. Clients with a certificate signed by this CA need no access token"),
    Key::supported("Clients", "client-cert-auth", "BOOL")
        .default("false")
        .switch()
        .help("Require every HTTPS client to have a certificate signed by --trusted-ca-file"),
    Key::supported("Clients", "client-crl-file", "FILE").help(
        "Revocation list for client certificates. Implies --client-cert-auth. The file is PEM or \
         DER, of at most 1 MiB. If it becomes unreadable, Solder keeps the previous list",
    ),
    Key::supported("Clients", "client-cert-allowed-hostname", "HOSTS")
        .help("Accept only client certificates for these hosts. Implies --client-cert-auth"),
    Key::supported("Clients", "auto-tls", "BOOL").default("false").switch().help(
        "Generate a self-signed certificate for HTTPS client URLs. As with plain HTTP, clients \
         need no access token. They can verify the board with fixtures/client/cert.pem from the \
         data directory",
    ),
    Key::supported("Clients", "self-signed-cert-validity", "YEARS")
        .default("1")
        .help("Lifetime of the certificate that --auto-tls generates"),
    Key::supported("Clients", "cipher-suites", "NAMES").help(
        "TLS cipher suites for clients. Use Go's names, such as \
         TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256. If the list has no TLS 1.3 suite, all three stay \
         enabled; default: ECDHE with AES-GCM or ChaCha20",
    ),
    Key::supported("Clients", "tls-max-version", "VERSION")
        .default("TLS1.3")
        .help("Maximum TLS version for clients: TLS1.2 or TLS1.3. Peers always use TLS 1.3"),
    Key::supported("Clients", "tls-min-version", "VERSION")
        .default("TLS1.2")
        .help("Minimum TLS version for clients: TLS1.2 or TLS1.3. Peers always use TLS 1.3"),
    Key::supported("Member", "listen-metrics-urls", "URLS")
        .help("Additional URLs that serve only /metrics and /health"),
    Key::supported("Cluster", "listen-peer-urls", "URLS")
        .default("http://127.0.0.1:2380")
        .help("URLs to listen on for peers"),
    Key::supported("Cluster", "initial-advertise-peer-urls", "URLS")
        .default("http://localhost:2380")
        .help("Peer URLs to publish to the other members"),
    Key::supported("Cluster", "initial-cluster", "NAME=URL,...")
        .help("Members of the cluster to create or join"),
    Key::supported("Cluster", "initial-cluster-state", "STATE")
        .default("new")
        .help("'new', or 'existing' to join a cluster to which this member was added"),
    Key::supported("Cluster", "initial-cluster-token", "TOKEN").default("etcd-cluster").help(
        "Token that distinguishes this cluster from other clusters with the same initial \
         members",
    ),
    Key::supported("Cluster", "discovery", "URL").help(
        "URL from 'solder invite' or 'solder discovery new'. A board without data uses it to join \
         a cluster. A board with data uses it only to find the other members. To keep the secret \
         out of the process list, pass the name of a file that contains the URL",
    ),
    Key::supported("Cluster", "discovery-token", "TOKEN").help(
        "Token for etcd's v3 discovery, which finds the value of --initial-cluster. Ignored if this \
         board has data",
    ),
    Key::supported("Cluster", "discovery-endpoints", "URLS")
        .help("Client URLs of the Solder or etcd cluster that has the discovery token"),
    Key::supported("Cluster", "discovery-cacert", "FILE")
        .help("CA certificate for verifying the discovery endpoints, instead of the system's"),
    Key::supported("Cluster", "discovery-cert", "FILE")
        .help("Client certificate for the discovery endpoints"),
    Key::supported("Cluster", "discovery-key", "FILE").help("Private key for --discovery-cert"),
    Key::supported("Cluster", "discovery-user", "NAME[:PASSWORD]")
        .help("User at the discovery endpoints"),
    Key::supported("Cluster", "discovery-password", "PASSWORD").help("Password of --discovery-user"),
    Key::supported("Cluster", "discovery-insecure-transport", "BOOL")
        .default("true")
        .switch()
        .help("Use plain HTTP for a discovery endpoint without a scheme or TLS settings"),
    Key::supported("Cluster", "discovery-insecure-skip-tls-verify", "BOOL")
        .default("false")
        .switch()
        .help("Do not verify the discovery endpoints' certificates"),
    Key::supported("Cluster", "replace", "NAME").help(
        "Name of a lost member to replace when joining with --discovery. This board \
         inherits its name, and its devices' commands and wires. Ignored if this board has \
         data",
    ),
    Key::supported("Cluster", "force-new-cluster", "BOOL").default("false").switch().help(
        "Create a one-member cluster from this member's data. Use this only if the quorum is \
         permanently lost. All access tokens stay valid. Unlike 'solder recover', this does not \
         raise the revision, so revisions that only the lost members had are used again",
    ),
    Key::supported("Cluster", "peer-cert-file", "FILE").help("Certificate for HTTPS peer URLs"),
    Key::supported("Cluster", "peer-key-file", "FILE").help("Private key for --peer-cert-file"),
    Key::supported("Cluster", "peer-trusted-ca-file", "FILE")
        .help("Certificate of the CA that signed the members' certificates"),
    Key::supported("Cluster", "peer-client-cert-auth", "BOOL")
        .default("false")
        .switch()
        .help("Require certificates from peers. This is always on with HTTPS peer URLs"),
    Key::supported("Cluster", "peer-client-cert-file", "FILE").help(
        "Certificate for connecting to other members. Set it if --peer-cert-file is valid only \
         for servers; default: --peer-cert-file",
    ),
    Key::supported("Cluster", "peer-client-key-file", "FILE")
        .help("Private key for --peer-client-cert-file"),
    Key::supported("Cluster", "peer-crl-file", "FILE")
        .help("Revocation list for the members' certificates. Needs HTTPS at every peer URL"),
    Key::supported("Cluster", "peer-cert-allowed-cn", "NAMES")
        .help("Accept only peer certificates with one of these common names"),
    Key::supported("Cluster", "peer-cert-allowed-hostname", "HOSTS")
        .help("Accept only peer certificates for one of these hosts"),
    Key::supported("Cluster", "peer-auto-tls", "BOOL")
        .default("false")
        .switch()
        .help("Encrypt HTTPS peer URLs with a self-signed certificate, without authentication"),
    Key::supported("Cluster", "heartbeat-interval", "MS")
        .default("100")
        .in_profiles()
        .help("Milliseconds between heartbeats"),
    Key::supported("Cluster", "election-timeout", "MS")
        .default("1000")
        .in_profiles()
        .help("Milliseconds without a heartbeat before an election starts"),
    Key::supported("Cluster", "auto-repair", "BOOL").default("true").switch().help(
        "Repair damaged storage automatically. If false, a damaged member \
         serves no data and keeps its files",
    ),
    Key::supported("Cluster", "strict-reconfig-check", "BOOL")
        .default("true")
        .switch()
        .help("Reject membership changes that would lose the quorum"),
    Key::supported("Cluster", "max-learners", "N")
        .default("1")
        .alias("experimental-max-learners")
        .help(
            "Maximum number of learners (members that hold the data but do not vote). If boards \
             join by URL, the default is 100",
        ),
    Key::supported("Cluster", "voters", "N").default("0").help(
        "Maximum number of voters in a new cluster. Solder selects an odd number of voters \
         automatically. With 0, you select the voters yourself, unless boards join by URL: \
         Solder then selects up to 5",
    ),
    Key::supported("Cluster", "replace-after", "DURATION").default("10m").help(
        "Time after which a learner replaces an unreachable voter, if voters are selected \
         automatically",
    ),
    Key::supported("Store", "quota-backend-bytes", "BYTES").default("0").in_profiles().help(
        "Database size above which writes are rejected. 0 means 2 GiB or half of \
         --db-map-bytes, whichever is smaller. A negative value disables the quota",
    ),
    Key::supported("Store", "auto-compaction-mode", "MODE").default("periodic").in_profiles().help(
        "'periodic' keeps history for a period of time, and 'revision' keeps a number of \
         revisions",
    ),
    Key::supported("Store", "auto-compaction-retention", "N").default("0").in_profiles().help(
        "History to keep: a duration such as '1h', a number of hours, or a number of \
         revisions. 0 keeps everything",
    ),
    Key::supported("Clients", "auth-token", "TOKEN").default("simple").help(
        "Type of login token: 'simple', or \
         'jwt,pub-key=FILE,priv-key=FILE,sign-method=ES256,ttl=5m'. The methods are ES256 (the \
         fastest on a small board), ES384, EdDSA, and RS, PS or HS with 256, 384 or 512. RSA keys \
         need at least 2048 bits. With HS, priv-key is a file that contains the secret",
    ),
    Key::supported("Clients", "auth-token-ttl", "SECONDS")
        .default("300")
        .help("Time after which an unused simple token expires"),
    Key::supported("Clients", "bcrypt-cost", "COST").default("10").in_profiles().help(
        "Cost of hashing a password. Each step doubles the time. A board computes one hash at a \
         time, and caches a correct password for five minutes, or until users or roles change",
    ),
    Key::supported("Clients", "max-request-bytes", "BYTES")
        .default("1572864")
        .in_profiles()
        .help("Maximum size of a request, up to 10 MiB"),
    Key::supported("Clients", "max-txn-ops", "N")
        .default("128")
        .in_profiles()
        .help("Maximum number of operations in a transaction, up to 65536"),
    // etcd defaults to '*', which would let any web page write to a board on its visitor's
    // network.
    Key::supported("Clients", "cors", "ORIGINS")
        .help("Other web origins that may send requests to this member. '*' allows all"),
    // etcd defaults to '*', which would let DNS rebinding reach a member that trusts requests
    // from 127.0.0.1.
    Key::supported("Clients", "host-whitelist", "HOSTS").help(
        "Host names that clients may use in addition to this board's own. '*' allows all. \
         If this is set, Solder checks the Host header of all clients, not only of browsers \
         and loopback clients",
    ),
    Key::supported("Clients", "watch-progress-notify-interval", "DURATION")
        .default("10m")
        .alias("experimental-watch-progress-notify-interval")
        .in_profiles()
        .help("Interval of progress notifications for idle watches that request them"),
    Key::supported("Clients", "warning-unary-request-duration", "DURATION")
        .default("300ms")
        .alias("experimental-warning-unary-request-duration")
        .in_profiles()
        .help("Log a warning for requests that take longer than this"),
    Key::supported("Clients", "discovery-public", "BOOL").default("false").switch().help(
        "Allow clients on other machines to create discovery URLs (/new). Even without this, they \
         can use a URL that they know",
    ),
    Key::supported("Log", "log-level", "LEVEL")
        .default("info")
        .in_profiles()
        .reloadable()
        .help("debug, info, warn, error, panic or fatal"),
    // etcd defaults to json. Solder's log is meant for people to read.
    Key::supported("Log", "log-format", "FORMAT")
        .default("console")
        .in_profiles()
        .help("'console' for readable lines, or 'json' for one JSON object per line"),
    Key::supported("Board", "board", "BOARD").default("none").help(
        "Board profile that provides defaults: a profile name, 'auto', 'none', or the path \
         of a file",
    ),
    Key::supported("Board", "pending-bytes-max", "BYTES").default("8388608").in_profiles().help(
        "Memory for changes that are not yet flushed to the database. Writes are throttled \
         above three quarters of this limit",
    ),
    Key::supported("Board", "flush-interval", "DURATION").default("5m").in_profiles().help(
        "Maximum time before a change is flushed to the database. The change is already \
         durable in the WAL",
    ),
    Key::supported("Board", "flush-pages-max", "PAGES").default("64").in_profiles().help(
        "Maximum number of database pages that a flush writes at a time. On a slow SD card, \
         a put waits for these pages",
    ),
    Key::supported("Board", "wal-segment-bytes", "BYTES")
        .default("4194304")
        .in_profiles()
        .help("Size of each WAL file"),
    Key::supported("Board", "db-map-bytes", "BYTES")
        .default("17179869184")
        .in_profiles()
        .help("Maximum address space for the database. 32-bit systems allow at most 1 GiB"),
    Key::supported("Board", "max-connections", "N")
        .default("16384")
        .in_profiles()
        .help("Maximum number of client connections"),
    Key::supported("Board", "card-endurance", "BYTES").default("0").help(
        "Total writes that the SD card is rated for, such as 30TB. 'solder endpoint status' \
         then estimates its lifetime. 0 means unknown",
    ),
    Key::supported("Services", "no-mdns", "BOOL").default("false").switch().help(
        "Do not publish healthy services as names like web.local, or this board while an \
         invitation is open",
    ),
    Key::supported("Services", "on-alert", "PROGRAM").reloadable().with_login().help(
        "Run this program when a problem from `solder status` has lasted a minute, and \
         again when it is resolved",
    ),
    // Not implemented yet, or contrary to Solder's guarantees.
    Key::rejected(
        "unsafe-no-fsync",
        &["false"],
        "Solder always syncs a write to disk before acknowledging it",
    )
    .switch(),
    Key::rejected(
        "wal-dir",
        &[""],
        "the WAL is always in the data directory. To use another disk, mount or link it at \
         wal/ in that directory. The server's user must own it",
    ),
    Key::rejected("discovery-srv", &[""], NO_OTHER_DISCOVERY),
    Key::rejected("discovery-srv-name", &[""], NO_OTHER_DISCOVERY),
    Key::rejected("discovery-proxy", &[""], NO_OTHER_DISCOVERY),
    Key::rejected("client-cert-file", &[""], NO_GATEWAY_CLIENT),
    Key::rejected("client-key-file", &[""], NO_GATEWAY_CLIENT),
    Key::rejected("ca-file", &[""], "use --trusted-ca-file and --client-cert-auth instead"),
    Key::rejected("peer-ca-file", &[""], "use --peer-trusted-ca-file instead"),
    Key::rejected("proxy", &["", "off"], NO_PROXY),
    Key::rejected("experimental-memory-mlock", &["false"], NO_MLOCK).switch(),
    Key::rejected("memory-mlock", &["false"], NO_MLOCK).switch(),
    // Settings of etcd that Solder does not need.
    Key::ignored(
        "snapshot-count",
        "Solder flushes the WAL directly to the database, without snapshot files",
    ),
    Key::ignored(
        "experimental-snapshot-catchup-entries",
        "Solder limits the in-memory Raft log by size in bytes",
    )
    .alias("experimental-snapshot-catch-up-entries"),
    Key::ignored(
        "snapshot-catchup-entries",
        "Solder limits the in-memory Raft log by size in bytes",
    ),
    Key::ignored("max-snapshots", "Solder keeps no snapshot files"),
    Key::ignored("max-wals", "Solder reuses its WAL files"),
    Key::ignored("backend-bbolt-freelist-type", NO_BBOLT),
    Key::ignored("experimental-backend-bbolt-freelist-type", NO_BBOLT),
    Key::ignored("backend-batch-interval", "use --flush-interval instead"),
    Key::ignored("backend-batch-limit", "use --flush-pages-max instead"),
    Key::ignored("initial-election-tick-advance", "a single board never waits for an election")
        .switch(),
    Key::ignored("pre-vote", "pre-vote is always on").switch(),
    Key::ignored("max-concurrent-streams", NO_GRPC),
    Key::ignored("enable-grpc-gateway", "the HTTP/JSON API is always on").switch(),
    Key::ignored("grpc-keepalive-min-time", NO_GRPC),
    Key::ignored("grpc-keepalive-interval", NO_GRPC),
    Key::ignored("grpc-keepalive-timeout", NO_GRPC),
    Key::ignored("socket-reuse-port", "Solder never shares a port with another server").switch(),
    Key::ignored("socket-reuse-address", "address reuse is always on").switch(),
    Key::ignored("raft-read-timeout", "Solder detects broken connections within 5 s"),
    Key::ignored("raft-write-timeout", "Solder detects broken connections within 5 s"),
    Key::ignored(
        "discovery-fallback",
        "Solder has no v2 proxy. A board joins the cluster even if it is full",
    ),
    Key::ignored("discovery-dial-timeout", NO_DISCOVERY_TUNING),
    Key::ignored("discovery-request-timeout", NO_DISCOVERY_TUNING),
    Key::ignored("discovery-keepalive-time", NO_DISCOVERY_TUNING),
    Key::ignored("discovery-keepalive-timeout", NO_DISCOVERY_TUNING),
    Key::ignored_unless("enable-v2", &["false"], NO_V2).switch(),
    Key::ignored_unless("experimental-enable-v2v3", &[""], NO_V2),
    Key::ignored("v2-deprecation", NO_V2),
    Key::ignored("enable-pprof", "Solder is not a Go program, so it has no pprof").switch(),
    Key::ignored("metrics", "metrics have only one level of detail"),
    Key::ignored("logger", NO_LOG_FILES),
    Key::ignored("log-outputs", NO_LOG_FILES).alias("log-output"),
    Key::ignored("log-package-levels", "use --log-level instead"),
    Key::ignored("debug", "use --log-level instead").switch(),
    Key::ignored("enable-log-rotation", NO_LOG_FILES).switch(),
    Key::ignored("log-rotation-config-json", NO_LOG_FILES),
    Key::ignored("proxy-failure-wait", NO_PROXY),
    Key::ignored("proxy-refresh-interval", NO_PROXY),
    Key::ignored("proxy-dial-timeout", NO_PROXY),
    Key::ignored("proxy-write-timeout", NO_PROXY),
    Key::ignored("proxy-read-timeout", NO_PROXY),
    Key::ignored("experimental-enable-distributed-tracing", NO_TRACING).switch(),
    Key::ignored("experimental-distributed-tracing-address", NO_TRACING),
    Key::ignored("experimental-distributed-tracing-service-name", NO_TRACING),
    Key::ignored("experimental-distributed-tracing-instance-id", NO_TRACING),
    Key::ignored("experimental-distributed-tracing-sampling-rate", NO_TRACING),
    Key::ignored("enable-distributed-tracing", NO_TRACING).switch(),
    Key::ignored("distributed-tracing-address", NO_TRACING),
    Key::ignored("distributed-tracing-service-name", NO_TRACING),
    Key::ignored("distributed-tracing-instance-id", NO_TRACING),
    Key::ignored("distributed-tracing-sampling-rate", NO_TRACING),
    Key::ignored(
        "experimental-initial-corrupt-check",
        "Solder always checks the WAL and the records for corruption",
    )
    .switch(),
    Key::ignored("experimental-corrupt-check-time", ALWAYS_HASHED),
    Key::ignored("corrupt-check-time", ALWAYS_HASHED),
    Key::ignored("experimental-compact-hash-check-enabled", ALWAYS_HASHED).switch(),
    Key::ignored("experimental-compact-hash-check-time", ALWAYS_HASHED),
    Key::ignored("compact-hash-check-time", ALWAYS_HASHED),
    Key::ignored("experimental-enable-lease-checkpoint", "long leases are always checkpointed")
        .switch(),
    Key::ignored(
        "experimental-enable-lease-checkpoint-persist",
        "long leases are always checkpointed",
    )
    .switch(),
    Key::ignored("experimental-compaction-batch-limit", "use --flush-pages-max instead"),
    Key::ignored("compaction-batch-limit", "use --flush-pages-max instead"),
    Key::ignored(
        "experimental-compaction-sleep-interval",
        "compaction runs as part of the regular flushes",
    ),
    Key::ignored("compaction-sleep-interval", "compaction runs as part of the regular flushes"),
    Key::ignored(
        "experimental-peer-skip-client-san-verification",
        "Solder does not check host names in client certificates",
    )
    .switch(),
    Key::ignored(
        "peer-skip-client-san-verification",
        "Solder does not check host names in client certificates",
    )
    .switch(),
    Key::ignored(
        "experimental-downgrade-check-time",
        "Solder does not support etcd's downgrade procedure",
    ),
    Key::ignored("downgrade-check-time", "Solder does not support etcd's downgrade procedure"),
    Key::ignored(
        "experimental-warning-apply-duration",
        "use --warning-unary-request-duration instead",
    ),
    Key::ignored("warning-apply-duration", "use --warning-unary-request-duration instead"),
    Key::ignored("experimental-txn-mode-write-with-shared-buffer", NO_BBOLT).switch(),
    Key::ignored(
        "experimental-bootstrap-defrag-threshold-megabytes",
        "use `solder defrag` instead",
    ),
    Key::ignored("bootstrap-defrag-threshold-megabytes", "use `solder defrag` instead"),
    Key::ignored("experimental-stop-grpc-service-on-defrag", NO_GRPC).switch(),
    Key::ignored("experimental-set-member-localaddr", "the kernel selects the source address")
        .switch(),
    Key::ignored("experimental-wait-cluster-ready-timeout", "a member serves without a quorum"),
    Key::ignored("feature-gates", "Solder has no feature gates"),
];

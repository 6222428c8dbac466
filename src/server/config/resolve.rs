//! Validates the raw settings and derives the effective ones, following etcd's rules and Solder's
//! for small boards.
//!
//! A value is *explicit* if the user set it by flag, environment variable or config file. Otherwise
//! it comes from the default or from the *profile*, a set of defaults for a kind of board. In
//! general, an explicit value that does not fit is an error, while other values are adjusted.
//!
//! Reading a key through `SettingsReader` also records its value and source in the report.
//! `record_derived` replaces that entry with a computed value.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use solder_base::input::{self, Url, write_duration};
use solder_base::logging;
use solder_base::tls::ClientPolicy;
use solder_base::types::{Error, limits};
use solder_core::wal;
use solder_edge::programs::{Program, alert};
use solder_node::member::join::JoinUrl;
use solder_node::member::{AutoCompaction, AutopilotOptions, PeerNetwork};
use solder_node::peer::TlsFiles;

use super::file::TableKind;
use super::keys::Handling;
use super::quota::{QUOTA_DEFAULT_BYTES, default_quota_bytes, map_bytes_max};
use super::raw::{RawSettings, ValueSource};
use super::reader::{SettingsReader, SettingsReport, parse_bool, url_strings};
use super::{ClientTls, HostInfo, ProgramSettings, ResourceLimits, Settings, compat};

/// etcd's default.
pub(super) const DEFAULT_NAME: &str = "default";

/// etcd's defaults, used with --initial-cluster.
const DEFAULT_LISTEN_PEER: &str = "http://127.0.0.1:2380";
const DEFAULT_ADVERTISED_PEER: &str = "http://localhost:2380";

/// Returns the effective settings, and their sources for `solder check-config`. Stops at the first
/// invalid setting.
pub(super) fn settings(
    raw: &RawSettings,
    host: &HostInfo,
) -> Result<(Settings, SettingsReport), String> {
    let warnings = raw.warnings.clone();
    let reader = &mut SettingsReader { raw, host, report: SettingsReport::new(), warnings };
    reject_unsupported(reader)?;
    if let Some(device) =
        raw.sections(TableKind::Device).first().filter(|_| !cfg!(feature = "gpio"))
    {
        let path = device.path.display();
        return Err(format!(
            "{path}: this build of Solder does not support devices. Remove them from the file"
        ));
    }

    let (name, is_default_name) = name(reader)?;
    let discovery = discovery(reader)?;
    if discovery.is_some() && reader.is_explicit("initial-cluster") {
        return Err(
            "multiple discovery or bootstrap flags are set. Choose either --discovery or --initial-cluster"
                .into(),
        );
    }
    let data_dir = data_dir(reader, &name)?;
    let data_dir = compat::legacy_dir(reader, &name, &data_dir).unwrap_or(data_dir);
    let client_urls = reader.urls("listen-client-urls")?;
    let listen_client = addresses(reader, "listen-client-urls", &client_urls)?;
    let (client_tls, tls_policy) = client_tls(reader)?;
    if listen_client.is_empty() {
        return Err(
            reader.error("listen-client-urls", "at least one URL is required to serve clients")
        );
    }
    let https_only = client_urls.iter().zip(&listen_client).filter(|(url, _)| url.is_tls);
    let https_only = https_only.map(|(_, address)| *address).collect();
    let listen_peer = listen_peer(reader)?;
    let (advertise_peer_urls, initial_cluster) = members(reader, &name)?;
    let peer_tls = peer_tls(reader)?;
    if discovery.is_some() && peer_tls.is_some() {
        return Err(
            "with --discovery, this board generates its own keys. Remove --peer-cert-file, --peer-key-file \
             and --peer-trusted-ca-file"
                .into(),
        );
    }
    // With a join URL the board generates its own keys, so it needs no certificate files.
    if discovery.is_none() && peer_tls.is_none() {
        let mut all = url_strings(&listen_peer)
            .into_iter()
            .chain(initial_cluster.values().flatten().cloned());
        if let Some(url) = all.find(|url| url.starts_with("https:")) {
            return Err(format!(
                "{url} needs --peer-cert-file, --peer-key-file and --peer-trusted-ca-file, because TLS \
                 peers authenticate each other"
            ));
        }
    }
    let network =
        peer_tls.is_none().then(|| network(&listen_peer, &advertise_peer_urls, discovery.as_ref()));
    warn_about_patterns(reader);
    let (heartbeat_interval, election_timeout) = intervals(reader)?;
    let resources = resources(reader)?;
    let services = super::services::settings(reader, discovery.is_some())?;
    let listen_metrics = listen_metrics(reader)?;
    let advertise_client_urls = advertise_client_urls(reader, client_urls)?;
    let joins_existing =
        reader.choice("initial-cluster-state", &[("new", false), ("existing", true)])?;
    let replaces = reader.optional("replace", validate_name)?;
    let (autopilot, learners_max, starts_with_autopilot) = autopilot(reader)?;
    let force_new_cluster = reader.parse_bool("force-new-cluster")?;
    let force_new_cluster_source = match reader.source("force-new-cluster") {
        ValueSource::Flag { .. } => None,
        source => force_new_cluster.then(|| source.error_prefix("force-new-cluster")),
    };
    let settings = Settings {
        listen_client,
        https_only,
        client_tls,
        tls_policy,
        listen_peer,
        listen_metrics,
        advertise_client_urls,
        advertise_peer_urls,
        initial_cluster,
        joins_existing,
        discovery,
        replaces,
        network,
        autopilot,
        is_default_name,
        force_new_cluster,
        force_new_cluster_source,
        peer_tls,
        cluster_token: reader.text("initial-cluster-token"),
        heartbeat_interval,
        election_timeout,
        has_explicit_timeouts: reader.is_explicit("heartbeat-interval")
            || reader.is_explicit("election-timeout"),
        strict_reconfig_check: reader.parse_bool("strict-reconfig-check")?,
        learners_max,
        starts_with_autopilot,
        quota_bytes: quota(reader, resources.db_map_bytes_max, &data_dir)?,
        auto_compaction: auto_compaction(reader)?,
        is_retention_explicit: reader.is_explicit("auto-compaction-retention"),
        request_bytes_max: reader
            .bytes("max-request-bytes", 1..=limits::COMMAND_BYTES_MAX as i64)?
            as usize,
        txn_ops_max: reader.number("max-txn-ops", 1..=limits::TXN_OPS_MAX as i64)? as usize,
        auth: super::authentication::settings(reader)?,
        cors: cors_origins(reader)?,
        host_whitelist: reader.list("host-whitelist"),
        watch_progress_interval: watch_progress_interval(reader)?,
        discovery_public: reader.parse_bool("discovery-public")?,
        discovery_only: raw.discovery_only,
        slow_request: reader.duration("warning-unary-request-duration", Duration::ZERO)?,
        log: log_options(reader)?,
        board: profile_name(reader),
        has_explicit_board: reader.is_explicit("board"),
        card_endurance_bytes: super::endurance::settings(reader)?,
        services,
        on_alert: on_alert(reader)?,
        #[cfg(feature = "gpio")]
        devices: super::devices::settings(reader)?,
        #[cfg(feature = "gpio")]
        pigpio: super::devices::pigpio(reader)?,
        #[cfg(feature = "gpio")]
        mqtt: super::devices::mqtt(reader)?,
        resources,
        warnings: reader.warnings.iter().map(|warning| logging::hide_secrets(warning)).collect(),
        name,
        data_dir,
    };
    Ok((settings, std::mem::take(&mut reader.report)))
}

/// Like `settings`, but resolves only the settings for programs and outputs.
pub(super) fn program_settings(
    raw: &RawSettings,
    host: &HostInfo,
) -> Result<ProgramSettings, String> {
    let reader =
        &mut SettingsReader { raw, host, report: SettingsReport::new(), warnings: Vec::new() };
    let (name, _) = name(reader)?;
    let data_dir = data_dir(reader, &name)?;
    let joins_by_url = reader.is_explicit("discovery");

    Ok(ProgramSettings {
        data_dir: compat::legacy_dir(reader, &name, &data_dir).unwrap_or(data_dir),
        name,
        services: super::services::settings(reader, joins_by_url)?,
        on_alert: on_alert(reader)?,
        #[cfg(feature = "gpio")]
        devices: super::devices::settings(reader)?,
    })
}

fn on_alert(reader: &mut SettingsReader<'_>) -> Result<Option<Program>, String> {
    reader.optional("on-alert", |text| Program::parse(text, alert::TIME_LIMIT))
}

/// Refuses settings that Solder does not support, and warns about each that it does not need.
fn reject_unsupported(reader: &mut SettingsReader<'_>) -> Result<(), String> {
    for (key, value) in reader.raw.explicit_values() {
        let location = value.source.error_prefix(key.name);
        match &key.handling {
            Handling::Supported(_) => {}
            Handling::Ignored(reason) => {
                reader.warnings.push(format!("{location} is ignored: {reason}"))
            }
            Handling::Rejected { unless, because } => {
                let text = if key.switch {
                    parse_bool(&value.text)
                        .map_err(|error| format!("{location}: {error}"))?
                        .to_string()
                } else {
                    value.text.clone()
                };
                if !unless.iter().any(|word| word.eq_ignore_ascii_case(&text)) {
                    return Err(format!("{location}: {because}"));
                }
            }
        }
    }
    Ok(())
}

/// Returns the member's name, and whether it is a default. The default is the host name, or etcd's
/// `default` if --initial-cluster is set.
fn name(reader: &mut SettingsReader<'_>) -> Result<(String, bool), String> {
    let name = reader.text("name");
    if !reader.is_explicit("name") {
        let host = reader.host.hostname.split('.').next().unwrap_or_default();
        let is_usable = !host.is_empty() && validate_name(host).is_ok();
        let (name, origin) = if is_usable && !reader.is_explicit("initial-cluster") {
            (host, "host name")
        } else {
            (DEFAULT_NAME, "default")
        };
        reader.record_derived("name", name, origin);
        return Ok((name.to_owned(), true));
    }
    if name.is_empty() {
        return Err(reader.error("name", "a member needs a name"));
    }
    Ok((reader.parse("name", validate_name)?, false))
}

/// Rejects characters that would break --initial-cluster or the data directory's name, which both
/// contain the name.
fn validate_name(name: &str) -> Result<String, String> {
    match name.chars().find(|c| ",=/".contains(*c) || c.is_control()) {
        Some(c) => Err(format!("{name:?} must not contain {c:?}")),
        None => Ok(name.to_owned()),
    }
}

fn discovery(reader: &mut SettingsReader<'_>) -> Result<Option<JoinUrl>, String> {
    let text = reader.text("discovery");
    if text.is_empty() {
        return Ok(None);
    }
    let from_file =
        if JoinUrl::looks_like_url(&text) { None } else { discovery_file(reader, &text)? };
    let text = input::clean_url(&from_file.unwrap_or(text));
    // Reports must not show the secret.
    reader.record("discovery", text.split('#').next().unwrap_or_default());
    JoinUrl::parse(&text).map(Some).map_err(|error| reader.error("discovery", error))
}

/// Reads the URL from the file `name`, if it exists. Using a file keeps the secret out of the
/// process list.
fn discovery_file(reader: &SettingsReader<'_>, name: &str) -> Result<Option<String>, String> {
    let error = |error| reader.error("discovery", error);
    let path = reader.path("discovery", name)?;
    if !path.is_file() {
        let shown = name.split('#').next().unwrap_or_default();
        let message = format!("{shown:?} is neither a URL nor an existing file");
        return if name.contains("://") { Ok(None) } else { Err(error(message)) };
    }
    let text = std::fs::read(&path)
        .map_err(|cause| error(format!("cannot read {}: {cause}", path.display())))?;
    input::decode_text(&text)
        .map(Some)
        .map_err(|message| error(format!("{}: {message}", path.display())))
}

/// Computes how peers reach this board once it has invited others. It then always uses TLS, and
/// listens on all addresses unless the user set specific ones. A value equal to the default counts
/// as unset, so that a config file that lists every default behaves the same as an empty one.
fn network(listen_peer: &[Url], advertised: &[String], discovery: Option<&JoinUrl>) -> PeerNetwork {
    let to_https = |url: &Url| Url { is_tls: true, ..url.clone() };
    let listen = if url_strings(listen_peer) == [DEFAULT_LISTEN_PEER] {
        vec![Url { is_tls: true, host: "::".into(), port: 2380 }]
    } else {
        listen_peer.iter().map(to_https).collect()
    };
    let fixed = advertised.iter().filter(|url| **url != DEFAULT_ADVERTISED_PEER);
    PeerNetwork {
        listen,
        fixed_urls: fixed.map(|url| url.replacen("http://", "https://", 1)).collect(),
        standalone_listen: listen_peer.to_vec(),
        hints: discovery.map_or_else(Vec::new, JoinUrl::member_hosts),
        is_announced: discovery.is_some_and(JoinUrl::uses_mdns),
    }
}

/// Returns the autopilot settings for a cluster that boards join by URL, the learner limit for any
/// other cluster, and whether autopilot is on from the start.
///
/// Autopilot lets the cluster choose its own voters. It is on from the start if --voters is
/// above 0. The learner limit is --max-learners if that is explicit or --voters is 0, and otherwise
/// autopilot's default.
fn autopilot(reader: &mut SettingsReader<'_>) -> Result<(AutopilotOptions, usize, bool), String> {
    const LEARNERS: &str = "max-learners";
    let voters = reader.number("voters", 0..=limits::VOTERS_MAX.into())? as u32;
    let learners = reader.number(LEARNERS, 1..=limits::LEARNERS_MAX.into())? as u32;
    let replace_after = reader
        .duration("replace-after", Duration::from_secs(limits::REPLACE_AFTER_S_MIN.into()))?;
    if replace_after > Duration::from_secs(limits::REPLACE_AFTER_S_MAX.into()) {
        return Err(reader.error("replace-after", "the maximum is 30 days"));
    }
    let default = AutopilotOptions::default();
    let is_explicit = reader.is_explicit(LEARNERS);
    let autopilot = AutopilotOptions {
        voters_max: if voters == 0 { default.voters_max } else { voters },
        replace_after_s: replace_after.as_secs() as u32,
        learners_max: if is_explicit { learners } else { default.learners_max },
    };
    // etcd's default of one learner suits manual promotion. Autopilot needs two learners at first,
    // and all learners may stay in the cluster.
    if is_explicit || voters == 0 {
        return Ok((autopilot, learners as usize, voters > 0));
    }
    reader.record_derived(LEARNERS, i64::from(autopilot.learners_max), "--voters");
    Ok((autopilot, autopilot.learners_max as usize, true))
}

/// Returns --data-dir, or else systemd's `STATE_DIRECTORY`, or else a default in the current
/// directory.
fn data_dir(reader: &mut SettingsReader<'_>, name: &str) -> Result<PathBuf, String> {
    let host = reader.host;
    let text = reader.text("data-dir");
    if !text.is_empty() {
        let literal = host.current_dir.join(&text);
        let path = match host.resolve_path(&text) {
            Ok(path) => path,
            // Version 0.1 did not expand `~`, so a store may exist at the literal path.
            Err(_) if compat::has_data(&literal) => literal,
            Err(error) => return Err(reader.error("data-dir", error)),
        };
        reader.record("data-dir", path.display().to_string());
        return Ok(path);
    }
    if reader.is_explicit("data-dir") {
        return Err(reader.error("data-dir", "empty"));
    }
    let state = host.environment.get("STATE_DIRECTORY").and_then(|list| list.split(':').next());
    let (path, origin) = match state.filter(|state| !state.is_empty()) {
        Some(state) => (PathBuf::from(state), "STATE_DIRECTORY"),
        None => {
            // Do not use the host name here: version 0.1 named the default directory after etcd's
            // default name.
            let name = if reader.is_explicit("name") { name } else { DEFAULT_NAME };
            (host.current_dir.join(reader.raw.default_data_dir(name)), "default")
        }
    };
    reader.record_derived("data-dir", path.display().to_string(), origin);
    Ok(path)
}

fn addresses(
    reader: &SettingsReader<'_>,
    key: &str,
    urls: &[Url],
) -> Result<Vec<SocketAddr>, String> {
    urls.iter().map(|url| url.bind_address().map_err(|error| reader.error(key, error))).collect()
}

fn listen_metrics(reader: &mut SettingsReader<'_>) -> Result<Vec<SocketAddr>, String> {
    const KEY: &str = "listen-metrics-urls";
    let urls = reader.urls(KEY)?;
    if let Some(url) = urls.iter().find(|url| url.is_tls) {
        return Err(reader.error(
            KEY,
            format!("{url} uses TLS, but metrics URLs only support plain HTTP. Use http://"),
        ));
    }
    addresses(reader, KEY, &urls)
}

/// Defaults to the listen addresses, whereas etcd requires --advertise-client-urls for non-default
/// listen addresses. `http://0.0.0.0:2379` is kept as is. The member replaces it with its current
/// address, which may change.
fn advertise_client_urls(
    reader: &mut SettingsReader<'_>,
    listen: Vec<Url>,
) -> Result<Vec<String>, String> {
    const KEY: &str = "advertise-client-urls";
    let urls = reader.urls(KEY)?;
    if !urls.is_empty() {
        return Ok(urls.into_iter().map(format_wildcard_url).collect());
    }
    // With the default listen address, a member advertises etcd's default.
    if !reader.is_explicit("listen-client-urls") && !reader.raw.discovery_only {
        let urls = vec!["http://localhost:2379".to_string()];
        reader.record_derived(KEY, urls.clone(), "default");
        return Ok(urls);
    }
    // Other boards cannot use a loopback address.
    let has_external = listen.iter().any(|url| !url.is_loopback());
    let urls = listen.into_iter().filter(|url| !has_external || !url.is_loopback());
    let urls: Vec<String> = urls.map(format_wildcard_url).collect();
    reader.record_derived(KEY, urls.clone(), "listen-client-urls");
    Ok(urls)
}

/// Formats a URL, and rewrites `http://:2379` as `http://0.0.0.0:2379`. Both mean all IPv4
/// addresses.
fn format_wildcard_url(url: Url) -> String {
    if url.host.is_empty() {
        Url { host: "0.0.0.0".into(), ..url }.to_string()
    } else {
        url.to_string()
    }
}

/// Validates the peer listen URLs. They are bound later.
fn listen_peer(reader: &mut SettingsReader<'_>) -> Result<Vec<Url>, String> {
    const KEY: &str = "listen-peer-urls";
    let urls = reader.urls(KEY)?;
    let addresses = addresses(reader, KEY, &urls)?;
    let pairs = urls.into_iter().zip(addresses);
    Ok(pairs.map(|(url, address)| Url { host: address.ip().to_string(), ..url }).collect())
}

type PeerUrlsByName = BTreeMap<String, Vec<String>>;

/// Returns this member's peer URLs and the cluster's initial members. --initial-advertise-peer-urls
/// must match this member's URLs in --initial-cluster. If only one of the two flags is set, the
/// other is derived from it.
fn members(
    reader: &mut SettingsReader<'_>,
    name: &str,
) -> Result<(Vec<String>, PeerUrlsByName), String> {
    const KEY: &str = "initial-advertise-peer-urls";
    let urls = reader.urls(KEY)?;
    if urls.is_empty() {
        return Err(reader.error(KEY, "at least one URL is required"));
    }
    if let Some(url) = urls.iter().find(|url| url.is_unspecified()) {
        let message = format!("other members cannot connect to {url}. Use a specific address");
        return Err(reader.error(KEY, message));
    }
    let cluster = initial_cluster(reader)?;
    if cluster.is_empty() {
        let text: Vec<String> = urls.iter().map(|url| format!("{name}={url}")).collect();
        reader.record_derived(
            "initial-cluster",
            text.join(","),
            "name, initial-advertise-peer-urls",
        );
        return Ok((
            url_strings(&urls),
            PeerUrlsByName::from([(name.to_owned(), url_strings(&urls))]),
        ));
    }
    let Some(listed) = cluster.get(name) else {
        let names = Vec::from_iter(cluster.keys().map(String::as_str)).join(", ");
        let message = format!(
            "couldn't find local name {name:?} in the initial cluster configuration. --name must be one of \
             {names}"
        );
        return Err(reader.error("initial-cluster", message));
    };
    let is_same =
        urls.iter().all(|url| listed.contains(url)) && listed.iter().all(|url| urls.contains(url));
    if !is_same && reader.is_explicit(KEY) {
        let message = "this member's URLs do not match --initial-advertise-peer-urls";
        return Err(reader.error("initial-cluster", message));
    }
    let own = url_strings(if is_same { &urls } else { listed });
    if !is_same {
        reader.record_derived(KEY, own.clone(), "initial-cluster");
    }
    Ok((own, cluster.iter().map(|(name, urls)| (name.clone(), url_strings(urls))).collect()))
}

/// Parses `a=http://x:1,a=http://y:1,b=http://z:1`.
fn initial_cluster(reader: &mut SettingsReader<'_>) -> Result<BTreeMap<String, Vec<Url>>, String> {
    const KEY: &str = "initial-cluster";
    let text = reader.text(KEY);
    let mut cluster: BTreeMap<String, Vec<Url>> = BTreeMap::new();
    for item in input::split_commas(&text) {
        let malformed = || reader.error(KEY, format!("{item:?} does not have the form NAME=URL"));
        let (name, url) = item.split_once('=').ok_or_else(malformed)?;
        let (name, url) = (input::unquote(name), input::clean_url(url));
        if name.is_empty() {
            return Err(malformed());
        }
        let url = Url::parse_listen(&url).map_err(|error| reader.error(KEY, error))?;
        if cluster.values().flatten().any(|other| *other == url) {
            return Err(reader.error(KEY, format!("{url} is listed twice")));
        }
        cluster.entry(name.into()).or_default().push(url);
    }
    Ok(cluster)
}

/// Requires all three files or none. Peers must always present a certificate, so
/// `--peer-client-cert-auth=false` has no effect.
fn peer_tls(reader: &mut SettingsReader<'_>) -> Result<Option<TlsFiles>, String> {
    const KEYS: [&str; 3] = ["peer-cert-file", "peer-key-file", "peer-trusted-ca-file"];
    let requested = reader.parse_bool("peer-client-cert-auth")?;
    let texts = KEYS.map(|key| reader.text(key));
    if let Some(first_missing) = texts.iter().position(String::is_empty) {
        if texts.iter().all(String::is_empty) && !requested {
            return Ok(None);
        }
        let all = KEYS.map(|key| format!("--{key}")).join(", ");
        return Err(format!("--{} is missing. Set all of {all}", KEYS[first_missing]));
    }
    let path = |index: usize| reader.path(KEYS[index], &texts[index]);
    Ok(Some(TlsFiles { cert: path(0)?, key: path(1)?, trusted_ca: path(2)? }))
}

/// Requires both the certificate and its key, or neither. Without them, a board that joined by URL
/// generates its own.
fn client_tls(
    reader: &mut SettingsReader<'_>,
) -> Result<(Option<ClientTls>, ClientPolicy), String> {
    let requested = reader.parse_bool("client-cert-auth")?;
    let (cert, key) = (reader.optional_path("cert-file")?, reader.optional_path("key-file")?);
    let trusted_ca = reader.optional_path("trusted-ca-file")?;
    let missing = |message: &str| Err(format!("--{message}"));
    let requires_tls13 =
        reader.parse("tls-min-version", |text| match &*text.to_ascii_uppercase() {
            "" | "TLS1.2" | "1.2" => Ok(false),
            "TLS1.3" | "1.3" => Ok(true),
            _ => Err(format!("{text:?} is not supported. Use TLS1.2 or TLS1.3")),
        })?;
    reader.record("tls-min-version", if requires_tls13 { "TLS1.3" } else { "TLS1.2" });
    if cert.is_none() && trusted_ca.is_some() {
        reader
            .warnings
            .push("--trusted-ca-file is ignored without --cert-file and --key-file".to_owned());
    }
    let files = match (cert, key) {
        (None, None) if requested => {
            missing("cert-file is missing. --client-cert-auth requires it")
        }
        (None, None) => Ok(None),
        (None, Some(_)) => missing("cert-file is missing. --key-file requires it"),
        (Some(_), None) => missing("key-file is missing. --cert-file requires it"),
        (Some(_), Some(_)) if requested && trusted_ca.is_none() => {
            missing("trusted-ca-file is missing. --client-cert-auth requires it")
        }
        (Some(cert), Some(key)) => Ok(Some(ClientTls { cert, key, trusted_ca })),
    };
    Ok((files?, ClientPolicy { requires_certificate: requested, requires_tls13 }))
}

/// Returns the heartbeat interval and the election timeout.
fn intervals(reader: &mut SettingsReader<'_>) -> Result<(Duration, Duration), String> {
    let heartbeat = reader.milliseconds("heartbeat-interval", limits::ELECTION_MS_MAX.into())?;
    let election = reader.milliseconds("election-timeout", limits::ELECTION_MS_MAX.into())?;
    if election < i64::from(limits::ELECTION_HEARTBEATS_MIN) * heartbeat {
        return Err(Error::BadTimeouts { heartbeat: heartbeat as u32, election: election as u32 }
            .to_string());
    }
    let duration = |ms: i64| Duration::from_millis(ms as u64);
    Ok((duration(heartbeat), duration(election)))
}

fn resources(reader: &mut SettingsReader<'_>) -> Result<ResourceLimits, String> {
    const PENDING_BYTES_MAX: i64 = 1 << 30;
    let pending = reader.bytes("pending-bytes-max", 256 << 10..=PENDING_BYTES_MAX)?;
    let segment = reader.bytes(
        "wal-segment-bytes",
        i64::from(wal::Options::SEGMENT_BYTES_MIN)..=i64::from(64_u32 << 20),
    )?;
    if segment % 4096 != 0 {
        return Err(
            reader.error("wal-segment-bytes", format!("{segment} is not a multiple of 4096"))
        );
    }
    Ok(ResourceLimits {
        pending_bytes_max: pending as u64,
        flush_interval: reader.duration("flush-interval", Duration::from_millis(10))?,
        flush_pages_max: reader.number("flush-pages-max", 64..=1 << 20)? as u32,
        wal_segment_bytes: segment as u32,
        db_map_bytes_max: map_bytes(reader)?,
        connections_max: reader.number("max-connections", 1..=1 << 20)? as usize,
    })
}

/// Returns the size of the database's memory map, which the word size limits. A default or profile
/// value is raised to twice an explicit quota, and capped at that limit. A value that the user set
/// is rejected if it is too large.
fn map_bytes(reader: &mut SettingsReader<'_>) -> Result<u64, String> {
    const KEY: &str = "db-map-bytes";
    let word_bits = reader.host.word_bits;
    let max = map_bytes_max(word_bits);
    let requested = reader.bytes(KEY, 32 << 20..=i64::MAX)? as u64;
    if reader.is_explicit(KEY) {
        let too_large = || {
            format!("{requested} is too large for this board's address space. The maximum is {max}")
        };
        return if requested <= max { Ok(requested) } else { Err(reader.error(KEY, too_large())) };
    }
    let mut bytes = requested;
    if reader.is_explicit("quota-backend-bytes") {
        let quota = reader.bytes("quota-backend-bytes", i64::MIN..=i64::MAX)?;
        bytes = bytes.max(u64::try_from(quota).unwrap_or(0).saturating_mul(2));
        if bytes > requested {
            reader.record_derived(KEY, bytes.min(max) as i64, "twice the quota");
        }
    }
    if bytes > max {
        reader.record_derived(KEY, max as i64, format!("maximum on {word_bits}-bit systems"));
    }
    Ok(bytes.min(max))
}

/// Returns the database size at which writes are rejected. A negative setting means no quota.
///
/// An explicit positive value may be at most half of the memory map. Otherwise the quota is the
/// profile's value or etcd's default, lowered to fit the map and, with a profile, the disk.
fn quota(
    reader: &mut SettingsReader<'_>,
    map_bytes: u64,
    data_dir: &Path,
) -> Result<Option<u64>, String> {
    const KEY: &str = "quota-backend-bytes";
    let requested = reader.bytes(KEY, i64::MIN..=i64::MAX)?;
    let half = map_bytes / 2;
    let Ok(requested) = u64::try_from(requested) else { return Ok(None) };
    if requested > 0 && reader.is_explicit(KEY) {
        let too_large =
            || format!("{requested} is more than half of db-map-bytes. The maximum is {half}");
        return if requested <= half {
            Ok(Some(requested))
        } else {
            Err(reader.error(KEY, too_large()))
        };
    }
    // An explicit 0 selects etcd's default and overrides the profile.
    let profile = matches!(reader.source(KEY), ValueSource::Profile { .. }).then_some(requested);
    let bytes = default_quota_bytes(profile, map_bytes, (reader.host.disk_space)(data_dir));
    // For the report, work out which of the limits has determined the value.
    let origin = match bytes {
        _ if Some(bytes) == profile => reader.source(KEY).to_string(),
        QUOTA_DEFAULT_BYTES if profile.is_none() => "default".into(),
        _ if bytes == half => "half of db-map-bytes".into(),
        _ => "half of the free disk space".into(),
    };
    reader.record_derived(KEY, bytes as i64, origin);
    Ok(Some(bytes))
}

fn auto_compaction(reader: &mut SettingsReader<'_>) -> Result<Option<AutoCompaction>, String> {
    const KEY: &str = "auto-compaction-retention";
    let is_periodic =
        reader.choice("auto-compaction-mode", &[("periodic", true), ("revision", false)])?;
    if reader.text(KEY).is_empty() {
        return Ok(None);
    }
    if !is_periodic {
        let count = reader.parse(KEY, |text| input::parse_integer(text, 0..=i64::MAX));
        let count = count.map_err(|error| format!("{error}. Specify a number of revisions"))?;
        return Ok(Some(count).filter(|count| *count > 0).map(AutoCompaction::Revisions));
    }
    // As in etcd, a number without a unit is in hours.
    let duration = reader.parse(KEY, |text| input::parse_duration(text, input::HOUR))?;
    if duration.is_zero() {
        return Ok(None);
    }
    reader.record(KEY, write_duration(duration));
    Ok(Some(AutoCompaction::Periodic(duration)))
}

fn cors_origins(reader: &mut SettingsReader<'_>) -> Result<Vec<String>, String> {
    let cors_origins = reader.list("cors");
    for origin in &cors_origins {
        let normalized = origin.trim_end_matches('/').to_ascii_lowercase();
        let host =
            normalized.strip_prefix("http://").or_else(|| normalized.strip_prefix("https://"));
        if origin != "*" && host.is_none_or(|host| host.is_empty() || host.contains('/')) {
            let message =
                format!("{origin:?} is not a valid origin. Use the form http://host:port, or *");
            return Err(reader.error("cors", message));
        }
    }
    Ok(cors_origins)
}

/// Warns about patterns such as `*.local` and `10.0.0.0/24`, which match no host. They are not
/// errors, because version 0.1 accepted them.
fn warn_about_patterns(reader: &mut SettingsReader<'_>) {
    for key in ["cors", "host-whitelist"] {
        let is_pattern = |entry: &String| {
            let host =
                entry.split_once("://").map_or(&**entry, |(_, host)| host).trim_end_matches('/');
            entry != "*" && host.contains(['*', '/'])
        };
        let location = reader.source(key).error_prefix(key);
        let patterns = reader.list(key).into_iter().filter(is_pattern);
        reader.warnings.extend(patterns.map(|entry| {
            format!(
                "{location}: {entry:?} matches no host, because patterns are not supported. List each name, \
                 or use * for all"
            )
        }));
    }
}

/// As in etcd, 0 selects the default.
fn watch_progress_interval(reader: &mut SettingsReader<'_>) -> Result<Duration, String> {
    const KEY: &str = "watch-progress-notify-interval";
    let interval = reader.duration(KEY, Duration::ZERO)?;
    if !interval.is_zero() {
        return Ok(interval);
    }
    reader.record_derived(KEY, "10m", "default");
    Ok(Duration::from_secs(600))
}

fn log_options(reader: &mut SettingsReader<'_>) -> Result<logging::Options, String> {
    let level = reader.choice("log-level", &logging::LEVELS)?;
    let format = reader.choice("log-format", &logging::Format::NAMES)?;
    Ok(logging::Options { level, format })
}

/// Returns the name of the board profile, and records in the report which profile `auto` has
/// selected.
fn profile_name(reader: &mut SettingsReader<'_>) -> Option<String> {
    let requested = reader.text("board");
    let found = reader.raw.profile.as_ref().map(|profile| profile.name.clone());
    if requested == "auto" {
        let origin = format!("auto, {}", reader.source("board"));
        reader.record_derived("board", found.clone().unwrap_or("none".into()), origin);
    }
    found
}

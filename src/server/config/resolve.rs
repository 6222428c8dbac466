//! Validates the raw settings and derives the effective ones, following etcd's rules and Solder's for small boards.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use solder_base::{
    input::{self, Url, write_duration},
    logging,
    tls::Policy,
    types::limits,
};
use solder_core::wal;
use solder_edge::programs::{Program, alert};
use solder_node::{
    join::JoinUrl,
    member::{AutoCompaction, Autopilot, Reach},
    peer::TlsFiles,
};

use super::{
    Budget, ClientTls, Settings, Surroundings, compat,
    file::Kind,
    keys::Handling,
    quota::{QUOTA_DEFAULT_BYTES, map_bytes_max, quota_bytes},
    reading::{Reading, Report, switch, texts},
    role::Role,
    written::{Source, Written},
};

/// etcd's default.
pub(super) const DEFAULT_NAME: &str = "default";

/// etcd's defaults, used with --initial-cluster.
const DEFAULT_LISTEN_PEER: &str = "http://127.0.0.1:2380";
const DEFAULT_ADVERTISED_PEER: &str = "http://localhost:2380";

/// Returns the effective settings, and their sources for `solder check-config`. Stops at the first invalid setting.
pub(super) fn settings(written: &Written, surroundings: &Surroundings) -> Result<(Settings, Report), String> {
    let warnings = written.warnings.clone();
    let reading = &mut Reading { written, surroundings, report: Report::new(), warnings };
    refuse_what_cannot_be(reading)?;
    if let Some(device) = written.sections(Kind::Device).first().filter(|_| !cfg!(feature = "gpio")) {
        let path = device.path.display();
        return Err(format!("{path}: this build of Solder has no devices: leave them out"));
    }

    let (name, is_default_name) = name(reading)?;
    let discovery = discovery(reading)?;
    if discovery.is_some() && reading.is_given("initial-cluster") {
        return Err(
            "both --discovery and --initial-cluster: multiple discovery or bootstrap flags are set, choose one".into()
        );
    }
    let data_dir = data_dir(reading, &name)?;
    let data_dir = compat::legacy_data_dir(reading, &name, &data_dir).unwrap_or(data_dir);
    let client_urls = reading.urls("listen-client-urls")?;
    let listen_client = addresses(reading, "listen-client-urls", &client_urls)?;
    let (client_tls, tls_policy) = client_tls(reading)?;
    if listen_client.is_empty() {
        return Err(reading.error("listen-client-urls", "no URL: clients could not be served"));
    }
    let https_only = client_urls.iter().zip(&listen_client).filter(|(url, _)| url.is_tls);
    let https_only = https_only.map(|(_, address)| *address).collect();
    let listen_peer = listen_peer(reading)?;
    let (advertise_peer_urls, initial_cluster) = members(reading, &name)?;
    let peer_tls = peer_tls(reading)?;
    if discovery.is_some() && peer_tls.is_some() {
        return Err("with --discovery this board makes its own keys: leave out --peer-cert-file, --peer-key-file and \
             --peer-trusted-ca-file"
            .into());
    }
    // With a join URL the board generates its own keys, so it needs no certificate files.
    if discovery.is_none() && peer_tls.is_none() {
        let mut all = texts(&listen_peer).into_iter().chain(initial_cluster.values().flatten().cloned());
        if let Some(url) = all.find(|url| url.starts_with("https:")) {
            return Err(format!(
                "{url} needs --peer-cert-file, --peer-key-file and --peer-trusted-ca-file: TLS peers authenticate each other"
            ));
        }
    }
    let reach = peer_tls.is_none().then(|| reach(&listen_peer, &advertise_peer_urls, discovery.as_ref()));
    warn_of_patterns(reading);
    let (heartbeat_interval, election_timeout) = intervals(reading)?;
    let budget = budget(reading)?;
    let services = super::services::settings(reading, discovery.is_some())?;
    let listen_metrics = listen_metrics(reading)?;
    let advertise_client_urls = advertise_client_urls(reading, client_urls)?;
    let joins_existing = reading.word("initial-cluster-state", &[("new", false), ("existing", true)])?;
    let replaces = reading.optional("replace", checked_name)?;
    let (autopilot, learners_max, is_autopilot_from_the_first) = autopilot(reading)?;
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
        reach,
        autopilot,
        is_default_name,
        force_new_cluster: reading.switch("force-new-cluster")?,
        force_source: match reading.source("force-new-cluster") {
            Source::Flag { .. } => None,
            source => reading.switch("force-new-cluster")?.then(|| source.place("force-new-cluster")),
        },
        peer_tls,
        cluster_token: reading.text("initial-cluster-token"),
        heartbeat_interval,
        election_timeout,
        strict_reconfig_check: reading.switch("strict-reconfig-check")?,
        learners_max,
        is_autopilot_from_the_first,
        quota_bytes: quota(reading, &budget, &data_dir)?,
        auto_compaction: auto_compaction(reading)?,
        request_bytes_max: reading.bytes("max-request-bytes", 1..=limits::COMMAND_BYTES_MAX as i64)? as usize,
        txn_ops_max: reading.number("max-txn-ops", 1..=limits::TXN_OPS_MAX as i64)? as usize,
        auth: super::users::settings(reading)?,
        cors: origins(reading)?,
        host_whitelist: reading.list("host-whitelist"),
        watch_progress_interval: watch_progress_interval(reading)?,
        discovery_public: reading.switch("discovery-public")?,
        discovery_alone: written.role == Role::Discovery,
        slow_request: reading.duration("warning-unary-request-duration", Duration::ZERO)?,
        log: log(reading)?,
        board: board(reading),
        card_endurance_bytes: super::endurance::settings(reading)?,
        services,
        on_alert: reading.optional("on-alert", |text| Program::parse(text, alert::TIME_LIMIT))?,
        #[cfg(feature = "gpio")]
        devices: super::devices::settings(reading)?,
        #[cfg(feature = "gpio")]
        pigpio: super::devices::pigpio(reading)?,
        #[cfg(feature = "gpio")]
        mqtt: super::devices::mqtt(reading)?,
        budget,
        warnings: std::mem::take(&mut reading.warnings),
        name,
        data_dir,
    };
    Ok((settings, std::mem::take(&mut reading.report)))
}

/// Refuses settings that Solder does not support, and warns about each that it does not need.
fn refuse_what_cannot_be(reading: &mut Reading<'_>) -> Result<(), String> {
    for (key, value) in reading.written.all() {
        let place = value.source.place(key.name);
        match &key.handling {
            Handling::Supported(_) => {}
            Handling::Ignored(why) => reading.warnings.push(format!("{place} is ignored: {why}")),
            Handling::Rejected { unless, because } => {
                let text = if key.switch {
                    switch(&value.text).map_err(|error| format!("{place}: {error}"))?.to_string()
                } else {
                    value.text.clone()
                };
                if !unless.iter().any(|word| word.eq_ignore_ascii_case(&text)) {
                    return Err(format!("{place}: {because}"));
                }
            }
        }
    }
    Ok(())
}

/// Returns the member's name, and whether it is a default. The default is the host name, or etcd's `default` if
/// --initial-cluster is set.
fn name(reading: &mut Reading<'_>) -> Result<(String, bool), String> {
    let name = reading.text("name");
    if !reading.is_given("name") {
        let host = reading.surroundings.hostname.split('.').next().unwrap_or_default();
        let is_usable = !host.is_empty() && checked_name(host).is_ok();
        let (name, how) = if is_usable && !reading.is_given("initial-cluster") {
            (host, "the host's name")
        } else {
            (DEFAULT_NAME, "default")
        };
        reading.derive("name", name, how);
        return Ok((name.to_owned(), true));
    }
    if name.is_empty() {
        return Err(reading.error("name", "a member needs a name"));
    }
    Ok((reading.parse("name", checked_name)?, false))
}

/// Rejects characters that would break --initial-cluster or the data directory's name, which both contain the name.
fn checked_name(name: &str) -> Result<String, String> {
    match name.chars().find(|c| ",=/".contains(*c) || c.is_control()) {
        Some(c) => Err(format!("{name:?} has a {c:?} in it")),
        None => Ok(name.to_owned()),
    }
}

fn discovery(reading: &mut Reading<'_>) -> Result<Option<JoinUrl>, String> {
    let text = reading.text("discovery");
    if text.is_empty() {
        return Ok(None);
    }
    let from_file = if JoinUrl::is_meant(&text) { None } else { discovery_file(reading, &text)? };
    let text = input::plain_url(&from_file.unwrap_or(text));
    // Reports must not show the secret.
    reading.note("discovery", text.split('#').next().unwrap_or_default());
    JoinUrl::parse(&text).map(Some).map_err(|error| reading.error("discovery", error))
}

/// Reads the URL from the file `name`, if it exists. Using a file keeps the secret out of the process list.
fn discovery_file(reading: &Reading<'_>, name: &str) -> Result<Option<String>, String> {
    let error = |error| reading.error("discovery", error);
    let path = reading.path("discovery", name)?;
    if !path.is_file() {
        let shown = name.split('#').next().unwrap_or_default();
        let what = format!("{shown:?} is no URL, and there is no such file");
        return if name.contains("://") { Ok(None) } else { Err(error(what)) };
    }
    let text =
        std::fs::read(&path).map_err(|cause| error(format!("cannot read {}: {cause}", path.display())))?;
    input::text(&text).map(Some).map_err(|what| error(format!("{}: {what}", path.display())))
}

/// Computes how peers reach this board once it has invited others. It then always uses TLS, and listens on all
/// addresses unless the user set specific ones. A value equal to the default counts as unset, so that a config file
/// that lists every default behaves the same as an empty one.
fn reach(listen_peer: &[Url], advertised: &[String], discovery: Option<&JoinUrl>) -> Reach {
    let secured = |url: &Url| Url { is_tls: true, ..url.clone() };
    let listen = if texts(listen_peer) == [DEFAULT_LISTEN_PEER] {
        vec![Url { is_tls: true, host: "::".into(), port: 2380 }]
    } else {
        listen_peer.iter().map(secured).collect()
    };
    let fixed = advertised.iter().filter(|url| **url != DEFAULT_ADVERTISED_PEER);
    Reach {
        listen,
        fixed_urls: fixed.map(|url| url.replacen("http://", "https://", 1)).collect(),
        until_then: listen_peer.to_vec(),
        hints: discovery.map_or_else(Vec::new, JoinUrl::member_hosts),
        is_announced: discovery.is_some_and(JoinUrl::is_for_neighbours),
    }
}

/// Returns the autopilot settings for a cluster that boards join by URL, the learner limit for any other cluster, and
/// whether autopilot is on from the start.
fn autopilot(reading: &mut Reading<'_>) -> Result<(Autopilot, usize, bool), String> {
    const LEARNERS: &str = "max-learners";
    let voters = reading.number("voters", 0..=limits::VOTERS_MAX.into())? as u32;
    let learners = reading.number(LEARNERS, 1..=limits::LEARNERS_MAX.into())? as u32;
    let replace_after =
        reading.duration("replace-after", Duration::from_secs(limits::REPLACE_AFTER_S_MIN.into()))?;
    if replace_after > Duration::from_secs(limits::REPLACE_AFTER_S_MAX.into()) {
        return Err(reading.error("replace-after", "more than 30 days"));
    }
    let default = Autopilot::default();
    let is_given = reading.is_given(LEARNERS);
    let autopilot = Autopilot {
        voters_max: if voters == 0 { default.voters_max } else { voters },
        replace_after_s: replace_after.as_secs() as u32,
        learners_max: if is_given { learners } else { default.learners_max },
    };
    // etcd's default of one learner suits manual promotion. Autopilot needs two learners at first, and all learners
    // may stay in the cluster.
    if is_given || voters == 0 {
        return Ok((autopilot, learners as usize, voters > 0));
    }
    reading.derive(LEARNERS, i64::from(autopilot.learners_max), "--voters");
    Ok((autopilot, autopilot.learners_max as usize, true))
}

/// Returns --data-dir, or else systemd's `STATE_DIRECTORY`, or else a default in the current directory.
fn data_dir(reading: &mut Reading<'_>, name: &str) -> Result<PathBuf, String> {
    let surroundings = reading.surroundings;
    let text = reading.text("data-dir");
    if !text.is_empty() {
        let literal = surroundings.directory.join(&text);
        let path = match surroundings.path(&text) {
            Ok(path) => path,
            Err(_) if compat::has_data(&literal) => literal,
            Err(error) => return Err(reading.error("data-dir", error)),
        };
        reading.note("data-dir", path.display().to_string());
        return Ok(path);
    }
    if reading.is_given("data-dir") {
        return Err(reading.error("data-dir", "empty"));
    }
    let state = surroundings.environment.get("STATE_DIRECTORY").and_then(|list| list.split(':').next());
    let (path, how) = match state.filter(|state| !state.is_empty()) {
        Some(state) => (PathBuf::from(state), "STATE_DIRECTORY"),
        None => {
            // Do not use the host name here: version 0.1 named the default directory after etcd's default name.
            let name = if reading.is_given("name") { name } else { DEFAULT_NAME };
            (surroundings.directory.join(reading.written.role.data_dir(name)), "default")
        }
    };
    reading.derive("data-dir", path.display().to_string(), how);
    Ok(path)
}

fn addresses(reading: &Reading<'_>, key: &str, urls: &[Url]) -> Result<Vec<SocketAddr>, String> {
    urls.iter().map(|url| url.address().map_err(|error| reading.error(key, error))).collect()
}

fn listen_metrics(reading: &mut Reading<'_>) -> Result<Vec<SocketAddr>, String> {
    const KEY: &str = "listen-metrics-urls";
    let urls = reading.urls(KEY)?;
    if let Some(url) = urls.iter().find(|url| url.is_tls) {
        return Err(reading.error(KEY, format!("these addresses serve plain HTTP alone: use http: {url}")));
    }
    addresses(reading, KEY, &urls)
}

/// Defaults to the listen addresses, whereas etcd requires --advertise-client-urls for non-default listen addresses.
/// `http://0.0.0.0:2379` is kept as is. The member replaces it with its current address, which may change.
fn advertise_client_urls(reading: &mut Reading<'_>, listened: Vec<Url>) -> Result<Vec<String>, String> {
    const KEY: &str = "advertise-client-urls";
    let urls = reading.urls(KEY)?;
    if !urls.is_empty() {
        return Ok(urls.into_iter().map(everywhere_by_address).collect());
    }
    if !reading.is_given("listen-client-urls") && reading.written.role == Role::Member {
        let urls = vec!["http://localhost:2379".to_string()];
        reading.derive(KEY, urls.clone(), "default");
        return Ok(urls);
    }
    // Other boards cannot use a loopback address.
    let is_for_others = listened.iter().any(|url| !url.is_loopback());
    let urls = listened.into_iter().filter(|url| !is_for_others || !url.is_loopback());
    let urls: Vec<String> = urls.map(everywhere_by_address).collect();
    reading.derive(KEY, urls.clone(), "listen-client-urls");
    Ok(urls)
}

/// Formats a URL, and rewrites `http://:2379` as `http://0.0.0.0:2379`. Both mean all IPv4 addresses.
fn everywhere_by_address(url: Url) -> String {
    if url.host.is_empty() { Url { host: "0.0.0.0".into(), ..url }.to_string() } else { url.to_string() }
}

/// Validates the peer listen URLs. They are bound later.
fn listen_peer(reading: &mut Reading<'_>) -> Result<Vec<Url>, String> {
    const KEY: &str = "listen-peer-urls";
    let urls = reading.urls(KEY)?;
    let addresses = addresses(reading, KEY, &urls)?;
    let pairs = urls.into_iter().zip(addresses);
    Ok(pairs.map(|(url, address)| Url { host: address.ip().to_string(), ..url }).collect())
}

type Members = BTreeMap<String, Vec<String>>;

/// Returns this member's peer URLs and the cluster's initial members. --initial-advertise-peer-urls must match this
/// member's URLs in --initial-cluster. If only one of the two flags is set, the other is derived from it.
fn members(reading: &mut Reading<'_>, name: &str) -> Result<(Vec<String>, Members), String> {
    const KEY: &str = "initial-advertise-peer-urls";
    let urls = reading.urls(KEY)?;
    if urls.is_empty() {
        return Err(reading.error(KEY, "no URL"));
    }
    if let Some(url) = urls.iter().find(|url| url.is_everywhere()) {
        let what = format!("{url} is not an address at which other members can connect");
        return Err(reading.error(KEY, what));
    }
    let cluster = initial_cluster(reading)?;
    if cluster.is_empty() {
        let text: Vec<String> = urls.iter().map(|url| format!("{name}={url}")).collect();
        reading.derive("initial-cluster", text.join(","), "name, initial-advertise-peer-urls");
        return Ok((texts(&urls), Members::from([(name.to_owned(), texts(&urls))])));
    }
    let Some(named) = cluster.get(name) else {
        let names = Vec::from_iter(cluster.keys().map(String::as_str)).join(", ");
        let what = format!(
            "couldn't find local name {name:?} in the initial cluster configuration: --name is to be one of {names}"
        );
        return Err(reading.error("initial-cluster", what));
    };
    let is_same = urls.iter().collect::<BTreeSet<_>>() == named.iter().collect();
    if !is_same && reading.is_given(KEY) {
        let what = "its URLs are not those of --initial-advertise-peer-urls";
        return Err(reading.error("initial-cluster", what));
    }
    let own = texts(if is_same { &urls } else { named });
    if !is_same {
        reading.derive(KEY, own.clone(), "initial-cluster");
    }
    Ok((own, cluster.iter().map(|(name, urls)| (name.clone(), texts(urls))).collect()))
}

/// Parses `a=http://x:1,a=http://y:1,b=http://z:1`.
fn initial_cluster(reading: &mut Reading<'_>) -> Result<BTreeMap<String, Vec<Url>>, String> {
    let text = reading.text("initial-cluster");
    let mut cluster: BTreeMap<String, Vec<Url>> = BTreeMap::new();
    for item in input::items(&text) {
        let form = || reading.error("initial-cluster", format!("{item:?} does not have the form NAME=URL"));
        let (name, url) = item.split_once('=').ok_or_else(form)?;
        let (name, url) = (input::bare(name), input::plain_url(url));
        if name.is_empty() {
            return Err(form());
        }
        let url = Url::parse_listen(&url).map_err(|error| reading.error("initial-cluster", error))?;
        if cluster.values().flatten().any(|other| *other == url) {
            return Err(reading.error("initial-cluster", format!("{url} is named twice")));
        }
        cluster.entry(name.into()).or_default().push(url);
    }
    Ok(cluster)
}

/// Requires all three files or none. Peers must always present a certificate, so `--peer-client-cert-auth=false` has
/// no effect.
fn peer_tls(reading: &mut Reading<'_>) -> Result<Option<TlsFiles>, String> {
    const KEYS: [&str; 3] = ["peer-cert-file", "peer-key-file", "peer-trusted-ca-file"];
    let wanted = reading.switch("peer-client-cert-auth")?;
    let texts = KEYS.map(|key| reading.text(key));
    if let Some(lacking) = texts.iter().position(String::is_empty) {
        if texts.iter().all(String::is_empty) && !wanted {
            return Ok(None);
        }
        let all = KEYS.map(|key| format!("--{key}")).join(", ");
        return Err(format!("--{} is missing: {all} belong together", KEYS[lacking]));
    }
    let path = |place: usize| reading.path(KEYS[place], &texts[place]);
    Ok(Some(TlsFiles { cert: path(0)?, key: path(1)?, trusted_ca: path(2)? }))
}

/// Requires both the certificate and its key, or neither. Without them, a board that joined by URL generates its own.
fn client_tls(reading: &mut Reading<'_>) -> Result<(Option<ClientTls>, Policy), String> {
    let wanted = reading.switch("client-cert-auth")?;
    let (cert, key) = (reading.file("cert-file")?, reading.file("key-file")?);
    let trusted_ca = reading.file("trusted-ca-file")?;
    let missing = |what: &str| Err(format!("--{what} is missing"));
    let requires_tls13 = reading.parse("tls-min-version", |text| match &*text.to_ascii_uppercase() {
        "" | "TLS1.2" | "1.2" => Ok(false),
        "TLS1.3" | "1.3" => Ok(true),
        _ => Err(format!("{text:?} is not supported: write TLS1.2 or TLS1.3")),
    })?;
    reading.note("tls-min-version", if requires_tls13 { "TLS1.3" } else { "TLS1.2" });
    if cert.is_none() && trusted_ca.is_some() {
        reading.warnings.push("--trusted-ca-file is ignored without --cert-file and --key-file".to_owned());
    }
    let files = match (cert, key) {
        (None, None) if wanted => missing("cert-file, which --client-cert-auth needs,"),
        (None, None) => Ok(None),
        (None, Some(_)) => missing("cert-file, to which --key-file belongs,"),
        (Some(_), None) => missing("key-file, which belongs to --cert-file,"),
        (Some(_), Some(_)) if wanted && trusted_ca.is_none() => {
            missing("trusted-ca-file, whose clients --client-cert-auth admits,")
        }
        (Some(cert), Some(key)) => Ok(Some(ClientTls { cert, key, trusted_ca })),
    };
    Ok((files?, Policy { requires_certificate: wanted, requires_tls13 }))
}

/// Returns the heartbeat interval and the election timeout.
fn intervals(reading: &mut Reading<'_>) -> Result<(Duration, Duration), String> {
    let heartbeat = reading.milliseconds("heartbeat-interval", limits::ELECTION_MS_MAX.into())?;
    let election = reading.milliseconds("election-timeout", limits::ELECTION_MS_MAX.into())?;
    if election < i64::from(limits::HEARTBEATS_AN_ELECTION) * heartbeat {
        return Err(format!(
            "--election-timeout[{election}ms] should be at least as 5 times as --heartbeat-interval[{heartbeat}ms]"
        ));
    }
    let duration = |ms: i64| Duration::from_millis(ms as u64);
    Ok((duration(heartbeat), duration(election)))
}

fn budget(reading: &mut Reading<'_>) -> Result<Budget, String> {
    const MOST: i64 = 1 << 30;
    let pending = reading.bytes("pending-bytes-max", 256 << 10..=MOST)?;
    let segment = reading
        .bytes("wal-segment-bytes", i64::from(wal::Options::SEGMENT_BYTES_MIN)..=i64::from(64_u32 << 20))?;
    if segment % 4096 != 0 {
        return Err(reading.error("wal-segment-bytes", format!("{segment} is no multiple of 4096")));
    }
    Ok(Budget {
        pending_bytes_max: pending as u64,
        flush_interval: reading.duration("flush-interval", Duration::from_millis(10))?,
        flush_pages_max: reading.number("flush-pages-max", 64..=1 << 20)? as u32,
        wal_segment_bytes: segment as u32,
        db_map_bytes_max: map_bytes(reading)?,
        connections_max: reading.number("max-connections", 1..=1 << 20)? as usize,
    })
}

/// Returns the size of the database's memory map, which the word size limits. A default or profile value is raised to
/// twice an explicit quota, and capped at that limit. A value that the user set is rejected if it is too large.
fn map_bytes(reading: &mut Reading<'_>) -> Result<u64, String> {
    const KEY: &str = "db-map-bytes";
    let word_bits = reading.surroundings.word_bits;
    let most = map_bytes_max(word_bits);
    let wanted = reading.bytes(KEY, 32 << 20..=i64::MAX)? as u64;
    if reading.is_given(KEY) {
        let too_large = || format!("{wanted} is too large, this board's words can take {most}");
        return if wanted <= most { Ok(wanted) } else { Err(reading.error(KEY, too_large())) };
    }
    let mut bytes = wanted;
    if reading.is_given("quota-backend-bytes") {
        let quota = reading.bytes("quota-backend-bytes", i64::MIN..=i64::MAX)?;
        bytes = bytes.max(u64::try_from(quota).unwrap_or(0).saturating_mul(2));
        if bytes > wanted {
            reading.derive(KEY, bytes.min(most) as i64, "twice the quota");
        }
    }
    if bytes > most {
        reading.derive(KEY, most as i64, format!("most that {word_bits}-bit words can take"));
    }
    Ok(bytes.min(most))
}

/// Returns the database size at which writes are rejected. A negative setting means no quota.
fn quota(reading: &mut Reading<'_>, budget: &Budget, data_dir: &Path) -> Result<Option<u64>, String> {
    const KEY: &str = "quota-backend-bytes";
    let wanted = reading.bytes(KEY, i64::MIN..=i64::MAX)?;
    let half = budget.db_map_bytes_max / 2;
    let Ok(wanted) = u64::try_from(wanted) else { return Ok(None) };
    if wanted > 0 && reading.is_given(KEY) {
        let too_large = || format!("{wanted} is more than half of the database's map: the most is {half}");
        return if wanted <= half { Ok(Some(wanted)) } else { Err(reading.error(KEY, too_large())) };
    }
    // An explicit 0 selects etcd's default and overrides the profile.
    let profile = matches!(reading.source(KEY), Source::Profile { .. }).then_some(wanted);
    let bytes = quota_bytes(profile, budget.db_map_bytes_max, (reading.surroundings.room)(data_dir));
    let how = match bytes {
        _ if Some(bytes) == profile => reading.source(KEY).to_string(),
        QUOTA_DEFAULT_BYTES if profile.is_none() => "default".into(),
        _ if bytes == half => "half of db-map-bytes".into(),
        _ => "half of the disk that is free".into(),
    };
    reading.derive(KEY, bytes as i64, how);
    Ok(Some(bytes))
}

fn auto_compaction(reading: &mut Reading<'_>) -> Result<Option<AutoCompaction>, String> {
    const KEY: &str = "auto-compaction-retention";
    let by_time = reading.word("auto-compaction-mode", &[("periodic", true), ("revision", false)])?;
    if reading.text(KEY).is_empty() {
        return Ok(None);
    }
    if !by_time {
        let count = reading.parse(KEY, |text| input::whole(text, 0..=i64::MAX));
        let count = count.map_err(|error| format!("{error}: give a number of revisions"))?;
        return Ok(Some(count).filter(|count| *count > 0).map(AutoCompaction::Revisions));
    }
    // As in etcd, a number without a unit is in hours.
    let duration = reading.parse(KEY, |text| input::duration(text, input::HOUR))?;
    if duration.is_zero() {
        return Ok(None);
    }
    reading.note(KEY, write_duration(duration));
    Ok(Some(AutoCompaction::Periodic(duration)))
}

fn origins(reading: &mut Reading<'_>) -> Result<Vec<String>, String> {
    let origins = reading.list("cors");
    for origin in &origins {
        let plain = origin.trim_end_matches('/').to_ascii_lowercase();
        let host = plain.strip_prefix("http://").or_else(|| plain.strip_prefix("https://"));
        if origin != "*" && host.is_none_or(|host| host.is_empty() || host.contains('/')) {
            let what = format!("{origin:?} is not an origin like http://host:port, nor *");
            return Err(reading.error("cors", what));
        }
    }
    Ok(origins)
}

/// Warns about patterns such as `*.local` and `10.0.0.0/24`, which match no host. They are not errors, because
/// version 0.1 accepted them.
fn warn_of_patterns(reading: &mut Reading<'_>) {
    for key in ["cors", "host-whitelist"] {
        let is_pattern = |one: &String| {
            let host = one.split_once("://").map_or(&**one, |(_, host)| host).trim_end_matches('/');
            one != "*" && host.contains(['*', '/'])
        };
        let place = reading.source(key).place(key);
        let patterns = reading.list(key).into_iter().filter(is_pattern);
        reading.warnings.extend(patterns.map(|one| {
            format!("{place}: {one:?} stands for no host: patterns are not known here: write each name, or * for all")
        }));
    }
}

/// As in etcd, 0 selects the default.
fn watch_progress_interval(reading: &mut Reading<'_>) -> Result<Duration, String> {
    const KEY: &str = "watch-progress-notify-interval";
    let interval = reading.duration(KEY, Duration::ZERO)?;
    if !interval.is_zero() {
        return Ok(interval);
    }
    reading.derive(KEY, "10m", "default");
    Ok(Duration::from_secs(600))
}

fn log(reading: &mut Reading<'_>) -> Result<logging::Options, String> {
    let level = reading.word("log-level", &logging::Level::NAMES)?;
    let format = reading.word("log-format", &logging::Format::NAMES)?;
    Ok(logging::Options { level, format })
}

/// Returns the name of the board profile, and records in the report which profile `auto` has selected.
fn board(reading: &mut Reading<'_>) -> Option<String> {
    let wanted = reading.text("board");
    let found = reading.written.profile.as_ref().map(|profile| profile.name.clone());
    if wanted == "auto" {
        let how = format!("auto, {}", reading.source("board"));
        reading.derive("board", found.clone().unwrap_or("none".into()), how);
    }
    found
}

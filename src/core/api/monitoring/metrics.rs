//! `/metrics` in the Prometheus text format. A metric has etcd's name if it has the same meaning,
//! so that dashboards for etcd work.
//!
//! Write every metric as a row of `metrics!`, because `docs/reference/metrics.md` is generated from
//! those rows. The generator reads a row from a single line, so rows are never wrapped.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::time::Duration;
use std::{env, fs};

use futures_lite::future::zip;
use solder_base::signal::within;
use solder_base::types::{KeyRange, NodeId};
use solder_client::rpc::RelayResponse;
use solder_engine::MemberMetrics;
use solder_http::{Exchange, ResponseHead, Traffic};
use solder_member::Status;
use solder_peer::PeerMetrics;

use crate::auth::Caller;
use crate::calls::{CallCounters, MethodLabels, MethodStats};
use crate::codec::prometheus::{MetricsWriter, escape, metrics};
use crate::codec::{Code, status};
use crate::lists::List;
use crate::monitoring::Wear;
use crate::monitoring::process::ProcessStats;
use crate::{API_VERSION, Api, SERVER_VERSION};

/// The initial capacity of the response, which saves most reallocations.
const INITIAL_CAPACITY_BYTES: usize = 64 << 10;

const SECONDS_PER_DAY: u64 = 24 * 60 * 60;

/// How long a scrape waits for the store. Prometheus gives up after 10 seconds by default, and the
/// other metrics matter most when the store is stuck.
const COUNT_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns this member's metrics, followed by those that `cluster_metrics` returns.
pub(crate) async fn build(
    api: &Api,
    caller: &Caller,
    cluster_metrics: impl Future<Output = MetricsWriter>,
    exchange: &Exchange<'_>,
) -> List {
    // The first count scans the store slice by slice. Later counts reuse most of the result.
    let serializable = true;
    let counting = within(COUNT_TIMEOUT, api.count_keys(KeyRange::all(), serializable));
    let (keys, cluster_page) = zip(counting, cluster_metrics).await;

    let mut page = MetricsWriter(String::with_capacity(INITIAL_CAPACITY_BYTES));
    page.member(&api.member.health().metrics());
    page.peers(api.member.id(), &api.member.health().peer_metrics());
    page.positions(api);
    page.conditions(api);
    page.promotions(&api.counters);
    page.activity(api);
    api.probe_counters.write(&mut page);
    page.cluster(api.member.membership().cluster_level());

    page.store(&api.member.maintenance().status());
    page.disk(api);
    metrics! { page,
        optional_gauge "etcd_debugging_mvcc_keys_total" = keys.and_then(Result::ok), "Total number of keys.";
    }

    page.calls(&api.counters);
    page.traffic(exchange.traffic());
    for extension in &api.extensions {
        extension.write_metrics(api, caller, &mut page).await;
    }

    page.process();
    if let Some(wear) = api.wear.measure() {
        page.wear(&wear);
    }
    page.build_info();

    let content_type = "text/plain; version=0.0.4; charset=utf-8";
    let head = ResponseHead { status: status::OK, content_type, headers: &[] };
    List::new(head, page.0 + &cluster_page.0)
}

/// Tells whether a method has a series for every result, and a histogram.
///
/// `rate()` misses the first increase of a series that does not exist at zero before. etcd
/// therefore exports all series of all methods, but that would be most of a board's response.
fn is_exported_in_full(labels: MethodLabels, stats: &MethodStats) -> bool {
    labels.is_data_method() || stats.started > 0
}

/// Returns the samples that `solder check perf` reads, for a request over the peer connections. It
/// omits buckets and zeros, so that the responses of many boards do not delay heartbeats.
pub(crate) fn performance_samples(api: &Api) -> String {
    let mut page = MetricsWriter(String::new());
    page.member(&api.member.health().metrics());
    page.peers(api.member.id(), &api.member.health().peer_metrics());
    page.process();
    page.build_info();

    let is_needed = |line: &&str| {
        let is_listed = RelayResponse::METRICS.iter().any(|prefix| line.starts_with(prefix));
        is_listed && !line.contains("_bucket{") && !line.ends_with(" 0\n")
    };
    page.0.split_inclusive('\n').filter(is_needed).collect()
}

/// Returns the only sample of a metric whose information is in a label. Its value is always 1.
fn info_sample(label: &str, text: impl Display) -> [(String, u8); 1] {
    [(format!("{label}=\"{text}\""), 1)]
}

/// Returns one sample for each peer, with the peer's ID as the value of `label`.
fn per_peer(
    peers: &[PeerMetrics],
    label: &str,
    value: fn(&PeerMetrics) -> u64,
) -> Vec<(String, u64)> {
    peers.iter().map(|peer| (format!("{label}=\"{}\"", peer.id), value(peer))).collect()
}

impl MetricsWriter {
    /// Writes the per-peer metrics, with etcd's labels.
    fn peers(&mut self, own_id: NodeId, peers: &[PeerMetrics]) {
        metrics! { self,
            gauges "etcd_server_id" = info_sample("server_id", own_id), "Server or member ID in hexadecimal format. 1 for 'server_id' label with current ID.";
        }

        // A board that is alone has no peers to report.
        if peers.is_empty() {
            return;
        }

        let local_and_remote = format!("Local=\"{own_id}\",Remote");
        let active = per_peer(peers, &local_and_remote, |peer| peer.is_active.into());
        let sent = per_peer(peers, "To", |peer| peer.bytes_sent);
        let received = per_peer(peers, "From", |peer| peer.bytes_received);
        let failures = per_peer(peers, "To", |peer| peer.dropped + peer.times_unreachable);
        let malformed = per_peer(peers, "From", |peer| peer.malformed);

        metrics! { self,
            gauges "etcd_network_active_peers" = active, "The current number of active peer connections.";
            counters "etcd_network_peer_sent_bytes_total" = sent, "The total number of bytes sent to peers.";
            counters "etcd_network_peer_received_bytes_total" = received, "The total number of bytes received from peers.";
            counters "etcd_network_peer_sent_failures_total" = failures, "The total number of send failures from peers.";
            counters "etcd_network_peer_received_failures_total" = malformed, "The total number of receive failures from peers.";
            round_trip_histograms "etcd_network_peer_round_trip_time_seconds" = peers, "Round-Trip-Time histogram between peers";
        }
    }

    fn round_trip_histograms(&mut self, name: &str, help: &str, peers: &[PeerMetrics]) {
        self.describe(name, "histogram", help);

        // Most pairs of learners never connect. Their empty histograms would be most of the series
        // of a large cluster.
        let contacted = peers
            .iter()
            .filter(|peer| peer.bytes_sent > 0 || peer.is_active || peer.dials_failed > 0);
        for PeerMetrics { id, round_trips, .. } in contacted {
            let label = format!("To=\"{id}\",");
            self.buckets(
                name,
                &label,
                round_trips.buckets(),
                round_trips.count(),
                round_trips.sum(),
            );
        }
    }

    /// Writes where this member gets its entries from, and how far the other members are behind.
    fn positions(&mut self, api: &Api) {
        if let Some(source) = api.member.membership().replication_source() {
            metrics! { self,
                gauges "solder_source" = info_sample("source", source), "The member that replicates entries to this member.";
            }
        }

        let mut behind = Vec::new();
        let mut ages = Vec::new();
        for (position, age) in api.member.membership().local_positions() {
            let Some(entries_behind) = position.behind else { continue };
            let labels = format!("member=\"{}\",source=\"{}\"", position.id, position.source);
            behind.push((labels.clone(), entries_behind));
            ages.push((labels, age.as_secs()));
        }

        if !behind.is_empty() {
            metrics! { self,
                gauges "solder_member_behind_entries" = behind, "On the leader: committed entries that a member lacks.";
                gauges "solder_member_position_age_seconds" = ages, "On the leader: seconds since a member's position was measured.";
            }
        }
    }

    fn conditions(&mut self, api: &Api) {
        // A set, because two samples of a metric must not have the same labels.
        let mut samples = BTreeSet::new();
        for condition in api.member.health().conditions() {
            let labels = format!(
                "code=\"{}\",severity=\"{}\",subject=\"{}\"",
                condition.code,
                condition.severity,
                escape(&condition.subject)
            );
            samples.insert((labels, 1));
        }

        let is_current = api.member.health().is_current();
        metrics! { self,
            gauge "solder_current" = u8::from(is_current), "Whether this member receives and applies the cluster's changes.";
            gauges "solder_condition" = samples, "1 for each condition that this member reports.";
        }
    }

    /// In etcd, the leader counts promotions. In Solder, the member that received the request
    /// counts them.
    fn promotions(&mut self, counters: &CallCounters) {
        metrics! { self,
            counter "etcd_server_learner_promote_successes" = counters.promoted.get(), "The total number of successful learner promotions that this member was asked for.";
        }

        let failures = counters.promotion_failures.borrow();
        if !failures.is_empty() {
            let failures =
                failures.iter().map(|(reason, count)| (format!("Reason=\"{reason}\""), *count));
            metrics! { self,
                counters "etcd_server_learner_promote_failures" = failures, "The total number of failed learner promotions (likely learner not ready) that this member was asked for.";
            }
        }
    }

    /// Writes the cluster version. It is not decided while the cluster's feature level is 0.
    fn cluster(&mut self, level: u32) {
        if level > 0 {
            metrics! { self,
                gauges "etcd_cluster_version" = info_sample("cluster_version", API_VERSION), "Which version is running. 1 for 'cluster_version' label with current cluster version";
            }
        }
    }

    fn member(&mut self, figures: &MemberMetrics) {
        metrics! { self,
            gauge "etcd_server_has_leader" = u8::from(figures.has_leader), "Whether or not a leader exists.";
            gauge "etcd_server_is_leader" = u8::from(figures.is_leader), "Whether or not this member is a leader.";
            counter "etcd_server_leader_changes_seen_total" = figures.leader_changes, "The number of leader changes seen.";
            gauge "etcd_server_proposals_committed_total" = figures.proposals_committed, "The total number of consensus proposals committed.";
            gauge "etcd_server_proposals_applied_total" = figures.proposals_applied, "The total number of consensus proposals applied.";
            gauge "etcd_server_proposals_pending" = figures.proposals_pending, "The current number of pending proposals to commit.";
            counter "etcd_server_proposals_failed_total" = figures.proposals_failed, "The total number of failed proposals seen.";
            counter "etcd_server_slow_apply_total" = figures.slow_applies, "The total number of slow apply requests.";
            counter "etcd_server_read_indexes_failed_total" = figures.failed_reads, "The total number of linearizable reads that no quorum has confirmed.";
            gauge "etcd_server_snapshot_apply_in_progress_total" = u8::from(figures.is_catching_up), "Whether this member is copying the leader's store.";
            counter "etcd_debugging_lease_renewed_total" = figures.lease_renewals, "The number of renewed leases seen by the leader.";
            counter "etcd_debugging_server_lease_expired_total" = figures.lease_expiries, "The number of expired leases seen by the leader.";
            histogram "etcd_disk_wal_fsync_duration_seconds" = &figures.wal_syncs, "The latency distributions of fsync called by WAL.";
            histogram "etcd_disk_backend_commit_duration_seconds" = &figures.flushes, "The latency distributions of commit called by backend.";
            gauge "etcd_debugging_mvcc_current_revision" = figures.revision, "The current revision of store.";
            gauge "etcd_debugging_mvcc_compact_revision" = figures.compacted, "The revision of the last compaction in store.";
            gauge "etcd_debugging_mvcc_watch_stream_total" = figures.watch_streams, "Total number of watch streams.";
            gauge "etcd_debugging_mvcc_watcher_total" = figures.watchers, "Total number of watchers.";
            gauge "etcd_debugging_mvcc_slow_watcher_total" = figures.slow_watchers, "Total number of unsynced slow watchers.";
            gauge "etcd_debugging_mvcc_pending_events_total" = figures.pending_events, "Total number of pending events to be sent.";
            gauge "solder_store_pending_bytes" = figures.pending_bytes, "Bytes of changes that are in the WAL but not yet in the database.";
            counter "solder_store_cached_reads_total" = figures.cached_reads, "Reads of a single key that were served from the cache of hot keys.";
            gauge "solder_storage_damaged" = u8::from(figures.is_storage_damaged), "Whether this board has damaged storage that is not repaired yet.";
            counter "solder_storage_repairs_total" = figures.storage_repairs, "Repairs of damaged storage since this data directory was created.";
            counter "solder_storage_checks_total" = figures.storage_checks, "Finished scans of this board's storage for damage.";
            counter "solder_slow_requests_total" = figures.slow_requests, "Requests that took longer than --warning-unary-request-duration.";
        }
    }

    /// Writes how often keys, leases and users were read or changed.
    fn activity(&mut self, api: &Api) {
        let operations = api.member.health().metrics().operations;
        let counters = &api.counters;
        let clients = counters.clients.borrow();
        let requests = clients.iter().map(|(labels, count)| (labels.to_string(), *count));

        metrics! { self,
            counters "etcd_server_client_requests_total" = requests, "The total number of client requests per client version.";
            counter "etcd_mvcc_range_total" = counters.ranges.get(), "Total number of ranges that Range and Txn calls have read from this member.";
            counter "etcd_debugging_mvcc_range_total" = counters.ranges.get(), "The older name of 'etcd_mvcc_range_total'.";
            counter "etcd_mvcc_put_total" = operations.puts, "Total number of puts seen by this member.";
            counter "etcd_mvcc_delete_total" = operations.deletes, "Total number of deletes seen by this member.";
            counter "etcd_mvcc_txn_total" = operations.txns, "Total number of transactions with several operations seen by this member.";
            counter "etcd_debugging_mvcc_events_total" = counters.watch_events.get(), "Total number of events that this member has sent on Watch streams.";
            counter "etcd_debugging_lease_granted_total" = operations.lease_grants, "The total number of granted leases.";
            counter "etcd_debugging_lease_revoked_total" = operations.lease_revocations, "The total number of revoked leases.";
            gauge "etcd_debugging_auth_revision" = api.member.auth().users().revision, "The current revision of auth store.";
        }
    }

    fn store(&mut self, status: &Status) {
        metrics! { self,
            gauge "etcd_mvcc_db_total_size_in_bytes" = status.db_size_bytes, "Size of the database file, or the size in use if that is larger.";
            gauge "etcd_mvcc_db_total_size_in_use_in_bytes" = status.db_in_use_bytes, "Bytes of the database that are in use, including changes that are only in the WAL so far.";
            gauge "etcd_server_quota_backend_bytes" = status.quota_bytes, "Current backend storage quota size in bytes.";
            gauge "etcd_server_is_learner" = u8::from(status.is_learner), "Whether or not this member is a learner.";
        }
    }

    fn disk(&mut self, api: &Api) {
        let Some(disk) = api.member.health().disk_usage() else { return };
        metrics! { self,
            gauge "solder_disk_free_bytes" = disk.free_bytes, "Free space on the file system of the data directory.";
            gauge "solder_disk_size_bytes" = disk.size_bytes, "Size of the file system of the data directory.";
        }
    }

    fn traffic(&mut self, traffic: &Traffic) {
        metrics! { self,
            counter "etcd_network_client_grpc_received_bytes_total" = traffic.received_bytes(), "The total number of bytes received from clients, by gRPC or otherwise.";
            counter "etcd_network_client_grpc_sent_bytes_total" = traffic.sent_bytes(), "The total number of bytes sent to clients, by gRPC or otherwise.";
        }
    }

    fn calls(&mut self, counters: &CallCounters) {
        let methods = counters.all_methods();
        let started = methods.iter().map(|(labels, stats)| (labels.to_string(), stats.started));

        let handled = methods.iter().flat_map(|(&labels, stats)| {
            let codes: &[Code] =
                if is_exported_in_full(labels, stats) { &Code::ALL } else { &[Code::Ok] };
            codes.iter().map(move |code| {
                let count = stats.handled.get(code).copied().unwrap_or(0);
                (format!("grpc_code=\"{code}\",{labels}"), count)
            })
        });

        metrics! { self,
            counters "grpc_server_started_total" = started, "Total number of RPCs started on the server.";
            counters "grpc_server_handled_total" = handled, "Total number of RPCs completed on the server, regardless of success or failure.";
            latency_histograms "grpc_server_handling_seconds" = &methods, "Time that the server took to handle RPCs. Calls that wait for a lock or an election are not measured.";
        }
    }

    fn latency_histograms(
        &mut self,
        name: &str,
        help: &str,
        methods: &BTreeMap<MethodLabels, MethodStats>,
    ) {
        self.describe(name, "histogram", help);
        for (&labels, stats) in methods {
            if is_exported_in_full(labels, stats) {
                let latency = &stats.latency;
                let labels = format!("{labels},");
                self.buckets(name, &labels, latency.buckets(), latency.count, latency.sum);
            }
        }
    }

    /// Writes the standard process metrics. Omits what cannot be read.
    fn process(&mut self) {
        let stats = ProcessStats::read();

        if let Some(seconds) = stats.cpu_time_s {
            metrics! { self,
                counter "process_cpu_seconds_total" = seconds, "Total user and system CPU time spent in seconds.";
            }
        }
        metrics! { self,
            optional_gauge "process_start_time_seconds" = stats.start_time_s, "Start time of the process since unix epoch in seconds.";
            optional_gauge "process_resident_memory_bytes" = stats.resident_bytes, "Resident memory size in bytes.";
            optional_gauge "process_virtual_memory_bytes" = stats.virtual_bytes, "Virtual memory size in bytes.";
            optional_gauge "process_open_fds" = stats.open_fds, "Number of open file descriptors.";
            optional_gauge "process_max_fds" = stats.max_fds, "Maximum number of open file descriptors.";
            gauge "process_virtual_memory_max_bytes" = stats.virtual_bytes_max, "Maximum amount of virtual memory available in bytes.";
            optional_gauge "os_fd_used" = stats.open_fds, "The number of used file descriptors.";
            optional_gauge "os_fd_limit" = stats.max_fds, "The file descriptor limit.";
        }
    }

    /// Writes the SD card wear metrics. Values that are not known yet are omitted.
    fn wear(&mut self, wear: &Wear) {
        let lifetime_s = wear.card_days().map(|days| days.saturating_mul(SECONDS_PER_DAY));
        metrics! { self,
            counter "solder_disk_written_bytes_total" = wear.own_bytes, "Bytes written to disk for the WAL and the database since Solder started.";
            counter "solder_card_written_bytes_total" = wear.card_bytes.unwrap_or(wear.own_bytes), "Bytes written to the card or disk that holds the data, by the file system and all programs, since Solder started.";
            optional_gauge "solder_disk_written_bytes_per_day" = wear.bytes_per_day(), "Bytes written to the card or disk per day, by the file system and all programs, averaged over the last week or since Solder started.";
            optional_gauge "solder_card_endurance_bytes" = wear.card_endurance_bytes, "Bytes that can be written to a new SD card (--card-endurance).";
            optional_gauge "solder_card_lifetime_seconds" = lifetime_s, "Estimated lifetime of a new SD card at the current write rate.";
        }
    }

    fn optional_gauge(&mut self, name: &str, help: &str, value: Option<impl Display>) {
        if let Some(value) = value {
            self.gauge(name, help, value);
        }
    }

    fn build_info(&mut self) {
        // `/proc` is in memory and does not block. A PC has no such file.
        let model = fs::read_to_string("/proc/device-tree/model").unwrap_or_default();
        let model = escape(model.trim_end_matches('\0'));
        let board = format!("arch=\"{}\",model=\"{model}\"", env::consts::ARCH);

        metrics! { self,
            gauges "solder_board_info" = [(board, 1)], "The board's CPU architecture, and its model if the board has a device tree.";
            gauges "etcd_server_version" = info_sample("server_version", SERVER_VERSION), "Which version is running. 1 for 'server_version' label with current version.";
            gauges "solder_build_info" = info_sample("version", env!("CARGO_PKG_VERSION")), "The version of solder.";
        }
    }
}

#[cfg(test)]
mod tests {
    use solder_client::rpc::{Call, PutRequest};

    use super::*;
    use crate::calls;

    #[test]
    fn uses_the_names_and_labels_of_etcd() {
        let counters = CallCounters::default();
        let put = || counters.start(calls::find(PutRequest::TARGET.path).unwrap());
        put().finish(Code::Ok);
        put().finish(Code::Ok);
        put().finish(Code::InvalidArgument);
        let _running = put();

        let mut page = MetricsWriter(String::new());
        page.member(&MemberMetrics { has_leader: true, ..MemberMetrics::default() });
        page.calls(&counters);

        for line in [
            "# TYPE etcd_server_has_leader gauge\netcd_server_has_leader 1\n",
            "etcd_disk_wal_fsync_duration_seconds_bucket{le=\"0.001\"} 0\n",
            "etcd_disk_wal_fsync_duration_seconds_bucket{le=\"8.192\"} 0\n",
            "etcd_disk_wal_fsync_duration_seconds_bucket{le=\"+Inf\"} 0\n",
            "etcd_disk_wal_fsync_duration_seconds_sum 0\n",
            "grpc_server_started_total{grpc_method=\"Put\",grpc_service=\"etcdserverpb.KV\",\
             grpc_type=\"unary\"} 4\n",
            "grpc_server_handled_total{grpc_code=\"OK\",grpc_method=\"Put\",\
             grpc_service=\"etcdserverpb.KV\",grpc_type=\"unary\"} 2\n",
            "grpc_server_handled_total{grpc_code=\"InvalidArgument\",grpc_method=\"Put\",",
        ] {
            assert!(page.0.contains(line), "{line} in\n{}", page.0);
        }
    }

    #[test]
    fn reports_plausible_values_for_this_process() {
        let mut page = MetricsWriter(String::new());
        page.process();

        let value = |name: &str| {
            page.0.lines().find_map(|line| line.strip_prefix(name)?.parse::<f64>().ok())
        };
        assert!(value("process_resident_memory_bytes ") > Some(100_000.0), "{}", page.0);
        assert!(value("process_open_fds ") >= Some(3.0), "{}", page.0);
        assert!(value("process_start_time_seconds ") > Some(1e9), "{}", page.0);
    }

    /// Every line is a comment or a sample, and every sample follows its `# TYPE` line.
    #[test]
    fn writes_the_prometheus_text_format() {
        let mut page = MetricsWriter(String::new());
        page.member(&MemberMetrics::default());
        page.process();
        page.build_info();

        let mut metric = "";
        for line in page.0.lines() {
            if let Some(name_and_type) = line.strip_prefix("# TYPE ") {
                metric = name_and_type.split(' ').next().unwrap();
            } else if !line.starts_with("# HELP ") {
                let (name, value) = line.rsplit_once(' ').unwrap();
                assert!(name.starts_with(metric), "{line} after {metric}");
                assert!(value.parse::<f64>().is_ok(), "{line}");
            }
        }
    }
}

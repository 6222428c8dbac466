"""Tables that compare Solder with etcd or Consul."""

import discovery
import failover
from bench import Benchmark, Results
from harness import Server, etcd_binary, markdown_table

ROUNDS = 5
ROUND_S = 1

ETCD_GRPC = "etcd/grpc"
SOLDER_HTTP = "Solder"
SOLDER_GRPC = "Solder/grpc"
LOAD_HEAD = ["Workload", "etcd, gRPC", "Solder, HTTP", "Solder, gRPC"]
MEASUREMENT_HEAD = ["Measurement", "etcd", "Solder"]

WORKLOADS = {
    "put-c1": "Put, 1 client",
    "put-c16": "Put, 16 clients",
    "put-c64": "Put, 64 clients",
    "put-4k-c16": "Put of 4 KB, 16 clients",
    "get-c1": "Get of hot keys, 1 client",
    "get-c64": "Get of hot keys, 64 clients",
    "get-spread-c1": "Get of 100 000 keys, 1 client",
    "get-spread-c64": "Get of 100 000 keys, 64 clients",
    "range100-c16": "Range of 100 out of 10 000 keys, 16 clients",
    "txn-c16": "Transaction, 16 clients",
    "mixed-c64": "80% gets and 20% puts, 64 clients",
}


def etcd_and(solder: str) -> list[Server]:
    return [Server("etcd", etcd_binary()), Server("Solder", solder)]


def load_row(title: str, results: Results, load: str) -> list[str]:
    def cell(label: str) -> str:
        figures = [results.median(load, label, name) for name in ("cpu_us_per_request", "per_second", "p99_ms")]
        return "{:.0f} µs, {:.0f}/s, {:.1f} ms".format(*figures)

    return [title, *map(cell, (ETCD_GRPC, SOLDER_HTTP, SOLDER_GRPC))]


def measurement_row(title: str, results: Results, scenario: str, figure: str, unit: str) -> list[str]:
    decimals = 2 if unit == "s" else 1
    return [title, *(f"{results.median(scenario, label, figure):.{decimals}f} {unit}" for label in ("etcd", "Solder"))]


def one(solder: str) -> str:
    scenarios = ["idle", "watch-memory", *WORKLOADS, "watch-fanout"]
    results = Benchmark(etcd_and(solder), scenarios, rounds=ROUNDS, seconds=ROUND_S, skip=["etcd"]).run()

    loads = [load_row(title, results, load) for load, title in WORKLOADS.items()]
    measurements = [
        measurement_row(title, results, scenario, figure, unit)
        for title, scenario, figure, unit in [
            ("Anonymous memory of an idle member", "idle", "anonymous_mb", "MB"),
            ("Proportional memory of an idle member", "idle", "proportional_mb", "MB"),
            ("Anonymous memory after the workloads", "watch-fanout", "anonymous_mb", "MB"),
            ("Memory per watcher, with 1000 HTTP connections", "watch-memory", "anonymous_kb_per_watcher", "KB"),
            ("CPU time per delivered event, with 100 HTTP watchers", "watch-fanout", "cpu_us_per_request", "µs"),
        ]
    ]
    return markdown_table(LOAD_HEAD, loads) + "\n\n" + markdown_table(MEASUREMENT_HEAD, measurements)


def several(solder: str) -> str:
    rows = []
    for nodes, loads in [(3, ["put-c1", "put-c16", "put-c64"]), (5, ["put-c16"])]:
        results = Benchmark(etcd_and(solder), loads, nodes=nodes, rounds=ROUNDS, seconds=ROUND_S, skip=["etcd"]).run()
        rows += [load_row(f"{nodes} members, {WORKLOADS[load].lower()}", results, load) for load in loads]
    return markdown_table(LOAD_HEAD, rows)


def leader_failure(solder: str) -> str:
    return failover.table(etcd_and(solder))


def card(solder: str) -> str:
    rows = []
    # Shorter runs would omit Solder's occasional writes: database flushes, and the preparation of WAL segments.
    for title, load, nodes, seconds in [
        ("1 member, put, 16 clients", "put-c16", 1, 30),
        ("1 member, put, 1 client", "put-c1", 1, 20),
        ("1 member, put of 4 KB, 16 clients", "put-4k-c16", 1, 10),
        ("1 member, 80% gets and 20% puts, 64 clients", "mixed-c64", 1, 10),
        ("3 members, put, 16 clients", "put-c16", 3, 10),
    ]:
        benchmark = Benchmark(
            etcd_and(solder), [load], nodes=nodes, slow_card=True, seconds=seconds, skip=["etcd", SOLDER_GRPC]
        )
        results = benchmark.run()

        row = [f"{title}, {seconds} s"]
        for label in (ETCD_GRPC, SOLDER_HTTP):
            figures = [
                results.median(load, label, name) for name in ("per_second", "max_ms", "device_bytes_per_request")
            ]
            row.append("{:.0f}/s, max {:.0f} ms, {:.0f} bytes".format(*figures))
        rows.append(row)
    return markdown_table(LOAD_HEAD[:3], rows)


def million(solder: str) -> str:
    results = Benchmark(etcd_and(solder), ["fill"], fill_keys=1_000_000).run()
    rows = [
        measurement_row("Time to write the keys, with 256 gRPC clients", results, "fill", "seconds", "s"),
        measurement_row("Disk space", results, "fill", "disk_mb", "MB"),
        measurement_row("Anonymous memory after writing", results, "fill", "anonymous_mb", "MB"),
        measurement_row("Time from a restart to the first write", results, "restart", "ready_s", "s"),
        measurement_row("Anonymous memory after the restart", results, "restart", "anonymous_mb", "MB"),
    ]
    return markdown_table(MEASUREMENT_HEAD, rows)


def consul(solder: str) -> str:
    table, _ = discovery.measure(solder, discovery.consul_binary(), ["load", "detection", "profiles"])
    return table

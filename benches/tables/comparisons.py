"""Tables that compare Solder with etcd or Consul."""

from collections.abc import Collection
from typing import NamedTuple

import discovery
import failover
from bench import Benchmark, Results
from harness import Server, etcd_binary, markdown_table

ROUNDS = 5
ROUND_S = 1

ETCD_GRPC = "etcd/grpc"
SOLDER_HTTP = "Solder"
SOLDER_GRPC = "Solder/grpc"
SERVER_TITLES = {ETCD_GRPC: "etcd, gRPC", SOLDER_HTTP: "Solder, HTTP", SOLDER_GRPC: "Solder, gRPC"}
MEASUREMENT_HEAD = ["Measurement", "etcd", "Solder"]

# The title and the cell format of each figure's table.
FIGURES = {
    "per_second": ("Requests per second", "{:.0f}"),
    "cpu_us_per_request": ("CPU time per request", "{:.0f} µs"),
    "p99_ms": ("p99 latency", "{:.1f} ms"),
    "max_ms": ("Maximum latency", "{:.0f} ms"),
    "device_bytes_per_request": ("Bytes written per request", "{:.0f}"),
}
LOAD_FIGURES = ["per_second", "cpu_us_per_request", "p99_ms"]
CARD_FIGURES = ["per_second", "max_ms", "device_bytes_per_request"]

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


class LoadRow(NamedTuple):
    title: str
    results: Results
    load: str


def load_tables(loads: list[LoadRow], figures: list[str], labels: Collection[str] = tuple(SERVER_TITLES)) -> str:
    """Returns a table for each figure, with a column for each server."""
    tables = []
    for figure in figures:
        figure_title, cell = FIGURES[figure]
        head = [figure_title, *(SERVER_TITLES[label] for label in labels)]
        rows = [
            [title, *(cell.format(results.median(load, label, figure)) for label in labels)]
            for title, results, load in loads
        ]
        tables.append(markdown_table(head, rows))
    return "\n\n".join(tables)


def measurement_row(title: str, results: Results, scenario: str, figure: str, unit: str) -> list[str]:
    decimals = 2 if unit == "s" else 1
    return [title, *(f"{results.median(scenario, label, figure):.{decimals}f} {unit}" for label in ("etcd", "Solder"))]


def one(solder: str) -> str:
    scenarios = ["idle", "watch-memory", *WORKLOADS, "watch-fanout"]
    results = Benchmark(etcd_and(solder), scenarios, rounds=ROUNDS, seconds=ROUND_S, skip=["etcd"]).run()

    loads = [LoadRow(title, results, load) for load, title in WORKLOADS.items()]
    measurements = [
        measurement_row(title, results, scenario, figure, unit)
        for title, scenario, figure, unit in [
            ("Total resident memory of an idle member", "idle", "resident_mb", "MB"),
            ("Anonymous memory of an idle member", "idle", "anonymous_mb", "MB"),
            ("Proportional memory of an idle member", "idle", "proportional_mb", "MB"),
            ("Anonymous memory after the workloads", "watch-fanout", "anonymous_mb", "MB"),
            ("Memory per watcher, with 1000 HTTP connections", "watch-memory", "anonymous_kb_per_watcher", "KB"),
            ("CPU time per delivered event, with 100 HTTP watchers", "watch-fanout", "cpu_us_per_request", "µs"),
        ]
    ]
    return load_tables(loads, LOAD_FIGURES) + "\n\n" + markdown_table(MEASUREMENT_HEAD, measurements)


def several(solder: str) -> str:
    rows = []
    for nodes, loads in [(3, ["put-c1", "put-c16", "put-c64"]), (5, ["put-c16"])]:
        results = Benchmark(etcd_and(solder), loads, nodes=nodes, rounds=ROUNDS, seconds=ROUND_S, skip=["etcd"]).run()
        rows += [LoadRow(f"{nodes} members, {WORKLOADS[load].lower()}", results, load) for load in loads]
    return load_tables(rows, LOAD_FIGURES)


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
        rows.append(LoadRow(f"{title}, {seconds} s", benchmark.run(), load))
    return load_tables(rows, CARD_FIGURES, [ETCD_GRPC, SOLDER_HTTP])


def million(solder: str) -> str:
    results = Benchmark(etcd_and(solder), ["fill"], fill_keys=1_000_000).run()
    rows = [
        measurement_row("Time to write the keys, with 256 gRPC clients", results, "fill", "seconds", "s"),
        measurement_row("Disk space", results, "fill", "disk_mb", "MB"),
        measurement_row("Total resident memory after writing", results, "fill", "resident_mb", "MB"),
        measurement_row("Anonymous memory after writing", results, "fill", "anonymous_mb", "MB"),
        measurement_row("Time from a restart to the first write", results, "restart", "ready_s", "s"),
        measurement_row("Anonymous memory after the restart", results, "restart", "anonymous_mb", "MB"),
    ]
    return markdown_table(MEASUREMENT_HEAD, rows)


def consul(solder: str) -> str:
    table, _ = discovery.measure(solder, discovery.consul_binary(), ["load", "detection", "profiles"])
    return table

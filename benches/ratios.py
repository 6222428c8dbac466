#!/usr/bin/env python3
"""Prints Solder's CPU time per request, relative to etcd over gRPC. Use it to compare binaries while tuning.

Examples:
    benches/ratios.py target/release-lto/solder
    benches/ratios.py old=/tmp/solder new=target/release-lto/solder --only get,spread

The servers take turns in each round. A cell has the median of the rounds' ratios, their range, and the median CPU time.

ETCD is the path of etcd (default: the result of tests/tools/get-etcd).
"""

import argparse
import statistics
from dataclasses import dataclass

from bench import Benchmark, Results
from harness import Server, etcd_binary, loadgen_binary, markdown_table

CPU = "cpu_us_per_request"


@dataclass(frozen=True)
class Row:
    group: str
    title: str
    load: str
    grpc: bool = True
    nodes: int = 1

    def label(self, server: Server) -> str:
        return f"{server.label}/grpc" if self.grpc else server.label


ROWS = [
    Row("get", "gRPC get of hot keys, 1", "get-c1"),
    Row("get", "gRPC get of hot keys, 64", "get-c64"),
    Row("get", "JSON get of hot keys, 1", "get-c1", grpc=False),
    Row("put", "gRPC put, 1", "put-c1"),
    Row("put", "gRPC put, 16", "put-c16"),
    Row("put", "gRPC put, 64", "put-c64"),
    Row("spread", "gRPC get of 100 000 keys, 1", "get-spread-c1"),
    Row("spread", "gRPC get of 100 000 keys, 64", "get-spread-c64"),
    Row("mixed", "gRPC transaction, 16", "txn-c16"),
    Row("mixed", "gRPC gets and puts, 64", "mixed-c64"),
    Row("three", "three members, gRPC put, 16", "put-c16", nodes=3),
    Row("three", "three members, gRPC put, 64", "put-c64", nodes=3),
]


def measure(rows: list[Row], solders: list[Server], options: argparse.Namespace) -> Results:
    """Measures rows that have the same number of members."""
    loads = {row.load for row in rows}
    json_loads = {row.load for row in rows if not row.grpc}
    skipped_json = [(load, solder.label) for load in loads - json_loads for solder in solders]
    benchmark = Benchmark(
        [Server("etcd", etcd_binary()), *solders],
        loads,
        nodes=rows[0].nodes,
        rounds=options.rounds,
        seconds=options.seconds,
        skip=["etcd", *skipped_json],
    )
    return benchmark.run()


def format_row(row: Row, solders: list[Server], results: Results) -> list[str]:
    etcd_us = results.values(row.load, "etcd/grpc", CPU)
    cells = [row.title, f"{statistics.median(etcd_us):.1f} µs"]
    for solder in solders:
        solder_us = results.values(row.load, row.label(solder), CPU)
        ratios = [ours / theirs for ours, theirs in zip(solder_us, etcd_us, strict=True)]
        spread = f"{min(ratios):.2f} to {max(ratios):.2f}"
        cells.append(f"{statistics.median(ratios):.3f} ({spread}), {statistics.median(solder_us):.1f} µs")
    return cells


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("solders", type=Server.parse, nargs="+", metavar="[LABEL=]BINARY")
    parser.add_argument("--only", default="get,put,three", help="groups, from: get,put,spread,mixed,three")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=1, help="the duration of each load")
    options = parser.parse_args()

    groups = set(options.only.split(","))
    if unknown := groups - {row.group for row in ROWS}:
        parser.error(f"unknown groups: {', '.join(unknown)}")
    if len({solder.label for solder in options.solders}) < len(options.solders):
        parser.error("two binaries have the same name. Give each a label: LABEL=BINARY")
    loadgen_binary()

    lines = []
    for nodes in (1, 3):
        if rows := [row for row in ROWS if row.group in groups and row.nodes == nodes]:
            results = measure(rows, options.solders, options)
            lines += [format_row(row, options.solders, results) for row in rows]
    print(markdown_table(["Work, clients", "etcd", *(solder.label for solder in options.solders)], lines))


if __name__ == "__main__":
    main()

"""Tables that compare Solder's speed and disk writes with those of etcd, NATS or Consul."""

import discovery
import failover
import operations
from bench import LOADS, Benchmark, Results, measure_requests
from harness import Figures, Server, loopback_addresses, markdown_table, run_loadgen, running_cluster
from nats_server import running_nats

from tables.cells import compared, cpu_ratio, etcd_and

ROUNDS = 3
ROUND_S = 1
MANY_KEYS = 1_000_000

LABELS = ["etcd", "Solder"]

# The titles of the loads, by the number of members.
WORKLOADS = {
    1: {
        "put-c1": "Put, 1 client",
        "put-c64": "Put, 64 clients",
        "get-spread-c1": "Get, 1 client",
        "get-spread-c64": "Get, 64 clients",
        "range100-c16": "Range of 100 keys, 16 clients",
        "txn-c16": "Transaction, 16 clients",
    },
    3: {"put-c1": "Three members: put, 1 client", "put-c64": "Three members: put, 64 clients"},
}

NATS_WORKLOADS = {
    "put-c1": "Put, 1 client",
    "put-c64": "Put, 64 clients",
    "get-c1": "Get from 100 keys, 1 client",
    "get-c64": "Get from 100 keys, 64 clients",
    "get-spread-c1": "Get from 100 000 keys, 1 client",
    "get-spread-c64": "Get from 100 000 keys, 64 clients",
}

# Both servers get the same number of puts, so that they compact the same history.
CARD_WORKLOADS = {
    "2000 puts, 1 client": "--total=2000 --clients=1",
    "20 000 puts, 16 clients": "--total=20000 --clients=16",
    "3000 puts of 4 KB, 16 clients": "--total=3000 --clients=16 --value-size=4096",
    "3000 puts to keys of 1 KB, 16 clients": "--total=3000 --clients=16 --key-size=1000",
}
CARD_KEYS = 1000


def request_cells(results: Results, load: str, rival: str = "etcd/grpc") -> list[str]:
    def medians(figure: str) -> tuple[float, float]:
        return results.median(load, rival, figure), results.median(load, "Solder/grpc", figure)

    return [
        *compared("{:.0f}", *medians("per_second"), is_rate=True),
        *compared("{:.1f} ms", *medians("p99_ms")),
        cpu_ratio(*medians("cpu_us_per_request")),
    ]


def requests(solder: str) -> str:
    rows = []
    for nodes, loads in WORKLOADS.items():
        results = Benchmark(etcd_and(solder), loads, nodes=nodes, rounds=ROUNDS, seconds=ROUND_S, skip=LABELS).run()
        rows += [[title, *request_cells(results, load)] for load, title in loads.items()]
    return markdown_table(["Requests per second", *LABELS, "etcd, p99", "Solder, p99", "CPU ratio"], rows)


def nats(solder: str) -> str:
    results = Results()
    with running_nats() as theirs, running_cluster(Server("Solder", solder), loopback_addresses(1)) as ours:
        contestants = [("NATS", theirs, "--nats"), ("Solder/grpc", ours, "--grpc")]
        filled = set()
        for name in NATS_WORKLOADS:
            load = LOADS[name]
            if load.reads and load.keys not in filled:
                filled.add(load.keys)
                for _, cluster, wire in contestants:
                    fill = f"{wire} --op=fill --clients=256 --total={load.keys.count} {load.keys.flags}"
                    run_loadgen(cluster.endpoints(), fill)
                    cluster.wait_until_idle()

            for label, cluster, wire in contestants * ROUNDS:
                flags = f"{wire} {load.flags} --seconds={ROUND_S}"
                results.record(name, label, measure_requests(cluster, flags, load.writes))

    rows = [[title, *request_cells(results, name, "NATS")] for name, title in NATS_WORKLOADS.items()]
    return markdown_table(["Requests per second", "NATS", "Solder", "NATS, p99", "Solder, p99", "CPU ratio"], rows)


def large_operations(solder: str) -> str:
    medians = operations.measure(etcd_and(solder), operations.OPERATIONS, operations.KEYS, operations.ROUNDS)
    rows = [[title, *map(operations.format_ms, times), cpu_ratio(*times)] for title, times in medians.items()]
    return markdown_table(["CPU time", *LABELS, "CPU ratio"], rows)


def measure_on_card(server: Server, flags: str) -> Figures:
    with running_cluster(server, loopback_addresses(1), slow_card=True) as cluster:
        return measure_requests(cluster, f"--grpc --op=put --keyspace={CARD_KEYS} {flags}")


def card(solder: str) -> str:
    rows = []
    for title, flags in CARD_WORKLOADS.items():
        theirs, ours = (measure_on_card(server, flags) for server in etcd_and(solder))
        rates = compared("{:.0f}", theirs["per_second"], ours["per_second"], is_rate=True)
        latencies = compared("{:.0f} ms", theirs["max_ms"], ours["max_ms"])
        wear = compared("{:.0f}", theirs["device_bytes_per_request"], ours["device_bytes_per_request"])
        rows.append([title, *rates, *latencies, *wear])

    head = [f"{label}, {figure}" for figure in ("puts/s", "slowest", "bytes/put") for label in LABELS]
    return markdown_table(["Workload", *head], rows)


def million(solder: str) -> str:
    results = Benchmark(etcd_and(solder), ["fill"], fill_keys=MANY_KEYS).run()

    rows = []
    for title, scenario, figure, template in [
        ("Time to write", "fill", "seconds", "{:.0f} s"),
        ("Disk space", "fill", "disk_mb", "{:.0f} MB"),
        ("RSS after writing", "fill", "resident_mb", "{:.1f} MB"),
        ("Anonymous memory after writing", "fill", "anonymous_mb", "{:.1f} MB"),
        ("Time from a restart to the first write", "restart", "ready_s", "{:.2f} s"),
    ]:
        theirs, ours = (results.median(scenario, label, figure) for label in LABELS)
        rows.append([title, *compared(template, theirs, ours)])
    return markdown_table(["Measurement", *LABELS], rows)


def leader_failure(solder: str) -> str:
    return failover.table(etcd_and(solder))


def consul(solder: str) -> str:
    table, _ = discovery.measure(solder, discovery.consul_binary(), ["load", "detection"])
    return table

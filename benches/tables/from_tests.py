"""Tables whose figures come from the output of integration tests."""

import contextlib
import json
import re
import sys

from harness import ROOT, cached_path, in_parallel, markdown_table, run


def tests_binary() -> str:
    def build() -> str:
        with contextlib.chdir(ROOT):
            output = run("cargo", "test", "--locked", "--no-run", "--test=integration", "--message-format=json")
        artifacts = [message for message in map(json.loads, output.splitlines()) if message.get("executable")]
        return next(artifact["executable"] for artifact in artifacts if artifact["target"]["name"] == "integration")

    return cached_path("INTEGRATION_TESTS", build)


def run_tests(solder: str, name: str, **variables: str) -> str:
    flags = ["--quiet", "--include-ignored", "--nocapture", "--test-threads=1"]
    return run(tests_binary(), name, *flags, SOLDER_UNDER_TEST=solder, **variables)


def find(pattern: str, output: str) -> list[str]:
    """Returns the groups of the pattern's first match."""
    match = re.search(pattern, output)
    if not match:
        sys.exit(f"the tests' output has no match for {pattern}:\n{output}")
    return list(match.groups())


def cluster_rows(solder: str, clusters: list[str], settling_s: int) -> list[list[str]]:
    """Returns the cells of tests/cluster/joining/scale/table.rs for each cluster."""
    variables = {"CLUSTERS": ",".join(clusters), "SECONDS_SETTLING": str(settling_s), "SECONDS_IDLE": "30"}
    output = run_tests(solder, "what_a_cluster_costs", **variables)
    lines = [find(rf"\| ({re.escape(cluster)} \|.*) \|", output)[0] for cluster in clusters]
    return [line.split(" | ") for line in lines]


def learners(solder: str) -> str:
    # Each board writes its commit index a minute after the last change. The test itself waits for ten seconds.
    rows = cluster_rows(solder, ["3+20", "3+100"], settling_s=0) + cluster_rows(solder, ["3+100+house"], settling_s=55)

    busy_rows = []
    memory_rows = []
    idle_rows = []
    for cluster, rate, leader_costs, total_cpu, propagation, idle_memory, _loaded_memory, *idle_costs in rows:
        busy_rows.append([cluster, rate, *leader_costs.split(", "), total_cpu, propagation])
        memory_rows.append([cluster, *(f"{size} MB" for size in idle_memory.removesuffix(" MB").split(", "))])
        for board, costs in zip(["Leader", "Median learner", "Busiest learner"], idle_costs, strict=True):
            idle_rows.append([cluster, board, *costs.split(", ")])

    busy_head = [
        "Puts per second",
        "Leader's CPU time per put",
        "Leader's bytes per put",
        "Leader's packets per put",
        "CPU time of all members per put",
        "Time until a change reaches every board",
    ]
    memory_head = ["Anonymous memory of a voter", "Anonymous memory of a learner"]
    idle_head = ["Idle board", "Packets per minute", "Wake-ups per minute", "Share of one core", "Bytes written"]
    tables = [(busy_head, busy_rows), (memory_head, memory_rows), (idle_head, idle_rows)]
    return "\n\n".join(markdown_table(["Voters + learners", *head], body) for head, body in tables)


def format_megabytes(kibibytes: str, decimals: int = 0) -> str:
    return f"{int(kibibytes) * 1024 / 1e6:.{decimals}f} MB"


def large(solder: str) -> str:
    output = run_tests(solder, "overload::large_values::")
    rows = []
    for title, label in [
        ("256 clients read", "256 clients read values of 1.4 MB"),
        ("256 clients write", "256 clients write values of 1.4 MB"),
        ("256 watchers stop reading", "256 watchers of values of 1.4 MB do not read"),
    ]:
        [peak] = find(rf"{label}: memory \d+ KB before, (\d+) KB at most", output)
        [sockets] = find(rf"{label}: (\d+) KB in buffers", output)
        rows.append([title, format_megabytes(peak), format_megabytes(sockets)])
    return markdown_table(["Workload", "Peak anonymous memory", "Socket buffers"], rows)


def format_duration(debug: str) -> str:
    """Rounds a duration that Rust has printed, such as 2.034567ms."""
    number, unit = find(r"([\d.]+)(\D+)", debug)
    return f"{float(number):.1f} {unit}"


def devices(solder: str) -> str:
    # The test of services ends before the test of devices measures its first latency.
    output = "".join(in_parallel(lambda name: run_tests(solder, name), ["what_devices_cost", "what_services_cost"]))

    idle_rows = []
    for title, label in [
        ("Ten outputs", "with ten outputs"),
        ("Ten outputs, a sensor and 20 automations", "20 automations"),
    ]:
        memory, *counts = find(rf"{label}: (\d+) KB of anonymous memory .* 60s: (\d+) wake-ups and (\d+) bytes", output)
        idle_rows.append([title, format_megabytes(memory, decimals=1), *counts])

    command = find(r"on another: median (\S+), p99 (\S+)", output)
    dns = find(r"a DNS response takes (\S+), p99 (\S+);", output)
    [cache] = find(r"1000 instances takes (\d+) KB", output)
    latency_rows = [
        ["From a command on one board to the output on another", *map(format_duration, command)],
        ["DNS response", *map(format_duration, dns)],
    ]
    cache_row = ["Memory for the cache of 1000 service instances", format_megabytes(cache, decimals=1)]

    idle_head = ["Idle board", "Anonymous memory", "Wake-ups per minute", "Bytes written per minute"]
    tables = [
        markdown_table(idle_head, idle_rows),
        markdown_table(["Latency", "Median", "p99"], latency_rows),
        markdown_table(["Measurement", "Result"], [cache_row]),
    ]
    return "\n\n".join(tables)

"""The table of a large cluster. Its figures come from the output of an integration test."""

import contextlib
import json
import re
import sys

from harness import ROOT, cached_path, markdown_table, run

# Three voters and 100 learners, each with devices and a service.
CLUSTER = "3+100+house"


def tests_binary() -> str:
    def build() -> str:
        with contextlib.chdir(ROOT):
            output = run("cargo", "test", "--locked", "--no-run", "--test=integration", "--message-format=json")
        artifacts = [message for message in map(json.loads, output.splitlines()) if message.get("executable")]
        return next(artifact["executable"] for artifact in artifacts if artifact["target"]["name"] == "integration")

    return cached_path("INTEGRATION_TESTS", build)


def measure(solder: str) -> list[str]:
    """Returns the cells of tests/core/cluster/joining/scale/table.rs, after the cluster's name."""
    variables = {"SOLDER_UNDER_TEST": solder, "CLUSTERS": CLUSTER, "SECONDS_IDLE": "10"}
    output = run(tests_binary(), "what_a_cluster_costs", "--quiet", "--include-ignored", "--nocapture", **variables)
    row = re.search(rf"\| {re.escape(CLUSTER)} \| (.*) \|", output)
    if not row:
        sys.exit(f"the test's output has no row for {CLUSTER}:\n{output}")
    return row[1].split(" | ")


def table(solder: str) -> str:
    rate, _leader_costs, _total_cpu, propagation, idle_memory, _loaded_memory, idle_leader, *_ = measure(solder)
    voter_mb, _learner_mb = idle_memory.split(", ")
    packets, _wakeups, core_share, _written_bytes = idle_leader.split(", ")
    rows = [
        ["Puts per second, 16 clients", rate],
        ["Time until a change reaches every board", propagation],
        ["Anonymous memory of an idle voter", f"{voter_mb} MB"],
        ["Idle leader's packets per minute", packets],
        ["Idle leader's share of one core", core_share],
    ]
    return markdown_table(["Measurement", "Solder"], rows)

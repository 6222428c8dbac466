#!/usr/bin/env python3
"""Times the commands and routes that no table covers, on a board of the usual size and on ten times that. Needs root.

Each row shows the best of three rounds. The CPU time is the server's plus the command's. The slowest rows come first.
"""

import argparse
import contextlib
import resource
import shlex
import subprocess
import time
from dataclasses import dataclass

from harness import Server, encode, isolate, markdown_table, run
from tables.growth import FACTOR, ROUNDS, Board, lamps

# The usual size.
DEVICES = 20
INSTANCES = 99
KEYS = 1000
VERSIONS = 100
LEASES = 100
JOBS = 100
TOKENS = 10

# Longer than the pauses with which a board paces its lists.
PAUSE_S = 0.1

# {round} stands for a number that differs in each round.
COMMANDS = [
    "status",
    "member list",
    "endpoint status",
    "ls",
    "ls app/",
    "ls --recursive",
    "get --prefix app/",
    "history counter",
    "export app/",
    "export",
    "import export.toml",
    "import copy{round}.toml",
    "del --prefix copy{round}/",
    "render --once template rendered{round}",
    "backup backup{round}",
    "snapshot save snapshot{round}",
    "snapshot status snapshot0",
    "snapshot restore snapshot0 --data-dir restored{round}",
    "check-config --config-file solder.toml",
    "lease list",
    "queue list jobs",
    "queue put jobs one-more",
    "queue take jobs -- true",
    "access list",
    "access new token{round}",
    "access revoke token{round}",
    "gpio list",
    "gpio set lamp0 toggle",
    "gpio get home/lamp0",
    "gpio why home/lamp1",
    "gpio history home/lamp0",
    "gpio automations",
    "gpio rule home/lamp2 r{round} --while 'home/lamp0 on'",
    "gpio limit home/lamp3 --while 'home/lamp1{round} off'",
    "service list",
    "service resolve web0",
    "service add job{round} --port 80 --check off",
    "service drain web1",
    "service drain --board home",
    "service undrain --board home",
    "defrag",
]
ROUTES = [
    "/metrics",
    "/devices",
    "/services",
    "/prometheus/services",
    "/prometheus/boards",
    "/self",
    "/singletons",
    "/kv/app/?prefix",
    "/v1/catalog/services",
    "/v1/health/state/any",
    "/v1/agent/services",
    f"/page/keys?below={b'app/'.hex()}",
    "/page/find?text=missing",
    "/page/gone",
    "/page/checks",
]


@dataclass(frozen=True, order=True)
class Cost:
    elapsed_ms: float
    cpu_ms: float

    def cells(self) -> list[str]:
        return [f"{self.elapsed_ms:.1f} ms", f"{self.cpu_ms:.1f} ms"]


def run_command(board: Board, arguments: str) -> bytes:
    """`status` exits with 1 for a warning, so only an error message is a failure."""
    result = subprocess.run([board.solder, *shlex.split(arguments)], cwd=board.directory, capture_output=True)
    assert b"Error" not in result.stderr, f"solder {arguments}: {result.stderr.decode()}"
    return result.stdout


def fill(board: Board, factor: int) -> None:
    devices = DEVICES * factor
    board.start(lamps(devices))
    board.put_all([(f"devices/home/lamp{n}/rule/follow", "on while home/lamp0 on") for n in range(1, devices)])
    board.put_all([(f"app/group{n // 10}/key{n % 10}", f"value {n}") for n in range(KEYS * factor)])

    for number in range(INSTANCES * factor - ROUNDS):
        board.request("PUT", f"/services/web{number}", "port=8080&check=off")
    for number in range(VERSIONS * factor):
        board.request("PUT", "/kv/counter", str(number))
        board.request("PUT", "/devices/home/lamp0", "toggle")
    for number in range(LEASES * factor):
        lease = board.call("lease/grant", TTL=3600)["ID"]
        board.call("kv/put", key=encode(f"presence/{number}".encode()), lease=lease)
    for number in range(JOBS * factor):
        run_command(board, f"queue put jobs job{number}")
    for number in range(TOKENS * factor):
        run_command(board, f"access new phone{number}")

    export = run_command(board, "export app/")
    (board.directory / "export.toml").write_bytes(export)
    for number in range(ROUNDS):
        (board.directory / f"copy{number}.toml").write_bytes(export.replace(b"app/", f"copy{number}/".encode()))
    (board.directory / "template").write_text('{% for key, value in keys("app/") | items %}{{ value }}{% endfor %}')


def cpu_seconds(board: Board) -> float:
    commands = resource.getrusage(resource.RUSAGE_CHILDREN)
    return board.process.cpu_seconds() + commands.ru_utime + commands.ru_stime


def measure_once(board: Board, workload: str, round_number: int) -> Cost:
    time.sleep(PAUSE_S)
    cpu_before = cpu_seconds(board)
    started = time.monotonic()
    if workload in ROUTES:
        board.request("GET", workload)
    else:
        run_command(board, workload.format(round=round_number))
    return Cost(1000 * (time.monotonic() - started), 1000 * (cpu_seconds(board) - cpu_before))


def measure_all(solder: str, factor: int, workloads: list[str]) -> dict[str, Cost]:
    with contextlib.ExitStack() as stack:
        board = Board(stack, solder)
        fill(board, factor)
        board.process.wait_until_idle()
        return {workload: min(measure_once(board, workload, n) for n in range(ROUNDS)) for workload in workloads}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("server", type=Server.parse, metavar="BINARY")
    parser.add_argument("--only", default="", metavar="TEXT", help="time only the workloads that contain this text")
    options = parser.parse_args()
    isolate()
    # A token's URL needs an address other than loopback.
    run("ip", "address", "add", "192.0.2.1/24", "dev", "lo")

    workloads = [workload for workload in ROUTES + COMMANDS if options.only in workload]
    usual = measure_all(options.server.binary, 1, workloads)
    large = measure_all(options.server.binary, FACTOR, workloads)

    slowest_first = sorted(workloads, key=large.__getitem__, reverse=True)
    rows = [[f"`{workload}`", *usual[workload].cells(), *large[workload].cells()] for workload in slowest_first]
    print(markdown_table(["Workload", "Time", "CPU", "Time at ten times the size", "CPU"], rows))


if __name__ == "__main__":
    main()

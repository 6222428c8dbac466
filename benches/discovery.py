#!/usr/bin/env python3
"""Measures service discovery in Solder and Consul, and prints a table for docs/reference/benchmarks.md.

Each board is a network namespace on a bridge with no way out, so this needs root. A board "fails" when the
bridge silently drops its packets. The exit status is 1 if a short gap removed one of Solder's instances.
"""

import argparse
import json
import os
import re
import socket
import statistics
import struct
import subprocess
import sys
import tempfile
import time
import urllib.request
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parent.parent
PARTS = ["load", "detection", "gaps", "profiles"]
BOARDS = [1, 2, 3, 4]
SLOW_PROFILES = ["rpi-3b", "rpi-zero-w"]
SERVICES = 100
INSTANCES = 1000
WAITERS = 200
QUERIES_IN_FLIGHT = 32
LOAD_S = 5
GAP_S = 3
HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))

Figures = dict[str, str]


def run(*command: str | Path) -> str:
    return subprocess.run(command, check=True, text=True, capture_output=True).stdout


def ip(arguments: str) -> None:
    run("ip", *arguments.split())


def address(board: int) -> str:
    return f"10.7.0.{board}"


def wait_for(what: str, condition: Callable[[], object], interval_s: float = 0.2) -> None:
    deadline = time.monotonic() + 180
    while time.monotonic() < deadline:
        with suppress(OSError, subprocess.CalledProcessError):
            if condition():
                return
        time.sleep(interval_s)
    sys.exit(f"timed out waiting until {what}")


def create_network(rto_min_ms: int) -> None:
    run("mount", "-t", "tmpfs", "none", "/run")
    ip("link set lo up")
    ip("link add lan address 02:00:00:00:00:64 up type bridge")
    ip("address add 10.7.0.100/24 dev lan")

    for board in BOARDS:
        ip(f"netns add b{board}")
        ip(f"link add port{board} type veth peer name eth0 netns b{board}")
        ip(f"link set port{board} master lan up")
        ip(f"-n b{board} link set lo up")
        ip(f"-n b{board} link set eth0 up")
        ip(f"-n b{board} address add {address(board)}/24 dev eth0")
        ip(f"-n b{board} route replace 10.7.0.0/24 dev eth0 rto_min {rto_min_ms}ms")


@contextmanager
def disconnected(board: int) -> Iterator[None]:
    ip(f"link set port{board} nomaster")
    yield
    ip(f"link set port{board} master lan")


def dns_query(name: str) -> bytes:
    labels = b"".join(bytes([len(label)]) + label.encode() for label in name.split("."))
    return struct.pack(">6H", 1, 0, 1, 0, 0, 0) + labels + struct.pack(">BHH", 0, 1, 1)


def dns_socket(board: int) -> socket.socket:
    client = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    client.settimeout(5)
    client.connect((address(board), 8600))
    return client


def has_answer(response: bytes) -> bool:
    return response[6:8] != b"\0\0"


class Cluster(ABC):
    """Servers of one product. In a cluster of four, board N has the service `onN`."""

    domain: str

    def __init__(self, binary: str) -> None:
        self.binary = binary
        self.directory = tempfile.TemporaryDirectory()
        self.processes: list[subprocess.Popen[bytes]] = []

    @abstractmethod
    def start_alone(self) -> None:
        """Starts board 1, with Consul's API on port 8500."""

    @abstractmethod
    def start_four(self) -> None:
        """Starts three voters and a board that does not vote."""

    @abstractmethod
    def roles(self) -> dict[str, int]:
        """Returns a board for each of "leader", "follower" and "learner"."""

    def spawn(self, board: int, *arguments: str) -> None:
        data_dir = f"{self.directory.name}/b{board}"
        command = ["ip", "netns", "exec", f"b{board}", self.binary, *arguments, f"--data-dir={data_dir}"]
        with Path(f"{data_dir}.log").open("w") as log:
            self.processes.append(subprocess.Popen(command, stdout=log, stderr=log))

    def close(self) -> None:
        for process in self.processes:
            process.kill()
            process.wait()
        self.directory.cleanup()

    def resolves(self, observer: int, service: str) -> bool:
        with dns_socket(observer) as client:
            client.send(dns_query(f"{service}.{self.domain}"))
            return has_answer(client.recv(4096))

    def settle(self) -> None:
        wait_for("all services resolve", lambda: all(self.resolves(a, f"on{b}") for a in BOARDS for b in BOARDS))
        wait_for("the roles are assigned", lambda: len(self.roles()) == 3)
        # Let connections and relays recover, so that one round does not affect the next.
        time.sleep(5)

    def memory(self) -> str:
        status = Path(f"/proc/{self.processes[0].pid}/status").read_text()
        kibibytes = int(re.findall(r"RssAnon:\s+(\d+)", status)[0])
        return f"{kibibytes * 1024 / 1e6:.1f} MB"


def call(board: int, path: str, body: object = None) -> Any:
    """Sends a GET, or with a body a PUT, to Consul's API."""
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(f"http://{address(board)}:8500/v1/{path}", data, method="PUT" if data else "GET")
    with HTTP.open(request, timeout=30) as response:
        return json.loads(response.read() or "null")


class Solder(Cluster):
    domain = "solder.internal"

    def __init__(self, binary: str, *flags: str) -> None:
        super().__init__(binary)
        self.flags = flags

    def command(self, board: int, *arguments: str) -> str:
        return run("ip", "netns", "exec", f"b{board}", self.binary, *arguments)

    def serve(self, board: int, *flags: str) -> None:
        self.spawn(board, "serve", f"--name=b{board}", "--no-mdns", f"--dns={address(board)}:8600", *self.flags, *flags)

    def start_alone(self) -> None:
        url = f"http://{address(1)}:8500"
        self.serve(1, f"--listen-client-urls={url}", f"--advertise-client-urls={url}")

    def start_board(self, board: int, *flags: str) -> None:
        self.serve(board, *flags)
        wait_for(f"board {board} serves", lambda: self.command(board, "put", "ready", "yes"))
        self.command(board, "service", "add", f"on{board}", "--port=80", "--check=off")

    def start_four(self) -> None:
        self.start_board(1)
        for board in BOARDS[1:]:
            url = re.findall(r"https://\S+", self.command(1, "invite"))[0]
            self.start_board(board, f"--discovery={url}")

    def roles(self) -> dict[str, int]:
        roles = {}
        for board in BOARDS:
            status = json.loads(self.command(board, "endpoint", "status", "-w", "json"))[0]["Status"]
            if status.get("isLearner"):
                roles["learner"] = board
            elif status.get("leader") == status["header"]["member_id"]:
                roles["leader"] = board
            else:
                roles["follower"] = board
        return roles


class Consul(Cluster):
    domain = "service.consul"

    def agent(self, board: int, *flags: str) -> None:
        settings = ["-hcl=disable_update_check = true", "-hcl=limits { http_max_conns_per_client = 1000 }"]
        addresses = [f"-bind={address(board)}", f"-client={address(board)}"]
        self.spawn(board, "agent", f"-node=b{board}", *addresses, *settings, *flags)

    def start_alone(self) -> None:
        self.agent(1, "-server", "-bootstrap")

    def start_four(self) -> None:
        for board in BOARDS:
            role = [] if board == BOARDS[-1] else ["-server", "-bootstrap-expect=3"]
            service = f'-hcl=service {{ name = "on{board}", port = 80 }}'
            self.agent(board, f"-retry-join={address(1)}", "-retry-interval=1s", service, *role)

    def roles(self) -> dict[str, int]:
        leader = call(1, "status/leader")
        roles = {"learner": BOARDS[-1]}
        for board in BOARDS[:-1]:
            roles["leader" if leader == f"{address(board)}:8300" else "follower"] = board
        return roles


def dns_rate(cluster: Cluster) -> float:
    queries = [dns_query(f"s{number}.{cluster.domain}") for number in range(SERVICES)]
    with dns_socket(1) as client:
        for query in queries[:QUERIES_IN_FLIGHT]:
            client.send(query)

        answered = 0
        end = time.monotonic() + LOAD_S
        while time.monotonic() < end:
            answered += has_answer(client.recv(4096))
            client.send(queries[answered % SERVICES])
    return answered / LOAD_S


def open_blocking_query(service: str) -> socket.socket:
    path = f"/v1/health/service/{service}"
    with HTTP.open(f"http://{address(1)}:8500{path}", timeout=30) as response:
        index = response.headers["X-Consul-Index"]

    client = socket.create_connection((address(1), 8500))
    client.sendall(f"GET {path}?index={index} HTTP/1.1\r\nHost: {address(1)}\r\n\r\n".encode())
    return client


def measure_load(cluster: Cluster) -> Figures:
    cluster.start_alone()
    wait_for("there is a leader", lambda: call(1, "status/leader"))
    figures = {"Anonymous memory without services": cluster.memory()}

    def register(number: int) -> None:
        call(1, "agent/service/register", {"Name": f"s{number % SERVICES}", "ID": f"i{number}", "Port": 1000 + number})

    with ThreadPoolExecutor(max_workers=16) as pool:
        list(pool.map(register, range(INSTANCES)))
    wait_for("all instances are listed", lambda: len(call(1, "catalog/node/b1")["Services"]) >= INSTANCES)

    with ExitStack() as waiters:
        for number in range(WAITERS):
            waiters.enter_context(open_blocking_query(f"s{number % SERVICES}"))
        time.sleep(LOAD_S)
        figures[f"Anonymous memory with {INSTANCES} instances and {WAITERS} blocking queries"] = cluster.memory()

    figures["DNS queries per second"] = f"{dns_rate(cluster):.0f}"
    return figures


def pick_boards(cluster: Cluster, role: str, phase_s: float) -> tuple[int, int]:
    """Returns a board with this role and an observer. The delay varies the phase of the board's timers."""
    cluster.settle()
    roles = cluster.roles()
    time.sleep(phase_s)
    return roles[role], roles["follower" if role == "leader" else "leader"]


def detection_time(cluster: Cluster, role: str, phase_s: float) -> float:
    board, observer = pick_boards(cluster, role, phase_s)

    def is_removed() -> bool:
        return not cluster.resolves(observer, f"on{board}") and cluster.resolves(observer, f"on{observer}")

    with disconnected(board):
        start = time.monotonic()
        wait_for("the instance leaves DNS", is_removed, interval_s=0.05)
        return time.monotonic() - start


def survives_gap(cluster: Cluster, role: str, phase_s: float) -> bool:
    board, observer = pick_boards(cluster, role, phase_s)
    with disconnected(board):
        time.sleep(GAP_S)

    end = time.monotonic() + 7
    while time.monotonic() < end:
        if not all(cluster.resolves(observer, f"on{each}") for each in BOARDS):
            return False
        time.sleep(0.02)
    return True


def measure_detection(cluster: Cluster, phases: list[float], note: str = "") -> Figures:
    figures = {}
    for role in ["follower", "learner", "leader"]:
        times = [detection_time(cluster, role, phase) for phase in phases]
        figures[f"A dead {role} leaves DNS{note}"] = f"{statistics.median(times):.1f} s, max {max(times):.1f} s"
    return figures


def measure(new_cluster: Callable[[], Cluster], parts: list[str], phases: list[float]) -> tuple[Figures, int]:
    """Returns the figures, and the number of gaps that removed an instance."""
    figures = {}
    removals = 0
    if "load" in parts:
        with closing(new_cluster()) as cluster:
            figures.update(measure_load(cluster))

    if "detection" in parts:
        with closing(new_cluster()) as cluster:
            cluster.start_four()
            figures.update(measure_detection(cluster, phases))

    if "gaps" in parts:
        with closing(new_cluster()) as cluster:
            cluster.start_four()
            for role in ["follower", "learner", "leader"]:
                count = sum(not survives_gap(cluster, role, phase) for phase in phases)
                figures[f"Gaps of {GAP_S} s at a {role} that removed an instance"] = f"{count} of {len(phases)}"
                removals += count
    return figures, removals


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("solder", help="Solder's binary")
    parser.add_argument("--consul", help="Consul's binary, or 'none' (default: install Consul 1.7.3)")
    parser.add_argument("--parts", nargs="+", choices=PARTS, default=PARTS)
    parser.add_argument("--rounds", type=int, default=3, help="the failures for each figure")
    parser.add_argument("--rto-min", type=int, default=200, help="TCP's shortest retransmission timeout, in ms")
    return parser.parse_args()


def enter_namespaces(consul: str | None) -> None:
    if consul is None:
        run(ROOT / "tests/clients/consul/run.sh", "--install")
        cache = os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache"
        consul = f"{cache}/solder-clients/consul-1.7.3/bin/consul"

    unshare = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
    os.environ["IN_DISCOVERY_NAMESPACES"] = "yes"
    os.execvp("unshare", [*unshare, sys.executable, *sys.argv, f"--consul={consul}"])


def main() -> None:
    options = parse_options()
    if "IN_DISCOVERY_NAMESPACES" not in os.environ:
        enter_namespaces(options.consul)
    create_network(options.rto_min)
    phases = [number / options.rounds for number in range(options.rounds)]

    solder, removals = measure(lambda: Solder(options.solder), options.parts, phases)
    if "profiles" in options.parts:
        for profile in SLOW_PROFILES:
            with closing(Solder(options.solder, f"--board={profile}")) as cluster:
                cluster.start_four()
                solder.update(measure_detection(cluster, phases, f", with the profile `{profile}`"))

    consul: Figures = {}
    if options.consul != "none":
        consul, _ = measure(lambda: Consul(options.consul), options.parts, phases)

    print("| Measurement | Consul | Solder |\n| --- | --- | --- |")
    for name, figure in solder.items():
        print(f"| {name} | {consul.get(name, '')} | {figure} |")
    sys.exit(1 if removals else 0)


if __name__ == "__main__":
    main()

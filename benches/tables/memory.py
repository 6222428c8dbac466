"""Tables of the memory that servers need."""

import bisect
import contextlib
import os
import re
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

from grpc_client import grpcio
from harness import ROOT, Process, Server, call, encode, etcd_binary, markdown_table, run_silently, wait_until
from light_use import use_broker, use_store
from network import DNS_PORT, Board, Lan, resolves

from tables.cells import etcd_and, megabytes

sys.path.append(str(ROOT / "tests/tools"))
from memory_cgroup import MemoryCgroup  # noqa: E402

ENDPOINT = "127.0.0.1:2379"
MQTT_PORT = 1883

# A server finishes the work of its startup within this time.
SETTLE_S = 3

CAPS_MIB = range(1, 64)
# Under a cap that is too small, a server is not always killed. It can also keep reloading its code from disk.
CAPPED_RUN_MAX_S = 10

BOARD_CONFIG = """
board = "rpi-3b"
gpio = "simulated"
devices.lamp = { line = "GPIO17", direction = "output" }
devices.button = { line = "GPIO27" }
service.web = { port = 2379 }
"""


def mosquitto_binary() -> str:
    return shutil.which("mosquitto") or sys.exit("mosquitto is missing. Run: apt install mosquitto")


def uncached_copy(binary: str, directory: str) -> str:
    """Returns a copy of the binary that is not in the page cache, as after a boot.

    A cached page counts for the cgroup that reads it first. RSS also depends on how the pages came into the cache.
    """
    copy = shutil.copy(binary, directory)
    with open(copy, "rb") as file:
        os.fsync(file.fileno())
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
    return copy


@contextlib.contextmanager
def cold_start(command: Sequence[str], wrapper: Sequence[str] = ()) -> Iterator[Process]:
    """Runs an uncached copy of a program in an empty directory."""
    binary, *arguments = command
    # /tmp may be in memory.
    with tempfile.TemporaryDirectory(dir="/var/tmp") as directory:
        words = [*wrapper, uncached_copy(binary, directory), *arguments]
        with Process(words, cwd=directory, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
            yield process


def is_serving(endpoint: str = ENDPOINT) -> bool:
    return bool(call(endpoint, "kv/range", key=encode(b"ready")))


def measure_use(processes: Sequence[Process], use: Callable[[], None]) -> list[int]:
    """Returns the RSS before and after the use, and the anonymous memory after it. Each is the largest process's."""
    time.sleep(SETTLE_S)
    idle = max(map(Process.resident_bytes, processes))
    use()
    return [idle, max(map(Process.resident_bytes, processes)), max(map(Process.anonymous_bytes, processes))]


def measure_broker() -> list[int]:
    def is_listening() -> bool:
        with socket.create_connection(("127.0.0.1", MQTT_PORT)):
            return True

    with cold_start([mosquitto_binary()]) as process:
        wait_until("Mosquitto listens", is_listening)
        return measure_use([process], lambda: use_broker(MQTT_PORT))


def measure_alone(server: Server) -> list[int]:
    with cold_start(server.command()) as process:
        wait_until(f"{server.label} serves", is_serving)
        return measure_use([process], lambda: use_store(ENDPOINT))


class House(contextlib.ExitStack):
    """Boards with devices, a service and DNS. They join by invitation, so they use TLS among themselves."""

    def __init__(self, solder: str, boards: list[Board]) -> None:
        super().__init__()
        self.solder = solder
        self.boards = boards
        self.config = Path(self.enter_context(tempfile.TemporaryDirectory())) / "solder.toml"
        self.config.write_text(BOARD_CONFIG)

    def command(self, board: Board, *arguments: str) -> str:
        return run_silently(*board.command(self.solder, *arguments))

    def start_board(self, board: Board) -> Process:
        flags = [
            f"--name={board.name}",
            f"--config-file={self.config}",
            "--data-dir=data",
            f"--dns={board.host}:{DNS_PORT}",
            f"--listen-client-urls=http://{ENDPOINT},http://{board.host}:2379",
            f"--advertise-client-urls=http://{board.host}:2379",
        ]
        if board != self.boards[0]:
            url = re.findall(r"https://\S+", self.command(self.boards[0], "invite"))[0]
            flags.append(f"--discovery={url}")

        process = self.enter_context(cold_start([self.solder, "serve", *flags], board.command()))
        wait_until(f"{board.name} serves", lambda: is_serving(f"{board.host}:2379"))
        return process

    def is_ready(self) -> bool:
        members = call(f"{self.boards[0].host}:2379", "cluster/member/list")["members"]
        has_learner = any(member.get("isLearner") for member in members)
        return not has_learner and all(resolves(board.host, "web.solder.internal") for board in self.boards)

    def use(self) -> None:
        use_store(f"{self.boards[0].host}:2379")
        for index, board in enumerate(self.boards):
            self.command(board, "gpio", "set", f"{self.boards[index - 1].name}/lamp", "on")
            self.command(board, "service", "list")


def measure_boards(solder: str, count: int) -> list[int]:
    with Lan() as lan, House(solder, lan.add_boards(count)) as house:
        processes = [house.start_board(board) for board in house.boards]
        wait_until("all boards vote and serve DNS", house.is_ready, interval_s=0.5)
        return measure_use(processes, house.use)


def resident(solder: str) -> str:
    servers = {
        "Mosquitto": measure_broker(),
        "Solder alone, only keys": measure_alone(Server("Solder", solder)),
        "Solder alone, with devices": measure_boards(solder, 1),
        "Solder, one of three boards": measure_boards(solder, 3),
        "etcd alone": measure_alone(Server("etcd", etcd_binary())),
    }
    _, broker_bytes, _ = servers["Mosquitto"]
    rows = [
        [title, megabytes(idle), megabytes(used), f"{used / broker_bytes:.2f}", megabytes(anonymous)]
        for title, (idle, used, anonymous) in servers.items()
    ]
    return markdown_table(["Memory", "RSS, idle", "RSS after use", "Ratio to Mosquitto", "Anonymous after use"], rows)


def serves_under_cap(server: Server, mebibytes: int) -> bool:
    with contextlib.ExitStack() as stack:
        cgroup = MemoryCgroup("figures", mebibytes)
        stack.callback(cgroup.remove)
        # `command` caches the program that it is given, which must not be the server.
        process = stack.enter_context(cold_start(server.command(), cgroup.command("/usr/bin/env")))

        deadline = threading.Timer(CAPPED_RUN_MAX_S, process.kill)
        deadline.start()
        stack.callback(deadline.cancel)

        wait_until(f"{server.label} serves or exits", lambda: process.poll() is not None or is_serving())
        try:
            use_store(ENDPOINT)
        except grpcio().RpcError:
            return False
        return True


def smallest_cap(server: Server) -> str:
    index = bisect.bisect_left(CAPS_MIB, True, key=lambda mebibytes: serves_under_cap(server, mebibytes))
    if index == len(CAPS_MIB):
        sys.exit(f"{server.label} does not serve the load with {CAPS_MIB[-1]} MiB. Is the machine busy?")
    return f"{CAPS_MIB[index]} MiB"


def cap(solder: str) -> str:
    row = ["Smallest memory cap", *map(smallest_cap, etcd_and(solder))]
    return markdown_table(["Light use", "etcd", "Solder"], [row])

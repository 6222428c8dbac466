"""The table of what one event costs on a board of the usual size, and on one with ten times as much."""

import contextlib
import http.client
import json
import re
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import operations
from harness import Process, Server, call, encode, markdown_table, prefix_range, run_silently, wait_until

from tables.memory import MQTT_PORT, mosquitto_binary

ENDPOINT = "127.0.0.1:2379"
FACTOR = 10
ROUNDS = 3

# A board combines the changes of services, and the updates of its feeds, that are closer than this.
PAUSE_S = 0.2
EVENTS = 10

SENSORS = 20
RULES_PER_OUTPUT = 10


class Board:
    def __init__(self, stack: contextlib.ExitStack, solder: str) -> None:
        self.stack = stack
        self.solder = solder
        self.directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        self.connection = stack.enter_context(contextlib.closing(http.client.HTTPConnection(ENDPOINT, timeout=60)))

    def start(self, config: str = "") -> None:
        (self.directory / "solder.toml").write_text(f'name = "home"\n{config}')
        command = [*Server("solder", self.solder).command(), "--config-file=solder.toml", "--data-dir=data"]
        self.process = self.stack.enter_context(Process(command, cwd=self.directory))
        wait_until("the server accepts a put", lambda: call(ENDPOINT, "kv/put", key=encode(b"ready")))

    def request(self, method: str, path: str, body: str = "") -> bytes:
        self.connection.request(method, path, body)
        response = self.connection.getresponse()
        content = response.read()
        assert response.status < 300, f"{method} {path}: {content!r}"
        return content

    def call(self, path: str, **request: object) -> Any:
        return json.loads(self.request("POST", f"/v3/{path}", json.dumps(request)))

    def put_all(self, pairs: list[tuple[str, str]]) -> None:
        puts = [{"request_put": {"key": encode(key.encode()), "value": encode(value.encode())}} for key, value in pairs]
        for start in range(0, len(puts), operations.KEYS_PER_TRANSACTION):
            self.call("kv/txn", success=puts[start : start + operations.KEYS_PER_TRANSACTION])

    def wait_for_keys(self, prefix: str, count: int) -> None:
        def has_keys() -> bool:
            return int(self.call("kv/range", count_only=True, **prefix_range(prefix)).get("count", 0)) >= count

        wait_until(f"{prefix} has {count} keys", has_keys)

    def follow(self, path: str) -> None:
        """Requests a stream or a blocking query. Its few responses fit into the socket's buffer."""
        connection = self.stack.enter_context(socket.create_connection(("127.0.0.1", 2379)))
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4 << 20)
        connection.sendall(f"GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode())

    def cpu_ms(self, work: Callable[[int], object], events: int = EVENTS, pause_s: float = PAUSE_S) -> float:
        """Returns the CPU time per event in the best round, because some rounds include periodic work."""
        self.process.wait_until_idle()
        rounds = []
        for first in range(0, ROUNDS * events, events):
            before = self.process.cpu_seconds()
            for number in range(first, first + events):
                work(number)
                time.sleep(pause_s)
            rounds.append(self.process.cpu_seconds() - before)
        return 1000 * min(rounds) / events

    def written_bytes(self) -> int:
        [count] = re.findall(r"wchar: (\d+)", Path(f"/proc/{self.process.pid}/io").read_text())
        return int(count)


def lamps(count: int) -> str:
    return "".join(f"devices.lamp{number}.virtual = true\n" for number in range(count))


def command(board: Board, devices: int, has_followers: bool = False) -> float:
    mqtt = f'mqtt = "mqtt://127.0.0.1:{MQTT_PORT}"\n' if has_followers else ""
    if has_followers:
        board.stack.enter_context(Process([mosquitto_binary()], stderr=subprocess.DEVNULL))
    board.start(mqtt + lamps(devices))
    board.wait_for_keys("devices/home/", 2 * devices)

    if has_followers:
        board.follow("/page/events?show=devices")
        subscribe = ["mosquitto_sub", "-h", "127.0.0.1", "-t", "solder/home/lamp0", "-C", "1", "-W", "30"]
        wait_until("the bridge publishes", lambda: run_silently(*subscribe))
    return board.cpu_ms(lambda _: board.request("PUT", "/devices/home/lamp0", "toggle"))


def unchanged_reading(board: Board, rules: int) -> float:
    (board.directory / "sensor").write_text("20\n")
    sensor = f'{{ sensor = "{board.directory}/sensor", interval = "1s" }}'
    outputs = rules // RULES_PER_OUTPUT
    board.start(lamps(outputs) + "".join(f"devices.temp{number} = {sensor}\n" for number in range(SENSORS)))

    board.put_all(
        [
            (f"devices/home/lamp{number % outputs}/rule/r{number}", f"on while home/temp{number % SENSORS} above 10")
            for number in range(rules)
        ]
    )
    last = f"/devices/home/lamp{outputs - 1}"
    wait_until("the rules have switched", lambda: json.loads(board.request("GET", last))["state"] == "on")
    return board.cpu_ms(lambda _: None, events=2, pause_s=1) / SENSORS


def service_change(board: Board, instances: int, has_followers: bool = False) -> float:
    board.start()
    for number in range(instances):
        board.request("PUT", f"/services/web{number}", "port=8080&check=off")
    board.wait_for_keys("services/", instances)

    if has_followers:
        board.follow("/page/events?show=services")
        for number in range(10):
            path = f"/v1/health/service/web{number}"
            board.connection.request("GET", path)
            with board.connection.getresponse() as response:
                response.read()
                board.follow(f"{path}?wait=5m&index={response.headers['X-Consul-Index']}")
    return board.cpu_ms(lambda number: board.request("PUT", "/services/job", f"port={9000 + number}&check=off"))


def new_user(board: Board, users: int) -> float:
    def add(numbers: range) -> None:
        for number in numbers:
            board.call("auth/user/add", name=f"sensor-in-room-{number}", options={"no_password": True})

    board.start()
    add(range(users))
    board.process.wait_until_idle()

    saved_access = board.directory / "data/past/saved-access"
    size_before, before = saved_access.stat().st_size, board.written_bytes()
    add(range(users, users + EVENTS))
    wait_until("the users are saved", lambda: saved_access.stat().st_size > size_before)
    board.process.wait_until_idle()
    return (board.written_bytes() - before) / EVENTS / 1000


def uncontended_lock(board: Board, holders: int) -> float:
    board.start()
    board.put_all([(f"job/{number:016x}", "") for number in range(holders)])
    board.call("kv/deleterange", **prefix_range("job/"))

    locks = 100
    leases = [board.call("lease/grant", TTL=600)["ID"] for _ in range(ROUNDS * locks)]

    def lock_and_unlock(number: int) -> None:
        key = board.call("lock/lock", name=encode(b"job"), lease=leases[number])["key"]
        board.call("lock/unlock", key=key)

    return board.cpu_ms(lock_and_unlock, events=locks, pause_s=0)


def resuming_watcher(board: Board, watchers: int) -> float:
    with operations.filled_store(Server("Solder", board.solder), watchers, operations.Setup()) as store:
        for _ in range(ROUNDS):
            operations.resume_watchers(store, watchers)
        return min(store.cpu_ms) / watchers


@dataclass(frozen=True)
class Event:
    title: str
    size: int
    things: str
    measure: Callable[[Board, int], float]
    template: str = "{:.2f} ms"


ROWS = [
    Event("A device command", 20, "devices", command),
    Event("The same, with MQTT and the web UI", 20, "devices", lambda board, size: command(board, size, True)),
    Event("An unchanged reading", 100, "rules", unchanged_reading),
    Event("A service changes", 99, "instances", service_change),
    Event(
        "The same, with ten blocking queries and the web UI",
        99,
        "instances",
        lambda board, size: service_change(board, size, True),
    ),
    Event("A user is added", 60, "users", new_user, "{:.1f} KB"),
    Event("An uncontended lock", 1000, "earlier holders", uncontended_lock),
    Event("A watcher resumes", 100, "watchers", resuming_watcher),
]


@contextlib.contextmanager
def new_board(solder: str) -> Iterator[Board]:
    with contextlib.ExitStack() as stack:
        yield Board(stack, solder)


def row(solder: str, event: Event) -> list[str]:
    costs = []
    for size in (event.size, FACTOR * event.size):
        with new_board(solder) as board:
            costs.append(event.measure(board, size))

    usual, large = costs
    return [event.title, f"{event.size} {event.things}", *map(event.template.format, costs), f"{large / usual:.1f}"]


def table(solder: str) -> str:
    head = ["Event", "Usual size", "Cost", "Cost at ten times the size", "Ratio"]
    return markdown_table(head, [row(solder, event) for event in ROWS])

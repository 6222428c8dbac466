"""Tables of what Solder alone costs: when it is idle, when it is full, and with HTTPS."""

import base64
import contextlib
import functools
import itertools
import json
import re
import socket
import statistics
import tempfile
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack
from http.client import HTTPConnection, HTTPSConnection
from pathlib import Path

from harness import (
    ROOT,
    Process,
    Server,
    call,
    encode,
    markdown_table,
    prefix_range,
    role_of,
    run_silently,
    unverified_tls_context,
    wait_until,
)

HOST = "127.0.0.1"
PORT = 2379
ROLES = ["leader", "follower", "learner"]
PROFILES = ["rpi-zero-w", "rpi-zero-2w", "rpi-3b", "rpi-4b"]
KEYS_PER_TRANSACTION = 128

# The work that startup leaves behind is done after this time.
SETTLE_S = 10
IDLE_S = 30


class Members(ExitStack):
    """Starts members, which run until the end of a `with` block. A member is identified by its client port."""

    def __init__(self, solder: str) -> None:
        super().__init__()
        self.solder = solder

    def launch(self, port: int, *flags: str) -> Process:
        data_dir = self.enter_context(tempfile.TemporaryDirectory())
        command = Server("solder", self.solder).command()
        command += [f"--data-dir={data_dir}", f"--listen-client-urls=http://{HOST}:{port}", *flags]
        return self.enter_context(Process(command))

    def start_alone(self, port: int, *flags: str) -> Process:
        process = self.launch(port, f"--listen-peer-urls=http://{HOST}:0", *flags)
        wait_until_ready(port)
        return process

    def join(self, url: str, *ports: int) -> dict[int, Process]:
        processes = {}
        for port in ports:
            peer_urls = f"--listen-peer-urls=https://{HOST}:{port + 1}"
            processes[port] = self.launch(port, f"--name=m{port}", peer_urls, f"--discovery={url}")
        for port in ports:
            wait_until_ready(port)
        return processes

    def command(self, port: int, *arguments: str) -> str:
        return run_silently(self.solder, f"--endpoints={HOST}:{port}", *arguments).strip()


def wait_until_ready(port: int) -> None:
    def is_ready() -> bool:
        with contextlib.closing(HTTPConnection(HOST, port)) as connection:
            connection.request("GET", "/readyz")
            return connection.getresponse().status == 200

    wait_until(f"the member on port {port} is ready", is_ready)


def start_cluster(members: Members) -> dict[str, list[Process]]:
    """Starts three voters and a learner, which join by URL. Returns them by role."""
    with Members(members.solder) as discovery_service:
        discovery_service.start_alone(PORT)
        processes = members.join(members.command(PORT, "discovery", "new", "--size=3"), 3000, 3010, 3020)
    processes |= members.join(members.command(3000, "invite", "--role=replica"), 3030)

    def role(port: int) -> str:
        return role_of(call(f"{HOST}:{port}", "maintenance/status"))

    expected = ["follower", "follower", "leader", "learner"]
    wait_until("there are three voters", lambda: sorted(map(role, processes)) == expected)
    return {name: [process for port, process in processes.items() if role(port) == name] for name in ROLES}


def start_services(members: Members, count: int, port: int) -> Process:
    """Starts a member whose services have the default TCP health check."""
    listener = members.enter_context(socket.create_server((HOST, 0), backlog=count))

    def accept() -> None:
        with contextlib.suppress(OSError):
            while True:
                listener.accept()[0].close()

    def healthy() -> int:
        instances = call(f"{HOST}:{port}", "kv/range", **prefix_range("services/")).get("kvs", [])
        return sum(json.loads(base64.b64decode(instance["value"])).get("healthy", False) for instance in instances)

    threading.Thread(target=accept, daemon=True).start()
    config = Path(members.enter_context(tempfile.TemporaryDirectory())) / "solder.toml"
    config.write_text("".join(f"service.s{number}.port = {listener.getsockname()[1]}\n" for number in range(count)))
    process = members.start_alone(port, f"--config-file={config}")
    wait_until(f"{count} services are healthy", lambda: healthy() == count, interval_s=0.5)
    return process


def idle(solder: str) -> str:
    minutes = IDLE_S / 60
    with Members(solder) as members:
        cluster = start_cluster(members)
        boards = {100: start_services(members, 100, 3100), 1000: start_services(members, 1000, 3110)}
        time.sleep(SETTLE_S)

        wakeups_before = {process: process.wakeups() for group in cluster.values() for process in group}
        cpu_before = {count: board.cpu_seconds() for count, board in boards.items()}
        time.sleep(IDLE_S)

        rows = []
        for role, group in cluster.items():
            wakeups = max(process.wakeups() - wakeups_before[process] for process in group)
            rows.append([f"Wake-ups of a {role}", f"{wakeups / minutes:.0f}"])
        for count, board in boards.items():
            cpu_ms = 1000 * (board.cpu_seconds() - cpu_before[count])
            rows.append([f"CPU time with {count} services", f"{cpu_ms / minutes:.0f} ms"])
    return markdown_table(["Measurement", "Per minute"], rows)


def count_until_refused(
    path: str, body: Callable[[int], bytes], connect: Callable[[], HTTPConnection], refusal: bytes
) -> int:
    """Sends requests until the server rejects one, and returns the number that succeeded."""
    for count in itertools.count():
        connection = connect()
        # At its connection limit, the server can respond and close before the body is sent.
        with contextlib.suppress(BrokenPipeError, ConnectionResetError):
            connection.request("POST", path, body(count))
        response = connection.getresponse()
        is_stream = response.chunked and path == "/v3/watch"
        content = b"" if is_stream else response.read()
        if response.status != 200:
            assert refusal in content, content
            break
    return count


def fill_transaction(step: int) -> bytes:
    """Returns a transaction that writes new keys."""
    value = encode(b"v" * 128)
    numbers = range(step * KEYS_PER_TRANSACTION, (step + 1) * KEYS_PER_TRANSACTION)
    puts = [{"request_put": {"key": encode(b"sensors/%08d" % number), "value": value}} for number in numbers]
    return json.dumps({"success": puts}).encode()


def profile_limits(solder: str, profile: str) -> list[str]:
    [quota] = re.findall(r'quota-backend-bytes = "(\d+)(.*)"', (ROOT / f"boards/{profile}.toml").read_text())
    watch = json.dumps({"create_request": {"key": encode(b"a")}}).encode()

    with Members(solder) as members:
        process = members.start_alone(PORT, f"--board={profile}")

        def connect() -> HTTPConnection:
            return members.enter_context(contextlib.closing(HTTPConnection(HOST, PORT, timeout=60)))

        transactions = count_until_refused("/v3/kv/txn", fill_transaction, functools.cache(connect), b"space exceeded")
        watchers = count_until_refused("/v3/watch", lambda _: watch, connect, b"too many")
        memory_mb = process.anonymous_bytes() / 1e6

    keys = transactions * KEYS_PER_TRANSACTION
    return [f"`{profile}`", " ".join(quota), f"{keys / 1e6:.2f} million", str(watchers), f"{memory_mb:.1f} MB"]


def full(solder: str) -> str:
    rows = [profile_limits(solder, profile) for profile in PROFILES]
    return markdown_table(["Profile", "Quota", "Keys", "Watchers", "Anonymous memory at both limits"], rows)


def cost_per_call(process: Process, calls: int, function: Callable[[], object]) -> tuple[float, float]:
    """Returns the server's CPU time in µs and its memory growth in KB, per call of the function."""
    cpu_before, memory_before = process.cpu_seconds(), process.anonymous_bytes()
    for _ in range(calls):
        function()
    cpu_us = 1e6 * (process.cpu_seconds() - cpu_before)
    memory_kb = (process.anonymous_bytes() - memory_before) / 1e3
    return cpu_us / calls, memory_kb / calls


def https(solder: str) -> str:
    with Members(solder) as members:
        process = members.start_alone(PORT)
        secret = re.findall(r"#([0-9a-f]{32})", members.command(PORT, "access", "new", "bench"))[0]

        def send(connection: HTTPConnection, method: str, body: str | None = None) -> None:
            connection.request(method, "/kv/key", body, {"Authorization": f"Bearer bench.{secret}"})
            response = connection.getresponse()
            content = response.read()
            assert response.status == 200, content

        def measure(new_connection: Callable[[], HTTPConnection]) -> list[float]:
            def connect() -> HTTPConnection:
                return members.enter_context(contextlib.closing(new_connection()))

            kept = connect()
            send(kept, "PUT", "value")
            get_us = statistics.median(cost_per_call(process, 2000, lambda: send(kept, "GET"))[0] for _ in range(5))
            return [get_us, *cost_per_call(process, 200, lambda: send(connect(), "GET"))]

        context = unverified_tls_context()
        plain = measure(lambda: HTTPConnection(HOST, PORT))
        encrypted = measure(lambda: HTTPSConnection(HOST, PORT, context=context))

    get_us, connect_us, idle_kb = (with_tls - without for with_tls, without in zip(encrypted, plain, strict=True))
    rows = [
        ["CPU time per get", f"{get_us:.0f} µs"],
        ["CPU time per new connection", f"{connect_us:.0f} µs"],
        ["Memory per idle connection", f"{idle_kb:.0f} KB"],
    ]
    return markdown_table(["Measurement", "Added by HTTPS"], rows)

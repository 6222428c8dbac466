"""The table of the time until a lamp on another board switches, on slow SD cards."""

import contextlib
import http.client
import queue
import socket
import statistics
import struct
import subprocess
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import light_use as mqtt
from grpc_client import Client, field
from harness import (
    Address,
    Cluster,
    Member,
    Process,
    Server,
    etcd_binary,
    loopback_addresses,
    markdown_table,
    running_cluster,
    unused_port,
    wait_until,
)

from tables.memory import mosquitto_binary

SYNC_MS = 40
ROUNDS = 40
# Each round finds the servers idle, as a person's command does.
PAUSE_S = 0.3

LAMP_LINE = 17
# pigpio's commands to turn a connection into a stream of reports, and to choose its lines.
OPEN_REPORTS = 99
START_REPORTS = 19


class SlowServer(Server):
    """A server whose syncs strace delays. Its other system calls run at full speed."""

    def command(self) -> list[str]:
        syncs = "fsync,fdatasync"
        delay = [f"--trace={syncs}", f"--inject={syncs}:delay_enter={SYNC_MS}ms", "--output=/dev/null"]
        return ["strace", "--daemonize", "--follow-forks", "--seccomp-bpf", *delay, *super().command()]


def time_rounds(send: Callable[[bool], object], receive: Callable[[bool], object]) -> list[str]:
    """Sends "on" and "off" in turn. Returns the median times until `receive` and `send` have returned."""

    def time_of(step: Callable[[bool], object], is_on: bool) -> float:
        step(is_on)
        return time.perf_counter()

    rounds = []
    with ThreadPoolExecutor(max_workers=1) as pool:
        for number in range(ROUNDS):
            is_on = number % 2 == 0
            received_at = pool.submit(time_of, receive, is_on)
            time.sleep(PAUSE_S)
            started = time.perf_counter()
            confirmed_at = time_of(send, is_on)
            rounds.append((received_at.result() - started, confirmed_at - started))
    return [f"{1000 * statistics.median(times):.1f} ms" for times in zip(*rounds, strict=True)]


def word(is_on: bool) -> bytes:
    return b"on" if is_on else b"off"


def followers(cluster: Cluster) -> list[Member]:
    leader = cluster.leader()
    return [member for member in cluster.members if member is not leader]


def call_pigpio(connection: socket.socket, command: int, first: int = 0, second: int = 0) -> int:
    connection.sendall(struct.pack("<4I", command, first, second, 0))
    result: int = struct.unpack("<4i", connection.recv(16, socket.MSG_WAITALL))[3]
    assert result >= 0, f"pigpio's command {command} has failed with {result}"
    return result


def measure_command(solder: str) -> list[str]:
    """The lamp's pigpio port reports when its line switches."""
    addresses = loopback_addresses(3)
    pigpio_ports = {address: unused_port() for address in addresses}

    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))

        def flags(address: Address) -> list[str]:
            config = directory / f"{address.client_port}.toml"
            config.write_text(
                f'gpio = "simulated"\npigpio = "127.0.0.1:{pigpio_ports[address]}"\n'
                f'devices.lamp = {{ line = "GPIO{LAMP_LINE}", direction = "output" }}\n'
            )
            return [f"--config-file={config}"]

        cluster = stack.enter_context(running_cluster(SlowServer("Solder", solder), addresses, flags=flags))
        sender, owner = followers(cluster)
        connection = stack.enter_context(contextlib.closing(http.client.HTTPConnection(sender.endpoint, timeout=30)))

        def send_command(is_on: bool) -> int:
            connection.request("PUT", f"/devices/n{cluster.members.index(owner)}/lamp", word(is_on))
            response = connection.getresponse()
            response.read()
            return response.status

        wait_until("the lamp takes commands", lambda: send_command(False) == 200)

        pigpio = ("127.0.0.1", pigpio_ports[owner.address])
        control = stack.enter_context(socket.create_connection(pigpio, timeout=30))
        reports = stack.enter_context(socket.create_connection(pigpio, timeout=30))
        call_pigpio(control, START_REPORTS, call_pigpio(reports, OPEN_REPORTS), 1 << LAMP_LINE)

        def send(is_on: bool) -> None:
            assert send_command(is_on) == 200

        def receive(is_on: bool) -> None:
            *_, levels = struct.unpack("<HHII", reports.recv(12, socket.MSG_WAITALL))
            assert bool(levels >> LAMP_LINE & 1) == is_on

        return time_rounds(send, receive)


def measure_watch(server: SlowServer) -> list[str]:
    with contextlib.ExitStack() as stack:
        cluster = stack.enter_context(running_cluster(server, loopback_addresses(3)))
        writer, watcher = (stack.enter_context(contextlib.closing(Client(it.endpoint))) for it in followers(cluster))

        requests: queue.SimpleQueue[bytes | None] = queue.SimpleQueue()
        requests.put(field(1, field(1, b"lamp")))
        stack.callback(requests.put, None)
        events = watcher.stream("Watch/Watch", iter(requests.get, None))
        next(events)

        def receive(is_on: bool) -> None:
            assert word(is_on) in next(events)

        return time_rounds(lambda is_on: writer.put(b"lamp", word(is_on)), receive)


def measure_message() -> list[str]:
    port = unused_port()
    topic = mqtt.mqtt_string(b"lamp")
    packet_id = b"\0\x01"

    with contextlib.ExitStack() as stack:
        stack.enter_context(Process([mosquitto_binary(), "-p", str(port)], stderr=subprocess.DEVNULL))
        wait_until("Mosquitto listens", lambda: stack.enter_context(mqtt.connect_to_broker(port, b"probe")))
        writer = stack.enter_context(mqtt.connect_to_broker(port, b"writer"))
        subscriber = stack.enter_context(mqtt.connect_to_broker(port, b"subscriber"))
        subscriber.sendall(mqtt.mqtt_packet(mqtt.SUBSCRIBE, packet_id + topic + b"\0"))
        mqtt.expect_packet(subscriber, mqtt.SUBACK, packet_id + b"\0")

        def send(is_on: bool) -> None:
            writer.sendall(mqtt.mqtt_packet(mqtt.PUBLISH_RETAINED_QOS_1, topic + packet_id + word(is_on)))
            mqtt.expect_packet(writer, mqtt.PUBACK, packet_id)

        return time_rounds(send, lambda is_on: mqtt.expect_packet(subscriber, mqtt.PUBLISH, topic + word(is_on)))


def table(solder: str) -> str:
    rows = [
        ["Solder, a command", *measure_command(solder)],
        ["Solder, a put and a watch", *measure_watch(SlowServer("Solder", solder))],
        ["etcd, a put and a watch", *measure_watch(SlowServer("etcd", etcd_binary()))],
        ["Mosquitto, a message", *measure_message()],
    ]
    return markdown_table(["Path to another board", "Arrives after", "Confirmed after"], rows)

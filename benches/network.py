"""Boards on a simulated LAN, and a DNS client.

Each board is a network namespace on a bridge with no way out. Call `harness.isolate` before adding a board.
"""

import contextlib
import itertools
import socket
import struct
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from harness import is_isolated, run

DNS_PORT = 8600
QUERIES_IN_FLIGHT = 32


def ip(arguments: str) -> None:
    run("ip", *arguments.split())


@dataclass(frozen=True)
class Board:
    number: int

    @property
    def name(self) -> str:
        """The name of the board and of its network namespace."""
        return f"b{self.number}"

    @property
    def host(self) -> str:
        return f"10.7.0.{self.number}"

    def command(self, *words: str) -> list[str]:
        return ["ip", "netns", "exec", self.name, *words]

    @contextlib.contextmanager
    def disconnected(self) -> Iterator[None]:
        """Silently drops all packets to and from the board."""
        ip(f"link set port{self.number} nomaster")
        try:
            yield
        finally:
            ip(f"link set port{self.number} master lan")


class Lan:
    """The bridge. This process is connected to it too."""

    def __init__(self, rto_min_ms: int = 200) -> None:
        """`rto_min_ms` is the boards' shortest TCP retransmission timeout. The default is Linux's."""
        self.rto_min_ms = rto_min_ms
        self.boards: list[Board] = []

    def __enter__(self) -> "Lan":
        assert is_isolated(), "the LAN must not touch the machine's network"
        Path("/run/netns").mkdir(exist_ok=True)
        run("mount", "-t", "tmpfs", "none", "/run/netns")
        # Without a fixed MAC address, a bridge changes its address when a port is removed.
        ip("link add lan address 02:00:00:00:00:fe up type bridge")
        ip("address add 10.7.0.254/24 dev lan")
        return self

    def __exit__(self, *_: object) -> None:
        for board in self.boards:
            ip(f"link delete port{board.number}")
            ip(f"netns delete {board.name}")
        ip("link delete lan")

    def add_boards(self, count: int) -> list[Board]:
        first = len(self.boards) + 1
        boards = [Board(number) for number in range(first, first + count)]
        for board in boards:
            ip(f"netns add {board.name}")
            ip(f"link add port{board.number} type veth peer name eth0 netns {board.name}")
            ip(f"link set port{board.number} master lan up")
            ip(f"-n {board.name} link set lo up")
            ip(f"-n {board.name} link set eth0 up")
            ip(f"-n {board.name} address add {board.host}/24 dev eth0")
            ip(f"-n {board.name} route replace 10.7.0.0/24 dev eth0 rto_min {self.rto_min_ms}ms")
            self.boards.append(board)
        return boards


def dns_query(name: str) -> bytes:
    """Returns a query for the name's IPv4 addresses."""
    labels = b"".join(bytes([len(label)]) + label.encode() for label in name.split("."))
    return struct.pack(">6H", 1, 0, 1, 0, 0, 0) + labels + struct.pack(">BHH", 0, 1, 1)


def dns_socket(host: str) -> socket.socket:
    client = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    client.settimeout(5)
    client.connect((host, DNS_PORT))
    return client


def has_answer(response: bytes) -> bool:
    return response[6:8] != b"\0\0"


def resolves(host: str, name: str) -> bool:
    with dns_socket(host) as client:
        client.send(dns_query(name))
        return has_answer(client.recv(4096))


def resolve_forever(host: str, names: Sequence[str]) -> Iterator[None]:
    """Keeps several queries in flight, and yields after each response. Fails if a name does not resolve."""
    queries = itertools.cycle([dns_query(name) for name in names])
    with dns_socket(host) as client:
        for _ in range(QUERIES_IN_FLIGHT):
            client.send(next(queries))

        while has_answer(client.recv(4096)):
            client.send(next(queries))
            yield
    raise OSError("a DNS response has no address")

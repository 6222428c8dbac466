#!/usr/bin/env python3
"""Measures the time from the failure of the leader of three voters until a put succeeds. Needs root.

Example:
    sudo benches/failover.py etcd="$(tests/tools/get-etcd)" solder=target/release-lto/solder

After `kill -9`, the kernel closes the leader's connections, so the followers know of the failure immediately. In a
power cut, the leader's packets are dropped first, so the followers notice only its silence.
"""

import argparse
import contextlib
import itertools
import json
import random
import selectors
import socket
import statistics
import sys
import time
from collections.abc import Sequence
from dataclasses import dataclass

from harness import Address, Member, Server, encode, in_parallel, isolate, markdown_table, running_cluster
from network import Board, Lan

# Election timeouts are random, so single rounds differ by a factor of two.
ROUNDS = 15
# This is also the resolution of the measurement.
PUT_INTERVAL_S = 0.005
FAILOVER_MAX_S = 15
# A restarted member has connected to both peers after this time.
SETTLE_S = 1


@dataclass(frozen=True)
class Experiment:
    server: Server
    is_power_cut: bool
    boards: list[Board]
    rounds: int


def start_put(member: Member) -> socket.socket:
    body = json.dumps({"key": encode(b"failover")})
    head = f"POST /v3/kv/put HTTP/1.1\r\nHost: {member.endpoint}\r\nContent-Length: {len(body)}"
    connection = socket.create_connection((member.address.host, member.address.client_port))
    connection.sendall(f"{head}\r\n\r\n{body}".encode())
    return connection


def seconds_until_writable(members: Sequence[Member]) -> float:
    """Starts puts at a fixed rate until one succeeds.

    A put that was forwarded to the failed leader can hang. Waiting for it would measure the client's timeout.
    """
    started = time.monotonic()
    with selectors.DefaultSelector() as waiting, contextlib.ExitStack() as connections:
        for count, member in enumerate(itertools.cycle(members), start=1):
            connection = connections.enter_context(start_put(member))
            waiting.register(connection, selectors.EVENT_READ, data=connection)

            next_put_at = started + count * PUT_INTERVAL_S
            while ready := waiting.select(next_put_at - time.monotonic()):
                for key, _ in ready:
                    waiting.unregister(key.data)
                    if key.data.recv(4096).startswith(b"HTTP/1.1 200"):
                        return time.monotonic() - started

            if time.monotonic() - started > FAILOVER_MAX_S:
                break
    sys.exit(f"no put succeeded within {FAILOVER_MAX_S} s")


def measure(experiment: Experiment) -> list[float]:
    addresses = [Address(board.host, 2379, 2380, board.name) for board in experiment.boards]
    times = []
    with running_cluster(experiment.server, addresses) as cluster:
        for _ in range(experiment.rounds):
            # The random part varies the time since the last heartbeat.
            time.sleep(SETTLE_S + random.uniform(0, 0.1))
            leader = cluster.leader()
            followers = [member for member in cluster.members if member is not leader]
            board = experiment.boards[cluster.members.index(leader)]

            with board.disconnected() if experiment.is_power_cut else contextlib.nullcontext():
                leader.process.kill()
                times.append(seconds_until_writable(followers))

            leader.process.wait()
            leader.start()
            leader.wait_until_writable()
    return times


def format_row(title: str, times_by_server: list[list[float]]) -> list[str]:
    return [title, *(f"{summary(times):.2f} s" for summary in (statistics.median, max) for times in times_by_server)]


def table(servers: Sequence[Server], rounds: int = ROUNDS) -> str:
    with Lan() as lan:
        experiments = [
            Experiment(server, is_power_cut, lan.add_boards(3), rounds)
            for is_power_cut in (True, False)
            for server in servers
        ]
        # The clusters mostly wait for timers, so they can share the machine.
        times = in_parallel(measure, experiments)

    head = [f"{server.label}, {summary}" for summary in ("median", "maximum") for server in servers]
    rows = [format_row("Power cut", times[: len(servers)]), format_row("`kill -9`", times[len(servers) :])]
    return markdown_table(["Failure of the leader", *head], rows)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("servers", type=Server.parse, nargs="+", metavar="[LABEL=]BINARY")
    parser.add_argument("--rounds", type=int, default=ROUNDS)
    options = parser.parse_args()

    isolate()
    print(table(options.servers, options.rounds))


if __name__ == "__main__":
    main()

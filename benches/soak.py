#!/usr/bin/env python3
"""Replays a month's events on five boards, and shows whether their anonymous memory levels off. Needs root.

Each day adds devices, rules and service instances with names that were never used before, and removes them again.
The amount of live data is therefore constant, and anything that remembers a name shows up as growth.
"""

import argparse
import contextlib
import functools
import http.client
import json
import signal
import tempfile
from pathlib import Path

from harness import (
    Address,
    Member,
    Server,
    call,
    encode,
    in_parallel,
    isolate,
    loopback_addresses,
    markdown_table,
    prefix_range,
    running_cluster,
    wait_until,
)

BOARDS = 5
DAYS_PER_ROW = 3

# What each board does in an hour. The five boards together put a key every ten seconds.
PUTS_PER_HOUR = 72
COMMANDS_PER_HOUR = 6
SCRAPES_PER_HOUR = 6

CONFIG = """
board = "rpi-zero-w"
gpio = "simulated"
[devices.lamp]
line = "GPIO17"
direction = "output"
[devices.switch{day}]
virtual = true
[devices.fan{day}]
line = "GPIO18"
direction = "output"
[service.configured{day}]
port = 2379
"""


class Board:
    def __init__(self, number: int, member: Member, config_file: Path) -> None:
        self.name = f"n{number}"
        self.neighbour = f"n{(number + 1) % BOARDS}"
        self.member = member
        self.config_file = config_file
        self.connection = http.client.HTTPConnection(member.endpoint, timeout=60)

    def request(self, method: str, path: str, body: str | None = None) -> bytes:
        self.connection.request(method, path, body)
        response = self.connection.getresponse()
        content = response.read()
        if response.status >= 300:
            raise http.client.HTTPException(f"{method} {path}: status {response.status}: {content!r}")
        return content

    def replay_day(self, day: int) -> None:
        self.connection.close()
        self.replace_devices(day)

        rule = f"devices/{self.name}/fan{day}/rule/r{day}"
        self.request("PUT", f"/kv/{rule}", f"on while {self.name}/switch{day} on")
        for hour in range(24):
            with contextlib.closing(http.client.HTTPConnection(self.member.endpoint)) as web_ui:
                web_ui.request("GET", "/page/events")
                web_ui.getresponse()
                self.replay_hour(day, hour)
        call(self.member.endpoint, "kv/deleterange", **prefix_range(rule))

    def replace_devices(self, day: int) -> None:
        self.config_file.write_text(CONFIG.format(day=day))
        self.member.process.send_signal(signal.SIGHUP)
        wait_until("the new output works", lambda: self.request("PUT", f"/devices/{self.name}/fan{day}", "off"))

    def replay_hour(self, day: int, hour: int) -> None:
        for number in range(PUTS_PER_HOUR):
            self.request("PUT", f"/kv/readings/{self.name}/{number % 10}", f"{day}.{hour}.{number}")
        for _ in range(COMMANDS_PER_HOUR):
            self.request("PUT", f"/devices/{self.neighbour}/lamp?as=client{day}-{hour}", "toggle")
        for _ in range(SCRAPES_PER_HOUR):
            self.request("GET", "/metrics")

        self.request("PUT", f"/devices/{self.name}/switch{day}", "toggle")
        self.request("PUT", f"/kv/presence/{self.name}/{day}-{hour}?ttl=2s", "here")
        self.register_and_remove(f"job{day}-{hour}")

    def register_and_remove(self, name: str) -> None:
        registration = {"Name": name, "ID": f"{name}-id", "Port": 80, "Check": {"TTL": "1m"}}
        self.request("PUT", "/v1/agent/service/register", json.dumps(registration))
        self.request("PUT", f"/v1/agent/check/pass/service:{name}-id")
        self.request("GET", f"/v1/health/service/{name}")
        self.request("PUT", f"/v1/agent/service/deregister/{name}-id")


def compact(endpoint: str) -> None:
    """The automatic compaction follows the clock, which the replay does not advance."""
    revision = call(endpoint, "kv/range", key=encode(b"ready"))["header"]["revision"]
    call(endpoint, "kv/compaction", revision=revision)


def replay(boards: list[Board], days: int) -> None:
    """Prints each board's lowest value in each period. A leak raises it, and buffers that come and go do not."""
    print(markdown_table(["Days", *(board.name for board in boards)], []))
    samples: list[list[int]] = []

    for day in range(1, days + 1):
        in_parallel(functools.partial(Board.replay_day, day=day), boards)
        compact(boards[0].member.endpoint)
        samples.append([board.member.process.anonymous_bytes() for board in boards])

        if day % DAYS_PER_ROW == 0:
            lowest = [f"{min(values) / 1e6:.2f} MB" for values in zip(*samples, strict=True)]
            print(f"| {day} | {' | '.join(lowest)} |", flush=True)
            samples.clear()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("server", type=Server.parse, metavar="BINARY")
    parser.add_argument("--days", type=int, default=30)
    options = parser.parse_args()
    isolate()

    with tempfile.TemporaryDirectory(prefix="soak-") as directory:
        addresses = loopback_addresses(BOARDS)
        config_files = {address: Path(directory) / f"{address.client_port}.toml" for address in addresses}
        for file in config_files.values():
            file.write_text(CONFIG.format(day=0))

        def flags(address: Address) -> list[str]:
            return [f"--config-file={config_files[address]}"]

        with running_cluster(options.server, addresses, flags=flags) as cluster:
            members = enumerate(cluster.members)
            replay([Board(number, member, config_files[member.address]) for number, member in members], options.days)


if __name__ == "__main__":
    main()

#!/usr/bin/env python3
"""Shows whether a server's anonymous memory levels off under commands, registrations and reloads. Needs root.

Each round adds a device, a rule and service instances with names that were never used before, and removes them again.
The amount of live data is therefore constant, and anything that remembers a name shows up as growth.
"""

import argparse
import contextlib
import http.client
import json
import signal
import statistics
import tempfile
import time
from pathlib import Path

from harness import Process, Server, call, isolate, markdown_table, prefix_range, wait_until

ENDPOINT = "127.0.0.1:2379"
PERIODS = 10
INSTANCES_PER_ROUND = 2

CONFIG = """
name = "hall"
board = "rpi-zero-w"
gpio = "simulated"
[devices.lamp]
line = "GPIO17"
direction = "output"
[devices.switch{number}]
virtual = true
[devices.fan{number}]
line = "GPIO18"
direction = "output"
[service.configured{number}]
port = 2379
"""


def request(method: str, path: str, body: str | None = None) -> bytes:
    with contextlib.closing(http.client.HTTPConnection(ENDPOINT, timeout=60)) as connection:
        connection.request(method, path, body)
        response = connection.getresponse()
        content = response.read()
    if response.status >= 300:
        raise http.client.HTTPException(f"{method} {path}: status {response.status}: {content!r}")
    return content


def replace_devices(server: Process, config_file: Path, number: int) -> None:
    config_file.write_text(CONFIG.format(number=number))
    server.send_signal(signal.SIGHUP)
    wait_until("the new output works", lambda: request("PUT", f"/devices/hall/fan{number}", "off"), interval_s=0.1)


def command_devices(number: int) -> None:
    rule = f"devices/hall/lamp/rule/r{number}"
    request("PUT", f"/kv/{rule}", f"on while hall/switch{number} on")
    for level in ("on", "off"):
        for device in (f"switch{number}", f"fan{number}", "lamp"):
            request("PUT", f"/devices/hall/{device}?as=client{number}", level)
    call(ENDPOINT, "kv/deleterange", **prefix_range(rule))


def register_and_remove(name: str) -> None:
    registration = {"Name": name, "ID": f"{name}-id", "Port": 80, "Check": {"TTL": "1m"}}
    request("PUT", "/v1/agent/service/register", json.dumps(registration))
    request("PUT", f"/v1/agent/check/pass/service:{name}-id")
    request("GET", f"/v1/health/service/{name}")
    request("PUT", f"/v1/agent/service/deregister/{name}-id")


def run_round(server: Process, config_file: Path, number: int) -> None:
    replace_devices(server, config_file, number)
    command_devices(number)
    for instance in range(INSTANCES_PER_ROUND):
        register_and_remove(f"app{number}-{instance}")
    request("GET", "/metrics")


def soak(server: Process, config_file: Path, minutes: float, cpu_share: float) -> None:
    """Prints a row for each period. A leak raises the lowest value, and buffers that come and go do not."""
    print(markdown_table(["Minutes", "Rounds", "Lowest anonymous memory", "Median"], []))
    started = time.monotonic()
    rounds = 0

    for period in range(1, PERIODS + 1):
        end_minutes = minutes * period / PERIODS
        samples: list[float] = []
        while not samples or time.monotonic() < started + 60 * end_minutes:
            rounds += 1
            run_round(server, config_file, rounds)
            time.sleep(max(0, started + server.cpu_seconds() / cpu_share - time.monotonic()))
            samples.append(server.anonymous_bytes() / 1e6)
        print(
            f"| {end_minutes:g} | {rounds} | {min(samples):.2f} MB | {statistics.median(samples):.2f} MB |", flush=True
        )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("server", type=Server.parse, metavar="BINARY")
    parser.add_argument("--minutes", type=float, default=25)
    parser.add_argument("--cpu-percent", type=float, default=15, help="the most that the server may use of one core")
    options = parser.parse_args()
    isolate()

    with tempfile.TemporaryDirectory(prefix="soak-") as directory:
        config_file = Path(directory) / "solder.toml"
        config_file.write_text(CONFIG.format(number=0))
        with Process([*options.server.command(), f"--config-file={config_file}"], cwd=directory) as server:
            wait_until("the server is ready", lambda: request("GET", "/readyz"))
            soak(server, config_file, options.minutes, options.cpu_percent / 100)


if __name__ == "__main__":
    main()

"""Starts Solder and Consul, makes each call in calls.txt on both, and compares the results.

Usage: compare.py SOLDER CONSUL, in new network and mount namespaces.

Solder serves a part of Consul's HTTP API. SOLDER and CONSUL are the paths of the two binaries. Each runs as a single
node named `hall`. A line of calls.txt is `GET PATH`, `PUT PATH [BODY]`, or a command of Consul's CLI.
"""

import json
import os
import re
import shlex
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from pathlib import Path
from typing import Any
from urllib.parse import quote

import health_checks

SOLDER_PORT = 2379
CONSUL_PORT = 8500
TIMEOUT_S = 60

# docs/reference/consul.md lists the differences in these fields.
IGNORED_FIELDS = {
    "Connect",
    "ContentHash",
    "CreateIndex",
    "Definition",
    "Kind",
    "ModifyIndex",
    "Proxy",
    "ServiceProxy",
    "ServiceTaggedAddresses",
    "TaggedAddresses",
    "consul",
    "consul-network-segment",
}
UUID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")


def normalize(value: Any) -> Any:
    """Removes what differs on purpose, and sorts lists of rows."""
    if isinstance(value, dict):
        fields = {name: normalize(field) for name, field in value.items() if name not in IGNORED_FIELDS}
        if "Meta" in fields and fields["Meta"] is None:
            fields["Meta"] = {}
        return fields
    if isinstance(value, list) and all(isinstance(row, dict) for row in value):
        return sorted(map(normalize, value), key=lambda row: json.dumps(row, sort_keys=True))
    return UUID.sub("UUID", value) if isinstance(value, str) else value


def request(port: int, method: str, path: str, body: str = "") -> tuple[int, Any]:
    with closing(HTTPConnection("127.0.0.1", port, timeout=TIMEOUT_S)) as connection:
        connection.request(method, "/v1" + quote(path, safe="/?&="), body)
        response = connection.getresponse()
        text = response.read().decode()

    if text and response.getheader("Content-Type") == "application/json":
        return response.status, normalize(json.loads(text))
    # Solder words its error messages differently, so those are not compared. Consul uses 429 and 503 to
    # report a service's state, so those bodies count.
    return response.status, text if response.status in (200, 429, 503) else ""


def call(consul: str, port: int, line: str) -> tuple[int, Any]:
    """Makes the call in one line of calls.txt. Returns the HTTP status or exit status, and the normalized output."""
    verb, rest = line.split(" ", 1)
    if verb == "GET":
        return request(port, verb, rest)
    if verb == "PUT":
        return request(port, verb, *rest.split(" ", 1))

    environment = {**os.environ, "CONSUL_HTTP_ADDR": f"127.0.0.1:{port}", "CHECKPOINT_DISABLE": "1"}
    command = [consul, *shlex.split(rest)]
    result = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=TIMEOUT_S, check=True)
    is_json = rest.startswith("watch")
    return result.returncode, normalize(json.loads(result.stdout)) if is_json else result.stdout


def compare(consul: str, line: str) -> None:
    """Exits unless the results agree. Reads are repeated, because both servers publish in the background."""
    is_read = line.startswith(("GET", "consul watch")) or line == "consul maint"
    deadline = time.monotonic() + TIMEOUT_S
    while True:
        expected = call(consul, CONSUL_PORT, line)
        actual = call(consul, SOLDER_PORT, line)
        if actual == expected:
            return
        if not is_read or time.monotonic() > deadline:
            sys.exit(f"{line}\n  Consul: {expected}\n  Solder: {actual}")
        time.sleep(0.2)


def is_ready(port: int) -> bool:
    try:
        status, checks = request(port, "GET", "/health/node/hall?consistent")
    except OSError:
        return False
    return status == 200 and bool(checks)


@contextmanager
def serve(command: list[str], port: int, log: Path) -> Iterator[None]:
    """Runs a server for the duration of the block, which starts once the node `hall` has a health check."""
    with log.open("w") as output, subprocess.Popen(command, stdout=output, stderr=output) as server:
        try:
            deadline = time.monotonic() + TIMEOUT_S
            while not is_ready(port):
                if time.monotonic() > deadline:
                    sys.exit(f"{command[0]} did not start:\n{log.read_text()}")
                time.sleep(0.1)
            yield
        finally:
            server.kill()


def main() -> None:
    solder, consul = sys.argv[1:]
    lines = Path(__file__).with_name("calls.txt").read_text().splitlines()
    calls = [line for line in lines if line and not line.startswith("#")]
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)

    with tempfile.TemporaryDirectory() as work:
        tls = health_checks.trust_new_certificate(Path(work))
        solder_command = [solder, "serve", "--name", "hall", "--no-mdns", "--data-dir", f"{work}/data"]
        consul_command = [consul, "agent", "-dev", "-node", "hall", "-hcl", "disable_update_check = true"]
        with (
            serve(solder_command, SOLDER_PORT, Path(work, "solder.log")),
            serve(consul_command, CONSUL_PORT, Path(work, "consul.log")),
        ):
            for line in calls:
                compare(consul, line)
            health_checks.compare_all(CONSUL_PORT, SOLDER_PORT, tls)

    print(f"{len(calls)} calls have the same result on Solder and Consul")


if __name__ == "__main__":
    main()

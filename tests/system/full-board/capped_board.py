"""One server under a memory cap, and the requests and commands that the test sends to it."""

import contextlib
import http.client
import json
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from memory_cgroup import MemoryCgroup

ROOT = Path(__file__).resolve().parents[3]
PROFILE = "rpi-zero-w"
CAP_MIB = 64
TIMEOUT_S = 300


class Failure(Exception):
    """The board has not done what the test expects."""


@contextlib.contextmanager
def send(method: str, path: str, body: object = None) -> Iterator[http.client.HTTPResponse]:
    """Sends a request on a new connection. The body is sent as JSON."""
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1:2379", timeout=TIMEOUT_S)) as connection:
        connection.request(method, path, None if body is None else json.dumps(body))
        with connection.getresponse() as response:
            yield response


def call(method: str, path: str, body: object = None) -> Any:
    """Returns the JSON of a response, which must be a success."""
    with send(method, path, body) as response:
        content = response.read()
    if response.status >= 300:
        raise Failure(f"{method} {path}: status {response.status}: {content.decode()}")
    return json.loads(content or "null")


class CappedBoard:
    process: subprocess.Popen[bytes]

    def __init__(self, binary: str, directory: Path) -> None:
        self.binary = binary
        self.directory = directory
        self.config_file = directory / "solder.toml"
        self.log = directory / "log"
        self.cgroup = MemoryCgroup("full-board", CAP_MIB)

    def start(self) -> None:
        flags = [f"--config-file={self.config_file}", f"--data-dir={self.directory}/data", f"--board={PROFILE}"]
        with self.log.open("ab") as log:
            self.process = subprocess.Popen([*self.cgroup.command(self.binary), "serve", *flags], stderr=log)
        self.wait_until("the server responds", lambda: call("GET", "/version"))

    def stop(self, signal: int) -> int:
        self.process.send_signal(signal)
        return self.process.wait(TIMEOUT_S)

    def run(self, *arguments: str) -> None:
        result = subprocess.run([self.binary, *arguments], capture_output=True, text=True, timeout=TIMEOUT_S)
        if result.returncode != 0:
            raise Failure(f"solder {' '.join(arguments)}: {result.stderr}")

    def wait_until(self, what: str, condition: Callable[[], object]) -> None:
        deadline = time.monotonic() + TIMEOUT_S
        while time.monotonic() < deadline and self.process.poll() is None:
            with contextlib.suppress(ConnectionError):
                if condition():
                    return
            time.sleep(0.2)
        raise Failure(f"gave up waiting until {what}")

    def anonymous_mib(self) -> float:
        status = Path(f"/proc/{self.process.pid}/status").read_text()
        if "RssAnon:" not in status:
            raise Failure("the server has exited")
        return int(status.split("RssAnon:")[1].split()[0]) / 1024

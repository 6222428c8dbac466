"""Runs, breaks, updates and stops a job on a Nomad that uses Solder in place of Consul.

Usage: lifecycle.py SOLDER NOMAD, in new network, mount and PID namespaces. The arguments are the two binaries.
"""

import json
import re
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable
from contextlib import closing, suppress
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

HERE = Path(__file__).parent
SOLDER_PORT = 2379
NOMAD_PORT = 4646
TIMEOUT_S = 120
LOG_TAIL_CHARS = 6000


def get(port: int, path: str) -> Any:
    with closing(HTTPConnection("127.0.0.1", port, timeout=TIMEOUT_S)) as connection:
        connection.request("GET", "/v1" + path)
        return json.load(connection.getresponse())


def passing(service: str) -> list[Any]:
    return get(SOLDER_PORT, f"/health/service/{service}?passing")


def check_kinds(service: str) -> list[str]:
    return sorted(check["Type"] for check in get(SOLDER_PORT, f"/health/checks/{service}"))


def resolves(name: str) -> bool:
    command = ["dig", "+short", "@127.0.0.1", f"{name}.solder.internal"]
    return subprocess.run(command, capture_output=True, text=True, check=True).stdout == "127.0.0.1\n"


def wait_until(description: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while time.monotonic() < deadline:
        # A server may still be starting.
        with suppress(OSError, json.JSONDecodeError):
            if condition():
                print(f"ok: {description}", flush=True)
                return
        time.sleep(0.5)
    raise TimeoutError(f"expected that {description}")


class Board:
    """Runs Solder and Nomad."""

    def __init__(self, solder: str, nomad: str, work: Path) -> None:
        self.solder = solder
        self.nomad = nomad
        self.work = work
        self.broken = work / "broken"

    def start(self, name: str, command: list[str]) -> subprocess.Popen[bytes]:
        with (self.work / f"{name}.log").open("a") as log:
            return subprocess.Popen([*command, f"--data-dir={self.work / name}"], stdout=log, stderr=log)

    def start_solder(self) -> subprocess.Popen[bytes]:
        server = self.start("solder", [self.solder, "serve", "--name=hall", "--no-mdns", "--dns=127.0.0.1:53"])
        wait_until("Solder has a leader", lambda: get(SOLDER_PORT, "/status/leader"))
        return server

    def start_nomad(self) -> subprocess.Popen[bytes]:
        # Nomad must not change the machine's cgroups. It runs without them unless it is root.
        as_nobody = ["unshare", "--map-user=nobody", "--map-group=nogroup"]
        return self.start("nomad", [*as_nobody, self.nomad, "agent", f"-config={HERE}/agent.hcl"])

    def job(self, verb: str, *arguments: str) -> None:
        """Runs `nomad job`, which waits until the deployment is healthy."""
        command = [self.nomad, "job", verb, f"-address=http://127.0.0.1:{NOMAD_PORT}", *arguments]
        with (self.work / "job.log").open("a") as log:
            subprocess.run(command, stdout=log, timeout=TIMEOUT_S, check=True)

    def deploy(self, tag: str) -> None:
        self.job("run", f"-var=tag={tag}", f"-var=broken={self.broken}", f"{HERE}/job.hcl")
        wait_until(f"{tag} passes", lambda: [row["Service"]["Tags"] for row in passing("web")] == [[tag]])
        wait_until("web has its three checks", lambda: check_kinds("web") == ["http", "tcp", "ttl"])
        wait_until("web resolves", lambda: resolves("web"))

    def assert_no_needless_registrations(self) -> None:
        """Nomad compares all services at every change of a job, and registers those that differ."""
        log = (self.work / "nomad.log").read_text()
        counts = Counter(re.findall(r"must register service:.* id=(\S+)", log))
        # Nomad's four services and `worker` are registered once. `web` has also been updated.
        assert sorted(counts.values()) == [1, 1, 1, 1, 1, 2], counts
        assert "unable to fingerprint consul" not in log


def run_job(board: Board) -> None:
    solder = board.start_solder()
    nomad = board.start_nomad()
    wait_until("Nomad's own services pass", lambda: len(passing("nomad")) == 3 and passing("nomad-client"))
    board.deploy("v1")

    solder.kill()
    solder.wait()
    solder = board.start_solder()
    wait_until("web passes after the restart", lambda: passing("web") and resolves("web"))

    board.broken.touch()
    wait_until("a failed script takes web out of DNS", lambda: not resolves("web"))
    board.broken.unlink()
    board.deploy("v2")

    board.job("stop", "shop")
    own_services = {"nomad", "nomad-client"}
    wait_until("the job's services are removed", lambda: set(get(SOLDER_PORT, "/catalog/services")) == own_services)

    nomad.terminate()
    nomad.wait(TIMEOUT_S)
    wait_until("Nomad's own services are removed", lambda: not get(SOLDER_PORT, "/catalog/services"))
    board.assert_no_needless_registrations()
    solder.kill()


def main() -> None:
    solder, nomad = sys.argv[1:]
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)

    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as work:
        try:
            run_job(Board(solder, nomad, Path(work)))
        except Exception:
            for log in Path(work).glob("*.log"):
                lines = [line for line in log.read_text().splitlines() if not re.search(r"\[(TRACE|DEBUG)", line)]
                print(f"--- {log.name}", "\n".join(lines)[-LOG_TAIL_CHARS:], sep="\n")
            raise


if __name__ == "__main__":
    main()

"""Runs the playbook's `solder` commands on a board, with version 0.2.0 or newer.

Usage: python3 board.py inspect|invite|join|healthy|restartable

Parameters arrive as JSON on standard input, because Ansible would show arguments and variables in the process list.
The result is a JSON object. After a failure it has only `problem`, which the playbook may print.
"""

import base64
import hashlib
import json
import os
import re
import shutil
import socket
import subprocess
import sys
import time
import uuid
from collections.abc import Callable
from pathlib import Path
from typing import Any

Json = dict[str, Any]

DEFAULT_DATA_DIR = "/var/lib/solder"
# A board writes keys with these prefixes even if nobody uses it.
AUTOMATIC_PREFIXES = (b"devices/", b"services/", b"solder/", b"/_solder/")
# More keys than a board writes automatically.
KEYS_MAX = 5000
POLL_INTERVAL_S = 1
FAILOVER_VOTERS_MIN = 3


class BoardError(Exception):
    pass


class Board:
    def __init__(self, user: str, timeout_s: float) -> None:
        self.timeout_s = timeout_s
        # Root's variables and saved logins could select another cluster.
        self.environment = {"PATH": os.environ["PATH"], "HOME": "/nonexistent"}
        if user:
            self.environment["SOLDER_USER"] = user

    def run(self, *command: str, stdin: str = "", check: bool = True) -> str:
        """Returns the command's output. Without `check`, a failed command is an error only if it prints nothing."""
        result = subprocess.run(
            command,
            input=stdin,
            env=self.environment,
            timeout=self.timeout_s,
            capture_output=True,
            text=True,
            check=False,
        )
        if result.returncode != 0 and (check or not result.stdout):
            raise BoardError(f"`{' '.join(command)}` failed: {result.stderr.strip()}")
        return result.stdout.strip()

    def query(self, *arguments: str, check: bool = True) -> Any:
        return json.loads(self.run("solder", *arguments, "-w", "json", check=check))

    def status(self) -> tuple[Json, Json]:
        """Returns the cluster's status, and this board's entry in it."""
        # Any warning makes the command fail.
        status = self.query("status", check=False)
        for board in status.get("boards", []):
            if board["isHere"]:
                return status, board
        raise BoardError(describe_errors(status.get("conditions", [])) or "the server does not respond")

    def inspect(self) -> Json:
        """Describes the board. Only a board with a store has the fields of `inspect_store`."""
        settings = self.settings()
        state = {
            "architecture": self.run("dpkg", "--print-architecture"),
            "version": self.package_version(),
            "name": settings.get("name", socket.gethostname()),
        }
        data_dir = Path(settings.get("data-dir", DEFAULT_DATA_DIR))

        try:
            return state | self.inspect_store(data_dir)
        except (BoardError, FileNotFoundError) as error:
            if (data_dir / "member.toml").exists():
                raise BoardError(f"the board has data, but its cluster is unknown: {error}") from error
            return state

    def settings(self) -> dict[str, str]:
        """Returns the service's text settings. Fails if its configuration is invalid."""
        if not shutil.which("solder"):
            return {}
        return dict(re.findall(r'^([a-z-]+) = "([^"]*)"', self.run("solder", "check-config"), re.MULTILINE))

    def package_version(self) -> str:
        """Returns "" unless the package is completely installed."""
        try:
            fields = self.run("dpkg-query", "--status", "solder")
        except BoardError:
            return ""
        match = re.search(r"^Status: \w+ ok installed$.*?^Version: (\S+)", fields, re.MULTILINE | re.DOTALL)
        return match[1] if match else ""

    def inspect_store(self, data_dir: Path) -> Json:
        status, own = self.status()
        header = self.query("endpoint", "status")[0]["Status"]["header"]
        is_alone = len(status["boards"]) == 1
        return {
            "cluster": identify_cluster(header["cluster_id"], data_dir, is_alone),
            "id": own["id"],
            "revision": header["revision"],
            "members": [{"id": board["id"], "name": board["name"]} for board in status["boards"]],
            "is_voter": is_voter(own),
            "is_alone": is_alone,
            "is_used": not is_alone or self.has_client_keys(),
        }

    def has_client_keys(self) -> bool:
        """Helps to select the cluster to keep. `solder join` has a stricter check, which protects the data."""
        response = self.query("get", "", "--prefix", "--keys-only", f"--limit={KEYS_MAX}")
        keys = (base64.b64decode(entry["key"]) for entry in response.get("kvs", []))
        return bool(response.get("more")) or any(not key.startswith(AUTOMATIC_PREFIXES) for key in keys)

    def invite(self) -> Json:
        return {"url": self.query("invite", "--uses=1", "--ttl=1h")["url"]}

    def join(self, url: str, replaces: str) -> None:
        # Without --fresh and without a terminal, the command fails if the board has data to lose.
        flags = [f"--replace={replaces}"] if replaces else []
        self.run("solder", "join", *flags, "-", stdin=url)

    def check_healthy(self) -> None:
        """The board is current and has a quorum. A failed sensor or service does not count."""
        status, own = self.status()
        if errors := describe_errors(status["cluster"]["conditions"] + own["conditions"]):
            raise BoardError(errors)
        if not is_current(own):
            raise BoardError("it has not caught up with the cluster")
        self.run("solder", "endpoint", "health")

    def check_restartable(self) -> None:
        """The other voters can continue without this board, so that a restart cannot be the second failure."""
        status, own = self.status()
        for board in status["boards"]:
            if board is not own and is_voter(board) and not is_current(board):
                raise BoardError(f"the voter {board['name']} is offline or behind")

        # One or two voters never have a voter to spare. Only the server knows about disks and links.
        quorum = status.get("quorum", {})
        if quorum.get("voters", 0) >= FAILOVER_VOTERS_MIN:
            if own["name"] in quorum["critical"]:
                raise BoardError(status["summary"])
            # This also tests the disks of an idle cluster. It would wait for an offline learner, or for this board.
            if all(is_current(board) for board in status["boards"]):
                self.run("solder", "status", "--wait=1s")

    def wait_for(self, check: Callable[[], None]) -> None:
        deadline = time.monotonic() + self.timeout_s
        while True:
            try:
                return check()
            except BoardError:
                if time.monotonic() >= deadline:
                    raise
            time.sleep(POLL_INTERVAL_S)


def identify_cluster(cluster_id: int, data_dir: Path, is_alone: bool) -> str:
    """Returns a text that only the members of one cluster share. As in etcd, equal settings give equal cluster IDs."""
    if is_alone:
        return uuid.uuid4().hex

    # A cluster with a static member list creates no CA, but its ID depends on that list.
    ca_file = data_dir / "tls/ca.crt"
    ca = ca_file.read_bytes() if ca_file.exists() else b""
    return f"{cluster_id:x}-{hashlib.sha256(ca).hexdigest()}"


def is_voter(board: Json) -> bool:
    return board["role"] in ("leader", "voter")


def is_current(board: Json) -> bool:
    return board["state"] in ("good", "warning") and not board.get("isStale")


def describe_errors(conditions: list[Json]) -> str:
    return "; ".join(condition["details"] for condition in conditions if condition["severity"] == "error")


def perform(action: str, parameters: Json) -> Json | None:
    board = Board(parameters["user"], float(parameters["timeout_s"]))
    actions: dict[str, Callable[[], Json | None]] = {
        "inspect": board.inspect,
        "invite": board.invite,
        "join": lambda: board.join(parameters["url"], parameters["replaces"]),
        "healthy": lambda: board.wait_for(board.check_healthy),
        "restartable": lambda: board.wait_for(board.check_restartable),
    }
    return actions[action]()


def main() -> None:
    try:
        result = perform(sys.argv[1], json.load(sys.stdin))
    except (BoardError, OSError, ValueError, subprocess.TimeoutExpired) as error:
        # Older versions may quote an invite URL, whose secret follows the number sign.
        result = {"problem": re.sub(r"(?<=\S)#\S+", "#...", str(error)).rstrip(".")}
    print(json.dumps(result or {}))


if __name__ == "__main__":
    main()

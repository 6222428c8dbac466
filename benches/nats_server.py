"""Runs NATS as a key-value store that syncs each write before it responds, as etcd and Solder do."""

import contextlib
import json
import socket
import tempfile
from collections.abc import Iterator
from pathlib import Path

from harness import ROOT, Cluster, Member, SlowCard, cached_path, loopback_addresses, run, wait_until

# What NATS's clients create for a bucket "bench" with default settings. It keeps only the newest value of each key.
BUCKET = {
    "name": "KV_bench",
    "subjects": ["$KV.bench.>"],
    "storage": "file",
    "max_msgs_per_subject": 1,
    "discard": "new",
    "duplicate_window": 120_000_000_000,
    "allow_direct": True,
    "allow_rollup_hdrs": True,
    "deny_delete": True,
}


def nats_binary() -> str:
    return cached_path("NATS", lambda: run(ROOT / "tests/tools/get-nats"))


class NatsMember(Member):
    def wait_until_writable(self) -> None:
        wait_until("NATS has a bucket", self.create_bucket)

    def create_bucket(self) -> bool:
        config = json.dumps(BUCKET)
        with socket.create_connection((self.address.host, self.address.client_port), timeout=2) as connection:
            connection.sendall(
                f'CONNECT {{"verbose":false}}\r\nSUB reply 1\r\n'
                f"PUB $JS.API.STREAM.CREATE.{BUCKET['name']} reply {len(config)}\r\n{config}\r\n".encode()
            )
            reply = next(line for line in connection.makefile("rb") if line.startswith(b"{"))
        return "error" not in json.loads(reply)


@contextlib.contextmanager
def running_nats(slow_card: bool = False) -> Iterator[Cluster]:
    """Starts one server with the bucket that the load generator's `--nats` uses."""
    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="bench-")))
        disk = directory / "n0"
        disk.mkdir()
        card = SlowCard(stack, disk) if slow_card else None

        [address] = loopback_addresses(1)
        config = directory / "nats.conf"
        config.write_text(f'listen: "{address.endpoint}"\njetstream {{ store_dir: "{disk}", sync_interval: always }}\n')

        member = NatsMember(address, [nats_binary(), f"--config={config}"], disk.with_suffix(".log"), card)
        member.start()
        stack.callback(member.kill)
        member.wait_until_writable()
        yield Cluster("NATS", directory, [member])

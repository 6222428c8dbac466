#!/usr/bin/env python3
"""Counts the instructions that Solder runs per gRPC put or get, in all threads but not in the kernel. Needs valgrind.

Examples:
    benches/instructions.py target/release-lto/solder
    benches/instructions.py target/release-lto/solder --op get
    benches/instructions.py target/release-lto/solder --clients 16 --profile /tmp/put.callgrind

The count varies less than CPU time does. Use an idle machine anyway: on a busy one, fewer requests share a batch.
"""

import argparse
import shutil
import tempfile
from dataclasses import dataclass
from pathlib import Path

from bench import DEFAULT_KEYS, HOT_KEYS, Load
from harness import Server, loopback_addresses, run_loadgen, run_silently, running_cluster

# The keys of each operation. The gets read few keys, so that the deferred database write of those keys adds little.
KEYS = {"put": DEFAULT_KEYS, "get": HOT_KEYS}


@dataclass(frozen=True)
class ProfiledServer(Server):
    output: Path

    def command(self) -> list[str]:
        callgrind = ["valgrind", "--tool=callgrind", "--instr-atstart=no", f"--callgrind-out-file={self.output}"]
        return callgrind + super().command()


def record_profile(binary: Path, load: Load, requests: int, directory: Path) -> Path:
    """Runs the load on a new member, and returns callgrind's profile."""
    server = ProfiledServer("solder", str(binary.resolve()), directory / "profile")
    with running_cluster(server, loopback_addresses(1)) as cluster:
        [member] = cluster.members
        if load.reads:
            load.keys.ensure_stored(member.endpoint)

        run_silently("callgrind_control", "--instr=on", str(member.process.pid))
        run_loadgen(member.endpoint, f"--grpc --total={requests} {load.flags}")

        # The member flushes when it stops, so the profile includes the database write of every put.
        member.process.terminate()
        member.process.wait()
    return server.output


def total_instructions(profile: Path) -> int:
    _, _, total = profile.read_text().rpartition("totals:")
    return int(total)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--op", choices=KEYS, default="put")
    parser.add_argument("--clients", type=int, default=64)
    parser.add_argument("--requests", type=int, default=20_000)
    parser.add_argument("--profile", type=Path, metavar="FILE", help="keep the profile, for callgrind_annotate")
    options = parser.parse_args()

    load = Load(options.op, options.clients, KEYS[options.op])
    with tempfile.TemporaryDirectory(prefix="callgrind-") as directory:
        profile = record_profile(options.binary, load, options.requests, Path(directory))
        print(f"{total_instructions(profile) // options.requests} instructions per {load.op}")
        if options.profile:
            shutil.copy(profile, options.profile)


if __name__ == "__main__":
    main()

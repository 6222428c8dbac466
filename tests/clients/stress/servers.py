"""Starts the processes of the stress test on loopback ports.

stress.py uses three members of Solder or etcd, named m0 to m2. It also uses two programs that contain etcd's Go client:
etcdctl and etcd's grpc-proxy. Each process writes its output to NAME.log in the given folder.
"""

import os
import pathlib
import random
import socket
import subprocess
import time
import urllib.request
from typing import Any

from memory_cgroup import MemoryCgroup


class Processes:
    """Owns the members and the Go clients, and the memory cgroups of the members."""

    def __init__(self, folder: pathlib.Path) -> None:
        self.folder = folder
        self.running: dict[str, subprocess.Popen[bytes]] = {}
        self.cgroups: list[MemoryCgroup] = []
        # Below the range that the kernel gives to clients.
        self.ports = iter(random.sample(range(10000, 30000), 200))

    def free_port(self) -> int:
        for port in self.ports:
            with socket.socket() as probe:
                # The result is an error number, so a true value means that nothing listens.
                if probe.connect_ex(("127.0.0.1", port)):
                    return port
        raise SystemExit("no free port")

    def start(self, name: str, *command: str, **more: Any) -> subprocess.Popen[bytes]:
        """Starts a process under a name. `more` overrides the arguments of Popen."""
        with open(self.folder / f"{name}.log", "ab") as log:
            streams: dict[str, Any] = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log}
            self.running[name] = subprocess.Popen(command, **(streams | more))
        return self.running[name]

    def log(self, name: str) -> str:
        return (self.folder / f"{name}.log").read_text(errors="replace")

    def limited(self, name: str, binary: str, megabytes: int) -> list[str]:
        """Returns a command that runs the binary in a new memory cgroup."""
        cgroup = MemoryCgroup(f"stress-{name}", megabytes)
        self.cgroups.append(cgroup)
        return cgroup.command(binary)

    def cluster(self, binary: str, flags: list[str], megabytes: int | None) -> list[str]:
        """Starts three members, and returns their client addresses."""
        addresses = [f"127.0.0.1:{self.free_port()}" for _ in range(3)]
        peers = {f"m{number}": f"http://127.0.0.1:{self.free_port()}" for number in range(3)}
        for (name, peer), address in zip(peers.items(), addresses, strict=True):
            self.start(
                name,
                *(self.limited(name, binary, megabytes) if megabytes else [binary]),
                *([] if os.path.basename(binary) == "etcd" else ["serve"]),
                f"--name={name}",
                f"--data-dir={self.folder / name}",
                f"--listen-client-urls=http://{address}",
                f"--advertise-client-urls=http://{address}",
                f"--listen-peer-urls={peer}",
                f"--initial-advertise-peer-urls={peer}",
                "--initial-cluster=" + ",".join(f"{name}={peer}" for name, peer in peers.items()),
                *flags,
            )
        for name, address in zip(peers, addresses, strict=True):
            self.wait_until_healthy(name, address)
        return addresses

    def proxy(self, etcd: str, target: str) -> str:
        """Starts etcd's grpc-proxy, which forwards each call with etcd's Go client."""
        address = f"127.0.0.1:{self.free_port()}"
        flags = [f"--endpoints={target}", f"--listen-addr={address}", f"--data-dir={self.folder / 'proxy'}"]
        self.start("proxy", etcd, "grpc-proxy", "start", f"--advertise-client-url={address}", *flags)
        self.wait_until_healthy("proxy", address)
        return address

    def wait_until_healthy(self, name: str, address: str) -> None:
        opener, end = urllib.request.build_opener(urllib.request.ProxyHandler({})), time.monotonic() + 60
        while time.monotonic() < end and self.running[name].poll() is None:
            try:
                opener.open(f"http://{address}/health", timeout=5).close()
                return
            except OSError:
                time.sleep(0.1)
        raise SystemExit(f"{self.log(name)[-2000:]}\nRESULT: FAIL: {name} did not become healthy")

    def peak_megabytes(self, name: str) -> int:
        """Returns the highest resident memory that the process has had."""
        status = pathlib.Path(f"/proc/{self.running[name].pid}/status").read_text()
        return int(status.split("VmHWM:")[1].split()[0]) >> 10

    def stop(self) -> None:
        for process in self.running.values():
            process.kill()
            process.wait()
        for cgroup in self.cgroups:
            cgroup.remove()

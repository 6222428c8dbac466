#!/usr/bin/env python3
"""Benchmarks servers of the etcd v3 API side by side.

Example:
    benches/bench.py --server etcd=PATH --server solder=PATH --nodes 3

Each scenario runs on every server in turn, so the ratios are valid even if the machine's speed drifts. The last
column compares the last server with the first. LABEL/grpc is the same server over gRPC. A label that starts with
"etcd" selects etcd's command line.

The script builds the load generator in benches/loadgen with cargo.

--disk sd simulates a slow SD card: each data directory is on an ext4 image that is limited to 200 writes and 6 MB per
second. This requires root and the cgroup v1 blkio controller. To compare wear, use device_per_request from such a run.
written_per_request is the kernel's per-process count, which can count a whole folio for one block.
"""

import argparse
import base64
import functools
import http.client
import json
import os
import resource
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from typing import Any

HERE = os.path.dirname(os.path.abspath(__file__))
SD_IOPS, SD_BYTES = 200, 6_000_000

# The figures of one run, and all runs by scenario and server label.
Result = dict[str, Any]
Results = dict[str, dict[str, list[Result]]]


@functools.cache
def loadgen() -> str:
    target = os.path.join(os.path.dirname(HERE), "target", "loadgen")
    manifest = os.path.join(HERE, "loadgen", "Cargo.toml")
    subprocess.run(
        ["cargo", "build", "--locked", "--release", "-q", "--manifest-path", manifest, "--target-dir", target],
        check=True,
    )
    return os.path.join(target, "release", "loadgen")


class Disk:
    """A data directory. With kind 'sd', it is an ext4 image on a throttled loop device."""

    def __init__(self, root: str, kind: str) -> None:
        self.path = root
        self.loop = self.cgroup = ""
        if kind != "sd":
            return
        img = root + ".img"
        subprocess.run(["truncate", "-s", "3G", img], check=True)
        subprocess.run(["mkfs.ext4", "-q", "-E", "lazy_itable_init=0,lazy_journal_init=0", img], check=True)
        self.loop = subprocess.run(
            ["losetup", "--direct-io=on", "-f", "--show", img], check=True, capture_output=True, text=True
        ).stdout.strip()
        subprocess.run(["mount", self.loop, root], check=True)
        # A cheap SD card has no volatile cache, so a sync costs one write and no flush.
        with open(f"/sys/block/{os.path.basename(self.loop)}/queue/write_cache", "w") as f:
            f.write("write through")
        major_minor = open(f"/sys/block/{os.path.basename(self.loop)}/dev").read().strip()
        self.cgroup = f"/sys/fs/cgroup/blkio/bench-{os.getpid()}-{os.path.basename(self.loop)}"
        os.makedirs(self.cgroup, exist_ok=True)
        for name, value in (("write_iops", SD_IOPS), ("write_bps", SD_BYTES)):
            with open(f"{self.cgroup}/blkio.throttle.{name}_device", "w") as f:
                f.write(f"{major_minor} {value}")

    def enter(self) -> None:
        if self.cgroup:
            with open(f"{self.cgroup}/cgroup.procs", "w") as f:
                f.write(str(os.getpid()))

    def device_bytes(self) -> int | None:
        if not self.loop:
            return None
        return int(open(f"/sys/block/{os.path.basename(self.loop)}/stat").read().split()[6]) * 512

    def close(self) -> None:
        if self.loop:
            subprocess.run(["umount", self.path])
            subprocess.run(["losetup", "-d", self.loop])
            os.unlink(self.path + ".img")
            try:
                os.rmdir(self.cgroup)
            except OSError:
                pass


class Cluster:
    def __init__(self, label: str, binary: str, nodes: int, root: str, disk: str, base: int) -> None:
        self.label, self.binary, self.n, self.root, self.base = label, binary, nodes, root, base
        self.disks: list[Disk] = []
        self.procs: list[subprocess.Popen[bytes] | None] = [None] * nodes
        for i in range(nodes):
            path = os.path.join(root, f"{label}{i}")
            os.makedirs(path)
            self.disks.append(Disk(path, disk))

    def client(self, i: int) -> int:
        return self.base + 10 * i

    def endpoints(self) -> str:
        return ",".join(f"127.0.0.1:{self.client(i)}" for i in range(self.n))

    def argv(self, i: int) -> list[str]:
        peers = ",".join(f"n{j}=http://127.0.0.1:{self.client(j) + 1}" for j in range(self.n))
        c, p = f"http://127.0.0.1:{self.client(i)}", f"http://127.0.0.1:{self.client(i) + 1}"
        flags = [
            "--name",
            f"n{i}",
            "--data-dir",
            os.path.join(self.disks[i].path, "data"),
            "--listen-client-urls",
            c,
            "--advertise-client-urls",
            c,
            "--listen-peer-urls",
            p,
            "--initial-advertise-peer-urls",
            p,
            "--initial-cluster",
            peers,
            "--quota-backend-bytes",
            # On a fast disk, puts of large values can write more than 2 GiB in one run.
            str((2 if self.disks[i].loop else 8) << 30),
        ]
        return [self.binary] + (
            ["--log-level", "error"] + flags if self.label.startswith("etcd") else ["serve"] + flags
        )

    def start(self, i: int) -> None:
        log = open(os.path.join(self.root, f"{self.label}{i}.log"), "ab")
        self.procs[i] = subprocess.Popen(self.argv(i), stdout=log, stderr=log, preexec_fn=self.disks[i].enter)

    def up(self) -> float:
        t = time.time()
        for i in range(self.n):
            self.start(i)
        self.wait_writable()
        return time.time() - t

    def put(self, i: int, key: bytes = b"bench-ready", value: bytes = b"x", timeout: float = 2.0) -> bool:
        body = json.dumps({"key": base64.b64encode(key).decode(), "value": base64.b64encode(value).decode()})
        c = http.client.HTTPConnection("127.0.0.1", self.client(i), timeout=timeout)
        try:
            c.request("POST", "/v3/kv/put", body, {"Content-Type": "application/json"})
            r = c.getresponse()
            data = r.read()
            return r.status == 200 and b"header" in data
        except (OSError, http.client.HTTPException):
            return False
        finally:
            c.close()

    def wait_writable(self, among: list[int] | None = None, limit: float = 60) -> float:
        t = time.time()
        while time.time() - t < limit:
            for i in among if among is not None else range(self.n):
                if self.put(i):
                    return time.time() - t
            time.sleep(0.002)
        raise SystemExit(f"{self.label}: not writable within {limit} s; see its log in {self.root}")

    def leader(self) -> int | None:
        for i in range(self.n):
            c = http.client.HTTPConnection("127.0.0.1", self.client(i), timeout=2)
            try:
                c.request("POST", "/v3/maintenance/status", "{}", {"Content-Type": "application/json"})
                s = json.loads(c.getresponse().read())
                if s.get("leader") == s["header"]["member_id"]:
                    return i
            except (OSError, http.client.HTTPException):
                pass
            finally:
                c.close()
        return None

    def stat(self) -> dict[str, float]:
        """Sums over the nodes: memory in kB, CPU seconds, bytes written."""
        total = {"rss": 0, "anon": 0, "pss": 0, "cpu": 0.0, "written": 0, "threads": 0, "device": 0}
        for p, d in zip(self.procs, self.disks, strict=True):
            if p is None or p.poll() is not None:
                continue
            for line in open(f"/proc/{p.pid}/status"):
                k, _, v = line.partition(":")
                if k == "VmRSS":
                    total["rss"] += int(v.split()[0])
                elif k == "RssAnon":
                    total["anon"] += int(v.split()[0])
                elif k == "Threads":
                    total["threads"] += int(v)
            for line in open(f"/proc/{p.pid}/smaps_rollup"):
                if line.startswith("Pss:"):
                    total["pss"] += int(line.split()[1])
            f = open(f"/proc/{p.pid}/stat").read().rsplit(")", 1)[1].split()
            total["cpu"] += (int(f[11]) + int(f[12])) / os.sysconf("SC_CLK_TCK")
            for line in open(f"/proc/{p.pid}/io"):
                if line.startswith("write_bytes"):
                    total["written"] += int(line.split()[1])
            total["device"] += d.device_bytes() or 0
        return total

    def stop(self, i: int, sig: int = signal.SIGTERM) -> None:
        p = self.procs[i]
        if p and p.poll() is None:
            p.send_signal(sig)
            try:
                p.wait(20)
            except subprocess.TimeoutExpired:
                p.kill()
                p.wait()
        self.procs[i] = None

    def down(self) -> None:
        for i in range(self.n):
            self.stop(i)

    def close(self) -> None:
        self.down()
        for d in self.disks:
            d.close()


def run_load(cluster: Cluster, *args: object) -> Result:
    out = subprocess.run(
        [loadgen(), "--endpoints", cluster.endpoints(), *map(str, args)], capture_output=True, text=True, timeout=300
    )
    if out.returncode:
        return {"failed": out.stderr.strip()[-300:]}
    return json.loads(out.stdout)


def children_cpu_seconds() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def measured(cluster: Cluster, *args: object) -> Result:
    """Runs one load, and adds the servers' resource use to the result."""
    a, loadgen_before = cluster.stat(), children_cpu_seconds()
    r = run_load(cluster, *args)
    loadgen_cpu = children_cpu_seconds() - loadgen_before
    time.sleep(0.3)
    b = cluster.stat()
    n = max(r.get("requests") or r.get("delivered") or 1, 1)
    r["cpu_us_per_request"] = round((b["cpu"] - a["cpu"]) * 1e6 / n, 1)
    r["loadgen_us_per_request"] = round(loadgen_cpu * 1e6 / n, 1)
    r["written_per_request"] = round((b["written"] - a["written"]) / n)
    if cluster.disks[0].loop:
        r["device_per_request"] = round((b["device"] - a["device"]) / n)
    r["anon_kb"], r["pss_kb"] = b["anon"], b["pss"]
    return r


def scenarios(suite: str, seconds: float) -> list[tuple[str, list[object]]]:
    s: list[tuple[str, list[object]]] = []
    for c in (1, 16, 64) if suite == "quick" else (1, 4, 16, 64, 256):
        s.append((f"put-c{c}", ["--op", "put", "--clients", c]))
    for c in (1, 64):
        s.append((f"get-c{c}", ["--op", "get", "--clients", c]))
    s.append(("get-stale-c64", ["--op", "get-stale", "--clients", 64]))
    s.append(("range100-c16", ["--op", "range", "--clients", 16, "--range", 100]))
    s.append(("txn-c16", ["--op", "txn", "--clients", 16]))
    s.append(("mixed-c64", ["--op", "mixed", "--clients", 64]))
    s.append(("put-4k-c16", ["--op", "put", "--clients", 16, "--value-size", 4096]))
    return [(n, a + ["--seconds", seconds]) for n, a in s]


def speaks_grpc(c: Cluster) -> bool:
    """Checks whether the server responds to the HTTP/2 preface with a SETTINGS frame."""
    host, port = c.endpoints().split(",")[0].removeprefix("http://").rsplit(":", 1)
    try:
        with socket.create_connection((host, int(port)), timeout=2) as s:
            s.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + bytes([0, 0, 0, 4, 0, 0, 0, 0, 0]))
            return s.recv(9)[3:4] == b"\x04"
    except OSError:
        return False


def main() -> None:
    ap = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    ap.add_argument("--server", action="append", required=True, metavar="LABEL=BINARY")
    ap.add_argument("--nodes", type=int, default=1)
    ap.add_argument("--disk", choices=("plain", "sd"), default="plain")
    ap.add_argument("--suite", choices=("quick", "full"), default="quick")
    ap.add_argument("--seconds", type=float, default=5)
    ap.add_argument("--rounds", type=int, default=1)
    ap.add_argument("--fill", type=int, default=100_000, help="number of keys to write in the fill scenario")
    ap.add_argument("--watchers", type=int, default=1000)
    ap.add_argument("--only", default="", help="comma-separated scenarios (put-c16) or groups (put) to run")
    ap.add_argument("--skip", default="", help="comma-separated labels, such as etcd/grpc, that skip the request loads")
    ap.add_argument("--json", metavar="FILE", help="also write all results to FILE")
    o = ap.parse_args()
    loadgen()
    only = [x for x in o.only.split(",") if x]
    skipped = o.skip.split(",")
    root = tempfile.mkdtemp(prefix="bench-")
    results: Results = {}
    clusters: list[Cluster] = []

    def record(name: str, label: str, r: Result) -> None:
        results.setdefault(name, {}).setdefault(label, []).append(r)
        print(f"# {name} {label} {json.dumps(r)}", file=sys.stderr, flush=True)

    def want(name: str) -> bool:
        return not only or any(name == x or name.startswith(x + "-") for x in only)

    try:
        for k, spec in enumerate(o.server):
            label, _, binary = spec.partition("=")
            clusters.append(Cluster(label, os.path.abspath(binary), o.nodes, root, o.disk, 21000 + 1000 * k))
        for c in clusters:
            ready = c.up()
            time.sleep(3)
            a = c.stat()
            time.sleep(10 if want("idle") else 0)
            b = c.stat()
            record(
                "idle",
                c.label,
                {
                    "ready_s": round(ready, 3),
                    "anon_kb": b["anon"],
                    "pss_kb": b["pss"],
                    "rss_kb": b["rss"],
                    "threads": b["threads"],
                    "cpu_percent": round((b["cpu"] - a["cpu"]) * 10, 2),
                    "written_per_minute": (b["written"] - a["written"]) * 6,
                    "binary_bytes": os.path.getsize(c.binary),
                },
            )
        if want("watch-memory"):
            for c in clusters:
                a = c.stat()
                p = subprocess.Popen(
                    [
                        loadgen(),
                        "--endpoints",
                        c.endpoints(),
                        "--op",
                        "watch",
                        "--watchers",
                        str(o.watchers),
                        "--watch-events",
                        "1",
                        "--prefix",
                        "idle/",
                        "--linger",
                        "0.3",
                    ],
                    stdout=subprocess.PIPE,
                    text=True,
                )
                peak = a
                while p.poll() is None:
                    b = c.stat()
                    peak = b if b["anon"] > peak["anon"] else peak
                    time.sleep(0.05)
                r = json.loads(p.communicate()[0] or '{"failed": "the load generator failed"}')
                r["anon_kb_per_watcher"] = round((peak["anon"] - a["anon"]) / o.watchers, 2)
                record("watch-memory", c.label, r)
        for _ in range(o.rounds):
            for name, args in scenarios(o.suite, o.seconds):
                if not want(name):
                    continue
                for c in clusters:
                    if c.label not in skipped:
                        record(name, c.label, measured(c, *args))
                    if c.label + "/grpc" not in skipped and speaks_grpc(c):
                        record(name, c.label + "/grpc", measured(c, *args, "--grpc"))
        if want("watch-fanout"):
            for c in clusters:
                record("watch-fanout", c.label, measured(c, "--op", "watch", "--watchers", 100, "--watch-events", 200))
        if want("fill"):
            for c in clusters:
                r = measured(c, "--op", "fill", "--clients", 64, "--total", o.fill, "--prefix", "fill/")
                size = sum(
                    os.path.getsize(os.path.join(d, f)) if os.path.isfile(os.path.join(d, f)) else 0
                    for disk in c.disks
                    for d, _, fs in os.walk(disk.path)
                    for f in fs
                )
                blocks = sum(
                    os.stat(os.path.join(d, f)).st_blocks * 512
                    for disk in c.disks
                    for d, _, fs in os.walk(disk.path)
                    for f in fs
                )
                r.update(files_bytes=size, disk_bytes=blocks)
                record("fill", c.label, r)
                c.down()
                ready = c.up()
                time.sleep(2)
                b = c.stat()
                record("restart", c.label, {"ready_s": round(ready, 3), "anon_kb": b["anon"], "pss_kb": b["pss"]})
        if want("failover") and o.nodes > 1:
            for c in clusters:
                for _ in range(3):
                    leader = c.leader()
                    if leader is None:
                        record("failover", c.label, {"failed": "no leader"})
                        continue
                    c.stop(leader, signal.SIGKILL)
                    s = c.wait_writable([i for i in range(c.n) if i != leader])
                    record("failover", c.label, {"writable_s": round(s, 3)})
                    c.start(leader)
                    c.wait_writable([leader])
                    time.sleep(2)
    finally:
        for c in clusters:
            c.close()
        shutil.rmtree(root, ignore_errors=True)
    if o.json:
        json.dump(results, open(o.json, "w"), indent=1)
    report(results)


FIGURES = (
    "per_second",
    "deliveries_per_second",
    "ms.p50",
    "ms.p99",
    "ms.max",
    "ms_get.p99",
    "cpu_us_per_request",
    "loadgen_us_per_request",
    "written_per_request",
    "device_per_request",
    "anon_kb",
    "pss_kb",
    "anon_kb_per_watcher",
    "ready_s",
    "writable_s",
    "cpu_percent",
    "disk_bytes",
    "binary_bytes",
    "errors",
)


def median(runs: list[Result], figure: str) -> float | None:
    """Returns the median of a figure such as "ms.p99", or None if no run has the figure."""
    values = []
    for run in runs:
        value: Any = run
        for part in figure.split("."):
            value = value.get(part) if isinstance(value, dict) else None
        if isinstance(value, (int, float)):
            values.append(value)
    return sorted(values)[len(values) // 2] if values else None


def report(results: Results) -> None:
    for name, runs in results.items():
        labels = list(runs)
        ratio_title = f"{labels[-1]} / {labels[0]}" if len(labels) > 1 else ""
        print(f"\n{name}")
        print(f"  {'figure':24}" + "".join(f"{label:>16}" for label in labels) + f"{ratio_title:>24}")
        for figure in FIGURES:
            row = [median(runs[label], figure) for label in labels]
            if all(value is None for value in row):
                continue
            first, last = row[0], row[-1]
            ratio = f"{last / first:>24.3f}" if len(row) > 1 and first and last is not None else ""
            print(f"  {figure:24}" + "".join(f"{'-' if value is None else value:>16}" for value in row) + ratio)


if __name__ == "__main__":
    main()

"""A gRPC stress test with grpcio and etcd's Go client. Started by run.sh.

It mixes sizes up to the request limit, hundreds of streams, slow readers, cancelled calls, stalled clients and leader
changes. Every write has a unique key. The seed determines each client's choices, but not how they interleave.

The load writes below `w/`, and reads the three fixed keys `value/SIZE`. It uses grpcio directly, and the Go client
through etcd's grpc-proxy and an `etcdctl watch`. Four invariants must hold:

- Calls succeed, unless they meet a leader change.
- Writes apply once: the history has every acknowledged key, and no key twice.
- Watches are complete: each watcher gets exactly the history of its prefix, and no revision is split.
- Members survive.
"""

import argparse
import asyncio
import base64
import collections
import itertools
import json
import pathlib
import random
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any, NamedTuple

import grpc
from aetcd import rpc
from servers import Processes

parser = argparse.ArgumentParser(prog="run.sh", description="Stress a new cluster of solder or etcd over gRPC.")
parser.add_argument("tools", help=argparse.SUPPRESS)
parser.add_argument("binary", metavar="BINARY")
parser.add_argument("--seed", type=int, default=1)
parser.add_argument("--seconds", type=float, default=15)
parser.add_argument("--board", metavar="PROFILE", help="start Solder with this board profile")
parser.add_argument("--memory", metavar="MB", type=int, help="limit each member with a cgroup (needs root)")
options = parser.parse_args()

# The large size is just below the default request limit of 1,572,864 bytes.
SIZES = {"small": 100, "medium": 100_000, "large": 1_500_000}
TIMEOUT = 120
# Large values stop at this total, which fits the quota of the smallest profile.
WRITTEN_BYTES_MAX = 60_000_000
# Both servers report these when a request meets a leader change.
LEADER_CHANGE_ERRORS = (
    "leader changed",
    "request timed out",
    "proposal dropped",
    "no leader",
    "context deadline exceeded",
)

# The event type of a deletion in etcd's API.
DELETE = 1


class Event(NamedTuple):
    revision: int
    is_delete: bool
    key: bytes
    value_length: int


class WatcherGroup(NamedTuple):
    prefix: bytes
    pause_max_s: float
    size: int


WATCHER_GROUPS = [
    WatcherGroup(b"w/", pause_max_s=0.0, size=4),
    WatcherGroup(b"w/", pause_max_s=0.3, size=4),
    WatcherGroup(b"w/large/", pause_max_s=4.0, size=4),
    WatcherGroup(b"w/small/", pause_max_s=0.0, size=8),
    # Only `check` writes this key, so these streams are idle during the load.
    WatcherGroup(b"w/end", pause_max_s=0.0, size=300),
]


@dataclass
class Watcher:
    name: str
    prefix: bytes
    events: list[Event] = field(default_factory=list)

    def revision(self) -> int:
        return self.events[-1].revision if self.events else 0


def connect(address: str) -> Any:
    # Without a local subchannel pool, grpcio would let all channels to one address share a TCP connection.
    settings = {"use_local_subchannel_pool": 1, "enable_http_proxy": 0, "max_receive_message_length": -1}
    return grpc.aio.insecure_channel(address, [(f"grpc.{name}", value) for name, value in settings.items()])


def put_op(key: bytes, size: int) -> Any:
    return rpc.RequestOp(request_put=rpc.PutRequest(key=key, value=b"x" * size))


def get_request(size: str) -> Any:
    return rpc.RangeRequest(key=f"value/{size}".encode())


def prefix_end(prefix: bytes) -> bytes:
    """Returns the end of the range that holds all keys with this prefix."""
    return prefix[:-1] + bytes([prefix[-1] + 1])


class Stress:
    def __init__(self, processes: Processes, addresses: list[str], proxy: str) -> None:
        self.processes, self.addresses = processes, addresses
        # Half of the connections go to the first member. There, the probe (probe.py) measures the latency of small
        # gets.
        self.channels = [connect(address) for address in [*addresses, addresses[0]] * 2]
        self.proxy = connect(proxy)
        self.ids = itertools.count()
        self.start = time.monotonic()
        self.written_bytes = 0
        self.acknowledged: set[bytes] = set()
        self.watchers: list[Watcher] = []
        self.counts: collections.Counter[str] = collections.Counter()
        self.problems: dict[str, list[str]] = {
            name: [] for name in ("calls succeed", "writes apply once", "watches are complete", "members survive")
        }

    def is_running(self) -> bool:
        return time.monotonic() < self.start + options.seconds

    def rounds(self, name: str) -> Iterator[random.Random]:
        """Yields the same generator, seeded for the worker `name`, until the test's time is over."""
        rng = random.Random(f"{options.seed} {name}")
        while self.is_running():
            yield rng

    def size_within_budget(self, size: int) -> int:
        """Returns the size to write: `size`, or a small size if `size` would use up WRITTEN_BYTES_MAX too early."""
        # The budget grows evenly over the run. The two extra seconds allow some large writes at the very start.
        if self.written_bytes + size > WRITTEN_BYTES_MAX * (time.monotonic() - self.start + 2) / (options.seconds + 2):
            return SIZES["small"]
        self.written_bytes += size
        return size

    async def await_call(self, kind: str, call: Any) -> Any:
        """Awaits a call, and counts it under `kind`. If the call fails, records that and returns None."""
        try:
            response = await call
        except grpc.aio.AioRpcError as error:
            if any(text in (error.details() or "") for text in LEADER_CHANGE_ERRORS):
                self.counts["failed in a leader change"] += 1
            else:
                self.problems["calls succeed"].append(f"{kind}: {error.code().name} {error.details()}")
            return None
        self.counts[kind] += 1
        return response

    async def create_keys(self, channel: Any, sizes: list[int], read: str | None) -> bytes:
        """Creates one key of each size under a new prefix, and returns the prefix. Also reads `value/READ`, if given.

        This detects a transaction that is applied twice. A create revision of 0 means that the key is absent, so the
        second application takes the failure branch. That branch writes the first key again, which `check` finds in the
        history even if no client saw the response.
        """
        prefix = b"w/%s/%06d/" % (b"small" if max(sizes) <= SIZES["small"] else b"large", next(self.ids))
        keys = [b"%s%d" % (prefix, number) for number in range(len(sizes))]
        reads = [rpc.RequestOp(request_range=get_request(read))] if read else []
        request = rpc.TxnRequest(
            compare=[rpc.Compare(key=keys[0], target=rpc.Compare.CREATE, create_revision=0)],
            success=[*map(put_op, keys, sizes), *reads],
            failure=[put_op(keys[0], 0)],
        )
        if response := await self.await_call("writes", rpc.KVStub(channel).Txn(request, timeout=TIMEOUT)):
            self.acknowledged.update(keys)
            if not response.succeeded:
                self.problems["writes apply once"].append(f"{keys[0]!r} existed before its only write")
        return prefix

    async def write(self, name: str, channel: Any) -> None:
        for rng in self.rounds(name):
            kind, count = rng.random(), rng.choice([1, 1, 4, 24])
            if kind < 0.15:
                # One revision of more than a megabyte, and one of the same size that deletes it.
                prefix = await self.create_keys(channel, [self.size_within_budget(1_400_000) // 20 + 1] * 20, None)
                delete = rpc.DeleteRangeRequest(key=prefix, range_end=prefix_end(prefix), prev_kv=True)
                await self.await_call("deletes", rpc.KVStub(channel).DeleteRange(delete, timeout=TIMEOUT))
            else:
                size = rng.choice([20_000, 300_000, SIZES["large"]]) if kind < 0.5 else 10
                read = rng.choice([None, None, "medium", "large"])
                await asyncio.gather(
                    *(self.create_keys(channel, [self.size_within_budget(size)], read) for _ in range(count))
                )
            await asyncio.sleep(rng.uniform(0, 2))

    async def read(self, name: str, channel: Any) -> None:
        for rng in self.rounds(name):
            size, count = rng.choice([("small", 200), ("medium", 100), ("large", 20)])
            calls = [rpc.KVStub(channel).Range(get_request(size), timeout=TIMEOUT) for _ in range(count)]
            for call in calls:
                response = await self.await_call("reads", call)
                if response and len(response.kvs[0].value) != SIZES[size]:
                    self.problems["calls succeed"].append(f"a {size} value has the wrong length")
            await asyncio.sleep(rng.uniform(0, 3))

    async def cancel(self, name: str, channel: Any) -> None:
        """Starts bursts of calls, and cancels them in flight. A cancelled write may or may not be applied."""
        for rng in self.rounds(name):
            kv = rpc.KVStub(channel)
            calls = [kv.Put(put_op(b"w/cancelled/%06d" % next(self.ids), 10).request_put) for _ in range(60)]
            calls += [kv.Range(get_request("large")) for _ in range(10)]
            calls += [kv.Put(put_op(b"w/large/%06d" % next(self.ids), self.size_within_budget(200_000)).request_put)]
            await asyncio.sleep(rng.choice([0, 0.001, 0.02]))
            self.counts["cancelled"] += sum(call.cancel() for call in calls)
            await asyncio.sleep(rng.uniform(0.5, 2))

    async def watch(self, watcher: Watcher, channel: Any, pause: float = 0) -> None:
        """Follows a prefix from the first revision. While the load runs, it pauses up to `pause` after each message."""
        create = rpc.WatchCreateRequest(
            key=watcher.prefix, range_end=prefix_end(watcher.prefix), start_revision=1, prev_kv=True
        )
        call, rng = rpc.WatchStub(channel).Watch(), random.Random(f"{options.seed} {watcher.name}")
        try:
            await call.write(rpc.WatchRequest(create_request=create))
            async for message in call:
                # All events of a revision must arrive in one message, so each message must start at a newer revision.
                # Fragments were not requested.
                if message.fragment or message.events and message.events[0].kv.mod_revision <= watcher.revision():
                    self.problems["watches are complete"].append(f"{watcher.name}: a revision was split")
                for event in message.events:
                    kv = event.kv
                    watcher.events.append(Event(kv.mod_revision, event.type == DELETE, kv.key, len(kv.value)))
                if self.is_running():
                    await asyncio.sleep(rng.uniform(0, pause))
            self.problems["watches are complete"].append(f"{watcher.name} ended")
        except grpc.aio.AioRpcError as error:
            self.problems["watches are complete"].append(f"{watcher.name}: {error.code().name} {error.details()}")

    async def stall_go_clients(self) -> None:
        """Freezes the proxy or etcdctl for a while, so that the server meets a client that stops reading."""
        for rng in self.rounds("stalls"):
            await asyncio.sleep(rng.uniform(1, 3))
            process = self.processes.running[rng.choice(["proxy", "etcdctl"])]
            process.send_signal(signal.SIGSTOP)
            await asyncio.sleep(rng.uniform(0.5, 3))
            process.send_signal(signal.SIGCONT)
            self.counts["stalls"] += 1

    async def change_leaders(self) -> None:
        # The first three channels go to the three members. Only the leader accepts MoveLeader.
        stubs = [rpc.MaintenanceStub(channel) for channel in self.channels[:3]]
        ids = [(await stub.Status(rpc.StatusRequest(), timeout=TIMEOUT)).header.member_id for stub in stubs]
        for rng in self.rounds("leaders"):
            await asyncio.sleep(rng.uniform(2, 4))
            leader = (await stubs[0].Status(rpc.StatusRequest(), timeout=TIMEOUT)).leader
            if leader in ids:
                request = rpc.MoveLeaderRequest(targetID=rng.choice([other for other in ids if other != leader]))
                # It may time out while the target is behind.
                moved = await asyncio.gather(
                    stubs[ids.index(leader)].MoveLeader(request, timeout=10), return_exceptions=True
                )
                self.counts["leader changes"] += not isinstance(moved[0], Exception)

    def start_watchers(self) -> list[asyncio.Task[None]]:
        tasks: list[asyncio.Task[None]] = []
        for prefix, pause, count in WATCHER_GROUPS:
            for number in range(count):
                self.watchers.append(Watcher(f"watcher {number} of {prefix.decode()}, pause {pause}", prefix))
                channel = self.channels[len(tasks) % len(self.channels)]
                tasks.append(asyncio.create_task(self.watch(self.watchers[-1], channel, pause)))
        # This client never reads, so the server may end its streams. The others must not notice.
        # `0` is the byte after `/`, so the range covers all keys below `w/`.
        stalled = rpc.WatchRequest(create_request=rpc.WatchCreateRequest(key=b"w/", range_end=b"w0"))
        self.unread = [rpc.WatchStub(connect(self.addresses[0])).Watch(iter([stalled])) for _ in range(3)]
        return tasks

    def events_of_etcdctl(self) -> list[Event]:
        # etcdctl prints one response per line. It is still running, so the last line may be incomplete.
        lines = (self.processes.folder / "watch.json").read_text().split("\n")[:-1]
        events = []
        for line in lines:
            for event in json.loads(line)["Events"]:
                kv = event["kv"]
                key = base64.b64decode(kv["key"])
                value = base64.b64decode(kv.get("value", ""))
                events.append(Event(kv["mod_revision"], event.get("type") == DELETE, key, len(value)))
        return events

    async def load(self) -> None:
        workers = [self.stall_go_clients(), self.change_leaders()]
        for number, channel in enumerate([*self.channels[:4], self.proxy]):
            workers += [self.write(f"write {number}", channel), self.read(f"read {number}", channel)]
        workers += [self.cancel("cancel 0", self.channels[0]), self.cancel("cancel 1", self.proxy)]
        await asyncio.gather(*workers)

    async def check(self) -> None:
        """Writes a last revision that every watcher must see, and compares each with a new watch of the history."""
        last = rpc.TxnRequest(success=[put_op(key, 1) for key in (b"w/end", b"w/large/end", b"w/small/end")])
        revision = (await rpc.KVStub(self.channels[0]).Txn(last, timeout=TIMEOUT)).header.revision

        history = Watcher("history", b"w/")
        etcdctl = Watcher("etcdctl", b"w/small/")
        watchers = [history, etcdctl, *self.watchers]
        history_task = asyncio.create_task(self.watch(history, connect(self.addresses[1])))
        deadline = time.monotonic() + TIMEOUT
        while any(watcher.revision() < revision for watcher in watchers):
            if time.monotonic() >= deadline or self.problems["watches are complete"]:
                break
            await asyncio.sleep(0.2)
            etcdctl.events = self.events_of_etcdctl()
        history_task.cancel()

        events = [event for event in history.events if event.revision <= revision]
        self.check_watches_are_complete(watchers, events, revision)
        self.check_writes_apply_once(events)
        self.check_load_is_complete()

    def check_watches_are_complete(self, watchers: list[Watcher], history: list[Event], last_revision: int) -> None:
        problems = self.problems["watches are complete"]
        # A new store is at revision 1, and the keys `value/SIZE` took the next revisions. All later revisions change a
        # key below `w/`.
        first_revision = len(SIZES) + 2
        if {event.revision for event in history} != set(range(first_revision, last_revision + 1)):
            problems.append("the history lacks revisions")

        for watcher in watchers:
            expected = [event for event in history if event.key.startswith(watcher.prefix)]
            received = [event for event in watcher.events if event.revision <= last_revision]
            if received != expected:
                problems.append(f"{watcher.name} has {len(watcher.events)} of {len(expected)} events")

    def check_writes_apply_once(self, history: list[Event]) -> None:
        writes = collections.Counter(event.key for event in history if not event.is_delete)
        repeated = [key for key, count in writes.items() if count > 1]
        lost = sorted(self.acknowledged - set(writes))
        self.problems["writes apply once"] += [f"{key!r} was written {writes[key]} times" for key in repeated + lost]

    def check_load_is_complete(self) -> None:
        # A run that lacks one kind of load would pass without having tested it.
        for kind in ("writes", "reads", "deletes", "cancelled", "stalls", "leader changes"):
            if not self.counts[kind]:
                self.problems["calls succeed"].append(f"the run had no {kind}")


async def run(processes: Processes) -> bool:
    flags = [f"--board={options.board}", "--dns=off"] if options.board else []
    addresses = processes.cluster(options.binary, flags, options.memory)
    stress = Stress(processes, addresses, processes.proxy(f"{options.tools}/etcd", addresses[0]))
    for name, size in SIZES.items():
        await rpc.KVStub(stress.channels[0]).Put(put_op(f"value/{name}".encode(), size).request_put, timeout=TIMEOUT)
    with open(processes.folder / "watch.json", "wb") as output:
        arguments = [f"--endpoints={addresses[0]}", "watch", "--prefix", "w/small/", "--rev=1", "-w=json"]
        processes.start("etcdctl", f"{options.tools}/etcdctl", *arguments, "--keepalive-timeout=60s", stdout=output)
    script = str(pathlib.Path(__file__).with_name("probe.py"))
    probe = processes.start("probe", sys.executable, script, addresses[0], stdin=subprocess.PIPE)

    stress.start = time.monotonic()
    watching = stress.start_watchers()
    await stress.load()
    # This closes the probe's input, which makes it exit.
    probe.communicate()
    dead = [name for name, process in processes.running.items() if process.poll() is not None and name != "probe"]
    stress.problems["members survive"] += [f"{name} exited: {processes.log(name)[-300:]}" for name in dead]
    if not dead:
        await stress.check()
        print("peak resident MB:", *(processes.peak_megabytes(f"m{number}") for number in range(3)))
    for task in watching:
        task.cancel()
    return print_report(stress, processes)


def print_report(stress: Stress, processes: Processes) -> bool:
    """Prints what the run did and which invariants it broke. Returns whether all invariants hold."""
    times = sorted(float(line) for line in processes.log("probe").split())
    print(f"seed {options.seed}:", ", ".join(f"{count} {kind}" for kind, count in sorted(stress.counts.items())))
    print(f"small get: median {times[len(times) // 2]} ms, p99 {times[len(times) * 99 // 100]} ms, {len(times)} gets")
    for name, problems in stress.problems.items():
        for problem, count in collections.Counter(problems).most_common(5):
            print(f"BAD: {name}: {problem} ({count} times)")
    held, total = sum(not problems for problems in stress.problems.values()), len(stress.problems)
    if held < total:
        for name in ("m0", "m1", "m2"):
            lines = [line for line in processes.log(name).splitlines() if "slow request" not in line]
            print(*(f"{name}: {line[:200]}" for line in lines[-12:]), sep="\n")
    print(f"RESULT: {'PASS' if held == total else 'FAIL'}: {held} of {total} invariants hold")
    return held == total


signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))
with tempfile.TemporaryDirectory(prefix="stress.") as directory:
    all_processes = Processes(pathlib.Path(directory))
    try:
        has_passed = asyncio.run(run(all_processes))
    finally:
        all_processes.stop()
sys.exit(0 if has_passed else 1)

#!/usr/bin/env python3
"""Measures the CPU time that a server spends on large requests, streams and maintenance, over gRPC.

Examples:
    benches/operations.py etcd="$(tests/tools/get-etcd)" target/release-lto/solder
    benches/operations.py old=/tmp/solder new=target/release-lto/solder --only compaction,delete --keys 20000

The servers take turns in each round. A measurement lasts until the server is idle again, so it includes background
work. The last column compares the last server with the first. A label that starts with "etcd" selects etcd's command
line. The script installs grpcio in target/ with pip.
"""

import argparse
import contextlib
import queue
import random
import statistics
from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, cast

from burst_stream import BurstStream
from grpc_client import Client, field, parse
from harness import Cluster, Process, Server, loopback_addresses, markdown_table, running_cluster

KEYS = 100_000
ROUNDS = 3

VALUE = b"v" * 128
LARGE_VALUE = random.Random(0).randbytes(1_000_000)
LARGE_KEYS = [b"large/%02d" % number for number in range(50)]
KEYS_PER_TRANSACTION = 100
# The page size of Kubernetes.
KEYS_PER_PAGE = 500

WATCHERS = 1000
WATCHERS_PER_STREAM = 10
MISSED_CHANGES = 20

# Fields of a RangeRequest.
RANGE_END = field(2, b"key0")
ALL_KEYS = field(1, b"key/") + RANGE_END
DESCENDING = field(5, 2)
BY_VALUE = field(5, 1) + field(6, 4)


class Store:
    """A running cluster, and a client of its leader. Each store receives the same sequence of requests."""

    def __init__(self, cluster: Cluster, client: Client, key_count: int) -> None:
        self.cluster = cluster
        self.client = client
        self.keys = [b"key/%012d" % number for number in range(key_count)]
        self.random = random.Random(1)
        self.cpu_ms: list[float] = []

    def write(self, keys: Sequence[bytes]) -> None:
        for start in range(0, len(keys), KEYS_PER_TRANSACTION):
            batch = keys[start : start + KEYS_PER_TRANSACTION]
            self.client.put_all((key, self.random.randbytes(len(VALUE))) for key in batch)

    def change_a_key(self) -> int:
        return self.client.put(self.random.choice(self.keys), VALUE)

    @contextlib.contextmanager
    def measuring(self, requests: int = 1) -> Iterator[None]:
        """Records the CPU time per request of a `with` block."""
        self.cluster.wait_until_idle()
        before = self.cluster.total(Process.cpu_seconds)
        yield
        self.cluster.wait_until_idle()
        self.cpu_ms.append(1000 * (self.cluster.total(Process.cpu_seconds) - before) / requests)


def full_range(store: Store, order: bytes = b"") -> None:
    repeats = 3
    with store.measuring(repeats):
        for _ in range(repeats):
            response = store.client.call("KV/Range", ALL_KEYS + order)
            assert len(response) > len(store.keys) * len(VALUE)


def transaction_of_gets(store: Store) -> None:
    repeats = 200
    with store.measuring(repeats):
        for _ in range(repeats):
            gets = [field(1, key) for key in store.random.sample(store.keys, KEYS_PER_TRANSACTION)]
            response = store.client.call("KV/Txn", b"".join(field(2, field(1, get)) for get in gets))
            assert len(response) > len(gets) * len(VALUE)


def paging(store: Store) -> None:
    revision = store.change_a_key()
    store.change_a_key()

    start = b"key/"
    with store.measuring():
        for last in store.keys[KEYS_PER_PAGE - 1 :: KEYS_PER_PAGE]:
            request = field(1, start) + RANGE_END + field(3, KEYS_PER_PAGE) + field(4, revision)
            assert last in store.client.call("KV/Range", request)
            start = last + b"\0"


def hash_kv(store: Store) -> None:
    # Each request has its own revision, so that no hash can be cached.
    revisions = [store.change_a_key() for _ in range(5)]
    with store.measuring(len(revisions)):
        for revision in revisions:
            store.client.call("Maintenance/HashKV", field(1, revision))


def keep_alives(store: Store) -> None:
    ttl_s = 3600
    leases = [parse(store.client.call("Lease/LeaseGrant", field(1, ttl_s)))[2][0] for _ in range(100)]
    renewals = [field(1, lease) for lease in leases]

    repeats = 40
    stream = BurstStream(store.cluster.leader().address, "Lease/LeaseKeepAlive")
    with contextlib.closing(stream), store.measuring(repeats * len(renewals)):
        for _ in range(repeats):
            assert all(parse(response)[3] == [ttl_s] for response in stream.exchange(renewals))


def resume_watchers(store: Store, watchers: int = WATCHERS) -> None:
    """Each watcher has its own key, and gets the changes that it has missed."""
    keys = store.keys[:watchers]
    revision = store.change_a_key()
    for _ in range(MISSED_CHANGES):
        store.write(keys)

    with contextlib.ExitStack() as stack, store.measuring():
        streams = []
        for start in range(0, len(keys), WATCHERS_PER_STREAM):
            requests: queue.SimpleQueue[bytes | None] = queue.SimpleQueue()
            for key in keys[start : start + WATCHERS_PER_STREAM]:
                requests.put(field(1, field(1, key) + field(3, revision + 1)))
            stack.callback(requests.put, None)
            streams.append(store.client.stream("Watch/Watch", iter(requests.get, None)))

        for stream in streams:
            missing = WATCHERS_PER_STREAM * MISSED_CHANGES
            while missing > 0:
                missing -= len(parse(next(stream))[11])
            stack.callback(cast(Any, stream).cancel)


def compaction(store: Store) -> None:
    store.write(store.random.sample(store.keys, len(store.keys)))
    revision = store.change_a_key()
    with store.measuring():
        store.client.compact(revision)


def delete_range(store: Store) -> None:
    with store.measuring():
        response = store.client.call("KV/DeleteRange", ALL_KEYS)
    assert parse(response)[2] == [len(store.keys)]
    store.write(store.keys)


def large_get(store: Store) -> None:
    keys = LARGE_KEYS * 2
    with store.measuring(len(keys)):
        for key in keys:
            assert len(store.client.call("KV/Range", field(1, key))) > len(LARGE_VALUE)


def snapshot(store: Store) -> None:
    with store.measuring():
        size = sum(map(len, store.client.stream("Maintenance/Snapshot", [b""])))
    assert size > len(LARGE_KEYS) * len(LARGE_VALUE)


@dataclass(frozen=True)
class Setup:
    members: int = 1
    has_large_values: bool = False


@dataclass(frozen=True)
class Operation:
    title: str
    run: Callable[[Store], None]
    setup: Setup = Setup()


# Operations with equal setups share a store, so the reads precede the operations that rewrite all keys.
OPERATIONS = {
    "range": Operation("Full range, ascending", full_range),
    "descending": Operation("Full range, descending", partial(full_range, order=DESCENDING)),
    "by-value": Operation("Full range, by value", partial(full_range, order=BY_VALUE)),
    "txn-gets": Operation("Transaction of 100 gets", transaction_of_gets),
    "paging": Operation("Paging at an older revision", paging),
    "hashkv": Operation("HashKV", hash_kv),
    "resume": Operation("1000 watchers resume", resume_watchers),
    "compaction": Operation("Compaction", compaction),
    "delete": Operation("Delete of all keys", delete_range),
    "keep-alive": Operation("Keep-alive", keep_alives),
    "keep-alive-3": Operation("Keep-alive, three members", keep_alives, Setup(members=3)),
    "large-get": Operation("Get of 1 MB", large_get, Setup(has_large_values=True)),
    "snapshot": Operation("Snapshot", snapshot, Setup(has_large_values=True)),
}


@contextlib.contextmanager
def filled_store(server: Server, key_count: int, setup: Setup) -> Iterator[Store]:
    # This is etcd's interval. With its own, Solder would update its database after the measurement.
    flags = [] if server.is_etcd else ["--flush-interval=100ms"]
    with running_cluster(server, loopback_addresses(setup.members), flags=lambda _: flags) as cluster:
        with contextlib.closing(Client(cluster.leader().endpoint)) as client:
            store = Store(cluster, client, key_count)
            store.write(store.keys)
            if setup.has_large_values:
                for key in LARGE_KEYS:
                    client.put(key, LARGE_VALUE)
            yield store


def measure(servers: Sequence[Server], names: Collection[str], key_count: int, rounds: int) -> dict[str, list[float]]:
    """Returns the median CPU time of each server in milliseconds, by the operation's title."""
    selected = [operation for name, operation in OPERATIONS.items() if name in names]
    medians = {}
    for setup in dict.fromkeys(operation.setup for operation in selected):
        with contextlib.ExitStack() as stack:
            stores = [stack.enter_context(filled_store(server, key_count, setup)) for server in servers]
            for operation in selected:
                if operation.setup != setup:
                    continue
                for store in stores * rounds:
                    operation.run(store)
                medians[operation.title] = [statistics.median(store.cpu_ms[-rounds:]) for store in stores]
    return medians


def format_ms(milliseconds: float) -> str:
    if milliseconds < 1:
        return f"{1000 * milliseconds:.0f} µs"
    return f"{milliseconds:.1f} ms" if milliseconds < 10 else f"{milliseconds:.0f} ms"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("servers", type=Server.parse, nargs="+", metavar="[LABEL=]BINARY")
    parser.add_argument("--only", default=",".join(OPERATIONS), help="default: %(default)s")
    parser.add_argument("--keys", type=int, default=KEYS)
    parser.add_argument("--rounds", type=int, default=ROUNDS)
    options = parser.parse_args()

    names = set(options.only.split(","))
    if unknown := names - set(OPERATIONS):
        parser.error(f"unknown operations: {', '.join(unknown)}")
    if options.keys < WATCHERS or options.rounds < 1:
        parser.error(f"--keys must be at least {WATCHERS}, and --rounds at least 1")

    medians = measure(options.servers, names, options.keys, options.rounds)
    rows = [[title, *map(format_ms, times), f"{times[-1] / times[0]:.2f}"] for title, times in medians.items()]
    print(markdown_table(["CPU time", *(server.label for server in options.servers), "Ratio"], rows))


if __name__ == "__main__":
    main()

"""The table of how much a typical board writes to its SD card in a day."""

import contextlib
import time

from harness import Cluster, SlowCard, loopback_addresses, markdown_table, run, run_loadgen, running_cluster
from nats_server import running_nats

from tables.cells import compared, etcd_and

PUT_INTERVAL_S = 10
# This covers two of Solder's flushes.
PUTS = 61
DAY_S = 86_400

MOUNTS = {"ext4": "nolazytime", "ext4 with `lazytime`": "lazytime"}


def card_of(cluster: Cluster) -> SlowCard:
    [member] = cluster.members
    assert member.card
    return member.card


def put(cluster: Cluster, number: int) -> None:
    wire = "--nats" if cluster.label == "NATS" else "--grpc"
    run_loadgen(cluster.endpoints(), f"{wire} --op=put --clients=1 --total=1 --keyspace=10 --seed={number}")


def megabytes_per_day(clusters: list[Cluster]) -> list[float]:
    """Each cluster has its own card, so all run at the same time."""
    for cluster in clusters:
        put(cluster, 0)
    time.sleep(PUT_INTERVAL_S)

    before = [card_of(cluster).written_bytes() for cluster in clusters]
    started = time.monotonic()
    for number in range(1, PUTS + 1):
        for cluster in clusters:
            put(cluster, number)
        time.sleep(max(0, started + number * PUT_INTERVAL_S - time.monotonic()))

    days = PUTS * PUT_INTERVAL_S / DAY_S
    written = [card_of(cluster).written_bytes() - first for cluster, first in zip(clusters, before, strict=True)]
    return [size / 1e6 / days for size in written]


def table(solder: str) -> str:
    etcd, ours = etcd_and(solder)
    with contextlib.ExitStack() as stack:
        clusters = []
        for option in MOUNTS.values():
            for running in (
                running_cluster(etcd, loopback_addresses(1), slow_card=True),
                running_nats(slow_card=True),
                running_cluster(ours, loopback_addresses(1), slow_card=True),
            ):
                clusters.append(stack.enter_context(running))
                run("mount", "-o", f"remount,{option}", card_of(clusters[-1]).mount_point)
        figures = iter(megabytes_per_day(clusters))

    rows = []
    for title in MOUNTS:
        *rivals, own = next(figures), next(figures), next(figures)
        _, own_cell = compared("{:.0f} MB", min(rivals), own)
        rows.append([title, *(f"{figure:.0f} MB" for figure in rivals), own_cell])
    return markdown_table(["Written in a day", "etcd", "NATS", "Solder"], rows)

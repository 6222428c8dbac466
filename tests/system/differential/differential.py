#!/usr/bin/env python3
"""Sends the same random requests to Solder and to etcd 3.5 or 3.6, and compares the responses.

The requests cover users, roles, logins, keys, transactions, leases, locks, elections and members. Watch and keep-alive
streams stay open meanwhile. Each seed starts two new servers on free loopback ports. A sequence ends early if the
servers' data may have diverged.

The test fails for every difference that differences.py does not know. Fix the difference, or list it there and in
docs/reference/etcd.md. Never list a request that Solder allows and etcd refuses.
"""

import argparse
import collections
import contextlib
import json
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path

from differences import is_known, name_difference, normalize, request_traits
from gateway import NO_RESPONSE_CODE, Channel, ChunkedPost, Json, Server, WebSocket, b64, free_ports, no_response
from random_requests import LEASES, PASSWORDS, QUEUES, ROLES, USERS, Requests

STEPS = 400
STREAMS_MAX = 4
EVENTS_TIMEOUT_S = 3
ALL_KEYS = {"key": "AA==", "range_end": "AA=="}

# Every list with an item for each server has Solder's item first.
SOLDER, ETCD = 0, 1


@dataclass
class Login:
    name: str
    tokens: list[str | None]


ANONYMOUS = Login("nobody", [None, None])
MADE_UP = Login("made-up token", ["abcdefghijklmnop.1"] * 2)


@dataclass
class Stream:
    path: str
    login: Login
    was_auth_enabled: bool
    channels: list[Channel]
    # The requests that have created a watch, by watch ID.
    watches: dict[str, Json] = field(default_factory=dict)
    # Solder may end the stream. On a busy machine, the end can arrive after the right has returned.
    has_lost_right: bool = False


class Diverged(Exception):
    """The servers may have different data, so later differences would mean nothing."""


class Comparison:
    """Sends requests to both servers, and records how the responses differ."""

    def __init__(self, servers: list[Server], is_etcd_3_5: bool, is_verbose: bool) -> None:
        self.servers = servers
        self.is_etcd_3_5 = is_etcd_3_5
        self.is_verbose = is_verbose
        self.steps = 0
        self.accepted = 0
        self.is_out_of_space = False
        # The first example of each difference, by its name.
        self.differences: dict[str, str] = {}

    def send(self, path: str, body: Json, login: Login) -> list[Json]:
        return [self.servers[SOLDER].call(path, body, login.tokens[SOLDER]), self.send_to_etcd(path, body, login)]

    def send_to_etcd(self, path: str, body: Json, login: Login) -> Json:
        """In a few sequences, etcd loses a key in a compaction, and exits when the key is read."""
        response = self.servers[ETCD].call(path, body, login.tokens[ETCD])
        if response.get("code") == NO_RESPONSE_CODE and self.servers[ETCD].has_exited():
            print(f"etcd has exited after step {self.steps}, so the sequence ends early")
            raise Diverged
        return response

    def open_channels(self, path: str, login: Login) -> list[Channel]:
        etcd_channel = ChunkedPost if self.is_etcd_3_5 else WebSocket
        return [
            WebSocket(self.servers[SOLDER], path, login.tokens[SOLDER]),
            etcd_channel(self.servers[ETCD], path, login.tokens[ETCD]),
        ]

    def compare(self, what: str, login: Login, body: Json, responses: list[Json]) -> list[Json]:
        """Returns the normalized responses."""
        solder, etcd = (normalize(what, response) for response in responses)
        self.steps += 1
        self.accepted += "error" not in etcd

        step = f"step {self.steps}: {login.name} {what} {json.dumps(body)}"
        if self.is_verbose:
            print(step, "->", json.dumps(etcd))
        if solder != etcd:
            traits = request_traits(body) | ({"during NOSPACE"} if self.is_out_of_space else set())
            example = f"{step}\n    solder: {json.dumps(solder)[:600]}\n    etcd:   {json.dumps(etcd)[:600]}"
            self.differences.setdefault(name_difference(what, solder, etcd, traits), example)
        return [solder, etcd]

    def has_same_data(self, admin: Login) -> bool:
        for path, body in [("/kv/range", ALL_KEYS), ("/lease/leases", {}), ("/maintenance/alarm", {})]:
            solder, etcd = (normalize(path, response) for response in self.send(path, body, admin))
            if solder != etcd:
                return False
        return True


class AuthModel:
    """What the sequence must remember about the changes of users and roles."""

    def __init__(self) -> None:
        self.is_enabled = False
        self.passwords: dict[str, str] = {}
        self.passwordless: set[str] = set()
        # Listed: only etcd counts a password change of a user without a password in the auth revision.
        self.ignored_changes = 0
        # The range ends that a role may have for a start key.
        self.range_ends: dict[tuple[str, str], set[str]] = collections.defaultdict(set)

    def record(self, path: str, body: Json) -> None:
        """Takes a change that has succeeded."""
        if path in ("enable", "disable"):
            self.is_enabled = path == "enable"
        if path in ("user/add", "user/changepw"):
            self.passwords[body["name"]] = body.get("password", "")
        if path == "user/add" and "options" in body:
            self.passwordless.add(body["name"])
        if path == "user/delete":
            self.passwordless.discard(body["name"])
        if path == "user/changepw" and body["name"] in self.passwordless:
            self.ignored_changes += 1
        if path == "role/grant":
            self.range_ends[body["name"], body["perm"]["key"]].add(body["perm"].get("range_end", ""))

    def may_duplicate_permission(self, path: str, body: Json) -> bool:
        """Listed: etcd may keep the old permission for a range if another one has the same start key."""
        if path != "role/grant" or "perm" not in body:
            return False
        ends = self.range_ends[body["name"], body["perm"]["key"]]
        return len(ends) > 1 and body["perm"].get("range_end", "") in ends


class Sequence:
    """The steps of one seed."""

    def __init__(self, seed: int, comparison: Comparison) -> None:
        self.requests = Requests(seed)
        self.comparison = comparison
        self.auth = AuthModel()
        self.logins: list[Login] = []
        self.root: Login | None = None
        self.streams: list[Stream] = []
        self.last_watch_id = 1

    def run(self) -> None:
        self.set_up()

        steps: list[tuple[float, Callable[[], None]]] = [
            (10, self.step_login),
            (17, self.step_change),
            (8, self.step_inspect),
            (36, self.step_key),
            (1, self.step_compact),
            (13, self.step_lease),
            (5, self.step_queue),
            (9, self.step_stream),
            (1, self.step_alarm),
        ]
        for _ in range(STEPS):
            self.requests.pick_weighted(steps)()

        self.check_streams()
        self.call("/kv/range", ALL_KEYS, self.admin())

    def set_up(self) -> None:
        for role in ROLES[1:]:
            self.change("role/add", {"name": role})
            for _ in range(3):
                self.change("role/grant", {"name": role, "perm": self.requests.permission()})

        for user, role in zip(USERS, ROLES, strict=True):
            options = {} if user == "root" else self.requests.user_options(0.4)
            self.change("user/add", {"name": user, "password": "one"} | options)
            self.change("user/grant", {"user": user, "role": role})

        for _ in range(8):
            self.requests.pick([self.step_key, self.step_lease, self.step_stream])()
        self.change("enable", {})

    def call(self, path: str, body: Json, login: Login, mutates: bool = True) -> list[Json] | None:
        """Compares the responses to a request. Returns them if both servers have accepted it."""
        responses = self.comparison.send(path, body, login)
        if path == "/auth/status" and "authRevision" in responses[SOLDER]:
            responses[SOLDER]["authRevision"] = str(int(responses[SOLDER]["authRevision"]) + self.auth.ignored_changes)
        solder, etcd = self.comparison.compare(path, login, body, responses)

        errors = ["error" in solder, "error" in etcd]
        if mutates and solder != etcd and not all(errors):
            if path.startswith("/auth/") or not self.comparison.has_same_data(self.admin()):
                raise Diverged

        self.requests.revision = max(self.requests.revision, int(etcd.get("revision") or 0))
        return None if any(errors) else responses

    # Credentials

    def log_in(self, user: str, password: str) -> Login | None:
        responses = self.call("/auth/authenticate", {"name": user, "password": password}, ANONYMOUS, mutates=False)
        if responses is None:
            return None
        return Login(f"{user}@{self.comparison.steps}", [response["token"] for response in responses])

    def admin(self) -> Login:
        if not self.auth.is_enabled:
            return ANONYMOUS
        self.root = self.root or self.log_in("root", self.auth.passwords["root"])
        if self.root is None:
            raise Diverged
        return self.root

    def anyone(self) -> Login:
        """Mostly returns a recent login, which is likely to be valid."""
        draw = self.requests.random.random()
        if draw < 0.12:
            return self.admin()
        if draw < 0.14:
            return MADE_UP
        if draw < 0.2 or not self.logins:
            return ANONYMOUS
        return self.requests.pick(self.logins if draw < 0.3 else self.logins[-3:])

    def change(self, path: str, body: Json, login: Login | None = None) -> None:
        if self.auth.may_duplicate_permission(path, body):
            return
        if not self.call("/auth/" + path, body, login or self.admin()):
            return

        self.auth.record(path, body)
        if path == "disable" or (path == "user/changepw" and body["name"] == "root"):
            self.root = None
        for stream in self.streams:
            stream.has_lost_right = stream.has_lost_right or not self.etcd_still_permits(stream)
        self.check_streams()

    # Steps

    def step_login(self) -> None:
        user = self.requests.name(USERS)
        is_correct = self.requests.chance(0.8)
        password = self.auth.passwords.get(user, "") if is_correct else self.requests.pick([*PASSWORDS, ""])
        if login := self.log_in(user, password):
            self.logins.append(login)

    def step_change(self) -> None:
        path, body = self.requests.auth_change(self.auth.is_enabled)
        self.change(path, body, self.anyone() if self.requests.chance(0.2) else None)

    def step_inspect(self) -> None:
        path, body = self.requests.inspection()
        self.call(path, body, self.anyone(), mutates=False)

    def step_alarm(self) -> None:
        if not self.requests.odd("alarm", 1):
            return

        alarm = {"memberID": 7, "alarm": "NOSPACE"}
        is_raised = self.call("/maintenance/alarm", alarm | {"action": "ACTIVATE"}, self.anyone())
        self.comparison.is_out_of_space = bool(is_raised)
        for _ in range(4):
            self.requests.pick([self.step_key, self.step_lease])()

        self.call("/maintenance/alarm", alarm | {"action": "DEACTIVATE"}, self.admin())
        self.comparison.is_out_of_space = False

    def step_key(self) -> None:
        requests = self.requests
        kinds: list[tuple[str, Callable[[], Json]]] = [("put", requests.put)] * 3 + [("range", requests.get)] * 2
        kinds += [("deleterange", requests.delete)]
        kinds += [("txn", requests.txn)] * 3
        path, make = requests.pick(kinds)
        self.call("/kv/" + path, make(), self.anyone(), mutates=path != "range")

    def step_compact(self) -> None:
        # etcd takes up to 100 ms to replay a new watch's history, and would report a compaction in that time.
        if any("start_revision" in watch for stream in self.streams for watch in stream.watches.values()):
            time.sleep(0.3)
        self.check_streams()

        body = {"revision": self.requests.recent_revision()} | self.requests.some(0.5, physical=True)
        self.call("/kv/compaction", body, self.anyone())

    def step_lease(self) -> None:
        lease: Json = {"ID": self.requests.pick(LEASES)}
        calls = [("grant", lease | {"TTL": 200})] * 3 + [
            ("revoke", lease),
            ("keepalive", lease),
            ("timetolive", lease),
            ("timetolive", lease | {"keys": True}),
            ("leases", {}),
        ]
        path, body = self.requests.pick(calls)
        self.call("/lease/" + path, body, self.anyone(), mutates=path in ("grant", "revoke"))

    def step_queue(self) -> None:
        """Takes a lock or wins an election. The queue is empty before and after, so nobody waits."""
        name, login = self.requests.pick(QUEUES), self.anyone()
        body = {"name": b64(name), "lease": self.requests.pick(LEASES[:3])}
        if self.requests.chance(0.5):
            self.lock(body, login)
        else:
            self.campaign(body, login)
        self.call("/kv/deleterange", {"key": b64(name + b"/"), "range_end": b64(name + b"0")}, self.admin())

    def lock(self, body: Json, login: Login) -> None:
        if responses := self.call("/lock/lock", body, login):
            self.call("/lock/unlock", {"key": responses[ETCD]["key"]}, self.requests.pick([login, self.anyone()]))

    def campaign(self, body: Json, login: Login) -> None:
        responses = self.call("/election/campaign", body | {"value": b64(b"x")}, login)
        if responses is None:
            return

        pick = self.requests.pick
        leader = responses[ETCD]["leader"] | self.requests.some(
            0.15, rev=self.requests.recent_revision(), lease=pick(LEASES[:3]), name=b64(pick(QUEUES))
        )
        self.call("/election/proclaim", {"leader": leader, "value": b64(b"y")}, pick([login, self.anyone()]))
        self.call("/election/leader", {"name": body["name"]}, self.anyone(), mutates=False)
        self.call("/election/resign", {"leader": leader}, pick([login, self.anyone()]))

    # Streams

    def step_stream(self) -> None:
        if len(self.streams) < STREAMS_MAX and (not self.streams or self.requests.chance(0.4)):
            stream = self.open_stream()
        else:
            stream = self.requests.pick(self.streams)
            if not self.check_stream(stream):
                return

        if stream.path == "/watch":
            self.create_watch(stream)
        elif any("error" in reply for reply in self.exchange(stream, {"ID": self.requests.pick(LEASES)})):
            self.close(stream)

    def open_stream(self) -> Stream:
        path, login = self.requests.pick(["/watch", "/watch", "/lease/keepalive"]), self.anyone()
        stream = Stream(path, login, self.auth.is_enabled, self.comparison.open_channels(path, login))
        self.streams.append(stream)
        return stream

    def create_watch(self, stream: Stream) -> None:
        self.last_watch_id += 1
        watch = self.requests.watch(self.last_watch_id)
        errors = ["error" in reply for reply in self.exchange(stream, {"create_request": watch})]

        if not any(errors):
            stream.watches[str(self.last_watch_id)] = watch
        elif self.requests.chance(0.5) or not all(errors):
            self.close(stream)

    def exchange(self, stream: Stream, body: Json) -> list[Json]:
        """Sends a message, and returns the normalized replies."""
        for channel in stream.channels:
            channel.send(body)
        replies = [channel.reply() for channel in stream.channels]
        return self.comparison.compare(self.describe(stream), stream.login, body, replies)

    def describe(self, stream: Stream) -> str:
        states = {True: "on", False: "off"}
        return f"stream {stream.path} (auth was {states[stream.was_auth_enabled]}, is {states[self.auth.is_enabled]})"

    def close(self, stream: Stream) -> None:
        self.streams.remove(stream)
        for channel in stream.channels:
            channel.socket.close()

    def check_streams(self) -> None:
        for stream in list(self.streams):
            self.check_stream(stream)

    def check_stream(self, stream: Stream) -> bool:
        """Compares the events so far, and returns whether the stream is still open."""
        solder, etcd = stream.channels
        deadline = time.monotonic() + EVENTS_TIMEOUT_S
        while True:
            solder.read(0.004)
            etcd.read(0)
            has_ended = solder.is_closed or bool(solder.replies)
            if has_ended or solder.events == etcd.events or time.monotonic() > deadline:
                break

        if has_ended:
            # Listed: Solder ends a stream whose user has lost the login or the permission to read.
            if not stream.has_lost_right and self.etcd_still_permits(stream):
                self.comparison.compare(self.describe(stream), stream.login, stream.watches, [no_response("ended"), {}])
        elif solder.events == etcd.events:
            self.comparison.steps += 1
            return True
        else:
            watch_id = min(it for it in {*solder.events, *etcd.events} if solder.events[it] != etcd.events[it])
            events = [{"events": channel.events[watch_id]} for channel in stream.channels]
            self.comparison.compare("events", stream.login, stream.watches.get(watch_id, {}), events)
        self.close(stream)
        return False

    def etcd_still_permits(self, stream: Stream) -> bool:
        probes: list[tuple[str, Json]] = [("/lease/timetolive", {"ID": 9})]
        for watch in stream.watches.values():
            probes.append(("/kv/range", {"key": watch["key"] or "AA==", "range_end": watch.get("range_end", "")}))

        return all("header" in self.comparison.send_to_etcd(path, body, stream.login) for path, body in probes)


@contextlib.contextmanager
def start_servers(solder: str, etcd: str) -> Iterator[list[Server]]:
    commands = {
        "solder": [solder, "serve", "--no-mdns"],
        # Until etcd commits a batch, it can check the rights that a user had before a change in that batch.
        "etcd": [
            etcd,
            "--unsafe-no-fsync",
            "--heartbeat-interval=50",
            "--election-timeout=250",
            "--backend-batch-limit=1",
        ],
    }
    ports = free_ports(4)

    with tempfile.TemporaryDirectory() as directory, contextlib.ExitStack() as running:
        servers = []
        for name, command in commands.items():
            servers.append(Server(command, Path(directory, name), ports.pop(), ports.pop()))
            running.callback(servers[-1].stop)
        for server in servers:
            server.wait_until_ready()
        yield servers


def run_seed(seed: int, args: argparse.Namespace, is_etcd_3_5: bool) -> tuple[Comparison, bool]:
    """Also returns whether the sequence has ended early."""
    with start_servers(args.solder, args.etcd) as servers:
        comparison = Comparison(servers, is_etcd_3_5, args.verbose)
        try:
            Sequence(seed, comparison).run()
        except Diverged:
            return comparison, True
        return comparison, False


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("solder", help="the path of solder")
    parser.add_argument("etcd", help="the path of etcd")
    parser.add_argument("first_seed", type=int)
    parser.add_argument("count", type=int, help="the number of seeds")
    parser.add_argument("-v", "--verbose", action="store_true", help="print every step")
    args = parser.parse_args()
    is_etcd_3_5 = subprocess.check_output([args.etcd, "--version"], text=True).startswith("etcd Version: 3.5.")

    # The number of sequences with each unknown difference.
    unknown: collections.Counter[str] = collections.Counter()
    steps = accepted = ended_early = 0
    for seed in range(args.first_seed, args.first_seed + args.count):
        comparison, has_diverged = run_seed(seed, args, is_etcd_3_5)
        steps += comparison.steps
        accepted += comparison.accepted
        ended_early += has_diverged

        for name, example in comparison.differences.items():
            if is_known(name, is_etcd_3_5):
                continue
            if name not in unknown:
                command = f"{sys.argv[0]} {args.solder} {args.etcd} {seed} 1 -v"
                print(f"{name}\n  {example}\n  To repeat: {command}", flush=True)
            unknown[name] += 1

    for name, sequences in sorted(unknown.items()):
        print(f"{sequences:5} x {name}")
    print(f"{args.count} sequences ({ended_early} ended early), {steps} steps, {accepted} requests that etcd accepted")
    if unknown:
        sys.exit(f"Solder differs from etcd in {len(unknown)} unknown ways")


if __name__ == "__main__":
    main()

"""Makes the bodies of random requests. They use few names and keys, so that requests often affect each other."""

import random
from collections.abc import Callable, Sequence
from typing import Any, TypeVar

from gateway import Json, b64

USERS = ["root", "ann", "bob", "eve"]
ROLES = ["root", "r1", "r2", "r3"]
PASSWORDS = ["one", "two", "three"]
KEYS = [b"\0", b"a", b"a\0", b"a/1", b"a0", b"b", b"b/1", b"c", b"\xff"]
ENDS = [b"\0", b"\0\0", b"a", b"a\0", b"a0", b"b", b"b\0", b"c", b"c\0", b"\xff", b"\xff\xff"]
QUEUES = [b"a/q", b"b/q", b"q"]
LEASES = [1, 2, 3, -1]

# Rare inputs. A seed uses only some of them, so that one difference does not hide the others.
ODDITIES = [
    "no-password",
    "empty-password",
    "hashed-password",
    "enum-name",
    "enum-number",
    "empty-key",
    "empty-name",
    "alarm",
]

T = TypeVar("T")


class Requests:
    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.oddities = {name for name in ODDITIES if self.chance(0.2)}
        # The latest revision of the store.
        self.revision = 1

    def chance(self, probability: float) -> bool:
        return self.random.random() < probability

    def odd(self, name: str, probability: float = 0.15) -> bool:
        return self.chance(probability) and name in self.oddities

    def pick(self, choices: Sequence[T]) -> T:
        return self.random.choice(choices)

    def pick_weighted(self, choices: Sequence[tuple[float, T]]) -> T:
        return self.random.choices(choices, [weight for weight, _ in choices])[0][1]

    def some(self, probability: float, **fields: Any) -> Json:
        """Keeps each field with this probability."""
        return {name: value for name, value in fields.items() if self.chance(probability)}

    def name(self, names: list[str]) -> str:
        return "" if self.odd("empty-name", 0.05) else self.pick(names)

    def enum(self, names: list[str], unknown_numbers: Sequence[int] = (9, -1), misspells: bool = False) -> str | int:
        """`misspells` is for the fields in which Solder, like etcd, ignores an unknown name."""
        if misspells and self.odd("enum-name"):
            return self.pick(["BOGUS", names[-1].lower()])
        return self.pick(unknown_numbers) if self.odd("enum-number") else self.pick(names)

    def key(self) -> Json:
        return {"key": b64(b"" if self.odd("empty-key") else self.pick(KEYS))}

    def key_range(self) -> Json:
        return self.key() | ({"range_end": b64(self.pick(ENDS))} if self.chance(0.55) else {})

    def recent_revision(self) -> int:
        return self.revision + self.pick([-8, -3, -1, 0, 0, 1])

    def put(self) -> Json:
        body = self.key() | self.some(0.3, lease=self.pick(LEASES), prev_kv=True)
        body |= self.some(0.06, ignore_value=True, ignore_lease=True)
        return body | self.some(0.2 if "ignore_value" in body else 0.9, value=b64(self.pick([b"x", b"y", b"z"])))

    def get(self) -> Json:
        # Keys that tie have no defined order in etcd, so only keys are sorted.
        return self.key_range() | self.some(
            0.12,
            limit=self.pick([-1, 1, 2]),
            revision=self.recent_revision(),
            serializable=True,
            keys_only=True,
            count_only=True,
            sort_order=self.enum(["NONE", "ASCEND", "DESCEND"], misspells=True),
            min_mod_revision=self.recent_revision(),
            max_mod_revision=self.recent_revision(),
            min_create_revision=self.recent_revision(),
            max_create_revision=self.recent_revision(),
        )

    def delete(self) -> Json:
        return self.key_range() | self.some(0.4, prev_kv=True)

    def condition(self) -> Json:
        operands: list[Json] = [
            {"version": 1},
            {"create_revision": 0},
            {"mod_revision": self.recent_revision()},
            {"value": b64(b"y")},
            {"lease": 1},
        ]
        body = self.pick(operands) | self.key_range()
        body["target"] = self.enum(["VERSION", "CREATE", "MOD", "VALUE", "LEASE"])
        body["result"] = self.enum(["EQUAL", "GREATER", "LESS", "NOT_EQUAL"])
        return body

    def txn(self, depth: int = 0) -> Json:
        def operation() -> Json:
            kinds: list[tuple[str, Callable[[], Json]]] = [("put", self.put)] * 2
            kinds += [("range", self.get), ("delete_range", self.delete)]
            if depth < 2:
                kinds.append(("txn", lambda: self.txn(depth + 1)))
            kind, make = self.pick(kinds)
            return {"request_" + kind: make()}

        def several(make: Callable[[], Json]) -> list[Json]:
            return [make() for _ in range(self.pick([0, 1, 1, 2]))]

        return {"compare": several(self.condition), "success": several(operation), "failure": several(operation)}

    def watch(self, watch_id: int) -> Json:
        body = self.key_range() | {"watch_id": watch_id}
        return body | self.some(
            0.25,
            prev_kv=True,
            fragment=True,
            start_revision=self.recent_revision(),
            filters=[self.enum(["NOPUT", "NODELETE"], unknown_numbers=[9], misspells=True)],
        )

    def password(self) -> Json:
        if self.odd("hashed-password", 0.3):
            return {"hashedPassword": b64(b"not a hash")}
        return {"password": "" if self.odd("empty-password", 0.3) else self.pick(PASSWORDS)}

    def user_options(self, probability: float) -> Json:
        return {"options": {"no_password": True}} if self.odd("no-password", probability) else {}

    def permission(self) -> Json:
        return self.key_range() | {"permType": self.enum(["READ", "WRITE", "READWRITE", "READWRITE"])}

    def auth_change(self, is_enabled: bool) -> tuple[str, Json]:
        """Returns a path below /auth/, and a body. The user root always keeps a password."""
        user, role = self.name(USERS), self.name(ROLES)
        options = self.user_options(0.6)
        password = {"password": self.pick(PASSWORDS)} if user == "root" else self.password()
        changes: list[tuple[float, tuple[str, Json]]] = [
            (3, ("user/add", {"name": user} | password | (options if user != "root" else {}))),
            (1, ("user/delete", {"name": user})),
            (1.5, ("user/changepw", {"name": user} | password)),
            (4, ("user/grant", {"user": user, "role": role if self.chance(0.3) else self.pick(ROLES[1:])})),
            (2, ("user/revoke", {"name": user, "role": role})),
            (2, ("role/add", {"name": role})),
            (0.7, ("role/delete", {"role": role})),
            (6, ("role/grant", {"name": role} | self.some(0.97, perm=self.permission()))),
            (3, ("role/revoke", {"role": role} | self.key_range())),
            (0.5, ("disable", {})),
            (1 if is_enabled else 15, ("enable", {})),
        ]
        return self.pick_weighted(changes)

    def inspection(self) -> tuple[str, Json]:
        """Returns the path and the body of a request that changes nothing."""
        requests: list[tuple[str, Json]] = [
            ("/auth/status", {}),
            ("/auth/user/list", {}),
            ("/auth/role/list", {}),
            ("/auth/user/get", {"name": self.name(USERS)}),
            ("/auth/role/get", {"role": self.name(ROLES)}),
            ("/cluster/member/list", self.some(0.5, linearizable=True)),
            ("/cluster/member/remove", {"ID": 7}),
            ("/cluster/member/promote", {"ID": 7}),
            ("/cluster/member/add", {"peerURLs": ["nonsense"]}),
            ("/cluster/member/update", {"ID": 7, "peerURLs": ["http://127.0.0.1:1"]}),
            ("/maintenance/status", {}),
            ("/maintenance/hash", {}),
            ("/maintenance/hashkv", {}),
            ("/maintenance/alarm", {}),
            ("/maintenance/snapshot", {}),
            ("/maintenance/transfer-leadership", {"targetID": 7}),
            ("/maintenance/alarm", {"action": "DEACTIVATE", "memberID": 7, "alarm": "NOSPACE"}),
            ("/maintenance/downgrade", {"action": "VALIDATE", "version": "3.5"}),
        ]
        return self.pick(requests)

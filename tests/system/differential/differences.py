"""Decides whether two responses differ, and whether the difference is known.

A difference has a name, such as `refuses: /kv/range 7 etcdserver: permission denied ['empty range']`. It consists of
what Solder does, the request, the errors with Solder's first, and the request's traits.
"""

import base64
import json
import re
from typing import Any

from gateway import Json

CREDENTIAL_ERROR = "(permission denied|invalid auth token|user name is empty)"
REQUEST_ERROR = (
    "(is provided|is not provided|duplicate key|URLs are invalid|invalid sort option|space exceeded|compacted"
    "|future revision|range is empty|not found)"
)

# Patterns for the names of the differences that docs/reference/etcd.md lists. None may start with ALLOWS.
LISTED = [
    # A request has two errors.
    f"other error: .*{CREDENTIAL_ERROR} / .*{REQUEST_ERROR}",
    "other error: stream /watch .*range is empty / .*compacted",
    # The user was added with `hashedPassword`.
    "refuses: /auth/authenticate .*invalid user ID or password .*'empty password'",
    # The range ends before its start key.
    "refuses: /kv/.*permission denied .*'empty range'",
    # The request has no credential.
    "refuses: /kv/txn .*user name is empty .*'empty transaction'",
]

# Where etcd 3.5 differs from 3.6, which Solder follows.
CHANGED_IN_3_6 = [
    # 3.6 no longer needs the root role for the status.
    "ALLOWS: /maintenance/status 7 etcdserver: permission denied",
    # The request names the version before 3.6.
    "ALLOWS: /maintenance/downgrade 3 etcdserver: invalid downgrade target version",
    # 3.6 gives these errors their gRPC codes.
    rf"other error: /maintenance/(hash|hashkv|snapshot) \d+ etcdserver: {CREDENTIAL_ERROR} / 2 auth: \2",
    # 3.6 lists all keys as the permission of the root role.
    "other result: /auth/role/get .*'root role'",
    # 3.6 checks the sort order.
    "(refuses|other error): /kv/(range|txn) 3 etcdserver: invalid sort option",
    # For a watch of all keys from a start key, 3.5 checks only the permission for that key.
    "(refuses|other error): stream /watch .*permission denied .*'open-ended watch'",
    # During NOSPACE, 3.5 skips the checks of permissions, and overlooks the puts of nested transactions.
    f"(refuses|other error): .*({CREDENTIAL_ERROR}|space exceeded) .*'during NOSPACE'",
]

# These responses describe the server or its files, or are random.
UNCOMPARED_RESULTS = [
    "/maintenance/status",
    "/maintenance/hash",
    "/maintenance/hashkv",
    "/maintenance/snapshot",
    "/auth/authenticate",
]


def is_known(name: str, is_etcd_3_5: bool) -> bool:
    patterns = LISTED + CHANGED_IN_3_6 if is_etcd_3_5 else LISTED
    return any(re.match(pattern, name) for pattern in patterns)


def name_difference(what: str, solder: Json, etcd: Json, traits: set[str]) -> str:
    """Takes normalized responses."""
    if "error" in solder:
        kind = "other error" if "error" in etcd else "refuses"
    else:
        kind = "ALLOWS" if "error" in etcd else "other result"

    errors = " / ".join(side["error"] for side in (solder, etcd) if "error" in side)
    return f"{kind}: {what} {errors} {sorted(traits) or ''}".strip()


def normalize(path: str, response: Json) -> Json:
    """Removes what differs between any two servers."""
    if "message" in response:
        return {"error": f"{response.get('code')} {response['message']}"}
    if isinstance(response.get("error"), dict):
        return normalize(path, response["error"])
    if path in UNCOMPARED_RESULTS:
        return {}

    result = dict(response.get("result", response))
    revision = result.pop("header", {}).get("revision")
    if path.startswith(("/kv/", "/lock/", "/election/")):
        result["revision"] = revision
    if path == "/lease/timetolive":
        result.update(TTL=int(result.get("TTL", 0)) > 0, keys=sorted(result.get("keys", [])))
    if "members" in result:
        result["members"] = len(result["members"])

    # Listed: Solder does not store the number of an unknown permission type.
    if "perm" in result:
        result["perm"] = [it | {"permType": 3} if isinstance(it.get("permType"), int) else it for it in result["perm"]]
    for name in ("leases", "alarms", "perm"):
        if name in result:
            result[name] = sorted(json.dumps(item, sort_keys=True) for item in result[name])
    return result


def request_traits(body: Any) -> set[str]:
    """Names what is unusual in a request, so that differences with one cause have one name."""
    if isinstance(body, list):
        return {trait for item in body for trait in request_traits(item)}
    if not isinstance(body, dict):
        return set()

    key, end = (base64.b64decode(body.get(name, "")) for name in ("key", "range_end"))
    applies = {
        "empty range": end not in (b"", b"\0") and end <= key,
        "empty key": body.get("key") == "",
        "empty password": body.get("password") == "",
        "empty transaction": body == {"compare": [], "success": [], "failure": []},
        "open-ended watch": "watch_id" in body and end == b"\0",
        "root role": body == {"role": "root"},
    }
    return {trait for trait in applies if applies[trait]} | request_traits(list(body.values()))

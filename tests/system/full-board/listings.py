"""Finds the listing routes, and requests each from many concurrent clients.

The routes come from the API's descriptions and from the web UI's router, so the test includes a new route
automatically. If that route needs parameters, the test fails until this file provides them.
"""

import base64
import http.client
import json
import re
import threading
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

from capped_board import ROOT, Failure, send

CLIENTS = 100

# A busy server may ask some of the clients to retry.
BUSY_STATUSES = {429, 503}

# These values select the largest responses.
PLACEHOLDERS = {
    "{device}": "hall/output0",
    "{field}": "services",
    "{key}": "?prefix",
    "{name}": "web",
    "ID": "app0",
    "NAME": "web",
    "NODE": "hall",
    "STATE": "any",
}
QUERIES = {
    "/devices": ["", "?local"],
    "/page/events": ["?show=boards,devices,services"],
    "/page/find": ["?text=rule"],
    "/page/history": [f"?key={b'devices/hall'.hex()}&before=10"],
    "/page/key": [f"?key={b'devices/hall'.hex()}"],
    "/page/keys": [f"?below={b'services/'.hex()}"],
    "/page/past": ["?device=hall/pump"],
}


class Listing(NamedTuple):
    method: str
    path: str
    body: object = None


def encode(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def find_in(file: str, pattern: str) -> list[str]:
    matches = re.findall(pattern, (ROOT / file).read_text(), re.MULTILINE | re.DOTALL)
    if not matches:
        raise Failure(f"cannot find the routes in {file}. Update {__file__}")
    return matches


def consul_paths() -> list[str]:
    paths = []
    for row in find_in("docs/reference/consul.md", r"^\| `GET /v1/[^\n]*"):
        prefix, *endings = re.findall(r"`(?:GET )?(.*?)`", row)
        paths += [prefix + ending for ending in endings]
    return paths


def web_ui_paths() -> list[str]:
    paths = ["/page/past"]
    for file in ("src/web_ui/lib.rs", "src/core/api/overview/mod.rs"):
        [router] = find_in(file, r"fn handle_get\(.*?^}")
        paths += [f"/page{path}" for path in re.findall(r'"(/[\w/-]+)"', router)]
    return sorted(set(paths))


def find_listings() -> list[Listing]:
    """Returns every GET route, and the calls of etcd's API that return a list."""
    described = json.loads((ROOT / "docs/openapi.json").read_text())["paths"]
    rest_paths = [path for path, methods in described.items() if "get" in methods]

    listings = []
    for template in rest_paths + consul_paths() + web_ui_paths():
        path = "/".join(PLACEHOLDERS.get(segment, segment) for segment in template.split("/"))
        listings += [Listing("GET", path + query) for query in QUERIES.get(path, [""])]

    listings += [Listing("POST", path, {}) for path in described if path.endswith(("/list", "/leases", "/conditions"))]
    listings.append(Listing("POST", "/v3/kv/range", {"key": encode("\0"), "range_end": encode("\0")}))
    return listings


def read_first_events(response: http.client.HTTPResponse) -> bool:
    """Tells whether the web UI's stream delivers its lists. The event `boards` follows the other lists."""
    missing = {b"event: devices\n", b"event: services\n", b"event: boards\n"}
    while missing and (line := response.readline()):
        missing.discard(line)
    return not missing


def is_served(listing: Listing, start: threading.Barrier) -> bool:
    start.wait()
    with send(*listing) as response:
        if response.getheader("Content-Type") == "text/event-stream":
            return read_first_events(response)
        content = response.read()

    if response.status != 200 and response.status not in BUSY_STATUSES:
        raise Failure(f"{listing.path}: status {response.status}: {content[:300]!r}")
    return response.status == 200


def request_together(listings: list[Listing]) -> int:
    """Divides the listings among the clients. Returns how many clients were served, which must be at least one."""
    start = threading.Barrier(CLIENTS)
    with ThreadPoolExecutor(CLIENTS) as pool:
        served = sum(pool.map(lambda client: is_served(listings[client % len(listings)], start), range(CLIENTS)))
    if served == 0:
        raise Failure("the server has rejected every client")
    return served

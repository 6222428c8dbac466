"""Runs a Kubernetes control plane on a store, and compares its behavior with expected.txt. Started by run.sh.

The store is the Solder or etcd server at HOST:PORT. This script starts an API server on it, then a controller manager
and a scheduler. No kubelet runs: `Nodes` imitates three. Each entry of STEPS produces a text, which must equal the text
that expected.txt has from a run on etcd. RECORD=1 rewrites that file. The steps build on each other, mostly in the
namespace `t1`. The options --move, --restart and --idle add checks that print their own results.

In Kubernetes, an object's resource version is the store's revision of its last change.

The command of --move runs while the API server is stopped. It must stop the old store, and start the new store at the
same address, because the API server restarts with the same flags.
"""

import argparse
import ctypes
import datetime
import difflib
import http.client
import json
import os
import pathlib
import re
import shlex
import signal
import socket
import ssl
import subprocess
import sys
import tempfile
import threading
import time
import urllib.parse
from collections.abc import Callable
from typing import Any, TypeVar

here = pathlib.Path(__file__).parent
options = argparse.ArgumentParser(prog="run.sh", description="Run Kubernetes on the store at HOST PORT.")
options.add_argument("programs", help=argparse.SUPPRESS)
options.add_argument("host", metavar="HOST")
options.add_argument("port", metavar="PORT", type=int)
options.add_argument(
    "--base", metavar="PORT", type=int, default=27400, help="use four loopback ports from PORT (default: 27400)"
)
options.add_argument(
    "--restart", metavar="COMMAND", help="restart the store with this bash command, three times during writes"
)
options.add_argument(
    "--idle", metavar="MINUTES", type=float, help="measure the store while three nodes send only heartbeats"
)
options.add_argument("--move", metavar="COMMAND", help="first move the data to another store with this bash command")
options.add_argument("--store-flags", metavar="FLAGS", help="connect the API server with these flags instead")
options.add_argument("--no-steps", action="store_true", help="skip the steps in expected.txt")
options.add_argument("--pid", metavar="FILE", help="read the store's PID from FILE (default: the listener on PORT)")
# `given.programs` is the directory of the Kubernetes binaries, which run.sh passes.
given = options.parse_args()

MAPS = "/api/v1/namespaces/{}/configmaps"
EVENTS = "/api/v1/namespaces/default/events"
LEASES = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases"
DEFINITIONS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
T = TypeVar("T")

running: dict[str, subprocess.Popen[bytes]] = {}
# These three are set at startup.
folder: pathlib.Path
context: ssl.SSLContext
watch: "Watch"


def start(name: str, *command: str) -> None:
    """Starts a program that the kernel kills when this process exits."""
    log = open(folder / f"{name}.log", "ab")
    prctl, pr_set_pdeathsig = ctypes.CDLL(None).prctl, 1
    running[name] = subprocess.Popen(
        [f"{given.programs}/{command[0]}", *command[1:]],
        stdin=subprocess.DEVNULL,
        stdout=log,
        stderr=log,
        cwd=folder,
        preexec_fn=lambda: prctl(pr_set_pdeathsig, signal.SIGKILL),
    )


def stop(names: list[str]) -> None:
    for name in names:
        running[name].terminate()
    for name in names:
        try:
            running[name].wait(10)
        except subprocess.TimeoutExpired:
            running[name].kill()
            running[name].wait()
        del running[name]


def certificates() -> None:
    """Creates a CA, server and administrator certificates, a token signing key, and a kubeconfig."""

    def openssl(*args: str) -> None:
        subprocess.run(["openssl", *args], cwd=folder, check=True, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE)

    key = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 30".split()
    openssl("req", "-x509", *key, "-subj", "/CN=test authority", "-keyout", "ca.key", "-out", "ca.crt")
    for name, subject, extension in (
        ("server", "/CN=kube-apiserver", "subjectAltName=IP:127.0.0.1"),
        ("admin", "/O=system:masters/CN=admin", "extendedKeyUsage=clientAuth"),
    ):
        openssl("req", "-new", *key, "-subj", subject, "-keyout", f"{name}.key", "-out", f"{name}.csr")
        (folder / "extension").write_text(extension)
        openssl(
            "x509",
            "-req",
            "-in",
            f"{name}.csr",
            "-CA",
            "ca.crt",
            "-CAkey",
            "ca.key",
            "-CAcreateserial",
            "-days",
            "30",
            "-extfile",
            "extension",
            "-out",
            f"{name}.crt",
        )
    openssl("genrsa", "-out", "tokens.key", "2048")
    (folder / "config").write_text(
        json.dumps(
            {
                "apiVersion": "v1",
                "kind": "Config",
                "current-context": "x",
                "contexts": [{"name": "x", "context": {"cluster": "c", "user": "u"}}],
                "clusters": [
                    {
                        "name": "c",
                        "cluster": {"server": f"https://127.0.0.1:{given.base}", "certificate-authority": "ca.crt"},
                    }
                ],
                "users": [{"name": "u", "user": {"client-certificate": "admin.crt", "client-key": "admin.key"}}],
            }
        )
    )


def store_flags() -> list[str]:
    """Returns the flags that connect the API server to the store.

    --store-flags may name files relative to the current directory, as in `--etcd-cafile=ca.crt`. The API server runs in
    another directory, so this makes those names absolute. It does not support names that are already absolute.
    """
    flags = given.store_flags or f"--etcd-servers=http://{given.host}:{given.port}"
    return [flag.replace("file=", f"file={os.getcwd()}/") for flag in flags.split()]


def api_server(name: str, port: int, *more: str) -> None:
    """Starts an API server with the extra flags `more`, and waits until it is ready."""
    start(
        name,
        "kube-apiserver",
        *store_flags(),
        f"--secure-port={port}",
        "--bind-address=127.0.0.1",
        "--advertise-address=127.0.0.1",
        "--tls-cert-file=server.crt",
        "--tls-private-key-file=server.key",
        "--client-ca-file=ca.crt",
        "--service-account-issuer=https://kubernetes.default.svc",
        "--service-account-key-file=tokens.key",
        "--service-account-signing-key-file=tokens.key",
        "--service-cluster-ip-range=10.0.0.0/24",
        "--authorization-mode=RBAC",
        # This plugin would reject pods until their namespace has a service account.
        "--disable-admission-plugins=ServiceAccount",
        "--profiling=false",
        *more,
    )
    end = time.time() + 180
    answer: object = "no response"
    while time.time() < end and running[name].poll() is None:
        try:
            status, answer = Api(port, 10).call("GET", "/readyz")
            if status == 200:
                return
        except OSError as e:
            answer = e
        time.sleep(0.5)
    last = (folder / f"{name}.log").read_text(errors="replace").strip().splitlines()[-3:]
    raise SystemExit(
        "\n".join(line[:300] for line in last)
        + f"\nRESULT: FAIL: the API server did not get ready: {str(answer)[:200]}"
    )


class Api:
    """One connection to an API server."""

    def __init__(self, port: int | None = None, timeout: float = 60) -> None:
        self.connection = http.client.HTTPSConnection("127.0.0.1", port or given.base, timeout=timeout, context=context)

    def open(
        self, method: str, path: str, body: Any = None, kind: str = "application/json", **query: Any
    ) -> http.client.HTTPResponse:
        path += "?" + urllib.parse.urlencode(query) if query else ""
        try:
            self.connection.request(method, path, json.dumps(body) if body else None, {"Content-Type": kind})
            return self.connection.getresponse()
        except (OSError, http.client.HTTPException):
            self.connection.close()
            raise

    def call(
        self, method: str, path: str, body: Any = None, kind: str = "application/json", **query: Any
    ) -> tuple[int, Any]:
        answer = self.open(method, path, body, kind, **query)
        text = answer.read()
        return answer.status, json.loads(text) if text[:1] == b"{" else text.decode()


class Watch(threading.Thread):
    """Follows a namespace's config maps like a controller: lists them, then watches from the last revision."""

    def __init__(self, namespace: str) -> None:
        super().__init__(daemon=True)
        self.path = MAPS.format(namespace)
        # The type of each event, and the name of its config map.
        self.seen: list[tuple[str, str]] = []
        self.problems: list[str] = []
        # How often the watch had to list everything. An ERROR event, as after a compaction, causes another list.
        self.lists = 0
        self.start()

    def run(self) -> None:
        revision: Any = None
        while True:
            try:
                if revision is None:
                    listed = Api().call("GET", self.path)[1]
                    revision, self.lists = listed["metadata"]["resourceVersion"], self.lists + 1
                    known = {name for _, name in self.seen}
                    self.seen += [
                        ("ADDED", i["metadata"]["name"]) for i in listed["items"] if i["metadata"]["name"] not in known
                    ]
                for line in Api().open(
                    "GET", self.path, watch=1, resourceVersion=revision, allowWatchBookmarks="true", timeoutSeconds=120
                ):
                    event = json.loads(line)
                    if event["type"] == "ERROR":
                        revision = None
                        break
                    new = event["object"]["metadata"]["resourceVersion"]
                    # Each change has its own revision. Only a bookmark, which reports progress, may repeat one.
                    if int(new) < int(revision) or (new == revision and event["type"] != "BOOKMARK"):
                        self.problems.append(f"revision {new} after {revision}")
                    revision = new
                    if event["type"] != "BOOKMARK":
                        self.seen.append((event["type"], event["object"]["metadata"]["name"]))
            except (OSError, http.client.HTTPException, KeyError, ValueError):
                time.sleep(0.2)

    def names(self, kind: str) -> list[str]:
        return [name for k, name in self.seen if k == kind]


class Nodes(threading.Thread):
    """Three nodes' heartbeats, as kubelets send them: a lease every 10 seconds, the status every 5 minutes."""

    def __init__(self) -> None:
        super().__init__(daemon=True)
        self.failed, self.slowest = 0, 0.0
        self.start()

    def beat(self, api: Api, name: str, status: bool) -> None:
        """Renews a node's lease, and creates the node if it is missing. With `status`, also reports it as ready."""
        now = datetime.datetime.now(datetime.UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
        begun = time.time()
        try:
            code, _ = api.call(
                "PATCH", f"{LEASES}/{name}", {"spec": {"renewTime": now}}, "application/merge-patch+json"
            )
            if code == 404:
                api.call("POST", "/api/v1/nodes", {"metadata": {"name": name}})
                api.call(
                    "POST",
                    LEASES,
                    {
                        "metadata": {"name": name},
                        "spec": {"holderIdentity": name, "leaseDurationSeconds": 40, "renewTime": now},
                    },
                )
            elif code != 200:
                self.failed += 1
            if status:
                ready = {
                    "type": "Ready",
                    "status": "True",
                    "reason": "KubeletReady",
                    "lastHeartbeatTime": now[:19] + "Z",
                    "lastTransitionTime": "2026-01-01T00:00:00Z",
                }
                api.call(
                    "PATCH",
                    f"/api/v1/nodes/{name}/status",
                    {"status": {"conditions": [ready], "capacity": {"cpu": "4", "memory": "1Gi", "pods": "110"}}},
                    "application/strategic-merge-patch+json",
                )
        except (OSError, http.client.HTTPException):
            self.failed += 1
        self.slowest = max(self.slowest, time.time() - begun)

    def run(self) -> None:
        api, turn = Api(timeout=10), 0
        while True:
            for i in range(3):
                # 30 turns of 10 seconds are 5 minutes.
                self.beat(api, f"pi{i}", turn % 30 == 0)
            turn += 1
            time.sleep(10)


def kubectl(command: str, given_input: str | None = None) -> str:
    """Returns kubectl's output and exit status. In long output, lines that differ only in numbers are merged."""
    done = subprocess.run(
        [f"{given.programs}/kubectl", "--kubeconfig=config", "--request-timeout=60s", *shlex.split(command)],
        cwd=folder,
        env={**os.environ, "HOME": str(folder)},
        input=given_input,
        text=True,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
    )
    lines = done.stdout.rstrip("\n").split("\n")
    if len(lines) > 9:
        kinds = [re.sub(r"\d+", "N", line) for line in lines]
        lines = [f"{kinds.count(k)} x {k}" for k in sorted(set(kinds))]
    return "\n".join([*lines, f"=> {done.returncode}"])


def until(wanted: T, observe: Callable[[], T], seconds: float = 90) -> T:
    """Polls until the wanted value appears or the time is up, and returns the last value."""
    end = time.time() + seconds
    while (seen := observe()) != wanted and time.time() < end:
        time.sleep(0.3)
    return seen


# Steps that need more than one kubectl command. Each returns the text to compare with expected.txt.


def five_hundred() -> str:
    """Creates the config maps m000 to m499. The label `grp` divides them into five groups."""
    maps = [
        {
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": {"name": f"m{i:03}", "labels": {"grp": str(i % 5)}},
            "data": {"v": "x" * 200},
        }
        for i in range(500)
    ]
    return kubectl("-n t1 create -f -", "\n".join(map(json.dumps, maps)))


def lists() -> str:
    """Lists with a limit: plainly, from the API server's cache (version 0), and with a label selector."""
    results = []
    queries: list[dict[str, Any]] = [
        {"limit": 100},
        {"limit": 100, "resourceVersion": 0},
        {"limit": 3, "labelSelector": "grp=2"},
    ]
    for query in queries:
        listed = Api().call("GET", MAPS.format("t1"), **query)[1]
        remaining = listed["metadata"].get("remainingItemCount")
        more = bool(listed["metadata"].get("continue"))
        results.append(f"{query}: {len(listed['items'])} items, remaining {remaining}, more {more}")
    return "\n".join(results)


def pages() -> str:
    """Deletes two config maps after the second page. The pages must still show a single revision."""
    api, names, more, count = Api(), [], "", 0
    while True:
        page = api.call("GET", MAPS.format("t1"), limit=90, **({"continue": more} if more else {}))[1]
        names += [i["metadata"]["name"] for i in page["items"]]
        more, count = page["metadata"].get("continue"), count + 1
        if count == 2:
            kubectl("-n t1 delete configmap m498 m499")
        if not more:
            now = len(Api().call("GET", MAPS.format("t1"))[1]["items"])
            ordered = names == sorted(names)
            return f"{count} pages, {len(names)} names, sorted {ordered}, with m499 {'m499' in names}, now {now}"


def side_by_side() -> str:
    """Sends 20 concurrent patches. None may be lost."""
    codes = []

    def patch(i: int) -> None:
        codes.append(
            Api().call(
                "PATCH", MAPS.format("t1") + "/a", {"data": {f"p{i}": "x"}}, "application/strategic-merge-patch+json"
            )[0]
        )

    threads = [threading.Thread(target=patch, args=[i]) for i in range(20)]
    for t in threads:
        t.start()
    for t in threads:
        t.join()
    data = Api().call("GET", MAPS.format("t1") + "/a")[1]["data"]
    return f"{codes.count(200)} patched, {sum(k[0] == 'p' for k in data)} there"


def deployment() -> str:
    """The controller manager creates pods, and the scheduler assigns them to nodes."""

    def placed() -> int:
        return sum("nodeName" in p["spec"] for p in Api().call("GET", "/api/v1/namespaces/t1/pods")[1]["items"])

    def sets() -> int:
        return len(Api().call("GET", "/apis/apps/v1/namespaces/t1/replicasets")[1]["items"])

    results = [
        kubectl("-n t1 create deployment web --image=none --replicas=3"),
        f"{until(3, placed)} pods placed",
        kubectl("-n t1 scale deployment web --replicas=5"),
        f"{until(5, placed)} pods placed",
        kubectl("-n t1 delete deployment web"),
        f"{until(0, sets)} replica sets left",
    ]
    # No kubelet confirms that a pod has stopped, so only a forced deletion removes the pods.
    kubectl("-n t1 delete pods --all --force --grace-period=0")
    return "\n".join([*results, f"{until(0, placed)} pods left"])


def watched() -> str:
    """Replaying the events of a watch must give the current list."""
    there = sorted(i["metadata"]["name"] for i in Api().call("GET", MAPS.format("t1"))[1]["items"])

    def result() -> list[str]:
        state: set[str] = set()
        for kind, name in list(watch.seen):
            (state.discard if kind == "DELETED" else state.add)(name)
        return sorted(state)

    same = until(there, result, 15) == there
    added = watch.names("ADDED")
    return (
        f"{len(added)} added, each once {len(added) == len(set(added))}, "
        f"{len(watch.names('DELETED'))} deleted, as listed {same}, faults {watch.problems[:3]}"
    )


def compaction() -> str:
    """Checks that a compacted revision can no longer be listed or watched, while a new list still works.

    A second API server compacts the store every two seconds. The continue token of a paged list names the revision of
    the first page, so both the next page and a watch from that revision must then fail with status 410. The objects
    are Events, because the API server does not cache those, and so passes each request to the store.
    """
    for i in range(12):
        Api().call(
            "POST",
            EVENTS,
            {
                "metadata": {"name": f"c{i:02}"},
                "involvedObject": {"namespace": "default"},
                "reason": "r",
                "type": "Normal",
            },
        )
    page = Api().call("GET", EVENTS, limit=5)[1]
    api_server("second API server", given.base + 3, "--etcd-compaction-interval=2s")
    second = len(Api(given.base + 3).call("GET", EVENTS)[1]["items"]) >= 12

    # Advances the revision, then requests the second page. That page expires once its revision is compacted.
    def turn() -> str:
        Api().call("PATCH", EVENTS + "/c00", {"message": str(time.time())}, "application/merge-patch+json")
        status, answer = Api().call("GET", EVENTS, limit=5, **{"continue": page["metadata"]["continue"]})
        return f"{status} {answer.get('reason')}"

    old_page = until("410 Expired", turn)
    old_watch = json.loads(
        Api()
        .open("GET", EVENTS, watch=1, resourceVersion=page["metadata"]["resourceVersion"], timeoutSeconds=5)
        .readline()
        or "{}"
    )
    fresh = len(Api().call("GET", EVENTS)[1]["items"]) >= 12
    stop(["second API server"])
    code = old_watch.get("object", {}).get("code")
    return f"second server reads the same: {second}\nold page: {old_page}\nold watch: {code}\nnew list: {fresh}"


CRD: dict[str, Any] = {
    "apiVersion": "apiextensions.k8s.io/v1",
    "kind": "CustomResourceDefinition",
    "metadata": {"name": "lamps.home.test"},
    "spec": {
        "group": "home.test",
        "scope": "Namespaced",
        "names": {"plural": "lamps", "singular": "lamp", "kind": "Lamp"},
        "versions": [
            {
                "name": "v1",
                "served": True,
                "storage": True,
                "schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}},
            }
        ],
    },
}
LAMP = {"apiVersion": "home.test/v1", "kind": "Lamp", "metadata": {"name": "l1"}, "spec": {"on": True}}
LEASE = {
    "apiVersion": "coordination.k8s.io/v1",
    "kind": "Lease",
    "metadata": {"name": "x"},
    "spec": {"holderIdentity": "me", "leaseDurationSeconds": 40},
}
# A step is a kubectl command, a command with its input, or a function.
STEPS: list[str | tuple[str, dict[str, Any]] | Callable[[], str]] = [
    # Both objects are created twice. The second attempt must fail with "already exists".
    "create namespace t1",
    "create namespace t1",
    "-n t1 create configmap a --from-literal=x=1",
    "-n t1 create configmap a --from-literal=x=1",
    five_hundred,
    "-n t1 get configmaps --chunk-size=50 -o name",
    lists,
    pages,
    """-n t1 patch configmap a -p '{"data":{"y":"2"}}'""",
    "-n t1 get configmap a -o jsonpath={.data}",
    side_by_side,
    "-n t1 annotate configmap a k=v",
    "-n t1 label configmap -l grp=1 z=1",
    "-n t1 get configmaps -l z=1 -o name",
    ("apply -f -", CRD),
    "wait --for=condition=Established crd/lamps.home.test --timeout=60s",
    ("-n t1 apply -f -", LAMP),
    "-n t1 get lamps -o name",
    """-n t1 patch lamp l1 --type=merge -p '{"spec":{"on":false}}'""",
    "-n t1 get lamp l1 -o jsonpath={.spec.on}",
    "-n t1 delete lamp l1",
    "delete crd lamps.home.test",
    ("-n t1 apply -f -", LEASE),
    """-n t1 patch lease x -p '{"spec":{"holderIdentity":"you"}}'""",
    "-n t1 get lease x -o jsonpath={.spec.holderIdentity}",
    deployment,
    "-n t1 delete configmap -l grp=1",
    watched,
    compaction,
    "delete namespace t1 --timeout=120s",
    "get namespaces -o name",
    "-n t1 get configmaps -o name",
    "get --raw /readyz",
]


def restarts() -> list[str]:
    """Writes config maps while the store restarts three times, and 100 more afterwards. Returns the problems.

    Every acknowledged config map must still exist, and a watch must have seen it exactly once.
    """
    # `kept` has the names of the acknowledged config maps. `after` counts those written after the last restart.
    seen, kept, failed, slowest = Watch("default"), [], 0, 0.0
    until(1, lambda: seen.lists, 30)
    problems = []

    def restart() -> None:
        for _ in range(3):
            time.sleep(4)
            with open(folder / "restart.log", "ab") as log:
                code = subprocess.run(
                    ["bash", "-c", given.restart], stdin=subprocess.DEVNULL, stdout=log, stderr=log
                ).returncode
            if code:
                problems.append(f"the restart command returned {code}")

    thread = threading.Thread(target=restart)
    thread.start()
    api, number, after = Api(timeout=30), 0, 0
    end = time.time() + 300
    while (thread.is_alive() or after < 100) and time.time() < end:
        begun, code = time.time(), 0
        try:
            code = api.call("POST", MAPS.format("default"), {"metadata": {"name": f"r{number}"}})[0]
        except (OSError, http.client.HTTPException):
            pass
        slowest = max(slowest, time.time() - begun)
        if code == 201:
            kept.append(f"r{number}")
            after += not thread.is_alive()
        else:
            failed += 1
        number += 1
        time.sleep(0.03)
    thread.join()
    if after < 100:
        problems.append("writes did not resume after the last restart")
    lost = [name for name in kept if api.call("GET", f"{MAPS.format('default')}/{name}")[0] != 200]
    missing = until(set[str](), lambda: set(kept) - set(seen.names("ADDED")), 20)
    added = seen.names("ADDED")
    twice = len(added) - len(set(added))
    print(
        f"restarts: {len(kept)} config maps acknowledged, {failed} rejected, slowest {slowest:.1f} s, "
        f"the watch listed again {seen.lists - 1} times"
    )
    for what, names in (("acknowledged, but lost", lost), ("never seen by the watch", sorted(missing))):
        if names:
            problems.append(f"{len(names)} config maps {what}: {' '.join(names[:5])}")
    if twice:
        problems.append(f"the watch saw {twice} config maps twice")
    return problems + seen.problems[:3]


def create_custom_resources(count: int) -> list[str]:
    """Creates custom resource definitions with one object each, and returns the paths that list the objects."""
    api = Api()
    groups = [f"room{number}.test" for number in range(count)]
    for group in groups:
        definition = {**CRD, "metadata": {"name": f"lamps.{group}"}, "spec": {**CRD["spec"], "group": group}}
        status, response = api.call("POST", DEFINITIONS, definition)
        assert status == 201, response

    def create_lamp(group: str) -> str:
        path = f"/apis/{group}/v1/namespaces/default/lamps"
        status = until(201, lambda: api.call("POST", path, {**LAMP, "apiVersion": f"{group}/v1"})[0])
        assert status == 201, f"{path}: {status}"
        return path

    return [create_lamp(group) for group in groups]


def resource_versions(paths: list[str]) -> dict[str, str]:
    """Returns the resource version of every object in these lists, by the object's path."""
    api = Api()

    def items(path: str) -> Any:
        # The API server rejects requests while it fills its cache.
        until(200, lambda: api.call("GET", path)[0])
        return api.call("GET", path)[1]["items"]

    return {
        f"{path}/{item['metadata']['name']}": item["metadata"]["resourceVersion"]
        for path in paths
        for item in items(path)
    }


def move() -> list[str]:
    """Replaces the store while the API server is stopped. No resource version may change."""
    # The API server lists and watches each kind of resource separately, so its restart puts the new store under load.
    lamps = create_custom_resources(200)
    paths = [*lamps, DEFINITIONS, "/api/v1/namespaces", "/apis/rbac.authorization.k8s.io/v1/clusterroles"]
    before = resource_versions(paths)

    stop(["API server"])
    subprocess.run(["bash", "-ec", given.move], stdin=subprocess.DEVNULL, check=True)
    api_server("API server", given.base)

    after = resource_versions(paths)
    print(f"move: compared the resource versions of {len(before)} objects")
    problems = [
        f"{name} had version {before.get(name)}, and now has {after.get(name)}"
        for name in before | after
        if before.get(name) != after.get(name)
    ]

    # An update must accept the version from before the move.
    lamp = f"{lamps[0]}/l1"
    patch = {"metadata": {"resourceVersion": before[lamp]}, "spec": {"on": False}}
    status, response = Api().call("PATCH", lamp, patch, "application/merge-patch+json")
    if status != 200:
        problems.append(f"an update after the move failed: {response}")
    return problems


def store_pid() -> int | None:
    """Returns the PID of the local process that listens on PORT."""
    wanted = set()
    for table in ("tcp", "tcp6"):
        for line in pathlib.Path(f"/proc/net/{table}").read_text().splitlines()[1:]:
            fields = line.split()
            # The state 0A is LISTEN, and field 9 is the socket's inode.
            if fields[3] == "0A" and int(fields[1].rsplit(":")[-1], 16) == given.port:
                wanted.add(f"socket:[{fields[9]}]")
    for process in pathlib.Path("/proc").glob("[0-9]*"):
        try:
            if any(os.readlink(fd) in wanted for fd in (process / "fd").iterdir()):
                return int(process.name)
        except OSError:
            pass
    return None


def counters(pid: int | None) -> tuple[dict[str, float], dict[str, str], dict[str, float]]:
    """Returns three maps. The last two are empty without a PID.

    0. The number of requests that the API server has sent to the store, by operation.
    1. The store's memory in KiB: "VmRSS" is all resident memory, and "RssAnon" the part that no file backs.
    2. The store's totals: "written" in bytes, and "cpu" in seconds.
    """
    requests: dict[str, float] = {}
    for line in Api().call("GET", "/metrics")[1].splitlines():
        if found := re.match(r'etcd_request_duration_seconds_count\{.*operation="(\w+)".*\} (\S+)', line):
            requests[found[1]] = requests.get(found[1], 0) + float(found[2])
    if not pid:
        return requests, {}, {}
    process = pathlib.Path(f"/proc/{pid}")
    memory = dict(re.findall(r"(VmRSS|RssAnon):\s+(\d+)", (process / "status").read_text()))
    # After the command name, fields 11 and 12 are the user and system CPU time.
    ticks = (process / "stat").read_text().rsplit(")")[-1].split()
    return (
        requests,
        memory,
        {
            "written": int(re.findall(r"^write_bytes: (\d+)", (process / "io").read_text(), re.M)[0]),
            "cpu": (int(ticks[11]) + int(ticks[12])) / os.sysconf("SC_CLK_TCK"),
        },
    )


def idle(nodes: Nodes) -> None:
    """Prints what the store consumes during --idle minutes of heartbeats. No value fails the test."""
    pid = int(pathlib.Path(given.pid).read_text()) if given.pid else store_pid()
    time.sleep(20)  # Let the work from earlier steps finish.
    nodes.slowest = 0
    before, begun = counters(pid), time.time()
    time.sleep(given.idle * 60)
    after, minutes = counters(pid), (time.time() - begun) / 60
    each = {k: (v - before[0].get(k, 0)) / minutes for k, v in sorted(after[0].items())}
    print(
        f"idle: {minutes:.1f} minutes; the API server's requests per minute: {sum(each.values()):.0f}:",
        ", ".join(f"{k} {v:.1f}" for k, v in each.items() if v),
    )
    print(f"idle: slowest heartbeat {nodes.slowest:.2f} s")
    if pid:
        written_mb = (after[2]["written"] - before[2]["written"]) / 1e6
        cpu_seconds = after[2]["cpu"] - before[2]["cpu"]
        rss_mib, anonymous_mib = int(after[1]["VmRSS"]) / 1024, int(after[1]["RssAnon"]) / 1024
        print(
            f"idle: process {pid}: {written_mb:.2f} MB written, {cpu_seconds:.1f} s of CPU, "
            f"{rss_mib:.0f} MiB resident, {anonymous_mib:.0f} MiB anonymous"
        )
    else:
        print("idle: the store's process is not on this machine, so it was not measured")


def main() -> int:
    global context, watch
    for port in range(given.base, given.base + 4):
        with socket.socket() as s:
            s.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            try:
                s.bind(("127.0.0.1", port))
            except OSError:
                raise SystemExit(f"RESULT: FAIL: port {port} is taken; choose others with --base") from None
    certificates()
    context = ssl.create_default_context(cafile=folder / "ca.crt")
    context.load_cert_chain(folder / "admin.crt", folder / "admin.key")
    api_server("API server", given.base)
    if Api().call("GET", "/api/v1/namespaces/t1")[0] != 404:
        raise SystemExit("RESULT: FAIL: a fresh store is needed; this one has the namespace t1")
    problems = move() if given.move else []
    shared = [
        "--kubeconfig=config",
        "--bind-address=127.0.0.1",
        "--cert-dir=.",
        "--authentication-skip-lookup=true",
        "--profiling=false",
    ]
    start(
        "controller manager",
        "kube-controller-manager",
        *shared,
        f"--secure-port={given.base + 1}",
        "--service-account-private-key-file=tokens.key",
        "--root-ca-file=ca.crt",
    )
    start("scheduler", "kube-scheduler", *shared, f"--secure-port={given.base + 2}")
    nodes, watch = Nodes(), Watch("t1")
    got = {}
    for number, step in enumerate([] if given.no_steps else STEPS, 1):
        if callable(step):
            name, text = step.__name__.replace("_", " "), step()
        elif isinstance(step, tuple):
            name, text = f"kubectl {step[0]} <<< {step[1]['kind']}", kubectl(step[0], json.dumps(step[1]))
        else:
            name, text = f"kubectl {step}", kubectl(step)
        got[f"{number} {name}"] = text + "\n"
    expected = here / "expected.txt"
    if os.environ.get("RECORD") and got:
        expected.write_text("".join(f"### {name}\n{text}" for name, text in got.items()))
    want = {} if given.no_steps else dict(part.split("\n", 1) for part in expected.read_text().split("### ")[1:])
    bad = 0
    for name in want:
        lines = [
            line
            for line in difflib.unified_diff(want[name].splitlines(), got.get(name, "").splitlines(), n=0, lineterm="")
            if not re.match(r"---|\+\+\+|@@", line)
        ]
        if lines:
            bad += 1
            print(f"BAD: {name}", *(f"  {line[:200]}" for line in lines[:6]), sep="\n")
    problems += restarts() if given.restart else []
    if given.idle:
        idle(nodes)
    problems += [f"the {name} exited unexpectedly" for name, process in running.items() if process.poll() is not None]
    for problem in problems:
        print(f"BAD: {problem}")
    steps = f"{len(want) - bad} of {len(want)} steps match etcd" if want else "without the steps"
    print(f"RESULT: {'FAIL' if bad or problems else 'PASS'}: {steps}, {len(problems)} other problems")
    return 1 if bad or problems else 0


for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
    signal.signal(number, lambda n, _: sys.exit(128 + n))
with tempfile.TemporaryDirectory(prefix="kubernetes.") as name:
    folder = pathlib.Path(name)
    try:
        code = main()
    finally:
        stop(list(running))
sys.exit(code)

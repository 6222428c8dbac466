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
from dataclasses import dataclass
from typing import Any, TypeVar

here = pathlib.Path(__file__).parent
parser = argparse.ArgumentParser(prog="run.sh", description="Run Kubernetes on the store at HOST PORT.")
parser.add_argument("programs", help=argparse.SUPPRESS)
parser.add_argument("host", metavar="HOST")
parser.add_argument("port", metavar="PORT", type=int)
parser.add_argument(
    "--base", metavar="PORT", type=int, default=27400, help="use four loopback ports from PORT (default: 27400)"
)
parser.add_argument(
    "--restart", metavar="COMMAND", help="restart the store with this bash command, three times during writes"
)
parser.add_argument(
    "--idle", metavar="MINUTES", type=float, help="measure the store while three nodes send only heartbeats"
)
parser.add_argument("--move", metavar="COMMAND", help="first move the data to another store with this bash command")
parser.add_argument("--store-flags", metavar="FLAGS", help="connect the API server with these flags instead")
parser.add_argument("--no-steps", action="store_true", help="skip the steps in expected.txt")
parser.add_argument("--pid", metavar="FILE", help="read the store's PID from FILE (default: the listener on PORT)")
# `options.programs` is the directory of the Kubernetes binaries, which run.sh passes.
options = parser.parse_args()

CONFIG_MAPS = "/api/v1/namespaces/{}/configmaps"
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
        [f"{options.programs}/{command[0]}", *command[1:]],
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


def create_credentials() -> None:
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
                        "cluster": {"server": f"https://127.0.0.1:{options.base}", "certificate-authority": "ca.crt"},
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
    flags = options.store_flags or f"--etcd-servers=http://{options.host}:{options.port}"
    return [flag.replace("file=", f"file={os.getcwd()}/") for flag in flags.split()]


def start_api_server(name: str, port: int, *more: str) -> None:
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
        self.connection = http.client.HTTPSConnection(
            "127.0.0.1", port or options.base, timeout=timeout, context=context
        )

    def open(
        self, method: str, path: str, body: Any = None, content_type: str = "application/json", **query: Any
    ) -> http.client.HTTPResponse:
        path += "?" + urllib.parse.urlencode(query) if query else ""
        try:
            self.connection.request(method, path, json.dumps(body) if body else None, {"Content-Type": content_type})
            return self.connection.getresponse()
        except (OSError, http.client.HTTPException):
            self.connection.close()
            raise

    def call(
        self, method: str, path: str, body: Any = None, content_type: str = "application/json", **query: Any
    ) -> tuple[int, Any]:
        answer = self.open(method, path, body, content_type, **query)
        text = answer.read()
        return answer.status, json.loads(text) if text[:1] == b"{" else text.decode()


class Watch(threading.Thread):
    """Follows a namespace's config maps like a controller: lists them, then watches from the last revision."""

    def __init__(self, namespace: str) -> None:
        super().__init__(daemon=True)
        self.path = CONFIG_MAPS.format(namespace)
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


def kubectl(command: str, stdin: str | None = None) -> str:
    """Returns kubectl's output and exit status. In long output, lines that differ only in numbers are merged."""
    done = subprocess.run(
        [f"{options.programs}/kubectl", "--kubeconfig=config", "--request-timeout=60s", *shlex.split(command)],
        cwd=folder,
        env={**os.environ, "HOME": str(folder)},
        input=stdin,
        text=True,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
    )
    lines = done.stdout.rstrip("\n").split("\n")
    if len(lines) > 9:
        kinds = [re.sub(r"\d+", "N", line) for line in lines]
        lines = [f"{kinds.count(k)} x {k}" for k in sorted(set(kinds))]
    return "\n".join([*lines, f"=> {done.returncode}"])


def poll_until(wanted: T, observe: Callable[[], T], seconds: float = 90) -> T:
    """Polls until the wanted value appears or the time is up, and returns the last value."""
    end = time.time() + seconds
    while (seen := observe()) != wanted and time.time() < end:
        time.sleep(0.3)
    return seen


# Steps that need more than one kubectl command. Each returns the text to compare with expected.txt.


def create_500_config_maps() -> str:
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


def list_with_limits() -> str:
    """Lists with a limit: plainly, from the API server's cache (version 0), and with a label selector."""
    results = []
    queries: list[dict[str, Any]] = [
        {"limit": 100},
        {"limit": 100, "resourceVersion": 0},
        {"limit": 3, "labelSelector": "grp=2"},
    ]
    for query in queries:
        listed = Api().call("GET", CONFIG_MAPS.format("t1"), **query)[1]
        remaining = listed["metadata"].get("remainingItemCount")
        more = bool(listed["metadata"].get("continue"))
        results.append(f"{query}: {len(listed['items'])} items, remaining {remaining}, more {more}")
    return "\n".join(results)


def paginate_during_deletes() -> str:
    """Deletes two config maps after the second page. The pages must still show a single revision."""
    api, names, more, count = Api(), [], "", 0
    while True:
        page = api.call("GET", CONFIG_MAPS.format("t1"), limit=90, **({"continue": more} if more else {}))[1]
        names += [i["metadata"]["name"] for i in page["items"]]
        more, count = page["metadata"].get("continue"), count + 1
        if count == 2:
            kubectl("-n t1 delete configmap m498 m499")
        if not more:
            now = len(Api().call("GET", CONFIG_MAPS.format("t1"))[1]["items"])
            ordered = names == sorted(names)
            return f"{count} pages, {len(names)} names, sorted {ordered}, with m499 {'m499' in names}, now {now}"


def patch_concurrently() -> str:
    """Sends 20 concurrent patches. None may be lost."""
    codes = []

    def patch(i: int) -> None:
        codes.append(
            Api().call(
                "PATCH",
                CONFIG_MAPS.format("t1") + "/a",
                {"data": {f"p{i}": "x"}},
                "application/strategic-merge-patch+json",
            )[0]
        )

    threads = [threading.Thread(target=patch, args=[i]) for i in range(20)]
    for t in threads:
        t.start()
    for t in threads:
        t.join()
    data = Api().call("GET", CONFIG_MAPS.format("t1") + "/a")[1]["data"]
    return f"{codes.count(200)} patched, {sum(k[0] == 'p' for k in data)} there"


def scale_deployment() -> str:
    """The controller manager creates pods, and the scheduler assigns them to nodes."""

    def scheduled_pods() -> int:
        return sum("nodeName" in p["spec"] for p in Api().call("GET", "/api/v1/namespaces/t1/pods")[1]["items"])

    def replica_sets() -> int:
        return len(Api().call("GET", "/apis/apps/v1/namespaces/t1/replicasets")[1]["items"])

    results = [
        kubectl("-n t1 create deployment web --image=none --replicas=3"),
        f"{poll_until(3, scheduled_pods)} pods placed",
        kubectl("-n t1 scale deployment web --replicas=5"),
        f"{poll_until(5, scheduled_pods)} pods placed",
        kubectl("-n t1 delete deployment web"),
        f"{poll_until(0, replica_sets)} replica sets left",
    ]
    # No kubelet confirms that a pod has stopped, so only a forced deletion removes the pods.
    kubectl("-n t1 delete pods --all --force --grace-period=0")
    return "\n".join([*results, f"{poll_until(0, scheduled_pods)} pods left"])


def replay_watch() -> str:
    """Replaying the events of a watch must give the current list."""
    there = sorted(i["metadata"]["name"] for i in Api().call("GET", CONFIG_MAPS.format("t1"))[1]["items"])

    def result() -> list[str]:
        state: set[str] = set()
        for kind, name in list(watch.seen):
            (state.discard if kind == "DELETED" else state.add)(name)
        return sorted(state)

    same = poll_until(there, result, 15) == there
    added = watch.names("ADDED")
    return (
        f"{len(added)} added, each once {len(added) == len(set(added))}, "
        f"{len(watch.names('DELETED'))} deleted, as listed {same}, faults {watch.problems[:3]}"
    )


def read_after_compaction() -> str:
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
    start_api_server("second API server", options.base + 3, "--etcd-compaction-interval=2s")
    second = len(Api(options.base + 3).call("GET", EVENTS)[1]["items"]) >= 12

    # Advances the revision, then requests the second page. That page expires once its revision is compacted.
    def request_second_page() -> str:
        Api().call("PATCH", EVENTS + "/c00", {"message": str(time.time())}, "application/merge-patch+json")
        status, answer = Api().call("GET", EVENTS, limit=5, **{"continue": page["metadata"]["continue"]})
        return f"{status} {answer.get('reason')}"

    old_page = poll_until("410 Expired", request_second_page)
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
    create_500_config_maps,
    "-n t1 get configmaps --chunk-size=50 -o name",
    list_with_limits,
    paginate_during_deletes,
    """-n t1 patch configmap a -p '{"data":{"y":"2"}}'""",
    "-n t1 get configmap a -o jsonpath={.data}",
    patch_concurrently,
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
    scale_deployment,
    "-n t1 delete configmap -l grp=1",
    replay_watch,
    read_after_compaction,
    "delete namespace t1 --timeout=120s",
    "get namespaces -o name",
    "-n t1 get configmaps -o name",
    "get --raw /readyz",
]


def check_store_restarts() -> list[str]:
    """Writes config maps while the store restarts three times, and 100 more afterwards. Returns the problems.

    Every acknowledged config map must still exist, and a watch must have seen it exactly once.
    """
    watcher = Watch("default")
    acknowledged, failed, slowest = [], 0, 0.0
    poll_until(1, lambda: watcher.lists, 30)
    problems = []

    def restart() -> None:
        for _ in range(3):
            time.sleep(4)
            with open(folder / "restart.log", "ab") as log:
                code = subprocess.run(
                    ["bash", "-c", options.restart], stdin=subprocess.DEVNULL, stdout=log, stderr=log
                ).returncode
            if code:
                problems.append(f"the restart command returned {code}")

    restarter = threading.Thread(target=restart)
    restarter.start()
    api, number, writes_after_restarts = Api(timeout=30), 0, 0
    end = time.time() + 300
    while (restarter.is_alive() or writes_after_restarts < 100) and time.time() < end:
        begun, code = time.time(), 0
        try:
            code = api.call("POST", CONFIG_MAPS.format("default"), {"metadata": {"name": f"r{number}"}})[0]
        except (OSError, http.client.HTTPException):
            pass
        slowest = max(slowest, time.time() - begun)
        if code == 201:
            acknowledged.append(f"r{number}")
            writes_after_restarts += not restarter.is_alive()
        else:
            failed += 1
        number += 1
        time.sleep(0.03)
    restarter.join()
    if writes_after_restarts < 100:
        problems.append("writes did not resume after the last restart")
    lost = [name for name in acknowledged if api.call("GET", f"{CONFIG_MAPS.format('default')}/{name}")[0] != 200]
    missing = poll_until(set[str](), lambda: set(acknowledged) - set(watcher.names("ADDED")), 20)
    added = watcher.names("ADDED")
    twice = len(added) - len(set(added))
    print(
        f"restarts: {len(acknowledged)} config maps acknowledged, {failed} rejected, slowest {slowest:.1f} s, "
        f"the watch listed again {watcher.lists - 1} times"
    )
    for what, names in (("acknowledged, but lost", lost), ("never seen by the watch", sorted(missing))):
        if names:
            problems.append(f"{len(names)} config maps {what}: {' '.join(names[:5])}")
    if twice:
        problems.append(f"the watch saw {twice} config maps twice")
    return problems + watcher.problems[:3]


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
        status = poll_until(201, lambda: api.call("POST", path, {**LAMP, "apiVersion": f"{group}/v1"})[0])
        assert status == 201, f"{path}: {status}"
        return path

    return [create_lamp(group) for group in groups]


def resource_versions(paths: list[str]) -> dict[str, str]:
    """Returns the resource version of every object in these lists, by the object's path."""
    api = Api()

    def items(path: str) -> Any:
        # The API server rejects requests while it fills its cache.
        poll_until(200, lambda: api.call("GET", path)[0])
        return api.call("GET", path)[1]["items"]

    return {
        f"{path}/{item['metadata']['name']}": item["metadata"]["resourceVersion"]
        for path in paths
        for item in items(path)
    }


def check_move() -> list[str]:
    """Replaces the store while the API server is stopped. No resource version may change."""
    # The API server lists and watches each kind of resource separately, so its restart puts the new store under load.
    lamps = create_custom_resources(200)
    paths = [*lamps, DEFINITIONS, "/api/v1/namespaces", "/apis/rbac.authorization.k8s.io/v1/clusterroles"]
    before = resource_versions(paths)

    stop(["API server"])
    subprocess.run(["bash", "-ec", options.move], stdin=subprocess.DEVNULL, check=True)
    start_api_server("API server", options.base)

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
            if fields[3] == "0A" and int(fields[1].rsplit(":")[-1], 16) == options.port:
                wanted.add(f"socket:[{fields[9]}]")
    for process in pathlib.Path("/proc").glob("[0-9]*"):
        try:
            if any(os.readlink(fd) in wanted for fd in (process / "fd").iterdir()):
                return int(process.name)
        except OSError:
            pass
    return None


def store_requests() -> dict[str, float]:
    """Returns the number of requests that the API server has sent to the store, by operation."""
    requests: dict[str, float] = {}
    for line in Api().call("GET", "/metrics")[1].splitlines():
        if found := re.match(r'etcd_request_duration_seconds_count\{.*operation="(\w+)".*\} (\S+)', line):
            requests[found[1]] = requests.get(found[1], 0) + float(found[2])
    return requests


@dataclass
class ProcessUsage:
    resident_kib: int
    # The part of the resident memory that no file backs.
    anonymous_kib: int
    written_bytes: int
    cpu_seconds: float


def process_usage(pid: int) -> ProcessUsage:
    process = pathlib.Path(f"/proc/{pid}")
    memory = dict(re.findall(r"(VmRSS|RssAnon):\s+(\d+)", (process / "status").read_text()))
    # After the command name, fields 11 and 12 are the user and system CPU time.
    ticks = (process / "stat").read_text().rsplit(")")[-1].split()
    return ProcessUsage(
        resident_kib=int(memory["VmRSS"]),
        anonymous_kib=int(memory["RssAnon"]),
        written_bytes=int(re.findall(r"^write_bytes: (\d+)", (process / "io").read_text(), re.M)[0]),
        cpu_seconds=(int(ticks[11]) + int(ticks[12])) / os.sysconf("SC_CLK_TCK"),
    )


def measure_idle_store(nodes: Nodes) -> None:
    """Prints what the store consumes during --idle minutes of heartbeats. No value fails the test."""
    pid = int(pathlib.Path(options.pid).read_text()) if options.pid else store_pid()
    time.sleep(20)  # Let the work from earlier steps finish.
    nodes.slowest = 0

    requests_before = store_requests()
    usage_before = process_usage(pid) if pid else None
    begun = time.time()
    time.sleep(options.idle * 60)
    requests_after = store_requests()
    usage_after = process_usage(pid) if pid else None
    minutes = (time.time() - begun) / 60

    rates = {
        operation: (count - requests_before.get(operation, 0)) / minutes
        for operation, count in sorted(requests_after.items())
    }
    print(
        f"idle: {minutes:.1f} minutes; the API server's requests per minute: {sum(rates.values()):.0f}:",
        ", ".join(f"{operation} {rate:.1f}" for operation, rate in rates.items() if rate),
    )
    print(f"idle: slowest heartbeat {nodes.slowest:.2f} s")
    if usage_before and usage_after:
        written_mb = (usage_after.written_bytes - usage_before.written_bytes) / 1e6
        cpu_seconds = usage_after.cpu_seconds - usage_before.cpu_seconds
        rss_mib = usage_after.resident_kib / 1024
        anonymous_mib = usage_after.anonymous_kib / 1024
        print(
            f"idle: process {pid}: {written_mb:.2f} MB written, {cpu_seconds:.1f} s of CPU, "
            f"{rss_mib:.0f} MiB resident, {anonymous_mib:.0f} MiB anonymous"
        )
    else:
        print("idle: the store's process is not on this machine, so it was not measured")


def require_free_ports() -> None:
    for port in range(options.base, options.base + 4):
        with socket.socket() as s:
            s.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            try:
                s.bind(("127.0.0.1", port))
            except OSError:
                raise SystemExit(f"RESULT: FAIL: port {port} is taken; choose others with --base") from None


def start_controllers() -> None:
    """Starts the controller manager and the scheduler."""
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
        f"--secure-port={options.base + 1}",
        "--service-account-private-key-file=tokens.key",
        "--root-ca-file=ca.crt",
    )
    start("scheduler", "kube-scheduler", *shared, f"--secure-port={options.base + 2}")


def run_steps() -> dict[str, str]:
    """Runs STEPS, and returns the text of each step by its number and name."""
    texts = {}
    for number, step in enumerate(STEPS, 1):
        if callable(step):
            name, text = step.__name__.replace("_", " "), step()
        elif isinstance(step, tuple):
            command, manifest = step
            name, text = f"kubectl {command} <<< {manifest['kind']}", kubectl(command, json.dumps(manifest))
        else:
            name, text = f"kubectl {step}", kubectl(step)
        texts[f"{number} {name}"] = text + "\n"
    return texts


def record_expected(texts: dict[str, str]) -> None:
    (here / "expected.txt").write_text("".join(f"### {name}\n{text}" for name, text in texts.items()))


def read_expected() -> dict[str, str]:
    sections = (here / "expected.txt").read_text().split("### ")[1:]
    return dict(section.split("\n", 1) for section in sections)


def step_matches(name: str, expected: str, actual: str) -> bool:
    """Compares the texts of a step, and prints the first differences."""
    diff = difflib.unified_diff(expected.splitlines(), actual.splitlines(), n=0, lineterm="")
    differences = [line for line in diff if not line.startswith(("---", "+++", "@@"))]
    if differences:
        print(f"BAD: {name}", *(f"  {line[:200]}" for line in differences[:6]), sep="\n")
    return not differences


def main() -> int:
    global context, watch
    require_free_ports()
    create_credentials()
    context = ssl.create_default_context(cafile=folder / "ca.crt")
    context.load_cert_chain(folder / "admin.crt", folder / "admin.key")
    start_api_server("API server", options.base)
    if Api().call("GET", "/api/v1/namespaces/t1")[0] != 404:
        raise SystemExit("RESULT: FAIL: a fresh store is needed; this one has the namespace t1")
    problems = check_move() if options.move else []
    start_controllers()
    nodes, watch = Nodes(), Watch("t1")

    expected: dict[str, str] = {}
    bad = 0
    if not options.no_steps:
        actual = run_steps()
        if os.environ.get("RECORD"):
            record_expected(actual)
        expected = read_expected()
        bad = sum(not step_matches(name, text, actual.get(name, "")) for name, text in expected.items())

    problems += check_store_restarts() if options.restart else []
    if options.idle:
        measure_idle_store(nodes)
    problems += [f"the {name} exited unexpectedly" for name, process in running.items() if process.poll() is not None]
    for problem in problems:
        print(f"BAD: {problem}")
    steps = f"{len(expected) - bad} of {len(expected)} steps match etcd" if expected else "without the steps"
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

#!/usr/bin/env python3
"""Uses Solder's common features on one board and then on three, and prints the largest RSS after each stage.

Example:
    sudo benches/training.py target/ordered/solder

packaging/order/renew records which functions each stage runs. Needs root, curl, dig and mosquitto.
"""

import argparse
import contextlib
import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

from harness import Process, etcd_binary, isolate, loadgen_binary, wait_until
from network import Board, Lan

# Long enough for the servers' periodic tasks, such as health checks.
IDLE_S = 12

# The commands of the stages can use these shell functions.
SHELL_FUNCTIONS = """
    http() { curl -sS -m 60 --noproxy '*' "${@:2}" "localhost:2379/$1"; }
    v3() { http "v3/$1" --fail -d "${2:-"{}"}"; }
    briefly() { timeout 3 "$@" || [ $? = 124 ]; }
"""

BOARD_CONFIG = """
board = "auto"
gpio = "auto"
listen-client-urls = ["http://127.0.0.1:2379"]
"""

LAMP_CONFIG = """
board = "rpi-zero-2w"
gpio = "simulated"
dns = "127.0.0.1:8600"
devices.lamp = {{ line = "GPIO17", direction = "output" }}
devices.button = {{ line = "GPIO27" }}
service.store = {{ port = {service_port} }}
"""

DEVICE_CONFIG = """
board = "rpi-zero-2w"
gpio = "simulated"
flush-interval = "5s"
location = "51.48, 0"
trust-clock = true

[devices]
lamp = {{ line = "GPIO17", direction = "output" }}
heater = {{ line = "GPIO23", direction = "output", failsafe = "off", longest-on = "20m" }}
button = {{ line = "GPIO27", bias = "pull-up", active-low = true, debounce = "20ms" }}
shelf = {{ pwm = "pwmchip0:0" }}
target = {{ virtual = true, min = 10, max = 28, step = 0.5, initial = 20, unit = "°C" }}
temp = {{ sensor = "{sensor}", unit = "°C", interval = "2s" }}

[service.store]
port = 2380
tags = ["v2"]
"""

# $client is `solder`, which sends JSON, or `etcdctl`, which uses gRPC.
KEYS = r"""
    for key in a b c; do $client put app/$key 1; done
    $client put app/a 2 --prev-kv
    $client get app/a
    $client get app/a --consistency=s
    $client get app/a --rev=999999 || true
    $client get --prefix app/
    $client get --prefix app/ --keys-only --limit=2 --order=DESCEND
    printf 'value("app/a") = "2"\n\nput app/a 3\nget app/b\ndel app/c\n\nget app/a\n\n' | $client txn
    $client del app/b
    $client del --prefix app/
    for op in put get range txn; do loadgen $flags --op=$op --clients=4 --total=200 --keyspace=200; done
    loadgen $flags --op=put --clients=1 --total=1 --keyspace=1 --value-size=40000
"""

WATCHES_AND_LEASES = """
    briefly $client watch --prefix app/ --prev-kv &
    briefly $client watch app/a --rev=1 &
    lease=$($client lease grant 600 | cut -d' ' -f2)
    $client put app/leased 1 --lease=$lease
    $client lease keep-alive --once $lease
    $client lease timetolive --keys $lease
    $client lease list
    $client lease revoke $lease
    $client lease grant 2
    $client lock job -- true
"""

MEMBERS = """
    $client member list
    $client endpoint status
    $client endpoint health
    $client alarm list
"""

HTTP = """
    briefly curl -sS --noproxy '*' 'localhost:2379/kv/temp/hall?watch' &
    v3 kv/put '{"key": "YQ==", "value": "Yg=="}'
    v3 kv/range '{"key": "YQ==", "range_end": "eg==", "count_only": true}'
    http kv/temp/hall -X PUT -d 21
    http 'kv/temp/shed?ttl=2s' -X PUT -d 5
    for path in kv/temp/hall 'kv/temp/?prefix' kv/missing missing health livez readyz version; do http "$path"; done
    http kv/temp/hall -X DELETE
"""

STATUS = """
    http metrics
    solder status || true
"""

COMPACTION = """
    revision() { solder put compacted yes -w json | grep -oP '"revision":"?\\K[0-9]+'; }
    solder compaction --physical "$(revision)"
    etcdctl compaction "$(revision)"
    solder get --prefix bench/
    solder del --prefix bench/
"""

SERVICES = """
    briefly solder service watch &
    solder service add web --port 8080 --check / --tag v2
    solder service add tcp --port 8080
    solder service add music --port 6600 --check off
    solder service add backup --check heartbeat --interval 1min
    solder service pass backup
    solder service resolve web --wait 60s
    solder service list
    for type in A AAAA SRV; do dig @127.0.0.1 -p 8600 web.solder.internal $type missing.solder.internal; done
    for path in services services/web self prometheus/services; do http $path --fail; done
    solder service drain web
    solder service undrain web
    solder service remove backup
    solder status || true
"""

LAMP = """
    solder gpio set b1/lamp on
    solder gpio set b1/lamp off
    solder gpio get b1/lamp
    solder gpio list
    http devices/b1/lamp --fail -X PUT -d on
    solder service resolve store --wait 60s
    solder service list
    dig @127.0.0.1 -p 8600 store.solder.internal
    solder status || true
"""

DEVICES = """
    solder gpio list
    solder gpio set b1/lamp on
    solder gpio set b2/lamp on --for 2s
    solder gpio set b3/shelf 40%
    solder gpio set b1/target 21
    solder gpio get b1/lamp
    solder gpio wire b2/button b1/lamp --toggle
    solder gpio press b2/button
    solder gpio limit b1/heater --while 'b1/temp below 28 until 30'
    solder gpio rule b1/heater day --while '06:00 to 22:00' --while 'b2/temp below b1/target'
    solder gpio rule b1/heater night --while '22:00 to 06:00' --while 'b2/temp below 20 until 21'
    solder gpio rule b3/lamp dusk --while 'sunset to sunrise' --while 'b2/button on within 2m'
    solder gpio why b1/heater
    solder gpio history b1/lamp
    solder gpio history b1/temp
    solder gpio automations
    echo 22.5 >sensor
    http devices/b1/lamp --fail -X PUT -d off
    for path in devices devices/b1/lamp metrics; do http $path --fail; done
    solder status || true
"""

REMOTE_CLIENTS = """
    solder access new app --token-file token --ca-file ca.crt
    solder access list
    url=https://$host:2379
    curl -sS --noproxy '*' --cacert ca.crt -H "Authorization: Bearer $(cat token)" -X PUT -d 1 $url/kv/remote
    for client in solder etcdctl; do
        $client --endpoints=$url --cacert ca.crt --user "app:$(cut -d. -f2 token)" get remote
    done
"""

WEB_UI = """
    for path in '' page/main.js page/icon.svg; do http "$path" --fail --compressed -H 'Accept: text/html'; done
    for path in board onward 'keys?below=' 'past?device=b1/temp&hours=24'; do http "page/$path" --fail; done
    briefly curl -sS --fail --noproxy '*' 'localhost:2379/page/events?show=boards,devices,services'
"""

CONSUL = """
    http v1/agent/service/register --fail -X PUT -d '{"Name": "db", "Port": 5432, "Check": {"TTL": "60s"}}'
    for path in catalog/services catalog/service/web health/service/web agent/self; do http v1/$path --fail; done
"""

MAINTENANCE = """
    for client in solder etcdctl; do
        $client snapshot save snapshot.db
        $client endpoint hashkv
        $client defrag
        $client get --prefix devices/ --sort-by=VALUE
    done
    solder export
    solder queue put jobs one
    solder queue take jobs -- true
    briefly solder elect pump here
"""

USERS = """
    etcdctl user add root:secret
    etcdctl user grant-role root root
    solder role add app
    solder role grant-permission app readwrite app/ --prefix
    solder user add alice:secret
    solder user grant-role alice app
    solder auth enable
    for client in solder etcdctl; do $client --user alice:secret put app/a 1; done
"""


class Site:
    """Three boards with their servers and files."""

    def __init__(self, stack: contextlib.ExitStack, binary: str, server_variables: Sequence[str]) -> None:
        self.stack = stack
        self.serve = ["env", *server_variables, binary, "serve"]
        self.directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="training-")))
        self.boards = stack.enter_context(Lan()).add_boards(3)
        self.servers: dict[Board, Process] = {}

        (self.directory / "solder").symlink_to(binary)
        (self.directory / "etcdctl").symlink_to(Path(etcd_binary()).with_name("etcdctl"))
        (self.directory / "loadgen").symlink_to(loadgen_binary())
        self.environment = {
            "PATH": f"{self.directory}:{os.environ['PATH']}:/usr/sbin",
            "HOME": str(self.directory),
            "SOLDER_COMMAND_TIMEOUT": "60s",
            "ETCDCTL_COMMAND_TIMEOUT": "60s",
        }

    def spawn(self, board: Board, *command: str) -> Process:
        with (self.directory / f"{board.name}.log").open("ab") as log:
            process = Process(board.command(*command), cwd=self.directory, stdout=log, stderr=log)
        return self.stack.enter_context(process)

    def launch(self, board: Board, *flags: str) -> None:
        self.servers[board] = self.spawn(board, *self.serve, f"--name={board.name}", *flags)

    def start(self, board: Board, *flags: str, config: str | None = None) -> None:
        """Starts or restarts the board's server, and waits until it accepts a write."""
        self.stop(board)
        if config:
            (self.directory / "solder.toml").write_text(config)
            flags += ("--config-file=solder.toml",)
        self.launch(board, *flags)
        self.wait_until_writable(board)

    def wait_until_writable(self, board: Board) -> None:
        def is_writable() -> bool:
            if self.servers[board].poll() is not None:
                sys.exit(f"{board.name} exited:\n" + (self.directory / f"{board.name}.log").read_text())
            return bool(self.shell(board, "solder put ready yes"))

        wait_until(f"{board.name} accepts a write", is_writable, interval_s=0.5)

    def stop(self, board: Board) -> None:
        if server := self.servers.pop(board, None):
            server.terminate()
            server.wait()

    def erase(self) -> None:
        """Stops all servers, and deletes their data."""
        for board in list(self.servers):
            self.stop(board)
            shutil.rmtree(self.directory / f"{board.name}.solder")

    def shell(self, board: Board, script: str, **variables: str) -> str:
        command = board.command("bash", "-exc", f"{SHELL_FUNCTIONS}\n{script}\nwait")
        environment = self.environment | variables
        result = subprocess.run(command, cwd=self.directory, env=environment, capture_output=True, errors="replace")
        if result.returncode != 0:
            error = subprocess.CalledProcessError(result.returncode, f"a script on {board.name}")
            error.add_note(result.stderr)
            raise error
        return result.stdout

    def wait_for(self, board: Board, script: str) -> None:
        wait_until(f"`{script}` succeeds", lambda: self.shell(board, script), interval_s=1)

    def leader(self) -> Board:
        for board in self.boards:
            status = json.loads(self.shell(board, "v3 maintenance/status"))
            if status.get("leader") == status["header"]["member_id"]:
                return board
        sys.exit("the cluster has no leader")


def use_one_board(site: Site) -> Iterator[str]:
    board = site.boards[0]
    site.start(board)
    time.sleep(IDLE_S)
    yield "Start"

    for client, flags in [("solder", ""), ("etcdctl", "--grpc")]:
        site.shell(board, KEYS, client=client, flags=flags)
        yield f"Keys with {client}"

    for stage, script in [("Watches and leases", WATCHES_AND_LEASES), ("Members", MEMBERS)]:
        for client in ("solder", "etcdctl"):
            site.shell(board, script, client=client)
        yield stage

    for stage, script in [("HTTP", HTTP), ("Status", STATUS), ("Compaction", COMPACTION)]:
        site.shell(board, script)
        yield stage

    # This fills a WAL file. It is not a separate stage, because its data would dominate the RSS.
    site.shell(board, "loadgen --op=put --clients=4 --total=1500 --value-size=4000")
    site.stop(board)
    yield "Stop"

    site.start(board)
    yield "Restart"


def use_one_board_with_a_lamp(site: Site) -> Iterator[str]:
    site.erase()
    board = site.boards[0]
    with site.spawn(board, sys.executable, "-m", "http.server", "8080"):
        site.start(board, config=LAMP_CONFIG.format(service_port=8080))
        site.wait_for(board, "solder gpio get b1/lamp")
        site.shell(board, LAMP)
        time.sleep(IDLE_S)
    yield "A lamp and a service on one board"


def use_static_cluster(site: Site) -> Iterator[str]:
    """Forms a cluster with etcd's flags, without TLS."""
    site.erase()
    members = ",".join(f"{board.name}=http://{board.host}:2380" for board in site.boards)
    for board in site.boards:
        site.launch(
            board,
            f"--initial-cluster={members}",
            f"--listen-peer-urls=http://{board.host}:2380",
            f"--initial-advertise-peer-urls=http://{board.host}:2380",
            "--listen-client-urls=http://0.0.0.0:2379",
            f"--advertise-client-urls=http://{board.host}:2379",
            "--log-level=warn",
        )
    for board in site.boards:
        site.wait_until_writable(board)
        site.shell(board, KEYS + WATCHES_AND_LEASES, client="solder")
    yield "Replication"


def use_invited_cluster(site: Site) -> Iterator[str]:
    site.erase()
    first, second, third = site.boards
    site.start(first, config=BOARD_CONFIG)
    yield "The package's configuration"

    url = site.shell(first, "solder invite").split()[0]
    yield "Invitation"

    for board in (second, third):
        site.start(board, f"--discovery={url}", config=BOARD_CONFIG)
    site.wait_for(first, "solder status | grep 'Healthy: .* tolerates'")
    yield "Joining"

    site.shell(first, KEYS + MEMBERS + STATUS, client="solder")
    site.shell(second, KEYS + WATCHES_AND_LEASES + STATUS + COMPACTION, client="etcdctl", flags="--grpc")
    yield "Replication with TLS"

    leader = site.leader()
    follower = second if leader == first else first
    with leader.disconnected():
        site.wait_for(follower, "solder put failover yes")
        site.wait_for(follower, "solder status | grep offline")
    site.wait_for(leader, f"solder move-leader {leader.name}")
    yield "Failover"


def use_lamps_and_services(site: Site) -> Iterator[str]:
    first, second, _ = site.boards
    for board in site.boards:
        site.start(board, config=LAMP_CONFIG.format(service_port=2380))
        site.wait_for(first, f"solder gpio set {board.name}/lamp on")
    site.shell(second, "solder service resolve store --wait 60s; dig @127.0.0.1 -p 8600 store.solder.internal")
    yield "Lamps and services on three boards"

    site.spawn(second, sys.executable, "-m", "http.server", "8080")
    site.shell(second, SERVICES)
    time.sleep(IDLE_S)
    yield "Services"

    site.shell(first, REMOTE_CLIENTS, host=second.host)
    yield "Remote clients"


def use_automations(site: Site) -> Iterator[str]:
    first, second, _ = site.boards
    sensor = site.directory / "sensor"
    sensor.write_text("19.5\n")
    config = DEVICE_CONFIG.format(sensor=sensor)
    for board in site.boards:
        site.start(board, config=config)
        site.wait_for(board, f"solder gpio get {board.name}/temp")
    site.shell(second, DEVICES)
    time.sleep(IDLE_S)
    yield "Sensors and rules"

    site.shell(second, WEB_UI)
    yield "Web UI"

    site.spawn(first, "/usr/sbin/mosquitto")
    site.start(first, "--mqtt=mqtt://127.0.0.1", config=config)
    site.wait_for(first, "solder gpio set b2/lamp toggle")
    time.sleep(IDLE_S)
    yield "MQTT"


def use_other_features(site: Site) -> Iterator[str]:
    for stage, script in [("Consul's API", CONSUL), ("Maintenance", MAINTENANCE), ("Users", USERS)]:
        site.shell(site.boards[1], script)
        yield stage


# The most common uses come first.
USES = [
    use_one_board,
    use_one_board_with_a_lamp,
    use_static_cluster,
    use_invited_cluster,
    use_lamps_and_services,
    use_automations,
    use_other_features,
]


def prepare() -> None:
    """Gets the clients, and then restarts this script without access to the network."""
    etcd_binary()
    loadgen_binary()
    isolate()


def run_stages(binary: str, server_variables: Sequence[str] = ()) -> Iterator[tuple[str, int]]:
    """Yields the name of each finished stage, and the largest RSS in bytes."""
    with contextlib.ExitStack() as stack:
        site = Site(stack, binary, server_variables)
        for use in USES:
            for stage in use(site):
                yield stage, max(map(Process.resident_bytes, site.servers.values()), default=0)
        site.erase()


def evict_from_page_cache(path: str) -> None:
    """Linux can cache a file that was just written in larger pieces than after a boot, which raises the RSS."""
    with open(path, "rb") as file:
        os.fsync(file)
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("solder", type=os.path.abspath, metavar="BINARY")
    parser.add_argument("--resident-bytes-max", type=int, metavar="BYTES", help="fail if a server's RSS exceeds this")
    options = parser.parse_args()

    prepare()
    evict_from_page_cache(options.solder)
    for stage, resident_bytes in run_stages(options.solder):
        print(f"{resident_bytes / 1e6:5.1f} MB  {stage}", flush=True)
        if options.resident_bytes_max and resident_bytes > options.resident_bytes_max:
            sys.exit(f"a server's RSS exceeds {options.resident_bytes_max} bytes. Try packaging/order/renew.")


if __name__ == "__main__":
    main()

"""Changes the instances of a service, and checks after each change which of them Traefik uses.

Usage: watch.py SOLDER TRAEFIK, in new network and PID namespaces. The arguments are the two binaries.
"""

import json
import socket
import subprocess
import sys
import tempfile
import time
from contextlib import closing, suppress
from http.client import HTTPConnection
from pathlib import Path

TRAEFIK_API_PORT = 8080
TIMEOUT_S = 60
TRAEFIK_FLAGS = [
    "--global.checknewversion=false",
    "--global.sendanonymoususage=false",
    "--api.insecure=true",
    f"--entrypoints.traefik.address=127.0.0.1:{TRAEFIK_API_PORT}",
    "--entrypoints.web.address=127.0.0.1:8000",
    "--providers.providersthrottleduration=10ms",
    "--providers.consulcatalog.endpoint.address=127.0.0.1:2379",
    "--providers.consulcatalog.exposedbydefault=false",
    "--providers.consulcatalog.watch=true",
    # Polling must not hide a change that the watch has missed.
    "--providers.consulcatalog.refreshinterval=1h",
]


def ports_in_traefik() -> set[int]:
    with closing(HTTPConnection("127.0.0.1", TRAEFIK_API_PORT, timeout=TIMEOUT_S)) as connection:
        connection.request("GET", "/api/http/services/web@consulcatalog")
        service = json.load(connection.getresponse())
    servers = service.get("loadBalancer", {}).get("servers", [])
    return {int(server["url"].rpartition(":")[2]) for server in servers}


def expect(description: str, ports: set[int]) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    actual = None
    while time.monotonic() < deadline:
        # Traefik may still be starting.
        with suppress(OSError, json.JSONDecodeError):
            actual = ports_in_traefik()
        if actual == ports:
            print(f"ok: {description}", flush=True)
            return
        time.sleep(0.1)
    raise TimeoutError(f"{description}: Traefik uses the ports {actual}, not {ports}")


def wait_for_solder(solder: str) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while subprocess.run([solder, "get", "ready"], capture_output=True, check=False).returncode != 0:
        if time.monotonic() > deadline:
            raise TimeoutError("Solder did not start")
        time.sleep(0.1)


def listen(port: int) -> socket.socket:
    return socket.create_server(("127.0.0.1", port), backlog=1024)


def change_instances(solder: str) -> None:
    def run(command: str) -> None:
        subprocess.run([solder, *command.split()], stdout=subprocess.DEVNULL, timeout=TIMEOUT_S, check=True)

    def add(instance: str, port: int, check: str, tag: str = "traefik.enable=true") -> None:
        run(f"service add web --id {instance} --port {port} --check {check} --interval 1s --tag {tag}")

    # With these two instances, the service's name and its tags never change.
    add("first", 9000, "off")
    add("hidden", 9009, "off", tag="hidden")
    expect("the first instance", {9000})

    for check in ["tcp", "off"]:
        with listen(9001), listen(9002):
            add("second", 9001, check)
            expect(f"check {check}: a new instance", {9000, 9001})
            add("second", 9002, check)
            expect(f"check {check}: a new port", {9000, 9002})
            add("second", 9002, check, tag="hidden")
            expect(f"check {check}: a removed tag", {9000})
            add("second", 9002, check)
            expect(f"check {check}: an added tag", {9000, 9002})
            run("service drain second")
            expect(f"check {check}: a drain", {9000})
            run("service undrain second")
            expect(f"check {check}: the end of a drain", {9000, 9002})
            run("service remove web --id second")
            expect(f"check {check}: a removal", {9000})

    with listen(9001):
        add("second", 9001, "tcp")
        expect("a passing check", {9000, 9001})
    expect("a failure", {9000})
    with listen(9001):
        expect("a recovery", {9000, 9001})
        run('put services/web/nas {"addresses":["127.0.0.1"],"port":9003,"tags":["traefik.enable=true"]}')
        expect("a key that a client has written", {9000, 9001, 9003})
        run("service drain --board hall")
        expect("a drained board", {9003})


def main() -> None:
    solder, traefik = sys.argv[1:]
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)

    with tempfile.TemporaryDirectory() as work, Path(work, "log").open("w+") as log:
        serve = [solder, "serve", "--name=hall", "--no-mdns", f"--data-dir={work}/data"]
        servers = [subprocess.Popen(serve, stdout=log, stderr=log)]
        try:
            wait_for_solder(solder)
            servers.append(subprocess.Popen([traefik, *TRAEFIK_FLAGS], stdout=log, stderr=log))
            change_instances(solder)
        except Exception:
            print(Path(log.name).read_text())
            raise
        finally:
            for server in servers:
                server.kill()
                server.wait()


if __name__ == "__main__":
    main()

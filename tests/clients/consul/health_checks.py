"""Registers the same health checks with Consul and Solder, and compares their requests and statuses.

Each check has its own web server. Whenever a run of the check starts, that server reads the check's status, which is
the result of the previous run. The comparison therefore does not depend on timing.
"""

import json
import socket
import ssl
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from dataclasses import dataclass, field
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

TIMEOUT_S = 60
COMPARED_HEADERS = ["Host", "User-Agent", "Accept", "Authorization", "Cookie", "X-Room"]


@dataclass
class Case:
    """`PORT` stands for the web server's port. Paths below /start return `codes` in turn, and other paths 200."""

    check: dict[str, Any] = field(default_factory=dict)
    codes: tuple[int, ...] = (200,)
    url: str = "http://127.0.0.1:PORT/start/a"
    location: str = ""
    listen: str = "0.0.0.0"
    delay_s: float = 0


LOGIN = {"Authorization": ["Bearer x"], "Cookie": ["a=b"], "Host": ["web.test"]}
POST = {"Method": "POST", "Body": "größe", "Header": {**LOGIN, "X-Room": ["hall", "bath"]}}
CASES = [
    Case(codes=(204, 429, 404, 299, 302, 200, 500, 200)),
    *(Case(POST, (code,), location="/end") for code in (300, 301, 302, 303, 304, 307, 308)),
    *(Case({"Method": method, "Body": "{}"}) for method in ("GET", "HEAD", "PUT", "DELETE", "PROPFIND")),
    *(
        Case(POST, (302,), location=to)
        for to in ("../x/./a b?c=/../%2F#d", "http://127.0.0.1:PORT", "/loop", "ftp://x")
    ),
    Case({"Header": LOGIN}, (302,), location="http://127.0.0.2:PORT/end"),
    Case({"Header": {"Accept": ["text/html"], "Host": [""]}}),
    Case(url="http://ann:p%40ss@127.0.0.1:PORT/start/küche 1?a=b#c"),
    Case(url="http://0.0.0.0:PORT/start"),
    Case(url="http://127.0.0.80/start", listen="127.0.0.80"),
    Case(url="http://[::1]:PORT/start", listen="::1"),
    Case(url="http://localhost:PORT/start"),
    Case(url="https://localhost:PORT/start"),
    Case({"TLSSkipVerify": True}, url="https://127.0.0.1:PORT/start"),
    Case({"Status": "warning", "Interval": "10ms"}),
    Case(delay_s=6),
    Case(codes=(302,), location="/end", delay_s=6),
    Case({"Timeout": "1000h"}),
    Case({"SuccessBeforePassing": 2}, (200, 200, 500, 200, 500, 200, 429, 200)),
    Case({"FailuresBeforeCritical": 2, "Status": "passing"}, (500, 500, 200, 500, 429, 500, 500)),
    Case({"FailuresBeforeCritical": 2, "SuccessBeforePassing": 2}, (500, 200, 200, 500, 200, 500, 500)),
]

# This network is routed to loopback, but no interface has its addresses. Solder takes them for other machines.
OTHER_NETWORK = "fd00:9::/64"
FORBIDDEN_REDIRECT = Case(codes=(302,), location="http://[fd00:9::1]:PORT/end", listen="::")
# Consul 1.7.3 lacks this option. The certificate is not valid for the URL's host.
SERVER_NAME = Case({"TLSServerName": "localhost"}, url="https://127.0.0.1:PORT/start")


def trust_new_certificate(work: Path) -> ssl.SSLContext:
    """Creates a certificate for localhost, and makes it the only trusted one in this mount namespace."""
    key, certificate = work / "key.pem", work / "certificate.pem"
    command = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=localhost"]
    extensions = ["-addext", "subjectAltName=DNS:localhost", "-addext", "basicConstraints=CA:FALSE"]
    subprocess.run([*command, *extensions, "-keyout", key, "-out", certificate], check=True, capture_output=True)
    subprocess.run(["mount", "--bind", certificate, "/etc/ssl/certs/ca-certificates.crt"], check=True)

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, key)
    return context


def call_agent(port: int, method: str, path: str, body: str = "") -> str:
    with closing(HTTPConnection("127.0.0.1", port, timeout=TIMEOUT_S)) as connection:
        connection.request(method, f"/v1/agent/{path}", body)
        return connection.getresponse().read().decode()


class Service(ThreadingHTTPServer):
    """The web server for one case and one agent."""

    def __init__(self, case: Case, agent_port: int, tls: ssl.SSLContext) -> None:
        self.address_family = socket.AF_INET6 if ":" in case.listen else socket.AF_INET
        super().__init__((case.listen, 0 if "PORT" in case.url else 80), Handler)
        if case.url.startswith("https"):
            self.socket = tls.wrap_socket(self.socket, server_side=True)

        self.case = case
        self.agent_port = agent_port
        self.name = f"case-{id(self)}"
        self.codes = list(case.codes)
        self.statuses: list[str] = []
        self.requests: list[str] = []
        self.finished = threading.Event()

    def with_port(self, text: str) -> str:
        return text.replace("PORT", str(self.server_port))

    def start_run(self) -> int:
        """Records the result of the previous run, and returns the status code for this run."""
        self.statuses.append(call_agent(self.agent_port, "GET", f"health/service/id/{self.name}?format=text"))
        if self.codes:
            return self.codes.pop(0)
        self.finished.set()
        return 200


class Handler(BaseHTTPRequestHandler):
    server: Service

    def respond(self) -> None:
        service = self.server
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        code = 302 if self.path == "/loop" else 200
        if self.path.startswith("/start") and not service.finished.is_set():
            code = service.start_run()
        if service.finished.is_set():
            return

        headers = {name: self.headers.get_all(name) for name in COMPARED_HEADERS if name in self.headers}
        service.requests.append(f"{self.requestline} {headers} {body!r}".replace(f":{service.server_port}", ":PORT"))
        time.sleep(service.case.delay_s)
        with suppress(OSError):  # The check may have timed out.
            self.send_response_only(code)
            if service.case.location:
                self.send_header("Location", service.with_port(service.case.location))
            self.end_headers()

    do_GET = do_HEAD = do_POST = do_PUT = do_DELETE = do_PROPFIND = respond


def observe(case: Case, agent_port: int, tls: ssl.SSLContext) -> tuple[list[str], list[str]]:
    """Returns the statuses that the check has had, and the requests that it has sent."""
    with Service(case, agent_port, tls) as service:
        threading.Thread(target=service.serve_forever, daemon=True).start()
        check = {"HTTP": service.with_port(case.url), "Interval": "1s", **case.check}
        error = call_agent(agent_port, "PUT", "service/register", json.dumps({"Name": service.name, "Check": check}))
        if error or not service.finished.wait(TIMEOUT_S):
            service.statuses.append(f"the agent at port {agent_port} did not run the check: {error}")

        call_agent(agent_port, "PUT", f"service/deregister/{service.name}")
        service.shutdown()
        return service.statuses, service.requests


def compare_all(consul_port: int, solder_port: int, tls: ssl.SSLContext) -> None:
    """Exits unless all cases agree, apart from the intended differences."""

    def find_difference(case: Case) -> str:
        expected = observe(case, consul_port, tls)
        actual = observe(case, solder_port, tls)
        return "" if actual == expected else f"{case}\n  Consul: {expected}\n  Solder: {actual}\n"

    with ThreadPoolExecutor(len(CASES)) as pool:
        if differences := "".join(pool.map(find_difference, CASES)):
            sys.exit(differences)

    print(f"{len(CASES)} checks behave the same on Solder and Consul")

    subprocess.run(["ip", "route", "add", "local", OTHER_NETWORK, "dev", "lo"], check=True)
    for case, port, expected in [
        (FORBIDDEN_REDIRECT, consul_port, "passing"),
        (FORBIDDEN_REDIRECT, solder_port, "critical"),
        (SERVER_NAME, solder_port, "passing"),
    ]:
        statuses, _ = observe(case, port, tls)
        if statuses[-1] != expected:
            sys.exit(f"{case}\n  Expected {expected} at port {port}: {statuses}")

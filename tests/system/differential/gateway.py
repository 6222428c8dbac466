"""Starts Solder or etcd, and sends requests to its JSON gateway."""

import abc
import base64
import collections
import contextlib
import http.client
import json
import select
import socket
import struct
import subprocess
import time
from pathlib import Path
from typing import Any

Json = dict[str, Any]

START_TIMEOUT_S = 60
REQUEST_TIMEOUT_S = 20
NO_RESPONSE_CODE = -1

# The parts of a WebSocket frame's first byte (RFC 6455, 5.2).
FINAL_BIT = 0x80
OPCODE_MASK = 0x0F
OPCODE_CLOSE = 8


def b64(data: bytes) -> str:
    return base64.b64encode(data).decode()


def no_response(reason: str) -> Json:
    """Returns an error that no server sends."""
    return {"code": NO_RESPONSE_CODE, "message": reason}


def free_ports(count: int) -> list[int]:
    sockets = [socket.create_server(("127.0.0.1", 0)) for _ in range(count)]
    ports = [listener.getsockname()[1] for listener in sockets]
    for listener in sockets:
        listener.close()
    return ports


class Server:
    """The only member of a new cluster."""

    def __init__(self, command: list[str], data_dir: Path, port: int, peer_port: int) -> None:
        self.program = command[0]
        self.port = port
        self.connection: http.client.HTTPConnection | None = None
        self.logins = 0

        client_url = f"http://127.0.0.1:{port}"
        peer_url = f"http://127.0.0.1:{peer_port}"
        flags = [
            "--name=one",
            f"--data-dir={data_dir}",
            "--bcrypt-cost=4",
            f"--listen-client-urls={client_url}",
            f"--advertise-client-urls={client_url}",
            f"--listen-peer-urls={peer_url}",
            f"--initial-advertise-peer-urls={peer_url}",
            f"--initial-cluster=one={peer_url}",
        ]
        self.process = subprocess.Popen(command + flags, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)

    def wait_until_ready(self) -> None:
        deadline = time.monotonic() + START_TIMEOUT_S
        while self.process.poll() is None and time.monotonic() < deadline:
            if "header" in self.call("/kv/range", {"key": "AA=="}):
                return
            time.sleep(0.05)
        raise SystemExit(f"{self.program} did not start")

    def stop(self) -> None:
        self.process.kill()
        self.process.wait()

    def has_exited(self) -> bool:
        """Waits briefly, because a process closes its connections before it exits."""
        with contextlib.suppress(subprocess.TimeoutExpired):
            self.process.wait(1)
        return self.process.returncode is not None

    def call(self, path: str, body: Json, token: str | None = None) -> Json:
        """Returns the response, or the first message of a stream."""
        connection = self.login_connection() if path == "/auth/authenticate" else self.shared_connection()
        try:
            connection.request("POST", "/v3" + path, json.dumps(body), {"Authorization": token} if token else {})
            return json.loads(connection.getresponse().read().split(b"\n")[0])
        except (OSError, ValueError, http.client.HTTPException) as error:
            self.connection = None
            return no_response(f"no response: {type(error).__name__}")

    def shared_connection(self) -> http.client.HTTPConnection:
        if self.connection is None:
            self.connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=REQUEST_TIMEOUT_S)
        return self.connection

    def login_connection(self) -> http.client.HTTPConnection:
        """Each login is another client, because Solder makes an address wait after five wrong passwords."""
        self.logins += 1
        source = (f"127.1.{self.logins // 250}.{self.logins % 250 + 1}", 0)
        return http.client.HTTPConnection("127.0.0.1", self.port, timeout=REQUEST_TIMEOUT_S, source_address=source)


class Channel(abc.ABC):
    """A watch or keep-alive stream, on which a client can send requests at any time."""

    def __init__(self, server: Server, request_line: str, headers: list[str]) -> None:
        self.socket = socket.create_connection(("127.0.0.1", server.port), timeout=REQUEST_TIMEOUT_S)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.socket.sendall("\r\n".join([request_line, f"Host: 127.0.0.1:{server.port}", *headers, "", ""]).encode())

        self.is_closed = False
        self.buffer = b""
        # The start of a message that continues in the next frame.
        self.message = b""
        self.replies: collections.deque[Json] = collections.deque()
        # By watch ID.
        self.events: dict[str, list[Json]] = collections.defaultdict(list)

    @abc.abstractmethod
    def frame(self, data: bytes) -> bytes:
        """Returns the bytes that carry a request."""

    @abc.abstractmethod
    def take_frame(self) -> bool:
        """Removes a frame from the buffer, and returns whether the buffer had a whole frame."""

    def send(self, body: Json) -> None:
        # `reply` reports that the stream is closed.
        with contextlib.suppress(OSError):
            self.socket.sendall(self.frame(json.dumps(body).encode()))

    def reply(self) -> Json:
        deadline = time.monotonic() + REQUEST_TIMEOUT_S
        while not self.replies and not self.is_closed and time.monotonic() < deadline:
            self.read(0.1)
        if self.replies:
            return self.replies.popleft()
        return no_response("closed" if self.is_closed else "silent")

    def read(self, timeout_s: float) -> None:
        """Waits for data, and sorts all messages that have arrived into `replies` and `events`."""
        while not self.is_closed and select.select([self.socket], [], [], timeout_s)[0]:
            timeout_s = 0
            try:
                data = self.socket.recv(1 << 16)
            except OSError:
                data = b""
            self.is_closed = not data
            self.buffer += data
            while self.take_frame():
                pass

    def take_message(self, message: Json) -> None:
        result = message.get("result")
        if result is None:
            error = message.get("error")
            self.replies.append(error if isinstance(error, dict) else message)
        elif "events" in result:
            self.events[result.get("watch_id", "0")] += result["events"]
        elif "compact_revision" in result:
            self.events[result.get("watch_id", "0")].append({"compacted": result["compact_revision"]})
        elif "cancel_reason" in result:
            self.replies.append({"code": 0, "message": result["cancel_reason"]})
        else:
            self.replies.append({name: value for name, value in result.items() if name != "header"})


class WebSocket(Channel):
    def __init__(self, server: Server, path: str, token: str | None) -> None:
        headers = [
            "Upgrade: websocket",
            "Connection: Upgrade",
            "Sec-WebSocket-Version: 13",
            f"Sec-WebSocket-Key: {b64(bytes(16))}",
        ]
        if token:
            headers.append(f"Sec-WebSocket-Protocol: Bearer, {token}")
        super().__init__(server, f"GET /v3{path} HTTP/1.1", headers)

        head = b""
        while not head.endswith(b"\r\n\r\n") and (byte := self.socket.recv(1)):
            head += byte
        self.is_closed = not head.startswith(b"HTTP/1.1 101 ")

    def frame(self, data: bytes) -> bytes:
        """Returns a text frame with a mask of zeros."""
        length = bytes([0x80 | len(data)]) if len(data) < 126 else b"\xfe" + struct.pack(">H", len(data))
        return b"\x81" + length + bytes(4) + data

    def take_frame(self) -> bool:
        if len(self.buffer) < 2:
            return False
        first, length = self.buffer[:2]
        start = {126: 4, 127: 10}.get(length, 2)
        if start > 2:
            length = int.from_bytes(self.buffer[2:start], "big")
        end = start + length
        if len(self.buffer) < end:
            return False
        payload, self.buffer = self.buffer[start:end], self.buffer[end:]

        opcode = first & OPCODE_MASK
        if opcode == OPCODE_CLOSE:
            self.is_closed = True
        elif opcode < OPCODE_CLOSE:
            self.message += payload
            if first & FINAL_BIT:
                self.take_message(json.loads(self.message))
                self.message = b""
        return True


class ChunkedPost(Channel):
    """For etcd 3.5, which accepts no token on a WebSocket."""

    def __init__(self, server: Server, path: str, token: str | None) -> None:
        # Without `close`, Go's server waits for the end of the request before it responds.
        headers = ["Transfer-Encoding: chunked", "Connection: close"]
        if token:
            headers.append(f"Authorization: {token}")
        super().__init__(server, f"POST /v3{path} HTTP/1.1", headers)
        self.has_head = False

    def frame(self, data: bytes) -> bytes:
        return b"%x\r\n%s\r\n" % (len(data), data)

    def take_frame(self) -> bool:
        line, separator, rest = self.buffer.partition(b"\r\n")
        if not separator:
            return False
        if not self.has_head:
            self.has_head, self.buffer = not line, rest
            return True

        length = int(line, 16)
        if len(rest) < length + 2:
            return False
        self.buffer = rest[length + 2 :]
        self.is_closed |= length == 0

        *messages, self.message = (self.message + rest[:length]).split(b"\n")
        for message in messages:
            self.take_message(json.loads(message))
        return True

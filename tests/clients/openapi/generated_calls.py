"""Calls a server with the generated package `solder_api`. run.sh provides both, and the file `token`."""

import importlib
import inspect
import json
import pkgutil
import socket
import unittest
from base64 import b64decode, b64encode
from contextlib import ExitStack
from io import BytesIO
from pathlib import Path
from typing import Any

from solder_api import AuthenticatedClient, Client, api, models
from solder_api.api.cluster import cluster_access_revoke
from solder_api.api.devices import devices_command, devices_get, devices_list
from solder_api.api.keys import keys_delete, keys_get, keys_put
from solder_api.api.kv import kv_put, kv_range, kv_txn
from solder_api.api.lease import lease_lease_grant, lease_lease_keep_alive, lease_lease_revoke
from solder_api.api.self_ import self_get_field
from solder_api.api.services import (
    services_drain,
    services_drains,
    services_fail,
    services_get,
    services_list,
    services_register,
    services_remove,
    services_undrain,
)
from solder_api.types import File

HOST, PORT = "127.0.0.1", 2379

# gRPC's codes.
NOT_FOUND, PERMISSION_DENIED, UNAVAILABLE, UNAUTHENTICATED = 5, 7, 14, 16

# A generated function waits for the end of the response, and parses it as one document.
STREAMS = {"watch_watch", "election_observe", "maintenance_snapshot"}

PATH_PARAMETERS = {"key": "a/b", "device": "kitchen/lamp", "name": "any", "board": "kitchen", "field": "board"}

# The first call needs a body. Without a name, the lock would wait for the election that has no name either.
BODIES = {
    "lease_lease_keep_alive": models.LeaseKeepAliveRequest(),
    "lock_lock": models.LockRequest(name=b64encode(b"pump").decode()),
}


def encode(text: str) -> str:
    return b64encode(text.encode()).decode()


class GeneratedClient(unittest.TestCase):
    def setUp(self) -> None:
        self.client = self.connect()

    def connect(self, token: str | None = None, **options: Any) -> Any:
        options |= {"base_url": f"http://{HOST}:{PORT}", "raise_on_unexpected_status": True, "timeout": 20}
        return self.enterContext(AuthenticatedClient(token=token, **options) if token else Client(**options))

    def put(self, key: str, value: bytes, **options: Any) -> Any:
        return keys_put.sync_detailed(key, client=self.client, body=File(BytesIO(value)), **options)

    def test_writes_reads_and_deletes_keys(self) -> None:
        for key, value in [("hall", b"21"), ("/a//b c/ü?%", bytes(range(256))), ("empty", b""), ("quoted", b'"a"')]:
            self.assertEqual(self.put(key, value, ttl="1h").status_code, 200)
            self.assertEqual(keys_get.sync(key, client=self.client).payload.read(), value)
            stored = kv_range.sync(client=self.client, body=models.RangeRequest(key=encode(key)))
            self.assertEqual(b64decode(stored.kvs[0].value or ""), value)

            self.assertEqual(keys_delete.sync(key, client=self.client).deleted, 1)
            self.assertEqual(keys_get.sync(key, client=self.client), "key not found\n")
            self.assertEqual(keys_delete.sync_detailed(key, client=self.client).status_code, 404)

    def test_lists_and_deletes_a_prefix(self) -> None:
        self.put("room/a", b"1")
        self.put("room/b", b"2")

        lines = keys_get.sync("room/", client=self.client, prefix=True).payload
        keys = [models.KeyLine.from_dict(json.loads(line)) for line in lines]
        self.assertEqual([(key.key, key.value) for key in keys], [("room/a", "1"), ("room/b", "2")])
        self.assertEqual(keys_delete.sync("room/", client=self.client, prefix=True).deleted, 2)

    def test_writes_conditionally(self) -> None:
        etag = self.put("counter", b"1", if_none_match="*").headers["ETag"]

        self.assertEqual(keys_get.sync_detailed("counter", client=self.client, if_none_match=etag).status_code, 304)
        self.assertEqual(self.put("counter", b"2", if_match=etag).status_code, 200)
        self.assertEqual(self.put("counter", b"3", if_match=etag).status_code, 412)

    def test_commands_and_reads_devices(self) -> None:
        for name, command, state in [("lamp", "on", "on"), ("dimmer", "40%", "40%"), ("target", "21.5 °C", "21.5")]:
            device = f"kitchen/{name}"
            self.assertEqual(devices_command.sync(device, client=self.client, body=command).state, state)
            self.assertEqual(devices_get.sync(device, client=self.client).state, state)
            self.assertEqual(devices_list.sync(client=self.client).devices[device].state, state)

        self.assertEqual(devices_command.sync("kitchen/lamp", client=self.client, command="off").state, "off")
        timed = devices_command.sync("kitchen/lamp", client=self.client, body="on", for_="1h")
        self.assertEqual(timed.control.decided_by, "override")
        self.assertEqual(devices_get.sync("kitchen/nothing", client=self.client).code, NOT_FOUND)

    def test_registers_drains_and_removes_a_service(self) -> None:
        meta = models.ServiceDefinitionMeta.from_dict({"path": "/a,b"})
        web = models.ServiceDefinition(port=80, tags=["a", "b"], meta=meta, check="heartbeat")
        self.assertIn("is registered", services_register.sync("web", client=self.client, body=web))
        self.assertIn("is registered", services_register.sync("dns", client=self.client, port=53, udp=True))

        services_fail.sync("web", client=self.client, body='no "disk"')
        services_drain.sync("web", client=self.client, body="new disk")
        self.assertEqual(services_drains.sync(client=self.client)[0].reason, "new disk")
        instance = services_get.sync("web", client=self.client, tag=["a", "b"])["kitchen"]
        self.assertEqual((instance.port, instance.meta["path"], instance.error), (80, "/a,b", 'no "disk"'))
        self.assertTrue(services_list.sync(client=self.client)["dns"]["kitchen"].udp)
        self.assertEqual(self_get_field.sync("services/web/meta/path", client=self.client), "/a,b")

        services_undrain.sync("web", client=self.client)
        self.assertIn("no longer registered", services_remove.sync("web", client=self.client))

    def test_uses_leases_and_transactions(self) -> None:
        key = encode("online")
        lease = lease_lease_grant.sync(client=self.client, body=models.LeaseGrantRequest(ttl="60")).id
        kv_put.sync(client=self.client, body=models.PutRequest(key=key, value=encode("yes"), lease=lease))
        renewal = lease_lease_keep_alive.sync(client=self.client, body=models.LeaseKeepAliveRequest(id=lease))
        self.assertEqual(renewal.result.ttl, "60")

        compare = models.Compare.from_dict({"key": key, "target": "VALUE", "value": encode("yes")})
        read = models.RequestOp(request_range=models.RangeRequest(key=key))
        txn = models.TxnRequest(compare=[compare], success=[read])
        self.assertEqual(kv_txn.sync(client=self.client, body=txn).responses[0].response_range.kvs[0].lease, lease)

        revoke = models.LeaseRevokeRequest(id=lease)
        lease_lease_revoke.sync(client=self.client, body=revoke)
        self.assertEqual(lease_lease_revoke.sync(client=self.client, body=revoke).code, NOT_FOUND)

    def test_sends_a_token(self) -> None:
        guest = self.connect(Path("token").read_text().strip())
        self.assertEqual(list(devices_list.sync(client=guest).devices.to_dict()), ["kitchen/lamp"])
        self.assertEqual(devices_command.sync("kitchen/lamp", client=guest, body="off").state, "off")
        self.assertEqual(kv_put.sync(client=guest, body=models.PutRequest(key=encode("a"))).code, PERMISSION_DENIED)

        cluster_access_revoke.sync(client=self.client, body=models.AccessRevokeRequest(name="guest"))
        self.assert_rejected(guest, UNAUTHENTICATED)

    def assert_rejected(self, client: Any, code: int) -> None:
        self.assertEqual(kv_range.sync(client=client, body=models.RangeRequest(key=encode("a"))).code, code)
        self.assertEqual(devices_command.sync("kitchen/lamp", client=client, body="on").code, code)
        self.assertIsInstance(keys_get.sync("a", client=client), str)

    def test_parses_the_rejection_of_an_unknown_host(self) -> None:
        self.assert_rejected(self.connect(headers={"Host": "other.example"}), PERMISSION_DENIED)

    def test_parses_the_rejection_of_a_busy_server(self) -> None:
        with ExitStack() as watches:
            status = b" 200 "
            while b" 200 " in status:
                watch = watches.enter_context(socket.create_connection((HOST, PORT), timeout=20))
                watch.sendall(b"GET /devices?watch HTTP/1.1\r\nHost: localhost\r\n\r\n")
                status = watch.recv(16)
            self.assertEqual(devices_list.sync(client=self.client, watch=True).code, UNAVAILABLE)

    def test_every_operation_parses_its_response(self) -> None:
        """Most requests are empty and fail, so this also covers the errors."""
        for found in pkgutil.walk_packages(api.__path__, "solder_api.api."):
            name = found.name.rsplit(".", 1)[1]
            if found.ispkg or name in STREAMS:
                continue
            call = importlib.import_module(found.name).sync_detailed
            parameters = inspect.signature(call).parameters.values()
            path = [PATH_PARAMETERS[it.name] for it in parameters if it.kind is it.POSITIONAL_OR_KEYWORD]
            body = {"body": BODIES[name]} if name in BODIES else {}
            with self.subTest(name):
                call(*path, client=self.client, **body)


if __name__ == "__main__":
    unittest.main()

"""Times small gets in a process of its own, until its input closes. Prints each time in milliseconds.

Usage: probe.py HOST:PORT

stress.py starts this script to measure the latency that a light client sees under load, and has already written the key
`value/small`. The first get opens the connection, and is not timed. The other gets are 20 ms apart.
"""

import select
import sys
import time

import grpc
from aetcd import rpc

kv = rpc.KVStub(grpc.insecure_channel(sys.argv[1], [("grpc.enable_http_proxy", 0)]))
kv.Range(rpc.RangeRequest(key=b"value/small"), timeout=60)
while not select.select([sys.stdin], [], [], 0.02)[0]:
    start = time.monotonic()
    # A get that fails during an election counts with the time that it took.
    kv.Range.future(rpc.RangeRequest(key=b"value/small"), timeout=60).exception()
    print(f"{(time.monotonic() - start) * 1000:.2f}", flush=True)

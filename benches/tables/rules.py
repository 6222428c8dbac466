"""The table of what rules cost as their number grows."""

import base64
import json
import tempfile
from collections.abc import Callable
from pathlib import Path

from harness import Process, Server, call, encode, markdown_table, run_silently, wait_until

ENDPOINT = "127.0.0.1:2379"
RULES_PER_OUTPUT = 100
OUTPUT_COUNTS = [1, 10, 100]
SWITCHES = 100

# The key below the output, and its value. Rule N of each output reads the virtual switch N.
FORMS = {
    "named rules": ("rule/r{n}", "on while home/s{n} on while 00:00 to 24:00"),
    "wires": ("wire/home/s{n}", "follow if-unknown off"),
}


def config(outputs: int) -> str:
    names = [f"s{n}" for n in range(SWITCHES)] + [f"o{n}" for n in range(outputs)]
    devices = "".join(f"[devices.{name}]\nvirtual = true\n" for name in names)
    return f'name = "home"\ntrust-clock = true\n{devices}'


def put(key: str, value: str) -> dict[str, str]:
    return {"key": encode(f"devices/home/{key}".encode()), "value": encode(value.encode())}


def has_report(output: int, state: str, rules: int) -> bool:
    rows = call(ENDPOINT, "kv/range", key=encode(f"devices/home/o{output}/info".encode())).get("kvs", [])
    reports = [json.loads(base64.b64decode(row["value"])) for row in rows]
    return any(report["state"] == state and len(report.get("progress", {})) == rules for report in reports)


def wait_for_outputs(outputs: int, state: str, rules: int = RULES_PER_OUTPUT) -> None:
    # Reports are published in the order of their names.
    last = max(range(outputs), key=str)
    wait_until(f"the outputs are {state}", lambda: has_report(last, state, rules), interval_s=0.2)


def store_rules(outputs: int, key: str, value: str) -> None:
    for output in range(outputs):
        puts = [put(f"o{output}/{key.format(n=n)}", value.format(n=n)) for n in range(RULES_PER_OUTPUT)]
        call(ENDPOINT, "kv/txn", success=[{"request_put": request} for request in puts])
    wait_for_outputs(outputs, "off")


def switch_all(outputs: int, state: str) -> None:
    call(ENDPOINT, "kv/put", 60, **put("s0/set", state))
    wait_for_outputs(outputs, state)


def cpu_seconds_of(server: Process, work: Callable[[], object]) -> float:
    before = server.cpu_seconds()
    work()
    return server.cpu_seconds() - before


def measure(solder: str, outputs: int, form: str) -> list[str]:
    with tempfile.TemporaryDirectory() as directory:
        config_file = Path(directory) / "solder.toml"
        config_file.write_text(config(outputs))
        command = Server("solder", solder).command()
        command += [f"--config-file={config_file}"]

        with Process(command, cwd=directory) as server:
            wait_for_outputs(outputs, "off", rules=0)
            storing = cpu_seconds_of(server, lambda: store_rules(outputs, *FORMS[form]))
            changing = cpu_seconds_of(server, lambda: switch_all(outputs, "on"))
            status = cpu_seconds_of(server, lambda: run_silently(solder, "status"))
            switch_all(outputs, "off")

        with Process(command, cwd=directory) as server:
            wait_until("the server responds", lambda: call(ENDPOINT, "kv/range", key=encode(b"a")))
            switch_all(outputs, "on")
            starting = server.cpu_seconds()
            memory = server.anonymous_bytes()

    times = [f"{1000 * seconds:.0f} ms" for seconds in (storing, starting, changing, status)]
    return [f"{outputs * RULES_PER_OUTPUT} {form}", *times, f"{memory / 1e6:.0f} MB"]


def table(solder: str) -> str:
    head = ["On one board", "Store them", "Start", "Switch every output", "`solder status`", "Anonymous memory"]
    return markdown_table(head, [measure(solder, outputs, form) for form in FORMS for outputs in OUTPUT_COUNTS])

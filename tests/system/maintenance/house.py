"""Three boards with heaters and pumps, and a model of what their owner expects of them.

This is the fixture of the maintenance test (see run.sh). A board is a Debian container with the package installed. Its
outputs, the devices that Solder switches, are programs that append each level to a file outside the board's disk.

The attributes of `Board` and `House` are the model. The steps in steps.py act on the boards and update the model, and
invariants.py compares the two. The cluster has authentication enabled, with the users `root` and `guest`.

`Board` inherits from `Machine` (machine.py), whose disk, the "card", is an image that loses unsynced writes in a power
cut. `sync` makes the card's files durable. `run` runs a shell script on the board and raises `Failure` if it fails,
while `attempt` returns the result. `hardware` is the host's path of HARDWARE_DIR, which is not on the card.
"""

import json
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from machine import HARDWARE_DIR, SHARED_DIR, Failure, Lab, Machine

CONFIG_FILE = "/etc/solder/solder.toml"
SOLDER = "solder --user root:secret"
# How long `eventually` retries. A board publishes the states of its devices under a lease of 60 seconds, so other
# boards can see those states for a minute after the board fails. A check must be able to wait longer than that.
TIMEOUT_S = 120

# The relay records every level, so that the checks also see an output that was on only for a moment.
RELAY_PROGRAM = f"""#!/bin/sh
echo "$2" >>{HARDWARE_DIR}/$1
"""

# The service that applications.py runs as a singleton.
RADIO_UNIT = "[Service]\nExecStart=sleep infinity\n"

# Every command logs in, so use the cheapest password hash.
SETTINGS = "bcrypt-cost = 4\n"

# People switch the heater and the pump. Each boiler follows the temperature that another board measures.
# An output with `failsafe = "off"` goes off when Solder stops, or when its board has been cut off from the cluster for
# `failsafe-after`. `longest-on` limits how long the pump may run.
OUTPUTS = ("heater", "pump", "boiler")
DEVICES = f"""
[devices.heater]
command = "/usr/local/bin/relay heater"
failsafe = "off"
failsafe-after = "10s"

[devices.pump]
command = "/usr/local/bin/relay pump"
longest-on = "6h"

[devices.boiler]
command = "/usr/local/bin/relay boiler"
failsafe = "off"
failsafe-after = "10s"

[devices.temperature]
sensor = "{HARDWARE_DIR}/temperature"
max-age = "24h"
interval = "1s"
"""


def eventually(check: Callable[[], object]) -> None:
    """Repeats a check until it passes, or raises its last failure."""
    deadline = time.monotonic() + TIMEOUT_S
    while True:
        try:
            check()
            return
        except Failure:
            if time.monotonic() > deadline:
                raise
            time.sleep(1)


def require(condition: object, problem: str) -> None:
    if not condition:
        raise Failure(problem)


class Board(Machine):
    """`number` is the last byte of the board's address. `has_data_partition` gives /var/lib/solder its own image."""

    def __init__(self, lab: Lab, name: str, number: int, has_data_partition: bool = False) -> None:
        super().__init__(lab, name, number, has_data_partition)
        self.has_previous_release = False
        # Whether `solder status` should list the board, even if it is offline.
        self.is_member = True
        # Whether the board's server should respond to requests.
        self.is_serving = False
        # The last valid config file, while the file on the card has a typo.
        self.config_before_typo: str | None = None
        # An output is in one of three states, which `check_outputs` in invariants.py tests:
        #   - In `requested`: it may be on. `request` puts it there.
        #   - In neither collection: a step has removed it from `requested`, and it must go off soon.
        #   - In `off_since`: `check_outputs` has seen it off, and it must stay off until the next `request`.
        self.requested: set[str] = set()
        # The value is not a time, but a position in `levels(output)`. No "on" may appear from that position onwards.
        self.off_since = dict.fromkeys(OUTPUTS, 0)

        for output in OUTPUTS:
            (self.hardware / output).write_text("off\n")
            # The relay program, which appends to this file, need not run as root.
            (self.hardware / output).chmod(0o666)

    def solder(self, arguments: str) -> str:
        return self.run(f"{SOLDER} {arguments}")

    def status(self) -> Any:
        # The exit status is 1 whenever something needs attention.
        result = self.attempt(f"{SOLDER} status -w json")
        require(result.stdout.startswith("{"), f"{self.name} prints no status: {result.stderr}")
        return json.loads(result.stdout)

    def levels(self, output: str) -> list[str]:
        """Returns every level that the output's relay has been given, oldest first."""
        return (self.hardware / output).read_text().split()

    def request(self, output: str) -> None:
        """Notes in the model that the output may be on from now on, and need not stay off. This sends no command."""
        self.requested.add(output)
        self.off_since.pop(output, None)

    def config(self) -> str:
        return self.path(CONFIG_FILE).read_text()

    def fix_typo(self) -> None:
        if self.config_before_typo is not None:
            self.write(CONFIG_FILE, self.config_before_typo)
            self.config_before_typo = None

    def install(self, package: str) -> None:
        """Installs the package "current" or "previous", which also starts or restarts the service."""
        self.run(f"dpkg --force-unsafe-io --install {SHARED_DIR}/{package}.deb")
        # A later power cut must not lose the installed files.
        self.sync()
        self.has_previous_release = package == "previous"

    def install_on_new_card(self, hostname: str, package: str = "current") -> None:
        """Boots a fresh Debian, and installs what no backup contains: Solder, and the singleton's service."""
        self.flash()
        self.power_on(hostname)
        self.install(package)
        self.config_before_typo = None
        self.write("/etc/systemd/system/radio.service", RADIO_UNIT)

    def set_up_new_card(self, package: str = "current") -> None:
        """Installs Solder with the devices on a new card. The board is then a separate cluster."""
        self.install_on_new_card(self.name, package)

        self.path("/usr/local/bin/relay").touch(0o755)
        self.write("/usr/local/bin/relay", RELAY_PROGRAM)
        # In TOML, top-level settings must come before the first table.
        self.write(CONFIG_FILE, SETTINGS + self.config() + DEVICES)
        self.run("systemctl restart solder")

    def shut_down(self) -> None:
        self.attempt("systemctl poweroff")
        eventually(lambda: require(self.attempt("true").returncode != 0, f"{self.name} does not shut down"))
        # The container does not flush the image, which the host has mounted. A real shutdown would flush the card.
        self.sync()

    def join(self, member: "Board", flags: str = "") -> None:
        url = member.solder("invite").strip()
        self.run(f"solder join {flags} '{url}'")
        self.is_member = True
        self.is_serving = True


@dataclass
class Backup:
    """A backup file, and the value of the key `counter` that it contains."""

    file: str
    counter: int


class House:
    def __init__(self, lab: Lab) -> None:
        self.boards = [Board(lab, "kitchen", 1), Board(lab, "hall", 2), Board(lab, "shed", 3, has_data_partition=True)]
        # A client, which stays off until applications.py needs it.
        self.laptop = Machine(lab, "laptop", 4, has_data_partition=False)
        # The last acknowledged value of the key `counter`.
        self.counter = 0
        self.backups: list[Backup] = []
        # The URL of an access token, which must keep working through all steps.
        self.token_url = ""
        # Whether the sensors read 15 degrees, at which the boilers must run, or 45.
        self.is_cold = False

    def set_up(self) -> None:
        self.set_weather(is_cold=False)
        for board in self.boards:
            board.set_up_new_card("previous")

        first = self.boards[0]
        first.is_serving = True
        first.run("solder user add root:secret; solder user grant-role root root; solder user add guest:visit")
        first.run("solder auth enable")
        for board in self.others(first):
            board.join(first)

        self.token_url = first.solder("access new phone").split()[-1]
        self.add_thermostats()
        self.count(first)

    def add_thermostats(self) -> None:
        """Adds a rule for each boiler: on below 20 degrees at the neighbour's sensor, and off at 21."""

        def add_all() -> None:
            for index, board in enumerate(self.boards):
                neighbour = self.boards[index - 1]
                condition = f"{neighbour.name}/temperature below 20 until 21"
                board.solder(f"gpio rule {board.name}/boiler warm --while '{condition}'")

        eventually(add_all)

    def others(self, board: Board) -> list[Board]:
        return [other for other in self.boards if other is not board]

    def set_weather(self, is_cold: bool) -> None:
        """Sets every sensor to a temperature at which the boilers must run, or must stop."""
        self.is_cold = is_cold
        for board in self.boards:
            if is_cold:
                board.request("boiler")
            else:
                board.requested.discard("boiler")

            # Replace the file atomically, so that Solder never reads an empty sensor.
            reading = board.hardware / "temperature.new"
            reading.write_text("15\n" if is_cold else "45\n")
            reading.replace(board.hardware / "temperature")

    def count(self, board: Board) -> None:
        """Writes the next value of the key `counter` through this board. The checks read it to detect lost writes."""
        self.counter += 1
        eventually(lambda: board.solder(f"put counter {self.counter}"))

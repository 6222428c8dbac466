"""Chooses the steps from a seed, and checks the invariants after each. Start it with run.sh.

The test puts a cluster of three Debian containers (the `House` in house.py) through maintenance. A step, from steps.py,
is one event on one board, such as an upgrade, a power cut or a restore. STEPS maps each step to its weight. Before each
step, `use_house` writes a key and switches relays. After it, `check_all` from invariants.py checks the data, the
authentication, the relays and `solder status`. The `Lab` holds the containers' files.
"""

import argparse
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from random import Random

from house import House
from invariants import check_all
from machine import Failure, Lab
from steps import STEPS, use_house

STEPS_BY_NAME = {step.__name__: step for step in STEPS}


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="run.sh")
    parser.add_argument("--debian-root", type=Path, required=True, help=argparse.SUPPRESS)
    parser.add_argument("current", type=Path, help="the package to test")
    parser.add_argument("previous", type=Path, help="the package that the boards start with")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--steps", type=int, help="default: each kind of step once")
    parser.add_argument(
        "--only", nargs="+", choices=STEPS_BY_NAME, metavar="STEP", help="use only these steps, at first in this order"
    )

    arguments = parser.parse_args()
    if arguments.steps is None:
        arguments.steps = len(arguments.only or STEPS)
    return arguments


def maintain(house: House, arguments: argparse.Namespace) -> None:
    random = Random(arguments.seed)
    kinds = [STEPS_BY_NAME[name] for name in arguments.only or STEPS_BY_NAME]
    started = time.monotonic()
    house.set_up()
    check_all(house)

    # The first round has every kind of step once, so that a short run covers them all.
    deck = kinds[::-1] if arguments.only else random.sample(kinds, len(kinds))
    weights = [STEPS[kind] for kind in kinds]
    for number in range(1, arguments.steps + 1):
        # Each later round is a shuffled deck in which a step appears as often as its weight says.
        deck = deck or random.sample(kinds, sum(weights), counts=weights)
        step = deck.pop()
        board = random.choice(house.boards)
        print(f"{time.monotonic() - started:5.0f} s  step {number}: {step.__name__} on {board.name}", flush=True)

        use_house(house, board, random)
        step(house, board, random)
        check_all(house)


def print_logs(house: House) -> None:
    for board in house.boards:
        if board.is_powered:
            print(f"== {board.name}{' (previous release)' if board.has_previous_release else ''}")
            print(board.attempt("journalctl --unit 'solder*' --no-hostname --lines 60").stdout)


def main() -> None:
    arguments = parse_arguments()
    # Treat SIGTERM like Ctrl-C, so that the containers are removed.
    signal.signal(signal.SIGTERM, signal.default_int_handler)

    with tempfile.TemporaryDirectory(prefix="maintenance-", dir="/var/tmp") as directory:
        lab = Lab(Path(directory), arguments.debian_root)
        house = House(lab)
        try:
            shutil.copy(arguments.current, lab.shared / "current.deb")
            shutil.copy(arguments.previous, lab.shared / "previous.deb")
            maintain(house, arguments)
        except (Failure, subprocess.TimeoutExpired):
            print_logs(house)
            # The first argument is --debian-root, which run.sh adds.
            print(f"To repeat: tests/system/maintenance/run.sh {shlex.join(sys.argv[2:])}", flush=True)
            raise
        finally:
            for machine in [*house.boards, house.laptop]:
                if machine.is_powered:
                    machine.destroy_card()
            lab.close()

    print(f"test result: ok. {arguments.steps} passed; 0 failed")


if __name__ == "__main__":
    main()

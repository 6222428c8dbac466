"""Tests that a small board survives at the limits that the manual states.

The test fills a rpi-zero-w board with services, devices and rules, under a 64 MiB cap. It requests every listing route
from 100 clients, and restarts the board, both cleanly and after a kill. Whenever the server runs, a local "off" must
switch a pump off promptly.
"""

import argparse
import contextlib
import signal
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import contents
from capped_board import CAP_MIB, CappedBoard, Failure, call
from listings import CLIENTS, find_listings, request_together

OFF_INTERVAL_S = 0.5
SAMPLE_INTERVAL_S = 0.01


class Scenario:
    def __init__(self, board: CappedBoard, off_seconds_max: float) -> None:
        self.board = board
        self.off_seconds_max = off_seconds_max
        self.limits = contents.stated_limits()
        self.listings = find_listings()

    def run(self) -> None:
        self.board.config_file.write_text(contents.config(self.limits))
        self.board.start()
        try:
            self.fill()
            self.request_listings()
            self.restart(signal.SIGTERM)
            self.restart(signal.SIGKILL)
            with self.step("exceed the capacity"):
                contents.exceed_capacity(self.board, self.limits)
        finally:
            self.board.stop(signal.SIGKILL)

    def fill(self) -> None:
        with self.step(f"register {self.limits.instances} instances"):
            contents.register_services(self.limits)
        with self.step(f"store {self.limits.rules} rules for {self.limits.devices} devices"):
            contents.store_rules(self.limits)
            contents.check_services_and_rules(self.board, self.limits)

    def request_listings(self) -> None:
        for listing in self.listings:
            with self.step(f"{listing.method} {listing.path}"):
                print(f"served {request_together([listing])} of {CLIENTS}", end=", ")
        with self.step("all listings at once"):
            request_together(self.listings)

    def restart(self, stop_signal: signal.Signals) -> None:
        status = self.board.stop(stop_signal)
        if status not in (0, -stop_signal):
            raise Failure(f"the server has exited with status {status}")

        self.board.start()
        with self.step(f"start after {stop_signal.name}"):
            contents.check_services_and_rules(self.board, self.limits)
            request_together(self.listings)

    @contextlib.contextmanager
    def step(self, name: str) -> Iterator[None]:
        """Keeps switching the pump during a step, and prints what the step has cost."""
        print(name, end=": ")
        started = time.monotonic()
        done = threading.Event()
        with ThreadPoolExecutor() as pool:
            slowest_off = pool.submit(self.switch_pump_until, done)
            peak_mib = pool.submit(self.sample_memory_until, done)
            try:
                yield
            finally:
                done.set()

        seconds = time.monotonic() - started
        print(f'{seconds:.1f} s, {peak_mib.result():.0f} MiB, "off" within {slowest_off.result():.2f} s')
        if slowest_off.result() > self.off_seconds_max:
            raise Failure(f'a local "off" took longer than {self.off_seconds_max} s')

    def switch_pump_until(self, done: threading.Event) -> float:
        """Returns the seconds that the slowest "off" took. The command succeeds only after the line has switched."""
        slowest = 0.0
        while True:
            started = time.monotonic()
            self.board.run("gpio", "set", "hall/pump", "off")
            slowest = max(slowest, time.monotonic() - started)

            if call("PUT", "/devices/hall/pump?command=toggle")["state"] != "on":
                raise Failure('the pump was still on after an "off"')
            if done.wait(OFF_INTERVAL_S):
                return slowest

    def sample_memory_until(self, done: threading.Event) -> float:
        peak_mib = self.board.anonymous_mib()
        while not done.wait(SAMPLE_INTERVAL_S):
            peak_mib = max(peak_mib, self.board.anonymous_mib())
        return peak_mib


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("--off-seconds", type=float, default=5, help='the limit for "off". A debug build needs more')
    options = parser.parse_args()

    # /tmp may be in memory, where the data would count towards the cap.
    with tempfile.TemporaryDirectory(prefix="full-board-", dir="/var/tmp") as directory:
        board = CappedBoard(options.binary, Path(directory))
        board.log.touch()
        try:
            Scenario(board, options.off_seconds).run()
        except Exception:
            print(f"FAILED. The server's log ends with:\n{board.log.read_text()[-2000:]}")
            if board.cgroup.has_killed():
                sys.exit(f"the server was killed for exceeding {CAP_MIB} MiB")
            raise
        finally:
            board.cgroup.remove()
    print("passed")


if __name__ == "__main__":
    main()

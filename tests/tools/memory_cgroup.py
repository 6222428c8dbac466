"""Caps the memory of a test's processes, with cgroup v1 or v2. Needs root."""

import os
from pathlib import Path

ROOT = Path("/sys/fs/cgroup")


class MemoryCgroup:
    def __init__(self, name: str, mebibytes: int) -> None:
        self.is_v1 = (ROOT / "memory/memory.limit_in_bytes").exists()
        if not self.is_v1:
            enable_v2_controller()

        self.path = (ROOT / "memory" if self.is_v1 else ROOT) / f"solder-{os.getpid()}-{name}"
        self.path.mkdir()
        (self.path / ("memory.limit_in_bytes" if self.is_v1 else "memory.max")).write_text(str(mebibytes << 20))

        # With swap, a process that exceeds the cap would survive.
        swap = self.path / ("memory.swappiness" if self.is_v1 else "memory.swap.max")
        if swap.exists():
            swap.write_text("0")

    def command(self, binary: str) -> list[str]:
        """Returns a command that runs the binary in this cgroup.

        A cached page counts for the cgroup that reads it first. The binary is therefore read here, because the code of
        a debug build alone could exceed the cap.
        """
        Path(binary).read_bytes()
        return ["sh", "-c", 'echo $$ >"$0/cgroup.procs" && exec "$@"', str(self.path), binary]

    def has_killed(self) -> bool:
        """Tells whether the kernel has killed a process for exceeding the cap."""
        events = self.path / ("memory.oom_control" if self.is_v1 else "memory.events")
        return "oom_kill 0" not in events.read_text().splitlines()

    def remove(self) -> None:
        self.path.rmdir()


def enable_v2_controller() -> None:
    control = ROOT / "cgroup.subtree_control"
    try:
        if "memory" not in control.read_text().split():
            control.write_text("+memory")
    except OSError as error:
        raise SystemExit(f"cannot enable the memory controller: {error}. Run as root, outside a container") from error

"""Debian machines whose SD cards are ext4 images, so that a card can fill up or lose its unsynced writes.

The maintenance test (see run.sh) uses these machines as its boards. This module mounts a card's image at
`Machine.root`, and tests/tools/debian-host boots that directory as a container with systemd. The test can therefore
read and write a running machine's files directly.
"""

import errno
import fcntl
import os
import struct
import subprocess
from pathlib import Path

DEBIAN_HOST = Path(__file__).resolve().parents[2] / "tools/debian-host"
DATA_DIR = "/var/lib/solder"
# A directory that is not on the card. It stands for relays and sensors, which keep their state without the board.
HARDWARE_DIR = "/srv/hardware"
# A directory that all machines share, like a USB stick. It holds packages and backups.
SHARED_DIR = "/srv/shared"
COMMAND_TIMEOUT_S = 420

# From the kernel's fs/ext4/ext4.h: stop the file system without writing its journal or its cached data.
EXT4_IOC_SHUTDOWN = 0x8004587D
EXT4_GOING_FLAGS_NOLOGFLUSH = 2


class Failure(Exception):
    """A command failed, or an invariant does not hold."""


def attempt(*command: str | Path) -> subprocess.CompletedProcess[str]:
    return subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=COMMAND_TIMEOUT_S)


def run(*command: str | Path) -> str:
    result = attempt(*command)
    if result.returncode != 0:
        raise Failure(f"{' '.join(map(str, command))} failed:\n{result.stdout}{result.stderr}")
    return result.stdout


class Lab:
    """The directory and the control group that hold all machines. Requires a private mount namespace."""

    def __init__(self, directory: Path, debian_root: Path) -> None:
        self.directory = directory
        self.shared = directory / "shared"
        self.shared.mkdir()

        self.blank_card = directory / "blank.img"
        # `-m 0` reserves no blocks for root, so a full disk is equally full for every user. `-d` copies Debian in.
        run("mkfs.ext4", "-q", "-m", "0", "-d", debian_root, self.blank_card, "2G")

        # debian-host only boots the cards, so it needs no base image of its own.
        os.environ["DEBIAN_HOST_DIR"] = str(directory)
        (directory / "base").mkdir()
        (directory / "base/.ready").touch()

    def close(self) -> None:
        run(DEBIAN_HOST, "rm", "--all")


class Machine:
    """One container. `number` ends its IP address. With `has_data_partition`, DATA_DIR has its own image."""

    def __init__(self, lab: Lab, name: str, number: int, has_data_partition: bool) -> None:
        self.lab = lab
        self.name = name
        self.number = number
        self.address = f"10.88.0.{number}"
        self.is_powered = False
        self.root = lab.directory / name
        self.hardware = lab.directory / f"{name}-hardware"
        self.hardware.mkdir()
        self.hardware.chmod(0o777)

        # The image of each partition, by mount point.
        self.partitions = {"/": lab.directory / f"{name}.img"}
        if has_data_partition:
            self.partitions[DATA_DIR] = lab.directory / f"{name}-data.img"

    def path(self, inside: str) -> Path:
        """Returns the host's path for a path on the machine."""
        return self.root / inside.lstrip("/")

    def attempt(self, script: str) -> subprocess.CompletedProcess[str]:
        """Runs a shell script on the machine. Unlike `run`, it does not raise an error if the script fails."""
        return attempt(DEBIAN_HOST, "exec", self.name, "--", "sh", "-ec", script)

    def run(self, script: str) -> str:
        return run(DEBIAN_HOST, "exec", self.name, "--", "sh", "-ec", script)

    def write(self, inside: str, text: str) -> None:
        self.path(inside).write_text(text)
        self.sync()

    def sync(self) -> None:
        run("sync", "--file-system", self.root)

    def flash(self) -> None:
        """Replaces the card with a fresh Debian. The machine must be off."""
        run("cp", "--sparse=always", self.lab.blank_card, self.partitions["/"])
        if DATA_DIR in self.partitions:
            self.partitions[DATA_DIR].unlink(missing_ok=True)
            run("mkfs.ext4", "-q", "-m", "0", self.partitions[DATA_DIR], "1G")

    def power_on(self, hostname: str | None = None) -> None:
        """Boots the machine. A new card gets `hostname`, or else the machine's name."""
        for mount_point, image in self.partitions.items():
            run("mount", "--mkdir", "-o", "loop,noinit_itable", image, self.path(mount_point))
        run("mount", "--mkdir", "--bind", self.hardware, self.path(HARDWARE_DIR))
        run("mount", "--mkdir", "--bind", self.lab.shared, self.path(SHARED_DIR))
        self.is_powered = True

        # A new card needs its identity. debian-host takes the machine's address from /.id.
        if not self.path("/.id").exists():
            self.write("/.id", f"{self.number}\n")
            self.write("/etc/hostname", f"{hostname or self.name}\n")
            self.write("/etc/hosts", f"127.0.0.1 localhost\n127.0.1.1 {hostname or self.name}\n")
            self.write("/etc/resolv.conf", "")

        run(DEBIAN_HOST, "up", self.name)

    def cut_power(self) -> None:
        """Kills every process, and discards whatever has not been synced to the card."""
        self.halt()

        # The mount namespaces of other machines can keep the stopped file system alive, so continue with a copy.
        for image in self.partitions.values():
            copy = image.with_suffix(".copy")
            run("cp", "--sparse=always", image, copy)
            copy.replace(image)

    def destroy_card(self) -> None:
        self.halt()
        for image in self.partitions.values():
            image.unlink()

    def halt(self) -> None:
        attempt(DEBIAN_HOST, "kill", self.name)
        # The host's page cache outlives the container, and a normal unmount would write it to the image. Shutting the
        # file system down first loses that data, as a power cut does.
        for mount_point in reversed(self.partitions):
            descriptor = os.open(self.path(mount_point), os.O_RDONLY)
            fcntl.ioctl(descriptor, EXT4_IOC_SHUTDOWN, struct.pack("I", EXT4_GOING_FLAGS_NOLOGFLUSH))
            os.close(descriptor)
        run("umount", "--lazy", "--no-canonicalize", self.root)
        self.is_powered = False

    def fill_disk(self) -> None:
        """Takes all free space of the partition that holds Solder's data."""
        with self.filler().open("ab") as filler:
            # Append chunks of 256 MiB, 16 MiB, 1 MiB, 64 KiB and finally one 4 KiB block, each until no more fit.
            chunk_bytes = 1 << 28
            while chunk_bytes >= 4096:
                try:
                    os.posix_fallocate(filler.fileno(), os.fstat(filler.fileno()).st_size, chunk_bytes)
                except OSError as error:
                    if error.errno != errno.ENOSPC:
                        raise
                    chunk_bytes //= 16

    def free_disk(self) -> None:
        self.filler().unlink()
        run("sync", "--file-system", self.path(DATA_DIR))

    def filler(self) -> Path:
        return self.path(f"{DATA_DIR}/filler" if DATA_DIR in self.partitions else "/filler")

"""The table of package sizes. It builds its own binaries."""

import os
import re
from pathlib import Path

from harness import ROOT, markdown_table, run

BOARD_VM = ROOT / "tests/tools/board-vm"

# Prints the anonymous memory of a new member once it has served a put and is idle.
IDLE_SCRIPT = """
solder serve --no-mdns --log-level=error --data-dir="$(mktemp -d)" --listen-client-urls=http://127.0.0.1:2379 &
server=$!
for try in $(seq 100); do
    solder put a b >/dev/null 2>&1 && sleep 3 && grep RssAnon /proc/$server/status && break
    sleep 1
done
kill $server
"""


def idle_bytes(architecture: str, binary: Path) -> int:
    if architecture == "amd64":
        path = f"{binary.parent}:{os.environ['PATH']}"
        output = run("unshare", "--net", "sh", "-c", f"ip link set lo up; {IDLE_SCRIPT}", PATH=path)
    else:
        try:
            run(BOARD_VM, "up", "figures", "--arch", architecture, "--bin", binary)
            output = run(BOARD_VM, "exec", "figures", "--", "sh", "-c", IDLE_SCRIPT)
        finally:
            run(BOARD_VM, "rm", "figures")
    return 1024 * int(re.findall(r"RssAnon:\s*(\d+)", output)[0])


def package_row(architecture: str, is_smallest: bool = False) -> list[str]:
    run(ROOT / "packaging/build", architecture, SOLDER_SMALLEST="1" if is_smallest else "")
    package = max((ROOT / "target/debian").glob(f"*_{architecture}.deb"), key=os.path.getmtime)

    unpacked = ROOT / "target/unpacked"
    run("dpkg-deb", "--extract", package, unpacked)
    binary = unpacked / "usr/bin/solder"
    installed_bytes = 1024 * int(run("dpkg-deb", "--field", package, "Installed-Size"))

    title = f"{architecture} without `gpio`, `grpc` and `page`" if is_smallest else architecture
    sizes = [package.stat().st_size, binary.stat().st_size, installed_bytes, idle_bytes(architecture, binary)]
    return [title, *(f"{size / 1e6:.1f} MB" for size in sizes)]


def size(_solder: str) -> str:
    rows = [package_row("armhf", is_smallest=True), *map(package_row, ["armhf", "arm64", "amd64"])]
    head = ["Architecture", "Package", "Binary", "Installed, with the manual", "Idle anonymous memory"]
    return markdown_table(head, rows)

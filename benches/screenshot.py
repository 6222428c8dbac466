#!/usr/bin/env python3
"""Updates docs/pictures/page.png, which shows the web UI of `solder demo`. Needs root and chromium.

Example:
    sudo benches/screenshot.py target/release-lto/solder

The demo and the browser run in a network namespace that has no way out.
"""

import argparse
import base64
import json
import os
import subprocess
import sys
import tempfile
import time
from typing import Any

from harness import ROOT, Process, isolate, wait_until

PICTURE = ROOT / "docs/pictures/page.png"
WIDTH_PX = 1200
HEIGHT_PX = 560
# The web UI loads and draws the sensors' history within this time.
SETTLE_S = 5


class Browser(Process):
    """A headless Chromium with one tab, which is controlled through the DevTools protocol."""

    def __init__(self, profile: str) -> None:
        # Chromium reads requests from descriptor 3, and writes responses to descriptor 4.
        command = ["sh", "-c", 'exec "$@" 3<&0 4>&1', "sh", "chromium", "--remote-debugging-pipe"]
        # The sandbox does not start as root.
        command += ["--headless=new", "--no-sandbox", "--disable-gpu", "--hide-scrollbars"]
        command += ["--no-proxy-server", "--disable-background-networking", f"--user-data-dir={profile}"]
        super().__init__(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)

        self.session: dict[str, str] = {}
        tab = self.call("Target.createTarget", url="about:blank")
        self.session = self.call("Target.attachToTarget", flatten=True, **tab)

    def call(self, method: str, **params: object) -> Any:
        assert self.stdin
        self.stdin.write(json.dumps({"id": 1, "method": method, "params": params, **self.session}).encode() + b"\0")
        self.stdin.flush()

        # Messages without an ID are events.
        response = next(message for message in iter(self.receive, None) if "id" in message)
        if "error" in response:
            sys.exit(f"{method} failed: {response['error']}")
        return response["result"]

    def receive(self) -> Any:
        assert self.stdout
        message = bytearray()
        while (byte := self.stdout.read(1)) != b"\0":
            if not byte:
                sys.exit("chromium exited, or is not installed")
            message += byte
        return json.loads(message)

    def text(self) -> str:
        return str(self.call("Runtime.evaluate", expression="document.body?.innerText")["result"].get("value"))


def web_ui_url(demo: Process) -> str:
    """Waits until the demo is running. It prints the URL on a separate line."""
    assert demo.stdout
    for line in demo.stdout:
        if line.strip().startswith(b"http://"):
            return line.decode().strip()
    sys.exit("the demo exited without printing a URL")


def take_picture(browser: Browser, url: str) -> bytes:
    size = {"width": WIDTH_PX, "height": HEIGHT_PX}
    browser.call("Emulation.setDeviceMetricsOverride", deviceScaleFactor=1, mobile=False, **size)
    browser.call("Emulation.setLocaleOverride", locale="en-GB")
    browser.call("Page.navigate", url=url)

    wait_until("the web UI shows the sensors", lambda: "°C" in browser.text(), interval_s=0.5)
    # By day, the demo's rules leave every lamp off.
    browser.call("Runtime.evaluate", expression="""document.querySelector("[aria-label^='Ceiling light']").click()""")
    time.sleep(SETTLE_S)
    return base64.b64decode(browser.call("Page.captureScreenshot")["data"])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("solder", type=os.path.abspath, metavar="BINARY")
    solder = parser.parse_args().solder

    isolate()
    with (
        tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as directory,
        Process([solder, "demo", f"--dir={directory}/demo"], stdout=subprocess.PIPE) as demo,
    ):
        url = web_ui_url(demo)
        with Browser(f"{directory}/chromium") as browser:
            PICTURE.write_bytes(take_picture(browser, url))

        demo.terminate()
        demo.wait()


if __name__ == "__main__":
    main()

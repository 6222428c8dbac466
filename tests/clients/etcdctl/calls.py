"""Runs the etcdctl commands in calls.txt, and compares their output with expected.txt.

Usage: calls.py ETCDCTL_DIRECTORY HOST:PORT

expected.txt holds the output of etcd 3.5, and RECORD=1 rewrites it from this run. solder.txt lists the intentional
differences, as `COMMAND | PATTERN | REASON`. Every differing line of that command must match the pattern.

In calls.txt, a prefix such as `2s` stops the command after that time, and `<<< TEXT` supplies its input. $LEASE is the
last lease granted, $MEMBER the last member added, $SELF the server's member ID, and $DIR a temporary directory.
"""

import difflib
import json
import os
import pathlib
import re
import shlex
import subprocess
import sys
import tempfile
import time

here = pathlib.Path(__file__).parent
tools, endpoint = sys.argv[1:]
words: dict[str, str] = {}  # The values of $LEASE and the other variables in calls.txt.


def etcdctl(args: list[str], given: str | None = None, seconds: str = "12") -> tuple[int, bytes]:
    """Runs etcdctl or etcdutl for at most `seconds`, with the input `given`. Returns its exit status and output."""
    tool = "etcdctl"
    if args[0] == "etcdutl":
        tool, args = args[0], args[1:]
    command = ["timeout", seconds, f"{tools}/{tool}", *args]
    # `check datascale` writes 10,000 keys, so it needs a longer timeout.
    options = {
        "ETCDCTL_ENDPOINTS": endpoint,
        "ETCDCTL_DIAL_TIMEOUT": "3s",
        "ETCDCTL_COMMAND_TIMEOUT": "60s" if "check" in args else "6s",
    }
    env = {k: v for k, v in os.environ.items() if not k.startswith("ETCDCTL_")} | options
    running = subprocess.Popen(
        command, env=env, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
    )
    if given:
        assert running.stdin
        running.stdin.write(given.replace("\\n", "\n").encode())
        running.stdin.flush()
        if "-i" in args:  # An interactive command exits when its input closes.
            time.sleep(int(seconds) - 1)
    output = running.communicate()[0]
    return running.returncode, output


def log_line(line: str) -> str:
    """Reduces a line of etcdctl's JSON log to its level and message."""
    try:
        entry = json.loads(line)
        return f"{entry['level']}: {entry.get('error', entry['msg'])}"
    except (ValueError, KeyError, TypeError):
        return line


def normalize(args: list[str], output: bytes) -> str:
    """Removes the IDs, times, sizes and addresses that differ between runs or between correct servers."""
    # The byte 0x0a starts protobuf field 1, the response header, and the next byte is the header's length.
    if "protobuf" in args and output[:1] == b"\n":
        output = repr(output[2 + output[1] :]).encode()  # without the header
    text = "\n".join(log_line(line.rstrip()) for line in output.decode(errors="replace").strip("\n").split("\n"))
    if "datascale" in args:
        found = re.findall(r"^(?:PASS|FAIL|.*[Ee]rror.*)", text, re.M)
        return "\n".join(found) or text
    for pattern, new in (
        (r"https?://[^\s\",]+", "URL"),
        (re.escape(endpoint), "ADDR"),
        (re.escape(words["DIR"]), "DIR"),
        # Cluster, member and lease IDs are 64-bit numbers, in decimal or in hexadecimal.
        (r"\b\d{14,20}\b", "ID"),
        (r"\b[0-9a-f]{12,16}\b", "HEX"),
        # etcdctl pads IDs to 16 characters with spaces, and one random ID in 16 is shorter.
        (r"(Member|cluster) +HEX", r"\1 HEX"),
        (r"\b3\.5\.\d+\b", "3.5.N"),
        (r'("raft_term":|"ttl":)\d+', r"\1N"),
        (r'("(?:RaftTerm|DBSize|RaftIndex|RaftAppliedIndex)" : )\d+', r"\1N"),
        (r"(took = |took |remaining\()[\d.]+[mµn]?s", r"\1N"),
        (r"─+", "─"),
    ):
        text = re.sub(pattern, new, text)
    if "hashkv" in args:
        text = re.sub(r", \d+$", ", HASH", text)
    if "member" in args:
        text = re.sub(rf"\b{re.escape(words['NAME'])}\b", "NAME", text)
        # `member add` prints ETCD_INITIAL_CLUSTER="...", in which the order of the members may vary.
        text = re.sub(r'(?<=CLUSTER=")[^"]*', lambda m: ",".join(sorted(m[0].split(","))), text)
    rows = []
    for line in text.split("\n"):
        if line.startswith("│"):  # Column widths and counters in tables vary.
            cells = [c.strip() for c in line.strip("│").split("│")]
            line = " | ".join("N" if re.fullmatch(r"\d+( [kM]?B)?|[0-9a-f]{7,8}", c) else c for c in cells)
        rows.append(line)
    return "\n".join(r for r in rows if not re.fullmatch(r"[┌├└][─┬┼┴]*[┐┤┘]", r))


def sections(text: str) -> dict[str, str]:
    """Parses expected.txt into a map from each numbered command to its output."""
    return dict(part.split("\n", 1) for part in text.split("### ")[1:])


def main() -> int:
    status, output = etcdctl(["get", "x", "-w", "json"])
    if status:
        sys.exit(
            f"{output.decode(errors='replace').strip().splitlines()[-1]}\nRESULT: FAIL: no response from {endpoint}"
        )
    header = json.loads(output)["header"]
    # A new store is at revision 1. The recorded output contains revisions, so no earlier write is allowed.
    if header["revision"] != 1:
        sys.exit(f"RESULT: FAIL: a fresh server is needed; this one is at revision {header['revision']}")
    words["SELF"] = f"{header['member_id']:x}"
    words["NAME"] = json.loads(etcdctl(["member", "list", "-w", "json"])[1])["members"][0]["name"]
    got, number = {}, 0
    for line in (here / "calls.txt").read_text().splitlines():
        if not line or line.startswith("#"):
            continue
        number += 1
        args = [re.sub(r"\$([A-Z]+)", lambda m: words.get(m[1], m[0]), a) for a in shlex.split(line)]
        given, seconds = None, "12"
        if "<<<" in args:
            *args, _, given = args
        if re.fullmatch(r"\d+s", args[0]):
            seconds, *args = args
        status, output = etcdctl(args, given, seconds.rstrip("s"))
        for name, pattern in (("LEASE", rb"lease (\w+) granted with"), ("MEMBER", rb"Member +(\w+) added")):
            if found := re.match(pattern, output):
                words[name] = found[1].decode()
        got[f"{number} {line}"] = f"{normalize(args, output)}\n=> {status}\n".lstrip("\n")
    expected = here / "expected.txt"
    if os.environ.get("RECORD"):
        expected.write_text("".join(f"### {call}\n{text}" for call, text in got.items()))
    want = sections(expected.read_text())
    accepted = [line.split(" | ") for line in (here / "solder.txt").read_text().splitlines() if line and line[0] != "#"]
    bad = 0
    for call, text in got.items():
        diff = difflib.unified_diff(want.get(call, "").splitlines(), text.splitlines(), n=0, lineterm="")
        lines = [line for line in diff if not re.match(r"---|\+\+\+|@@", line)]
        if not lines:
            continue
        reason = next(
            (
                why
                for name, pattern, why in accepted
                if call.split(" ", 1)[1] == name and all(re.fullmatch(pattern, line) for line in lines)
            ),
            None,
        )
        if reason:
            print(f"accepted: {call}: {reason}")
            continue
        bad += 1
        print(f"BAD: {call} (- etcd, + this server)")
        for line in lines[:6]:
            print(f"  {line[:200]}")
    missing = set(want) - set(got)
    verdict = "FAIL" if bad or missing else "PASS"
    print(f"RESULT: {verdict}: {len(got) - bad} of {len(want)} commands match etcd")
    return 1 if bad or missing else 0


with tempfile.TemporaryDirectory() as folder:
    words["DIR"] = folder
    sys.exit(main())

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
variables: dict[str, str] = {}  # The values of $LEASE and the other variables in calls.txt.


def etcdctl(args: list[str], stdin: str | None = None, seconds: str = "12") -> tuple[int, bytes]:
    """Runs etcdctl or etcdutl for at most `seconds`, with the input `stdin`. Returns its exit status and output."""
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
    if stdin:
        assert running.stdin
        running.stdin.write(stdin.replace("\\n", "\n").encode())
        running.stdin.flush()
        if "-i" in args:  # An interactive command exits when its input closes.
            time.sleep(int(seconds) - 1)
    output = running.communicate()[0]
    return running.returncode, output


def shorten_log_line(line: str) -> str:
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
    text = "\n".join(
        shorten_log_line(line.rstrip()) for line in output.decode(errors="replace").strip("\n").split("\n")
    )
    if "datascale" in args:
        found = re.findall(r"^(?:PASS|FAIL|.*[Ee]rror.*)", text, re.M)
        return "\n".join(found) or text
    for pattern, new in (
        (r"https?://[^\s\",]+", "URL"),
        (re.escape(endpoint), "ADDR"),
        (re.escape(variables["DIR"]), "DIR"),
        # Cluster, member and lease IDs are 64-bit numbers, in decimal or in hexadecimal.
        (r"\b\d{14,20}\b", "ID"),
        (r"\b[0-9a-f]{12,16}\b", "HEX"),
        # etcdctl pads IDs to 16 characters with spaces, and one random ID in 16 is shorter.
        (r"(Member|cluster) +HEX", r"\1 HEX"),
        (r"\b(3\.[56])\.\d+\b", r"\1.N"),
        (r'("raft_term":|"ttl":)\d+', r"\1N"),
        (r'("(?:RaftTerm|DBSize|RaftIndex|RaftAppliedIndex)" : )\d+', r"\1N"),
        (r"(took = |took |remaining\()[\d.]+[mµn]?s", r"\1N"),
        (r"─+", "─"),
    ):
        text = re.sub(pattern, new, text)
    if "hashkv" in args:
        text = re.sub(r", \d+$", ", HASH", text)
    if "member" in args:
        text = re.sub(rf"\b{re.escape(variables['NAME'])}\b", "NAME", text)
        # `member add` prints ETCD_INITIAL_CLUSTER="...", in which the order of the members may vary.
        text = re.sub(r'(?<=CLUSTER=")[^"]*', lambda m: ",".join(sorted(m[0].split(","))), text)
    return simplify_tables(text)


def simplify_tables(text: str) -> str:
    """Removes the borders, column widths and counters of etcdctl's tables, which vary."""
    rows = []
    for line in text.split("\n"):
        if line.startswith("│"):
            cells = [c.strip() for c in line.strip("│").split("│")]
            line = " | ".join("N" if re.fullmatch(r"\d+( [kM]?B)?|[0-9a-f]{7,8}", c) else c for c in cells)
        rows.append(line)
    return "\n".join(r for r in rows if not re.fullmatch(r"[┌├└][─┬┼┴]*[┐┤┘]", r))


def parse_expected(text: str) -> dict[str, str]:
    """Parses expected.txt into a map from each numbered command to its output."""
    return dict(part.split("\n", 1) for part in text.split("### ")[1:])


def set_server_variables() -> None:
    """Sets $SELF and $NAME. Exits unless the server responds, and its store is new."""
    status, output = etcdctl(["get", "x", "-w", "json"])
    if status:
        last_line = output.decode(errors="replace").strip().splitlines()[-1]
        sys.exit(f"{last_line}\nRESULT: FAIL: no response from {endpoint}")
    header = json.loads(output)["header"]
    # A new store is at revision 1. The recorded output contains revisions, so no earlier write is allowed.
    if header["revision"] != 1:
        sys.exit(f"RESULT: FAIL: a fresh server is needed; this one is at revision {header['revision']}")
    variables["SELF"] = f"{header['member_id']:x}"

    _, member_list = etcdctl(["member", "list", "-w", "json"])
    variables["NAME"] = json.loads(member_list)["members"][0]["name"]


def expand_variables(argument: str) -> str:
    """Replaces each $VARIABLE that has a value."""
    return re.sub(r"\$([A-Z]+)", lambda match: variables.get(match[1], match[0]), argument)


def run_call(line: str) -> str:
    """Runs one line of calls.txt, and returns its normalized output and exit status."""
    args = [expand_variables(argument) for argument in shlex.split(line)]
    stdin, seconds = None, "12"
    if "<<<" in args:
        *args, _, stdin = args
    if re.fullmatch(r"\d+s", args[0]):
        seconds, *args = args
    status, output = etcdctl(args, stdin, seconds.rstrip("s"))

    if granted := re.match(rb"lease (\w+) granted with", output):
        variables["LEASE"] = granted[1].decode()
    if added := re.match(rb"Member +(\w+) added", output):
        variables["MEMBER"] = added[1].decode()
    return f"{normalize(args, output)}\n=> {status}\n".lstrip("\n")


def read_lines(name: str) -> list[str]:
    """Returns the lines of a file in this directory, without comments and empty lines."""
    return [line for line in (here / name).read_text().splitlines() if line and not line.startswith("#")]


def differing_lines(expected: str, actual: str) -> list[str]:
    """Returns the lines of a diff that start with - or +, without its headers."""
    diff = difflib.unified_diff(expected.splitlines(), actual.splitlines(), n=0, lineterm="")
    return [line for line in diff if not line.startswith(("---", "+++", "@@"))]


def reason_for_difference(command: str, differences: list[str]) -> str | None:
    """Returns the reason from solder.txt if these differences are intentional."""
    for entry in read_lines("solder.txt"):
        listed_command, pattern, reason = entry.split(" | ")
        if listed_command == command and all(re.fullmatch(pattern, line) for line in differences):
            return reason
    return None


def check_call(call: str, expected: str, actual: str) -> bool:
    """Prints any differences in the output of a numbered command. Returns whether they are acceptable."""
    differences = differing_lines(expected, actual)
    if not differences:
        return True

    _number, command = call.split(" ", 1)
    if reason := reason_for_difference(command, differences):
        print(f"accepted: {call}: {reason}")
        return True

    print(f"BAD: {call} (- etcd, + this server)")
    for line in differences[:6]:
        print(f"  {line[:200]}")
    return False


def main() -> int:
    set_server_variables()
    actual = {f"{number} {line}": run_call(line) for number, line in enumerate(read_lines("calls.txt"), start=1)}

    expected_file = here / "expected.txt"
    if os.environ.get("RECORD"):
        expected_file.write_text("".join(f"### {call}\n{output}" for call, output in actual.items()))
    expected = parse_expected(expected_file.read_text())

    matching = sum(check_call(call, expected.get(call, ""), output) for call, output in actual.items())
    missing_calls = set(expected) - set(actual)
    has_passed = matching == len(actual) and not missing_calls
    print(f"RESULT: {'PASS' if has_passed else 'FAIL'}: {matching} of {len(expected)} commands match etcd")
    return 0 if has_passed else 1


with tempfile.TemporaryDirectory() as folder:
    variables["DIR"] = folder
    sys.exit(main())

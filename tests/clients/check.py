#!/usr/bin/env python3
"""Compares a pytest report with the list of tests that pass against etcd 3.5.30.

Usage: check.py JUNIT.XML EXPECTED.TXT

EXPECTED.TXT names one test per line. A listed test must pass: it is an error if the test fails, is skipped or
does not run. Lines that start with "#" are comments. A line "! NAME REASON" excludes a test from the result.

A test's name is CLASS.METHOD. A failed test that the file does not mention is an error too.
"""

import sys
from pathlib import Path
from xml.etree import ElementTree


def read_expected(path: Path) -> tuple[list[str], dict[str, str]]:
    """Returns the required tests, and the excluded tests with their reasons."""
    required, excluded = [], {}
    for line in map(str.strip, path.read_text().splitlines()):
        if line.startswith("!"):
            name, _, reason = line[1:].strip().partition(" ")
            excluded[name] = reason.strip()
        elif line and not line.startswith("#"):
            required.append(line)
    return required, excluded


def read_report(path: Path) -> dict[str, str]:
    """Returns "passed", "failed" or "skipped" for each test."""
    try:
        root = ElementTree.parse(path).getroot()
    except (OSError, ElementTree.ParseError) as error:
        sys.exit(f"RESULT: FAIL: pytest wrote no report: {error}")
    states: dict[str, str] = {}
    for case in root.iter("testcase"):
        name = f"{case.get('classname', '').split('.')[-1]}.{case.get('name')}"
        tags = {child.tag for child in case}
        # A name can occur several times, for example because it omits the module. One failure fails the name.
        if tags & {"failure", "error"} or states.get(name) == "failed":
            states[name] = "failed"
        else:
            states[name] = "skipped" if "skipped" in tags else "passed"
    return states


def main() -> int:
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    states = read_report(Path(sys.argv[1]))
    required, excluded = read_expected(Path(sys.argv[2]))
    missing = [name for name in required if states.get(name) != "passed"]
    unlisted = [name for name, state in states.items() if state == "failed" and name not in {*required, *excluded}]

    for name, reason in sorted(excluded.items()):
        print(f"excluded: {name} ({reason}): {states.get(name, 'did not run')}")
    for name in missing:
        print(f"BAD: {name}: {states.get(name, 'did not run')} (passes against etcd 3.5.30)")
    for name in unlisted:
        print(f"BAD: {name}: failed, and is not listed")
    failed = bool(missing or unlisted)
    print(f"RESULT: {'FAIL' if failed else 'PASS'}: {len(required) - len(missing)} of {len(required)} tests passed")
    return int(failed)


if __name__ == "__main__":
    sys.exit(main())

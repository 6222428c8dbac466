#!/usr/bin/env bash
# Fills a rpi-zero-w board to its stated limits under a 64 MiB cap, requests every listing, and restarts the board.
# Needs root. --help describes the test and its options.
#
# Usage: tests/system/full-board/run.sh BINARY [OPTION]...
set -euo pipefail
here=$(dirname "$0")

export PYTHONPATH=$here/../../tools PYTHONDONTWRITEBYTECODE=1 PYTHONUNBUFFERED=1
exec unshare --net sh -ec 'ip link set lo up; exec "$@"' sh python3 "$here/full_board.py" "$@"

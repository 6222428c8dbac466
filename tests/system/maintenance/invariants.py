"""What must be true after every step, and in the middle of a step that takes a board down.

These are the checks of the maintenance test (see run.sh), which crashes, upgrades and restores three boards with
authentication enabled. They compare the real boards with the model in house.py. An output is a relay that Solder
switches, and `board.levels(output)` is the list of all levels that the relay has been given. In the model:

- `board.is_serving` says whether the board's server should respond.
- `board.requested` holds the outputs that may be on.
- `board.off_since[output]` is the position in the list of levels after which "on" must not appear.
- `house.counter` is the last acknowledged value of the key `counter`.

`board.solder` runs a command as the user root, and `board.attempt` runs a shell command that may fail. `require` raises
a failure, and `eventually` retries a check for two minutes.
"""

from functools import partial

from house import OUTPUTS, Board, House, eventually, require

# Conditions that a complete, healthy cluster may have on a busy test machine.
HARMLESS_CODES = {"disk-slow", "timeouts-too-short", "card-wear"}


def check_all(house: House) -> None:
    check_outputs(house)
    for board in house.boards:
        if board.is_powered:
            # Solder must never block the boot, even if it cannot start or has no quorum.
            board.run("systemctl is-active multi-user.target")
        if board.is_serving:
            # This comes before any waiting, to catch a server that accepts anonymous reads only just after its start.
            require(board.attempt("solder get counter").returncode != 0, f"{board.name} needs no login")
            eventually(partial(check_data, house, board))
            eventually(partial(check_status, house, board))
    check_outputs(house)


def check_outputs(house: House) -> None:
    """An output goes off and stays off, unless someone has asked for it and its server runs."""
    for board in house.boards:
        # A board without power cannot reach its relays.
        if not board.is_powered:
            continue

        for output in OUTPUTS:
            # The output was seen off, and nobody has requested it since. Even a brief "on" is a failure.
            if output in board.off_since:
                levels = board.levels(output)[board.off_since[output] :]
                require("on" not in levels, f"{board.name}/{output} was switched on without a request: {levels}")
            elif output not in board.requested:
                # The request has ended since the last check. The output may take some time to go off.
                eventually(partial(check_level, board, output, "off"))
                board.off_since[output] = len(board.levels(output))
            elif not board.is_serving:
                # All three outputs have settings that switch them off when Solder stops. The request stays valid, so
                # the output may come on again after the restart.
                eventually(partial(check_level, board, output, "off"))


def check_level(board: Board, output: str, level: str) -> None:
    require(board.levels(output)[-1] == level, f"{board.name}/{output} is not {level}")


def check_login_required(board: Board) -> None:
    """Neither an anonymous client nor `guest`, who has no role, may read. `--consistency s` needs no quorum."""
    for command in ("solder get counter --consistency s", "solder --user guest:visit get counter --consistency s"):
        require(board.attempt(command).returncode != 0, f"{board.name} allows `{command}`")


def check_data(house: House, board: Board) -> None:
    counter = board.solder("get counter --print-value-only").strip()
    require(counter == str(house.counter), f"{board.name} has the counter {counter!r}, not {house.counter}")

    # The server is known to respond now, so a rejection cannot be a failed connection.
    check_login_required(board)
    require(board.solder("user list").split() == ["guest", "root"], f"{board.name} has lost a user")
    # `token_url` is the URL of an access token from the start of the test. It must keep working through all steps.
    if all(other.is_serving for other in house.boards):
        board.run(f"solder --endpoints '{house.token_url}' get counter")


def check_status(house: House, board: Board) -> None:
    """`solder status` must agree with the model. If all boards serve, it must also agree with the relays."""
    status = board.status()
    # "away" is the state of an offline board.
    is_offline = sorted((item["name"], item["state"] == "away") for item in status.get("boards", []))
    expected = sorted((other.name, not other.is_serving) for other in house.boards if other.is_member)
    require(is_offline == expected, f"{board.name} reports {is_offline} as (board, offline), not {expected}")
    if not all(other.is_serving for other in house.boards):
        return

    # A board joins as a learner, which does not vote. The cluster keeps the number of voters odd, so it has only one
    # voter until both learners are promoted. The next step could take down that voter.
    require(all(item["role"] != "learner" for item in status["boards"]), f"{board.name} reports a learner")
    for condition in status["conditions"]:
        is_harmless = condition["severity"] == "info" or condition["code"] in HARMLESS_CODES
        # The steps restart a board often enough to hold its outputs.
        is_harmless |= condition["code"] == "output-blocked" and "restart loop" in str(condition)
        require(is_harmless, f"{board.name} reports a problem in a healthy cluster: {condition}")

    devices = [item for item in status["devices"] or [] if item.get("device")]
    states = {"{board}/{name}".format_map(item): item["device"].get("state") for item in devices}
    for other in house.boards:
        for output in OUTPUTS:
            name = f"{other.name}/{output}"
            level = other.levels(output)[-1]
            require(states.get(name) == level, f"{board.name} reports {name} as {states.get(name)}, but it is {level}")


def check_reports(board: Board, code: str) -> None:
    """`solder status` on this board must list the condition (a problem or notice) with this code."""
    codes = [condition["code"] for condition in board.status()["conditions"]]
    require(code in codes, f"{board.name} does not report {code}, only {codes}")

"""Maintenance steps. Each starts and ends with three serving boards.

maintain.py draws the steps from STEPS, and passes each the house (three Debian containers in one cluster), the board to
act on, and the seeded generator. Every board has three outputs, which are relays that Solder switches. Commands switch
the heater and the pump, and a thermostat rule runs the boiler while the weather is cold. A board may
have a typo in its config file or still run the previous release, so every step must be able to start from there.

A step must also update the model in house.py, because the checks in invariants.py compare the boards with it:

- `board.requested` holds the outputs that may be on. All others must go off and stay off. Add an output with
  `board.request`, which also ends the check that it stays off. To remove an output, change the set directly.
- `board.is_serving` says whether the server runs. While it is false, the cluster must report the board as offline, and
  all outputs of a powered board must be off, even those in `requested`. Those may come on again after the restart.
- `board.is_member` says whether the cluster should list the board.
- `board.config_before_typo` is the valid config file while the board's file has a typo. `fix_typo` restores it.
- `house.counter` is the expected value of the key `counter`. `house.count(board)` increments both.

`board.run` runs a shell command that must succeed, and `board.attempt` one that may fail. `board.solder` logs in as
root. `check_login_required` checks that other clients cannot read. Steps call it where a board could lose its
authentication settings or fail to apply them: without a quorum, with a full disk, and after a restore.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from random import Random

import applications
from house import CONFIG_FILE, Backup, Board, House, eventually, require
from invariants import check_all, check_level, check_login_required, check_outputs, check_reports
from machine import SHARED_DIR

Step = Callable[[House, Board, Random], None]

# An unknown key, an unclosed header, a duplicate device, and an unclosed string.
TYPOS = (
    '[devices.lamp]\nline = "GPIO17"\ndirecton = "output"\n',
    "[devices.lamp\n",
    '[devices.pump]\ncommand = "/bin/true"\n',
    'interval = "soon\n',
)


def use_house(house: House, board: Board, random: Random) -> None:
    """Runs before every step, so that the step meets running outputs and recent writes."""
    sender = random.choice(house.boards)
    house.count(sender)

    for output in ("heater", "pump"):
        level = random.choice(("on", "on", "on", "off"))
        if level == "on":
            board.request(output)
        else:
            board.requested.discard(output)
        sender.solder(f"gpio set {board.name}/{output} {level}")
        check_level(board, output, level)

    if random.random() < 0.3:
        change_weather(house, not house.is_cold)
    check_outputs(house)

    if not house.backups or random.random() < 0.3:
        file = f"{SHARED_DIR}/backup-{len(house.backups)}"
        # --with-authority also saves the cluster's CA, so that a restored cluster keeps its identity and its tokens.
        eventually(lambda: sender.solder(f"snapshot save {file} --with-authority"))
        house.backups.append(Backup(file, house.counter))


def change_weather(house: House, is_cold: bool) -> None:
    house.set_weather(is_cold)
    for board in house.boards:
        eventually(partial(check_level, board, "boiler", "on" if is_cold else "off"))


def after_restart(house: House, board: Board) -> None:
    """Updates the model after a restart. A board with a typo must serve and report it, until a reload corrects it."""
    # The pump has `longest-on`, and such an output always starts off. The heater has only `failsafe`, so it gets its
    # earlier level back once the board reaches the cluster. The boiler follows its thermostat again.
    board.requested.discard("pump")
    if board.config_before_typo is not None:
        eventually(partial(check_reports, board, "config-invalid"))
        check_login_required(board)
        board.fix_typo()
        eventually(lambda: board.run("solder reload"))
    board.is_serving = True


def ensure_upgraded(house: House, board: Board) -> None:
    """Installs the current release if necessary, so that the step tests that release."""
    if board.has_previous_release:
        board.install("current")
        after_restart(house, board)
        check_all(house)


def save_typo(house: House, board: Board, random: Random) -> None:
    """Breaks the config file without a restart. The server keeps running, and a later step meets the typo."""
    ensure_upgraded(house, board)
    board.fix_typo()
    board.config_before_typo = board.config()
    board.write(CONFIG_FILE, board.config() + random.choice(TYPOS))


def stop_with_typo(house: House, board: Board, random: Random) -> None:
    save_typo(house, board, random)
    random.choice((restart, crash, cut_power))(house, board, random)


def edit_config(house: House, board: Board, random: Random) -> None:
    """Removes all devices from the file while they run, and then adds them again."""
    ensure_upgraded(house, board)
    board.fix_typo()
    config = board.config()

    # The devices are at the end of the file, and the heater is the first. Without a reload, they keep running. The stop
    # must still switch them off, which Solder does from the copy of the configuration that it made at the start.
    board.write(CONFIG_FILE, config[: config.index("\n[devices.heater]")])
    # Solder runs the relay programs through solder-command.socket, and must switch off even if that stops too.
    board.attempt(random.choice(("systemctl stop solder", "systemctl stop solder solder-command.socket")))
    board.is_serving = False
    check_outputs(house)

    board.write(CONFIG_FILE, config)
    restart(house, board, random)


def restart(house: House, board: Board, random: Random) -> None:
    board.attempt("systemctl restart solder")
    after_restart(house, board)


def crash(house: House, board: Board, random: Random) -> None:
    # KILL and ABRT are crashes. QUIT and USR1 would end a process too, but the current release handles them like
    # SIGTERM. In each case, systemd starts the server again (Restart=always).
    signal = random.choice(("KILL", "ABRT", "QUIT", "USR1"))
    board.run(f"systemctl kill --kill-whom=main --signal={signal} solder")
    after_restart(house, board)


def upgrade(house: House, board: Board, random: Random) -> None:
    """Upgrades a board with the previous release if there is one. Otherwise, reinstalls the current package."""
    board = next((other for other in house.boards if other.has_previous_release), board)
    board.install("current")
    after_restart(house, board)


def cut_power(house: House, board: Board, random: Random) -> None:
    board.cut_power()
    board.is_serving = False
    house.count(random.choice(house.others(board)))
    check_all(house)

    board.power_on()
    after_restart(house, board)


def reboot(house: House, board: Board, random: Random) -> None:
    board.shut_down()
    board.is_serving = False
    check_outputs(house)

    # The system has halted. This only unmounts the card, so that `power_on` can mount it again.
    board.cut_power()
    board.power_on()
    after_restart(house, board)


def cut_all_power(house: House, board: Board, random: Random) -> None:
    """The first board to come back must boot without a quorum."""
    ensure_upgraded(house, board)
    # On a board with a typo, `after_restart` expects the other two to serve. So only `board` may keep its typo.
    for other in house.others(board):
        other.fix_typo()
    for other in house.boards:
        other.cut_power()
        other.is_serving = False

    board.power_on()
    check_outputs(house)
    check_login_required(board)

    for other in house.others(board):
        other.power_on()
        after_restart(house, other)
    after_restart(house, board)


def fill_disk(house: House, board: Board, random: Random) -> None:
    """The rooms get warm while one board's disk is full. Every boiler must stop."""
    ensure_upgraded(house, board)
    change_weather(house, is_cold=True)
    writer = random.choice(house.others(board))

    def write_until_reported() -> None:
        # The board has space left in the files that it has already allocated. The warning becomes an error once the
        # replicated values, 500 kB in each attempt, have used up that space.
        board.fill_disk()
        writer.run("head -c 500000 /dev/zero | tr '\\0' x >/run/ballast")
        writer.solder("put ballast </run/ballast")
        errors = [found["code"] for found in writer.status()["conditions"] if found["severity"] == "error"]
        require("disk-full" in errors, f"{writer.name} does not report the error disk-full, only {errors}")

    eventually(write_until_reported)
    change_weather(house, is_cold=False)
    check_login_required(board)
    house.count(writer)
    board.free_disk()


def remove_member(house: House, board: Board, random: Random) -> None:
    """A removed board must keep its outputs off, also after a restart. It then joins again without its old data."""
    ensure_upgraded(house, board)
    member = random.choice(house.others(board))
    eventually(lambda: member.solder(f"member remove {board.name}"))
    board.is_member = False
    board.is_serving = False
    board.requested.clear()
    check_all(house)

    board.fix_typo()
    board.attempt("systemctl restart solder")
    check_all(house)

    # Once the board has joined, a thermostat may start the boiler at any moment, so the model must allow that first.
    if house.is_cold:
        board.request("boiler")
    board.join(member, "--fresh")
    house.add_thermostats()


def remove_package(house: House, board: Board, random: Random) -> None:
    ensure_upgraded(house, board)
    board.run("dpkg --remove solder")
    board.is_serving = False
    check_all(house)

    board.install("current")
    after_restart(house, board)


def restore(house: House, board: Board, random: Random, flags: str = "") -> None:
    """Restores any earlier backup while the other boards run, and then joins them to the restored board."""
    ensure_upgraded(house, board)
    board.fix_typo()
    backup = random.choice(house.backups)
    # `--accesses` selects the access tokens that stay valid. `check_all` uses one of them, `house.token_url`.
    board.run(f"solder restore {backup.file} --accesses all {flags}")
    house.counter = backup.counter
    # After a restore or `join --fresh`, an output with `failsafe` or `longest-on` starts off, whatever the backup says.
    # The boiler stays requested in cold weather, because the backup contains its thermostat.
    board.requested -= {"heater", "pump"}
    check_login_required(board)
    check_outputs(house)

    for other in house.boards:
        # The restored board is a new cluster, and the other two still form the old cluster. Both sides must notice.
        eventually(partial(check_reports, other, "cluster-split"))

    for other in house.others(board):
        other.fix_typo()
        other.join(board, "--fresh")
        other.requested -= {"heater", "pump"}


def reflash_and_restore(house: House, board: Board, random: Random) -> None:
    board.destroy_card()
    board.set_up_new_card()
    board.requested -= {"heater", "pump"}
    check_outputs(house)
    # Without this flag, a new card refuses a backup whose cluster is still running.
    restore(house, board, random, "--new-cluster")


def lose_card(house: House, board: Board, random: Random) -> None:
    """Follows "Join the cluster" in docs/operate/backup.md."""
    with applications_running(house, board):
        backup = applications.back_up(board)
        member = random.choice(house.others(board))
        # The backup must not undo this later write.
        house.count(member)

        # By default, the old member must be offline for a minute before the new card takes its place.
        member.solder("cluster set --replace-after 10s")
        replace_cards([board], random)
        board.join(member, f"--from-backup {backup}")
        member.solder("cluster set --replace-after 10m")


def lose_all_cards(house: House, board: Board, random: Random) -> None:
    """Follows "Restore a backup" in docs/operate/backup.md."""
    with applications_running(house, random.choice(house.boards)):
        backups = {other: applications.back_up(other) for other in house.boards}

        replace_cards(house.boards, random)
        board.run(f"solder restore {backups[board]}")
        check_login_required(board)
        for other in house.others(board):
            other.join(board, f"--from-backup {backups[other]}")


@contextmanager
def applications_running(house: House, drained: Board) -> Iterator[None]:
    """Sets up the applications, and checks that they and the thermostats still work after the block."""
    for board in house.boards:
        board.fix_typo()
        ensure_upgraded(house, board)
    applications.set_up(house, drained)
    applications.check(house, drained)

    yield

    check_all(house)
    applications.check(house, drained)
    change_weather(house, not house.is_cold)
    applications.remove(house, drained)


def replace_cards(boards: list[Board], random: Random) -> None:
    for board in boards:
        board.destroy_card()
        board.requested -= {"heater", "pump"}
    for board in boards:
        board.install_on_new_card(random.choice((board.name, "raspberrypi")))


# The weight of each step in the random draw. The slow steps are rarer.
STEPS: dict[Step, int] = {
    save_typo: 6,
    stop_with_typo: 5,
    edit_config: 5,
    crash: 6,
    upgrade: 5,
    reboot: 2,
    cut_power: 3,
    cut_all_power: 2,
    fill_disk: 1,
    remove_member: 3,
    remove_package: 2,
    restore: 3,
    reflash_and_restore: 2,
    lose_card: 1,
    lose_all_cards: 1,
}

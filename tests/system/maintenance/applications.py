"""What people build on a cluster, and expect back from a backup: limits, services, a singleton, a template and clients.

The steps that destroy SD cards (see steps.py) call `set_up` first, `check` after the recovery, and then `remove`. The
other steps run without these applications, because they switch the pumps, which the limits keep off.
"""

from functools import partial

from house import SOLDER, Board, House, eventually, require
from machine import SHARED_DIR

BACKUP_DIR = f"{SHARED_DIR}/daily"
UNITS = ("solder-singleton@radio", "solder-render@site", "solder-backup.timer")
RENDERED_FILE = "/run/site.txt"
TEMPLATE = "{{ get('counter') }}{% for instance in services('web') %} {{ instance.board }}{% endfor %}\n"
FILES = {
    "/etc/solder/backup": f"DIRECTORY={BACKUP_DIR}\nKEEP=1\n",
    "/etc/solder/singleton/radio": "SOLDER_USER=root:secret\n",
    "/etc/solder/render/site": f"site.j2 {RENDERED_FILE} --user root:secret\n",
    "/etc/solder/render/site.j2": TEMPLATE,
}


def set_up(house: House, drained: Board) -> None:
    for board in house.boards:
        board.run(f"mkdir -p /etc/solder/singleton {BACKUP_DIR}")
        for path, text in FILES.items():
            board.write(path, text)
        board.solder("service add web --port 8080 --check off")
        board.run(f"systemctl enable --now {' '.join(UNITS)}")

        # It is never this cold, so the limit keeps the pump off.
        board.solder(f"gpio limit {board.name}/pump --while '{board.name}/temperature below 5'")
        board.requested.discard("pump")

    drained.solder("service drain web")
    set_up_clients(house, drained)


def set_up_clients(house: House, board: Board) -> None:
    """Gives the laptop a saved login, and a token and the CA certificate for curl."""
    laptop = house.laptop
    if not laptop.is_powered:
        laptop.flash()
        laptop.power_on()
        laptop.run(f"dpkg --extract {SHARED_DIR}/current.deb /opt; ln -s /opt/usr/bin/solder /usr/bin")

    url = board.solder("access new laptop").split()[-1]
    laptop.run(f"solder login '{url}'")
    board.solder(f"access new app --prefix app/ --token-file {SHARED_DIR}/token --ca-file {SHARED_DIR}/ca.crt")


def back_up(board: Board) -> str:
    """Runs the timer's job, and returns the path of its file."""
    board.run("systemctl start solder-backup")
    files = board.run(f"ls {BACKUP_DIR}/{board.name}-*").split()
    require(len(files) == 1, f"{board.name} should keep one backup, but has {files}")
    return files[0]


def check(house: House, drained: Board) -> None:
    # Only a template that is still rendered can show this value.
    house.count(drained)
    published = sorted(board.name for board in house.others(drained))

    for board in house.boards:
        for unit in UNITS:
            eventually(partial(board.run, f"systemctl is-enabled {unit}; systemctl is-active {unit}"))
        eventually(partial(check_template, board, house.counter, published))
        eventually(partial(check_limit, board))
        eventually(partial(check_curl, house, board))

    eventually(partial(check_drain, drained))
    eventually(partial(check_singleton, house))
    counter = house.laptop.run("solder get counter --print-value-only").strip()
    require(counter == str(house.counter), f"the laptop reads the counter {counter!r}, not {house.counter}")


def check_template(board: Board, counter: int, published: list[str]) -> None:
    words = board.run(f"cat {RENDERED_FILE}").split()
    # A restore creates an empty file with the saved mode.
    require(bool(words), f"{board.name} has not rendered its file")
    rendered_counter, *boards = words
    require(rendered_counter == str(counter), f"{board.name} renders the counter {rendered_counter}, not {counter}")
    require(sorted(boards) == published, f"{board.name} renders the instances {boards}, not {published}")


def check_limit(board: Board) -> None:
    result = board.attempt(f"{SOLDER} gpio set {board.name}/pump on -w json")
    output = result.stdout + result.stderr
    require("blocked-by-limit" in output, f"no limit blocks {board.name}/pump: {output}")


def check_curl(house: House, board: Board) -> None:
    """The token may write its own keys, and no others."""
    curl = f'curl -sS --max-time 10 --cacert {SHARED_DIR}/ca.crt --oauth2-bearer "$(cat {SHARED_DIR}/token)"'
    put = f"{curl} -o /dev/null -w '%{{http_code}}' -X PUT -d 1 https://{board.address}:2379/kv"
    own, other = (house.laptop.run(f"{put}/{key}") for key in ("app/lamp", "lamp"))
    require(own.startswith("2") and other == "403", f"{board.name} responds to curl with {own} and {other}")


def check_drain(board: Board) -> None:
    services = board.solder("service list web")
    is_drained = any(board.name in line and "drained" in line for line in services.splitlines())
    require(is_drained, f"{board.name} has no drained service:\n{services}")


def check_singleton(house: House) -> None:
    holders = [board.name for board in house.boards if board.attempt("systemctl is-active radio").returncode == 0]
    require(len(holders) == 1, f"the singleton runs on {holders}")


def remove(house: House, drained: Board) -> None:
    house.laptop.run(f"solder logout; rm {SHARED_DIR}/token {SHARED_DIR}/ca.crt")
    drained.solder("access revoke laptop")
    drained.solder("access revoke app")
    drained.solder("service undrain web")

    for board in house.boards:
        board.run(f"systemctl disable --now {' '.join(UNITS)}; rm {' '.join(FILES)}")
        board.solder("service remove web")
        board.solder(f"gpio set {board.name}/pump off")
        board.solder(f"gpio limit {board.name}/pump --remove")
        board.sync()

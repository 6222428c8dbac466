#!/usr/bin/env bash
# Browses a board's services from a laptop with avahi-browse, while avahi on the board is absent, starts and stops.
# Also resolves names from a container as in docs/use/dns.md, and checks that DNS load does not stall the board.
#
# Usage: tests/system/dns-sd.sh BINARY
#
# Requires root. The machines are network namespaces with no way out.
#
# Solder announces its registered services with DNS-SD over multicast DNS. It publishes them through avahi if avahi runs
# on the board, and otherwise with its built-in responder. Its ordinary DNS server answers for NAME.solder.internal.
set -euo pipefail
source "$(dirname "$0")/../tools/common.sh"
[ $# -ge 1 ] || usage
binary=$(realpath "$1")

if [ -z "${IN_NAMESPACES:-}" ]; then
    require_root
    apt_install avahi-daemon avahi-utils dbus dnsmasq-base bind9-dnsutils iproute2 curl
    exec env IN_NAMESPACES=1 timeout -k 5 600 unshare -n -m -u -p -f --kill-child --mount-proc bash "$0" "$binary"
fi

mount -t tmpfs none /run
work=$(mktemp -d)
trap 'kill_namespace_processes; rm -rf "$work"' EXIT
export HOME=$work

# on MACHINE COMMAND...: runs a command with a machine's network and D-Bus.
on() { DBUS_SYSTEM_BUS_ADDRESS=unix:path=$work/$1.bus ip netns exec "$@"; }
solder() { on board "$binary" "$@" >/dev/null; }

# eventually DESCRIPTION COMMAND...: repeats the command until it succeeds.
eventually() {
    local deadline=$((SECONDS + 60))
    until "${@:2}" >/dev/null 2>&1; do
        if [ "$SECONDS" -ge "$deadline" ]; then
            tail -n 20 "$work"/*.log
            die "FAILED: $1"
        fi
        sleep 0.3
    done
    printf '%4ds  %s\n' "$SECONDS" "$1"
}

# connect_board_to MACHINE INTERFACE PREFIX: wires the board, at PREFIX.1, to a machine at PREFIX.2.
connect_board_to() {
    on board ip link add "$2" type veth peer name eth0 netns "$1"
    on board ip address add "$3.1/24" dev "$2"
    on board ip link set "$2" up
    on "$1" ip address add "$3.2/24" dev eth0
    on "$1" ip link set eth0 up
}

# create_machine NAME: creates a network namespace with its own D-Bus daemon, which avahi needs.
create_machine() {
    ip netns add "$1"
    on "$1" ip link set lo up
    cat >"$work/$1.xml" <<END
<busconfig><listen>unix:path=$work/$1.bus</listen><auth>EXTERNAL</auth><policy context="default">
<allow user="*"/><allow own="*"/><allow send_destination="*"/><allow eavesdrop="true"/>
</policy></busconfig>
END
    on "$1" dbus-daemon --fork --nopidfile --config-file="$work/$1.xml"
}

# start_avahi MACHINE: starts avahi with the machine's name as its host name.
start_avahi() {
    printf '[server]\nhost-name=%s\n' "$1" >"$work/$1.conf"
    on "$1" sh -c "echo \$\$ >$work/$1-avahi.pid && mount -t tmpfs none /run &&
        exec avahi-daemon --no-drop-root --no-chroot --no-rlimits -f $work/$1.conf" >"$work/$1-avahi.log" 2>&1 &
}

start_solder() {
    on board sh -c "echo \$\$ >$work/solder.pid && exec '$binary' serve --name hall --data-dir $work/data \
        --config-file $work/solder.toml --discovery mdns" >>"$work/solder.log" 2>&1 &
    eventually "Solder is ready" on board curl -sf http://127.0.0.1:2379/readyz
}

# stop solder|MACHINE-avahi: stops that process, and waits until it has exited.
stop() {
    local pid
    pid=$(cat "$work/$1.pid")
    kill "$pid"
    eventually "$1 has stopped" test ! -e "/proc/$pid"
}

# avahi-browse can wait forever while services disappear, so each attempt has a time limit.
browse() { on laptop timeout 15 avahi-browse --parsable --terminate --no-db-lookup "$@" >"$work/browse.log"; }
# laptop_resolves PATTERN: succeeds if the laptop resolves a service whose line in avahi-browse's output matches.
laptop_resolves() { browse --all --resolve && grep -q "^=.*$1" "$work/browse.log"; }
# laptop_lists COUNT TYPE: succeeds if the laptop sees exactly COUNT instances of the service type.
laptop_lists() { browse "$2" && [ "$(cut -d';' -f4 "$work/browse.log" | sort -u | wc -l)" = "$1" ]; }
# 14E9 is port 5353, the port of multicast DNS, in hexadecimal. Only a socket on 0.0.0.0 receives unicast packets.
has_one_responder() { [ "$(on board grep -c ' 00000000:14E9 ' /proc/net/udp)" = 1 ]; }

# check_browsing HOST: HOST is a pattern for the host name that the board's responder uses.
check_browsing() {
    # avahi-browse prints a space as \032, so this matches an instance name that ends with " hall".
    eventually "web is listed at $1" laptop_resolves "032hall;_web._tcp;local;$1.local;10.0.0.1;80;\"path=/shop\""
    eventually "the NAS is listed with its own address" laptop_resolves "_smb._tcp;.*;10.0.0.9;445"
    eventually "the member is listed" laptop_lists 1 _solder._tcp
    eventually "the board has one responder" has_one_responder

    # Draining hides a service from lookups, but keeps it registered.
    solder service drain web
    eventually "a drained service is withdrawn" laptop_lists 0 _web._tcp
    solder service undrain web
    eventually "an undrained service returns" laptop_lists 1 _web._tcp
}

# The container asks Solder first. dnsmasq stands for the second name server, which knows all other names.
check_container() {
    connect_board_to container docker0 172.17.0
    on board ip address add 172.17.0.53/24 dev docker0
    on board dnsmasq --conf-file=/dev/null --no-resolv --bind-interfaces --listen-address=172.17.0.53 \
        --host-record=example.test,192.0.2.7
    printf 'nameserver 172.17.0.1\nnameserver 172.17.0.53\n' >"$work/resolv.conf"
    mount --bind "$work/resolv.conf" /etc/resolv.conf

    eventually "a container resolves a service" on container getent hosts web.solder.internal
    eventually "a container resolves other names" on container getent hosts example.test
}

# Keeps 100 DNS queries for web.solder.internal in flight, and sends one HTTP request after 200 responses. The HTTP
# response must arrive before the 5000th DNS response. The board shares a core with its client
# and has the lower priority, so that a query is always waiting.
check_load() {
    on board python3 - "$(cat "$work/solder.pid")" <<'END' || die "FAILED: DNS load stalls the board"
import os, select, socket, sys

server, cores = int(sys.argv[1]), os.sched_getaffinity(0)
for process in (0, server):
    os.sched_setaffinity(process, {min(cores)})
os.setpriority(os.PRIO_PROCESS, server, 10)

query = b"\0\0\0\0\0\1\0\0\0\0\0\0\3web\6solder\10internal\0\0\1\0\1"
udp = socket.socket(type=socket.SOCK_DGRAM)
udp.connect(("127.0.0.1", 8600))
udp.settimeout(60)
http = socket.create_connection(("127.0.0.1", 2379))
for _ in range(100):
    udp.send(query)

for count in range(5000):
    udp.recv(512)
    udp.send(query)
    if count == 200:
        http.send(b"GET /kv/key HTTP/1.1\r\nHost: localhost\r\n\r\n")
    if select.select([http], [], [], 0)[0]:
        sys.exit(0)
sys.exit(1)
END
}

# has_srv_records COUNT: checks the number of SRV records of the service `worker`.
# Each record's target is HEX.addr.solder.internal, which encodes an IP address.
has_srv_records() { [ "$(on board dig +short @127.0.0.1 -p 8600 worker.solder.internal SRV | grep -c addr)" = "$1" ]; }

for machine in board laptop container; do create_machine "$machine"; done
connect_board_to laptop eth0 10.0.0
start_avahi laptop
echo 'dns = "127.0.0.1:8600,172.17.0.1:53"' >"$work/solder.toml"
start_solder
solder service add web --port 80 --check off --meta path=/shop,password=tulip,dns-txt=path
solder service add nas --address 10.0.0.9 --port 445 --check off --meta dns-sd=_smb._tcp

# The steps build on each other. The laptop must see the same services from the built-in responder, whose host name is
# solder-HEX, and from avahi once that starts on the board.
check_browsing 'solder-[0-9a-f]*'
start_avahi board
check_browsing board

# Solder must notice that the name laptop.local belongs to another machine, and log the conflict.
solder service add laptop --address 10.0.0.2 --check off
eventually "a machine keeps its own name" grep 'laptop.local already resolves to 10.0.0.2' "$work/solder.log"
check_container
check_load
stop solder
eventually "avahi withdraws the services of a stopped server" laptop_lists 0 _web._tcp

# With web, nas and laptop, these 997 instances reach the limit of 1000 per board. DNS returns them all, but a board
# lists at most 100 instances with DNS-SD.
for port in {9001..9997}; do
    printf '[service.worker-%d]\nname = "worker"\nport = %d\ncheck = "off"\n' "$port" "$port"
done >>"$work/solder.toml"
start_solder
eventually "a truncated response is complete over TCP" has_srv_records 997
eventually "avahi lists 100 instances, including web and the NAS" laptop_lists 98 _worker._tcp

# When avahi stops, the running server must go back to its built-in responder.
stop board-avahi
eventually "the built-in responder takes over" laptop_resolves '_web._tcp;local;solder-'
eventually "it lists the same instances" laptop_lists 98 _worker._tcp
stop solder
eventually "it withdraws them when the server stops" laptop_lists 0 _worker._tcp
echo passed

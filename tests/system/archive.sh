#!/usr/bin/env bash
# Tests the release files as an administrator uses them: the archive's install script, the udev rules and the container image.
#
# Usage: tests/system/archive.sh BINARY
#
# Run it as root on amd64. It builds the packages from BINARY with umask 077. It installs into a temporary root directory, in private
# mount and network namespaces, and does not change this machine. It exits with status 77 if the kernel lacks namespaces or overlayfs.
set -euo pipefail
binary=$(realpath -e "${1:?usage: tests/system/archive.sh BINARY}")
[ "$(id -u)" = 0 ] || { echo 'archive.sh: run this script as root' >&2 && exit 2; }

skip() {
    echo "SKIPPED: archive.sh: $1"
    exit 77
}

# The script runs itself again inside the namespaces, with a work directory as its third argument.
if [ "${2:-}" != --in-namespace ]; then
    unshare --mount --net true || skip 'the kernel does not allow mount and network namespaces'
    work=$(mktemp -d)
    trap 'rmdir "$work"' EXIT
    unshare --mount --net --propagation private "$BASH" "$0" "$binary" --in-namespace "$work"
    exit
fi

cd "$(dirname "$0")/../.."
work=$3 root=$3/root failures=0
mount -t tmpfs -o mode=755 tmpfs "$work"

# check DESCRIPTION EXPECTED ACTUAL: counts a mismatch in `failures`, and continues.
check() {
    if [ "$2" = "$3" ]; then
        echo "ok: $1"
    else
        printf 'FAILED: %s\n' "$1"
        diff <(echo "$2") <(echo "$3") | head -n 12 || true
        failures=$((failures + 1))
    fi
}

# inside COMMAND...: runs a command as root in the temporary root directory.
inside() { chroot "$root" "$@"; }

# as USER COMMAND...: runs a command in the temporary root directory, as one of its users.
as() { inside setpriv --reuid "$1" --regid "$1" --init-groups "${@:2}"; }

# Builds the .deb, the apt repository, the archive and the image in $work/packages. The strict umask of the build must
# not affect their modes.
build_packages() {
    mkdir "$work/bin"
    # Compression takes most of the time with a debug binary.
    printf '#!/bin/sh\nexec %s "$@" -1\n' "$(command -v gzip)" | install /dev/stdin "$work/bin/gzip"
    strip -o "$work/solder" "$binary"
    (umask 077 && PATH=$work/bin:$PATH SOLDER_BINARY=$work/solder SOLDER_PACKAGE_DIR=$work/packages DPKG_DEB_COMPRESSOR_LEVEL=0 packaging/build amd64)
    check 'a web server can read the apt repository' '' "$(find "$work/packages" ! -perm -o+r)"
    check 'the .deb has only root-owned files with standard modes' $'-rw-r--r-- root/root\n-rwxr-xr-x root/root\ndrwxr-xr-x root/root' \
        "$(for part in ctrl fsys; do dpkg-deb "--$part-tarfile" "$work"/packages/*.deb | tar -tv; done | cut -d' ' -f1,2 | LC_ALL=C sort -u)"
}

# A system whose /usr is a copy-on-write view of this machine's /usr. It has the users alice and pi, and pi is in the group gpio.
create_root() {
    mkdir -p "$root"/{usr,etc,dev,proc,run/udev,var/lib,home/alice} "$work"/{upper,overlay}
    mount -t overlay -o "lowerdir=/usr,upperdir=$work/upper,workdir=$work/overlay" overlay "$root/usr" ||
        skip 'the kernel cannot mount an overlay filesystem'
    mount -t proc proc "$root/proc"
    for link in /bin /sbin /lib /lib64; do ln -s "usr$link" "$root$link"; done
    touch "$root/dev/null" && mount --bind /dev/null "$root/dev/null"
    printf '%s\n' root:x:0:0::/root:/bin/sh alice:x:1000:1000::/home/alice:/bin/sh pi:x:1001:1001::/:/bin/sh >"$root/etc/passwd"
    printf '%s\n' root:x:0: alice:x:1000: pi:x:1001: gpio:x:500:pi >"$root/etc/group"
    chown 1000:1000 "$root/home/alice"
    # No service manager or udev daemon runs here, so these commands only record their arguments.
    for command in systemctl udevadm; do
        printf '#!/bin/sh\necho "%s $*" >>/run/calls\n' "$command" | install /dev/stdin "$root/usr/local/sbin/$command"
    done
    # The install script waits until the service is active.
    echo 'case $* in *ActiveState*) echo ActiveState=active ;; esac' >>"$root/usr/local/sbin/systemctl"
    export PATH=/usr/local/sbin:/usr/sbin:/usr/bin:$PATH
}

# Prints the owner and mode of each path that the archive contains and the system has. Arguments are tests for find.
installed() {
    tar -tzf "$work"/packages/*.tar.gz | grep '^usr' | while read -r path; do
        [ ! -e "$root/$path" ] || find "$root/$path" -maxdepth 0 "$@" -printf "%U:%G %m /${path%/}\n"
    done
}

# alice unpacks the archive with a strict umask, and root runs its install script, twice. Neither her ownership nor the
# umask may reach the installed files, and the second run, an upgrade, must keep the config file.
test_archive() {
    local before expected
    as alice sh -c 'umask 077 && tar -xzf - -C /home/alice' < <(cat "$work"/packages/*.tar.gz)
    # An unusual mode shows whether the script resets existing directories.
    install -d -m 2775 -g 50 "$root/usr/share/doc"
    before=$(installed -type d)
    # Predict the output of `installed`: root owns every path, the binary and the directories have mode 755, and other
    # files have 644. A directory that already exists keeps its line from `before`.
    expected=$(tar -tzf "$work"/packages/*.tar.gz | sed -n 's|^usr/bin/solder$|0:0 755 /&|p; t; s|^\(usr.*\)/$|0:0 755 /\1|p; t; s|^usr|0:0 644 /&|p' |
        awk 'NR == FNR { existing[$3] = $0; next } { print ($3 in existing) ? existing[$3] : $0 }' <(echo "$before") -)

    # This copy has no files next to it, so it stands for an incomplete archive.
    cp "$root/home/alice/install" "$root/home/install"
    # shellcheck disable=SC2016 # the inner shell expands these
    check 'the script refuses arguments, and an incomplete archive' '2 1' \
        "$(inside sh -c '/home/alice/install --help; first=$?; /home/install; echo "$first $?"' 2>/dev/null)"
    check 'a refusal installs nothing' "$before" "$(installed -type d)"

    inside sh -c 'umask 077 && /home/alice/install'
    check 'existing directories are unchanged' '' "$(grep -vxFf <(installed -type d) <<<"$before")"
    check 'new files and directories belong to root and have standard modes' "$expected" "$(installed)"
    check 'only root and the service can read the config file and the data' $'root:root 755\nroot:solder 640\nsolder:solder 700' \
        "$(inside stat -c '%U:%G %a' /etc/solder /etc/solder/solder.toml /var/lib/solder)"
    check 'the service user can run the binary' "$("$binary" version)" "$(as solder /usr/bin/solder version)"
    check 'the service user is in the group gpio' 'solder gpio' "$(inside id -Gn solder)"
    check 'the udev rules are applied and the service is started' 2 "$(grep -c '^udevadm trigger\|^systemctl restart solder.service' "$root/run/calls")"

    echo '# edited' >"$root/etc/solder/solder.toml"
    inside chown alice /usr/bin/solder /usr/share/solder
    touch "$root/usr/lib/systemd/system/solder.service.d/version-check.conf" "$root/usr/share/solder/version-check"
    inside /home/alice/install 2>"$work/warnings"
    check 'an upgrade deletes obsolete files' '' "$(find "$root"/usr/{lib/systemd,share/solder} -name 'version-check*')"
    check 'an upgrade keeps the config file' '# edited' "$(cat "$root/etc/solder/solder.toml")"
    check 'an upgrade gives files back to root' root "$(inside stat -c %U /usr/bin/solder)"
    check 'an upgrade reports a directory that root does not own' 1 "$(grep -c 'chown root:root /usr/share/solder ' "$work/warnings")"

    # shellcheck disable=SC2016 # the stand-in for the old binary expands these
    printf '#!/bin/sh\ncase $1 in --version) echo solder 0.4.0 ;; backup) echo disk error && exit 1 ;; esac\n' >"$root/usr/bin/solder"
    check 'a failed backup is reported' 'disk error' "$(inside /home/alice/install 2>&1 | grep -x 'disk error')"
    check 'a failed backup stops the upgrade' 'solder 0.4.0' "$(inside solder --version)"
    inside env SKIP_SOLDER_BACKUP=1 /home/alice/install
    check 'the backup can be skipped' "$("$binary" --version)" "$(inside solder --version)"

    # shellcheck disable=SC2016 # the stand-in for the old binary expands these
    printf '#!/bin/sh\ncase $1 in --version) echo solder 0.4.0 ;; backup) echo old >"$3" ;; esac\n' >"$root/usr/bin/solder"
    inside /home/alice/install
    check 'an upgrade first saves a backup with the installed version' old "$(cat "$root"/var/backups/solder/before-upgrade-0.4.0-*)"

    check 'an upgrade from the previous release is silent' '' "$(upgrade_warning 0.6.0 0.6.0)"
    check 'an upgrade that skips a version warns' 'with version 0.5.0' "$(upgrade_warning 0.5.0 0.5.0)"
    check 'an upgrade warns about an older board' 'with version 0.5, which another board runs' "$(upgrade_warning 0.6.0 0.5.0)"
    check 'data in the current format needs no backup' '' "$(find "$root/var/backups/solder" -name 'before-upgrade-0.[56].*')"
}

# upgrade_warning INSTALLED OTHER: upgrades a board whose cluster has a board with version OTHER, and prints the end of the warning.
upgrade_warning() {
    cat >"$root/usr/bin/solder" <<END
#!/bin/sh
case \$1 in --version) echo solder $1 ;; status) echo '{"version":"$2"}' ;; esac
END
    inside /home/alice/install 2>&1 | sed -n 's/.*cannot share a cluster //p'
}

# writers_after_udev_rule SUBSYSTEM FILE GROUP: runs the udev rule for SUBSYSTEM on a fake device whose FILE has GROUP,
# and prints who can then write to the file.
# udev runs RUN commands after all rules, so GROUP is the result of the operating system's own rule.
writers_after_udev_rule() {
    local subsystem=$1 file=/sys/device/$2 group=$3 user
    rm -rf "${root:?}/sys"
    mkdir -p "$root/sys/device"
    touch "$root"/sys/device/{export,brightness,trigger}
    [ "$group" = root ] || inside sh -c "chgrp -R $group /sys/device && chmod -R g=u /sys/device"
    inside sh -c "$(sed -n "/^SUBSYSTEM==\"$subsystem\"/ { s/.*RUN+=\"\(.*\)\"$/\1/; s|%p|/device|g; p }" "$root/usr/lib/udev/rules.d/60-solder-gpio.rules")"
    for user in solder pi alice; do
        if as "$user" test -w "$file"; then printf '%s ' "$user"; fi
    done
}

# The rules must give the service write access to PWM and LED files, and keep the access of the group that had it.
test_udev_rules() {
    for device in 'pwm export' 'leds brightness'; do
        read -r subsystem file <<<"$device"
        check "$subsystem: the service gets access" 'solder ' "$(writers_after_udev_rule "$subsystem" "$file" root)"
        check "$subsystem: the group gpio keeps access" 'solder pi ' "$(writers_after_udev_rule "$subsystem" "$file" gpio)"
        check "$subsystem: any other group keeps access" 'solder alice ' "$(writers_after_udev_rule "$subsystem" "$file" alice)"
    done
}

# Runs the image's entry point as a container runtime would: with the image's files and environment only.
in_container() { env -i "${image_env[@]}" "$(command -v chroot)" "$work/container" /usr/bin/solder "$@"; }

# Prints the value that a server in the container would use: container_setting NAME FLAGS...
container_setting() { in_container check-config "${@:2}" 2>&1 | sed -n "s/^$1 *= *[[\"]*\([^\"]*\)\".*/\1/p"; }

# The image must run, and must keep its defaults for the data directory and the client address when it gets arguments.
test_image() {
    mkdir "$work"/{image,container}
    tar -xf "$work"/packages/*.oci.tar -C "$work/image"
    # The Python program unpacks the image's first layer into $work/container, and writes each list of its config to a file.
    python3 - "$work" <<'PYTHON'
import json, subprocess, sys
work = sys.argv[1]
blob = lambda entry: f"{work}/image/blobs/{entry['digest'].replace(':', '/')}"
manifest = json.load(open(blob(json.load(open(f"{work}/image/index.json"))["manifests"][0])))
subprocess.run(["tar", "-xf", blob(manifest["layers"][0]), "-C", f"{work}/container"], check=True)
config = json.load(open(blob(manifest["config"])))["config"]
for name in ("Env", "Entrypoint", "Cmd"):
    print(*config[name], sep="\n", file=open(f"{work}/image/{name}", "w"))
PYTHON
    mapfile -t image_env <"$work/image/Env"
    check 'the image runs' "$("$binary" version)" "$(in_container version 2>&1)"
    check 'the image runs as etcd' 'etcd Version' \
        "$(env -i "${image_env[@]}" "$(command -v chroot)" "$work/container" etcd --version | grep -o '^etcd Version')"
    check 'a container with arguments stores its data in the volume' /data "$(container_setting data-dir --name a)"
    check 'a container with arguments listens on loopback only' http://127.0.0.1:2379 "$(container_setting listen-client-urls --name a)"
    # Outside a container, the member `a` stores its data in ./a.solder by default.
    mkdir -p "$work/container/a.solder/db"
    check 'a container keeps using an existing store' /a.solder "$(container_setting data-dir --name a)"
    rm -r "$work/container/a.solder"
}

# create_machine NAME SUBNET: creates a network namespace with the address SUBNET.2, whose router is this namespace, SUBNET.1.
create_machine() {
    touch "$work/$1.net"
    unshare --net="$work/$1.net" ip link set lo up
    ip link add "to-$1" type veth peer name eth0 netns "$work/$1.net"
    ip address add "$2.1/24" dev "to-$1"
    ip link set "to-$1" up
    on "$1" sh -ec "ip address add $2.2/24 dev eth0; ip link set eth0 up; ip route add default via $2.1"
}

# on MACHINE COMMAND...
on() { nsenter --net="$work/$1.net" "${@:2}"; }

# The host `kitchen`, 10.9.0.1, publishes the ports of its container. The machine `hall` is on the same network.
create_network() {
    ip link set lo up
    create_machine kitchen 172.17.0
    create_machine hall 10.9.0
    echo 1 >/proc/sys/net/ipv4/ip_forward
    nft 'add table ip ports; add chain ip ports published { type nat hook prerouting priority -100; }'
    nft add rule ip ports published ip daddr 10.9.0.1 tcp dport '{ 2379, 2380 }' dnat to 172.17.0.2
}

# run_container NAME [ARGUMENT...]: starts a new container in the network namespace NAME, with that hostname and the volume NAME.
run_container() {
    local name=$1 dir=$work/$1.root entry_point
    shift
    mapfile -t entry_point <"$work/image/Entrypoint"
    # shellcheck disable=SC2046 # no word has a space
    [ $# -gt 0 ] || set -- $(cat "$work/image/Cmd")

    rm -rf "$dir" && cp -a "$work/container" "$dir"
    mkdir -p "$dir"/{proc,dev} "$work/$name.volume"
    touch "$dir/dev/null"
    # shellcheck disable=SC2016 # the inner shell expands these
    nsenter --net="$work/$name.net" unshare --mount --uts sh -ec '
        hostname "$1"; mount -t proc proc "$2/proc"; mount --bind /dev/null "$2/dev/null"; mount --bind "$3" "$2/data"
        shift 3; exec "$@"' - "$name" "$dir" "$work/$name.volume" \
        env -i "${image_env[@]}" "$(command -v chroot)" "$dir" "${entry_point[@]}" "$@" 2>"$work/$name.log" &
    containers[$name]=$!

    for _ in {1..150}; do
        if exec_in "$name" solder endpoint health &>/dev/null; then return; fi
        sleep 0.2
    done
    check "the container $name becomes healthy" '' "$(cat "$work/$name.log")"
}

# exec_in NAME COMMAND...: does what `podman exec` does.
exec_in() {
    env -i "${image_env[@]}" "$(command -v nsenter)" --target "${containers[$1]}" --net --uts --mount \
        "$(command -v chroot)" "$work/$1.root" "${@:2}"
}

stop_containers() {
    local pid
    for pid in "${containers[@]}"; do kill "$pid" && wait "$pid"; done
    containers=()
}

# status_from_hall URL CURL_ARGUMENT...: prints the HTTP status, or 000 without a response.
status_from_hall() {
    on hall curl --silent --noproxy '*' --max-time 10 --output /dev/null --write-out '%{http_code}' \
        --resolve kitchen.local:2379:10.9.0.1 "$@" || true
}

# Follows "Containers" in docs/operate/install.md.
test_container_access() {
    local url header secure=(https://kitchen.local:2379/kv/lamp --cacert "$work/solder-ca.crt")
    run_container kitchen
    check 'a container serves its own commands' OK "$(exec_in kitchen solder put lamp on)"
    check 'a new container is closed to other machines' 000 "$(status_from_hall http://10.9.0.1:2379/kv/lamp)"

    exec_in kitchen solder access new app --token-file /tmp/token --ca-file /tmp/solder-ca.crt &>/dev/null
    cp "$work"/kitchen.root/tmp/{token,solder-ca.crt} "$work"
    header="Authorization: Bearer $(<"$work/token")"
    check 'a container accepts its token' 200 "$(status_from_hall "${secure[@]}" --header "$header")"
    check 'a container rejects HTTPS without a token' 401 "$(status_from_hall "${secure[@]}")"
    check 'a container rejects plain HTTP' '' "$(status_from_hall http://10.9.0.1:2379/kv/lamp | grep '^2')"

    url=$(exec_in kitchen solder access new laptop 2>/dev/null | tail -n 1)
    on hall env HOME="$work" "$binary" login <<<"${url/172.17.0.2/10.9.0.1}" &>/dev/null || true
    check "a laptop logs in at the host's address" on "$(on hall env HOME="$work" "$binary" get lamp --print-value-only 2>&1)"

    stop_containers
    run_container kitchen
    check 'a volume keeps the data and the token' 200 \
        "$(status_from_hall "${secure[@]}" --header "$header" --retry 10 --retry-delay 1 --retry-connrefused)"
    stop_containers
}

# The container on `hall` uses its host's network.
test_container_cluster() {
    local url
    rm -rf "$work/kitchen.volume"
    run_container kitchen serve --initial-advertise-peer-urls=http://10.9.0.1:2380
    exec_in kitchen solder put lamp on >/dev/null

    url=$(exec_in kitchen solder invite 2>/dev/null | tail -n 1)
    check "an invitation has the host's address" https://10.9.0.1:2380 "${url:0:21}"
    run_container hall serve --discovery "$url"
    check 'a container joins through a published port' on "$(exec_in hall solder get lamp --print-value-only 2>&1)"

    url=$(exec_in hall solder access new laptop 2>/dev/null | tail -n 1)
    check 'a token works unchanged with host networking' on "$("$binary" --endpoints "$url" get lamp --print-value-only 2>&1)"
    stop_containers
}

# Prints each relative link of the installed manual that leads nowhere.
broken_links() {
    grep -roP --include='*.md' '\]\(\K[^():#\s]+(?=[#)])' "$root/usr/share/doc/solder" | while IFS=: read -r page target; do
        [ -e "${page%/*}/$target" ] || echo "$page: $target"
    done
}

test_documents() {
    check 'the links of the manual work' '' "$(broken_links)"
    check 'each crate has a license text' '' \
        "$(zcat "$root/usr/share/doc/solder/licenses.gz" | awk '/^== / { if (crate) print crate; crate = $2; next } NF { crate = "" }')"
}

# test_udev_rules needs the rules and the user `solder` that test_archive installs.
build_packages
create_root
test_archive
test_documents
test_udev_rules
test_image
declare -A containers=()
trap stop_containers EXIT
create_network
test_container_access
test_container_cluster
[ "$failures" = 0 ]

#!/usr/bin/env bash
# Tests `solder render` with nginx, HAProxy and dnsmasq, using the templates in docs/use/templates.md. The test covers
# invalid values, a full disk, and a power cut before each sync, link and rename.
#
# Usage: tests/system/render.sh BINARY
#
# Requires root, because the test runs in its own namespaces.
#
# `solder render TEMPLATE FILE` writes FILE from keys, and again whenever the keys change. --check validates the new
# text. A check with `{}` gets the path of a temporary file, before FILE is replaced. A check without `{}` runs after
# FILE is replaced, and Solder restores the old file if the check fails. --strict rejects stored values with several lines.
# --reload makes the program load the file, and `solder status` reports failures. After any failure, the programs must
# keep running with their last good files. nginx (port 8000) and HAProxy (port 8100) forward to the instances under
# services/web/, which respond with "hall" or "shed". dnsmasq serves the names under hosts/.
set -euo pipefail
source "$(dirname "$0")/../tools/common.sh"
if [ "${IN_NAMESPACE:-}" != yes ]; then
    [ $# -eq 1 ] || usage
    require_root
    require_programs ip curl nginx haproxy dnsmasq dig strace mkfs.ext4
    IN_NAMESPACE=yes exec unshare --net --mount --pid --fork --kill-child --mount-proc -- "$0" "$(realpath "$1")"
fi
solder=$1
manual=$(realpath "$(dirname "$0")/../../docs/use/templates.md")
work=$(mktemp -d)
passed=0
export SOLDER_ENDPOINTS=127.0.0.1:2379
# `etc` is a small file system for the rendered files. `card` is where the power cuts mount a disk image, so it is
# normally unmounted by now. `|| true` keeps that error of umount from becoming the script's exit status.
trap 'kill_namespace_processes; umount -l "$work/etc" "$work/card" 2>/dev/null || true; rm -rf "$work"' EXIT
ip link set lo up
cd "$work"
mkdir etc card
mount -t tmpfs -o size=1m none etc

# eventually TEXT COMMAND...: repeats the command until its output contains the text, for up to 90 seconds.
eventually() {
    local ends=$((SECONDS + 90))
    until [[ "$("${@:2}" 2>&1)" == *"$1"* ]]; do
        [ "$SECONDS" -lt "$ends" ] || { tail -n 5 ./*.log && echo "FAILED: ${*:2} never prints $1" && exit 1; }
        sleep 0.2
    done
    passed=$((passed + 1))
}
put() { eventually OK "$solder" put "$@"; }
# proxy_response PORT: prints the response of the proxy on that port.
proxy_response() { curl -sS -m 5 --noproxy '*' "http://127.0.0.1:$1/"; }
# dns_address NAME: prints what dnsmasq has for the name.
dns_address() { dig +short +time=1 @127.0.0.1 "$1"; }

# Copy each template from the manual: from its first line, such as `{# nginx.j2 #}`, to the end of its code block.
for program in nginx haproxy dnsmasq; do
    awk -v first="{# $program.j2 #}" '$0 == first { on = 1 } /^```$/ { on = 0 } on' "$manual" >"$program.j2"
done
cat >nginx.conf <<END
pid $work/nginx.pid; error_log $work/error.log; events {}
http {
    access_log off;
    server { listen 9001; return 200 hall; }
    server { listen 9002; return 200 shed; }
    include $work/etc/*.site;
}
END
nginx="nginx -c $work/nginx.conf"
$nginx
"$solder" serve --data-dir data --no-mdns >server.log 2>&1 &
put site/port 8000
put balancer/port 8100
put services/web/hall 127.0.0.1:9001
put hosts/printer 10.0.0.9
"$solder" render nginx.j2 etc/web.site --strict --check "$nginx -t" --reload "$nginx -s reload" 2>nginx.log &
# shellcheck disable=SC2016 # for the shell of the reload
"$solder" render haproxy.j2 etc/haproxy.cfg --strict --check 'haproxy -c -f {}' \
    --reload 'haproxy -D -f etc/haproxy.cfg -p haproxy.pid -sf $(cat haproxy.pid 2>/dev/null)' 2>haproxy.log &
# dnsmasq reads its config only at a start. So this reload stops it, if it is running, waits up to 5 s, and starts it
# again without upstream servers (-R) and without /etc/hosts (-h).
"$solder" render dnsmasq.j2 etc/dnsmasq.conf --strict --check 'dnsmasq --test -C {}' \
    --reload "start-stop-daemon -K -o -R 5 -n dnsmasq; dnsmasq -R -h -x $work/dnsmasq.pid -C $work/etc/dnsmasq.conf" 2>dnsmasq.log &
for port in 8000 8100; do eventually hall proxy_response "$port"; done
eventually 10.0.0.9 dns_address printer.lan

# The scenarios build on each other. With no healthy instance, nginx must return 502. Both proxies must then use shed.
echo 'a service moves to another board'
put services/web/hall '{"addresses":["127.0.0.1"],"port":9001,"healthy":false}'
eventually 502 proxy_response 8000
put services/web/shed 127.0.0.1:9002
for port in 8000 8100; do eventually shed proxy_response "$port"; done

# The checks of nginx and HAProxy reject the port. The bad address never reaches dnsmasq's check, because the template's
# `address` filter rejects it. `solder status` must report these failures, also in JSON, while the programs keep serving
# with their old files.
echo 'values that the checks refuse'
put site/port 99999
put balancer/port 99999
put hosts/printer 10.0.0.999
for file in web.site haproxy.cfg; do eventually "$file was left unchanged" "$solder" status; done
eventually '"code":"task-failed"' "$solder" status -w json
eventually 'in the key "hosts/printer" is not an IP address' "$solder" status
for port in 8000 8100; do eventually shed proxy_response "$port"; done
eventually 10.0.0.9 dns_address printer.lan

# The old file must stay intact. Once there is space, the new values must apply without another change of the keys.
echo 'a full disk'
# The renderers are still retrying the rejected ports. Each attempt locks the directory, writes temporary files and
# deletes them again. Holding that lock ensures that no such file exists now, whose deletion would free space later.
flock etc cat /dev/zero >etc/filler 2>/dev/null || true
put site/port 8001
put balancer/port 8101
put hosts/printer 10.0.0.10
for file in web.site haproxy.cfg dnsmasq.conf; do eventually "$file: no space left" "$solder" status; done
eventually 'listen 8000;' cat etc/web.site
rm etc/filler
for port in 8001 8101; do eventually shed proxy_response "$port"; done
eventually 10.0.0.10 dns_address printer.lan

# The error must be reported, and nginx must keep serving.
echo 'a bad template'
echo '{% endfor %}' >>nginx.j2
eventually 'syntax error' "$solder" status
eventually shed proxy_response 8001

# To simulate a power cut, strace kills the renderer at the Nth use of a system call, and the mounted image is copied.
# The copy has what has reached the disk, and nothing of the kernel's cache. The file must then be complete. It may even
# contain "bad", because this check has no `{}` and so runs after the file is replaced. Hidden files next to it record the
# unfinished change, which the next run must undo. That run must end with "new" in the file and in the program, or with
# "old" if the text is "bad", which the check rejects.
echo 'power cuts'
truncate -s 8M blank.img
mkdir seed && echo old >seed/file && mkfs.ext4 -q -d seed blank.img
# For strace, a leading slash starts a regular expression.
calls=(fsync linkat /^rename /^unlink)
if mount -o loop,ro blank.img card; then
    umount card
else
    skip "the power cuts need a loop device"
    calls=()
fi
# replace_image FROM TO: replaces TO with a new file. The old TO may still be attached to a loop device. If it were overwritten in
# place, `mount` would reuse that device, with cached blocks of the old image.
replace_image() { cp --remove-destination "$@"; }
render_once=("$solder" render cut.j2 card/file --once --check '! grep bad card/file' --reload 'cp card/file loaded')

# cut_power_at CALL N: runs the renderer on before.img until its Nth use of the system call, and sets `status` to its
# exit status. Then mounts after.img, the disk as the next boot finds it.
cut_power_at() {
    replace_image blank.img before.img
    mount -o loop before.img card
    status=0
    # The shell that waits for a killed command prints "Killed". `exit` keeps bash from replacing the subshell with
    # strace, so the subshell prints that message, to cut.log.
    (
        strace -o /dev/null -e "inject=$1:signal=KILL:when=$2" "${render_once[@]}"
        exit
    ) 2>cut.log || status=$?
    replace_image before.img after.img
    umount card
    mount -o loop after.img card
}

# check_next_run TEXT: runs the renderer again after a cut. The file and the program must end up with the text, or with
# "old" if the text is "bad".
check_next_run() {
    local text=$1 file
    # `loaded` stands for the text that the program uses. At worst, the program starts before the renderer, and loads
    # whatever the cut has left.
    cp card/file loaded
    "${render_once[@]}" 2>cut.log || [ "$text" = bad ]
    for file in card/file loaded; do eventually "${text/bad/old}" cat "$file"; done
}

for text in new bad; do
    echo "$text" >cut.j2
    for call in "${calls[@]}"; do
        for step in {1..20}; do
            cut_power_at "$call" "$step"
            grep -qxE "old|$text" card/file || { echo "FAILED: the file is not whole after a cut at $call $step" && exit 1; }
            check_next_run "$text"
            umount card
            # If the renderer was not killed, it makes fewer than `step` such calls, and all have been tried.
            [ "$status" -gt 128 ] || break
        done
        [ "$step" -gt 1 ] || { echo "FAILED: no cut at $call" && exit 1; }
    done
done
echo "test result: ok. $passed passed; 0 failed"

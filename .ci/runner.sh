# shellcheck shell=bash
# Runs the parts of CI and summarizes their results.
#
# Each part writes its output to $logs/PART.log. When it finishes, it appends "PART RESULT START SECONDS" to
# $logs/results. RESULT is "ok", "FAILED", or "blocked" if a part that it depends on did not pass.

logs=target/ci
background_groups=()
background_parts=()

start_run() {
    rm -rf "$logs"
    mkdir -p "$logs"
    touch "$logs/results"
    trap stop_background EXIT
}

list_parts() {
    compgen -A function part_ | sed 's/^part_//; s/_/-/g'
}

is_part() { list_parts | grep -Fx -- "$1" >/dev/null; }

# list_with_dependencies PART...: prints each part after the parts that it depends on. A part can appear several times.
list_with_dependencies() {
    local part dependencies
    for part; do
        read -ra dependencies <<<"$(dependencies_of "$part")"
        list_with_dependencies "${dependencies[@]}"
        echo "$part"
    done
}

# step COMMAND...: runs a command within a part, and prints its duration.
step() {
    local start=$SECONDS
    echo "-- $*"
    "$@"
    echo "-- done in $((SECONDS - start)) s"
}

# result_of PART: prints the result, or nothing if the part has not finished.
result_of() {
    awk -v part="$1" '$1 == part { print $2 }' "$logs/results"
}

wait_for() {
    until [ -n "$(result_of "$1")" ]; do
        sleep 1
    done
}

# run_part PART: waits for the part's dependencies, and then runs the part.
run_part() {
    local part=$1 result=ok dependency start
    for dependency in $(dependencies_of "$part"); do
        wait_for "$dependency"
        [ "$(result_of "$dependency")" = ok ] || result=blocked
    done

    start=$SECONDS
    printf '\n== %s (started at %d s)\n' "$part" "$start" | tee "$logs/$part.log"
    if [ "$result" = ok ]; then
        # Bash ignores errexit inside a condition, so read the exit status afterwards.
        (
            set -e
            "part_${part//-/_}"
        ) 2>&1 | tee -a "$logs/$part.log"
        [ "${PIPESTATUS[0]}" -eq 0 ] || result=FAILED
    fi
    echo "== $part: $result after $((SECONDS - start)) s" | tee -a "$logs/$part.log"
    echo "$part $result $start $((SECONDS - start))" >>"$logs/results"
}

run_parts() {
    local part
    for part; do
        run_part "$part"
    done
}

run_with_dependencies() {
    local part
    for part in $(list_with_dependencies "$@"); do
        if [ -z "$(result_of "$part")" ]; then
            run_part "$part"
        fi
    done
}

# in_background PART...: runs the parts one after another, using only CPU time that nothing else wants.
in_background() {
    echo "== in the background: $*"
    # Job control creates a process group, which stop_background kills. setsid would not do: with the kernel's
    # autogroup scheduling, idle priority applies only within a session.
    set -m
    (
        set +m
        chrt -i -p 0 "$BASHPID"
        run_parts "$@" >/dev/null
    ) &
    set +m
    background_groups+=("-$!")
    background_parts+=("$@")
}

# Waits for the background parts, and prints their output.
finish_background() {
    local part
    for part in "${background_parts[@]}"; do
        wait_for "$part"
        cat "$logs/$part.log"
    done
    wait
    background_groups=()
}

stop_background() {
    if [ "${#background_groups[@]}" -gt 0 ]; then
        kill -- "${background_groups[@]}" 2>/dev/null
    fi
}

# print_failed_checks PART: names the checks that failed. This comes last, because a viewer may show only the end of the output.
print_failed_checks() {
    {
        grep -a -m 3 -A 5 'panicked at' "$logs/$1.log"
        grep -a -m 5 -E '^(test .* FAILED$|not ok|FAIL|error)' "$logs/$1.log"
    } | cut -c 1-300 | sed 's/^/    /'
}

# Prints a line for each part, and exits with status 1 unless all parts passed.
print_summary() {
    local part result start seconds passed failed skipped unsuccessful=()
    local total_passed=0 total_failed=0 total_skipped=0 row='%-16s %-8s %7s %9s %7s %7s %8s\n'

    while read -r part result _; do
        if [ "$result" = FAILED ]; then
            printf '\n== last lines of %s\n' "$logs/$part.log"
            tail -n 20 "$logs/$part.log" | sed 's/^/    /'
        fi
    done <"$logs/results"

    echo
    # shellcheck disable=SC2059 # the format is a constant
    printf "$row" part result start duration passed failed skipped
    while read -r part result start seconds; do
        read -r passed failed skipped < <(awk -f .ci/count.awk "$logs/$part.log")
        [ "$result" = ok ] || unsuccessful+=("$part")
        # A part can fail without a failed test, for example with a compile error.
        if [ "$result" = FAILED ] && [ "$failed" -eq 0 ]; then
            failed=1
        fi
        # shellcheck disable=SC2059
        printf "$row" "$part" "$result" "$start s" "$seconds s" "$passed" "$failed" "$skipped"
        total_passed=$((total_passed + passed))
        total_failed=$((total_failed + failed))
        total_skipped=$((total_skipped + skipped))
    done < <(sort -n -s -k 3,3 "$logs/results")
    printf 'total time: %d min %d s\n\n' $((SECONDS / 60)) $((SECONDS % 60))

    grep -aho 'SKIPPED: .*' "$logs"/*.log | sort -u
    for part in "${unsuccessful[@]}"; do
        echo "$(result_of "$part"): $part (to retry: .ci/run $part)"
        print_failed_checks "$part"
    done
    echo "$total_passed passed, $total_failed failed, $total_skipped skipped"
    [ "${#unsuccessful[@]}" -eq 0 ]
}

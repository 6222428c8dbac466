# shellcheck shell=bash
# The second tier: the parts that need the optimized binary, other features, more architectures or more seeds.
# `.ci/run nightly` runs them.
# shellcheck disable=SC2034,SC2154 # The files of all tiers share these variables

release_binary=target/ordered/solder
amd64_package_dir=target/amd64-package
# Alarms for accidents, such as a large new dependency or buffer. They are meant to have slack.
release_bytes_max=23000000
idle_anonymous_bytes_max=1500000
resident_bytes_max=17500000

# Each row is the name of a job, followed by its parts. A job also runs the dependencies of those parts, and must finish
# within an hour on a new machine with two cores.
nightly_jobs=(
    'static       feature-sets fuzz-check rust-docs loadgen'
    'binary       memory full-board proxies prometheus render archive bad-links'
    'clients      clients stress'
    'differential differential'
    'packages     packages pi'
    'maintenance  maintenance'
    'versions     versions'
    'boot         boot'
    'thorough     thorough'
    'seeds        seeds'
    'arm-core     arm-core'
    'arm-servers  arm-servers'
)

list_jobs() { printf '%s\n' "${nightly_jobs[@]%% *}"; }

# parts_of_jobs JOB...: prints the parts of the jobs, one on each line.
parts_of_jobs() {
    local job
    for job; do
        printf '%s\n' "${nightly_jobs[@]}" | awk -v job="$job" '$1 == job { for (i = 2; i <= NF; i++) print $i }'
    done
}

# run_nightly [JOB]...: runs the jobs, or else all jobs. A part that several jobs need runs once.
run_nightly() {
    local names=("$@") parts
    [ $# -gt 0 ] || mapfile -t names < <(list_jobs)
    mapfile -t parts < <(parts_of_jobs "${names[@]}")
    run_with_dependencies "${parts[@]}"
}

# Checks that the jobs run every part of this file, and name no part that does not exist.
check_nightly_jobs() {
    local names parts scheduled part
    mapfile -t names < <(list_jobs)
    mapfile -t parts < <(parts_of_jobs "${names[@]}")
    scheduled=$(list_with_dependencies "${parts[@]}")

    for part in $scheduled; do
        is_part "$part" || die "a nightly job needs the unknown part '$part'. Correct the name in .ci/nightly.sh."
    done
    while read -r part; do
        grep -qFx -- "$part" <<<"$scheduled" || die "no nightly job runs the part '$part'. Add it to nightly_jobs."
    done < <(sed -n 's/^part_\(\w*\)().*/\1/p' "${BASH_SOURCE[0]}" | tr _ -)
}

nightly_dependencies_of() {
    case $1 in
        amd64-package | memory | bad-links | full-board | proxies | prometheus | render | archive | differential) echo release ;;
        clients | stress) echo release client-install ;;
        arm-test-build) echo arm-toolchain ;;
        arm-core | arm-servers) echo arm-test-build ;;
        # The package build locks target/release-lto.
        package-build) echo arm-toolchain release ;;
        packages) echo package-build debian-image ;;
        pi) echo package-build ;;
        old-packages) echo previous-package ;;
        maintenance | versions) echo amd64-package old-packages debian-image ;;
        boot) echo amd64-package previous-package debian-image ;;
        *) long_dependencies_of "$1" ;;
    esac
}

# Installation

part_debian_image() {
    step tests/tools/debian-host setup
    step env DEBIAN_HOST_IMAGE=cloud-init tests/tools/debian-host setup
}

part_client_install() {
    local runner
    for runner in tests/clients/*/run.sh; do
        step "$runner" --install
    done
}

# Static checks

part_feature_sets() {
    use_lint_target_dir
    step cargo clippy --locked --no-default-features --lib --bins -- -D warnings
    # In a build of the workspace, the core's crates also get the features that `solder` enables.
    step cargo clippy --locked -p solder-core -- -D warnings
}

# The fuzz targets are a separate workspace. Sharing the target directory reuses the checked dependencies.
part_fuzz_check() {
    use_lint_target_dir
    step cargo check --locked --manifest-path fuzz/Cargo.toml
}

part_rust_docs() {
    use_lint_target_dir
    step env RUSTDOCFLAGS='-D warnings' cargo doc --locked --no-deps
}

part_loadgen() {
    local manifest=benches/loadgen/Cargo.toml
    step cargo fmt --check --manifest-path "$manifest"
    step cargo clippy --locked --manifest-path "$manifest" --target-dir target/loadgen --all-targets -- -D warnings
    step cargo test --locked --manifest-path "$manifest" --target-dir target/loadgen
}

# More seeds

part_thorough() { run_tests_as_root --include-ignored; }

# run_seeds SEEDS TARGET TEST: runs one random test with these seeds. It fails unless exactly one test matches the name.
run_seeds() {
    "$as_newcomer" env SEEDS="$1" cargo test --test "$2" -- --include-ignored "$3" |
        awk '{ print } /^test result: ok. 1 passed/ { ran = 1 } END { exit !ran }'
}

part_seeds() {
    step "$as_newcomer" --copy
    step run_seeds 400..10000 simulation guarantees_hold_under_random_faults
    step run_seeds 0..500 simulation guarantees_hold_when_members_relay_entries
    step run_seeds 300..1500 simulation guarantees_hold_under_storage_damage
    step run_seeds 90..1000 simulation wrong_results_are_replaced_or_stop_the_member
    step run_seeds 60..500 simulation quotas_hold_and_their_alarms_end
    step run_seeds 60..500 simulation intact_stores_return_after_read_errors
    step run_seeds 90..1000 simulation writes_survive_a_power_cut_with_late_boards
    step run_seeds 6..30 simulation writes_continue_while_a_quorum_has_disk_space
    step run_seeds 600..3000 replica nothing_synced_is_lost_and_nothing_is_invented
    step run_seeds 0..1200 replica store_matches_the_model
    step run_seeds 0..1200 replica lagging_store_catches_up_to_the_same_content
    step run_seeds 0..1500 integration one_token_creates_at_most_one_cluster
    step run_seeds 500..4000 device_logic invariants_hold_under_random_faults
    step run_seeds 500..5000 device_logic no_delayed_command_undoes_a_later_one
    step run_seeds 200..2000 device_logic invariants_hold_across_random_reloads
    step run_seeds 1500..4000 device_logic hardware_matches_the_model
    step run_seeds 300..2000 device_logic no_output_is_on_because_of_stale_data
    step run_seeds 450..1500 device_logic no_output_is_on_because_of_a_dead_sender
}

# System tests of the release binary

part_release() {
    local bytes
    step packaging/order/build
    bytes=$(stat --format=%s "$release_binary")
    echo "the binary has $bytes bytes"
    [ "$bytes" -le "$release_bytes_max" ] ||
        die "the binary exceeds $release_bytes_max bytes. Find out what has grown."
    step with_only_loopback .ci/start-server "$release_binary serve --data-dir $logs/release.solder" "$idle_anonymous_bytes_max"
}

# This notices a stale function order, and keeps the training that renews it working.
part_memory() { step benches/training.py "$release_binary" --resident-bytes-max "$resident_bytes_max"; }

part_clients() {
    step tests/system/clients.sh "$release_binary"
    step tests/clients/examples/run.sh "$release_binary"
    step tests/clients/consul/run.sh "$release_binary"
    step tests/clients/openapi/run.sh "$release_binary"
    step tests/clients/tokio/run.sh "$release_binary"
}

# Running it against etcd too shows that the test expects nothing that etcd does not provide.
part_stress() {
    step tests/clients/stress/run.sh "$release_binary" --board rpi-zero-w --memory 96
    step tests/clients/stress/run.sh "$(tests/tools/get-etcd)"
}

part_differential() {
    local etcd
    etcd=$(tests/tools/get-etcd)
    step with_only_loopback tests/system/differential/differential.py "$release_binary" "$etcd" 0 300
}

part_full_board() { step tests/system/full-board/run.sh "$release_binary"; }

part_proxies() { step tests/system/proxies.sh "$release_binary"; }

part_prometheus() { step tests/system/prometheus.sh "$release_binary"; }

part_render() { step tests/system/render.sh "$release_binary"; }

part_bad_links() { step tests/system/bad-links.sh "$release_binary"; }

part_archive() {
    local status=0
    tests/system/archive.sh "$release_binary" || status=$?
    # Status 77 means that the kernel lacks a feature. The script has then printed a SKIPPED line.
    [ "$status" -eq 0 ] || [ "$status" -eq 77 ]
}

# Packages

part_package_build() {
    export SOLDER_PACKAGE_DIR=target/ci-packages DPKG_DEB_COMPRESSOR_LEVEL=0
    rm -rf "$SOLDER_PACKAGE_DIR"
    step env SOLDER_BINARY="$release_binary" packaging/build amd64

    # Optimizing the two ARM binaries would take longer than all other parts together.
    export RUSTFLAGS='-C opt-level=0 -C debuginfo=0 -C debug-assertions=off -C codegen-units=16'
    RUSTFLAGS+=' -C lto=off -C linker-plugin-lto=no -C embed-bitcode=no'
    eval "$(tests/tools/arm-toolchain --env)"
    # Without a host binary, packaging/build would compile one.
    step env SOLDER_HOST_BINARY="$release_binary" packaging/build arm64 armhf
}

part_packages() { step tests/system/packages.sh target/ci-packages; }

part_pi() { step tests/system/pi.sh target/ci-packages/solder_*_arm64.deb; }

part_previous_package() { step tests/tools/previous-package; }

part_old_packages() {
    step tests/tools/previous-package 0.4.0
    step tests/tools/previous-package 0.2.0
}

# A separate package lets the parts that install it start before the ARM packages are built.
part_amd64_package() {
    rm -rf "$amd64_package_dir"
    export SOLDER_BINARY=$release_binary SOLDER_PACKAGE_DIR=$amd64_package_dir DPKG_DEB_COMPRESSOR_LEVEL=0
    step packaging/build amd64
}

part_maintenance() {
    local previous old
    previous=$(tests/tools/previous-package)
    old=$(tests/tools/previous-package 0.4.0)
    step tests/system/config-edits.sh "$amd64_package_dir"/*.deb "$previous" "$old"
    step tests/system/reload.sh "$amd64_package_dir"/*.deb "$previous"
    step tests/system/profiles.sh "$amd64_package_dir"/*.deb
    step tests/system/maintenance/run.sh "$amd64_package_dir"/*.deb "$previous"
}

part_versions() { step tests/system/versions.sh "$amd64_package_dir"/*.deb; }

# These machines boot like Raspberry Pi OS 13.
part_boot() {
    export DEBIAN_HOST_IMAGE=cloud-init
    step tests/system/boot.sh "$amd64_package_dir"/*.deb
    step tests/system/versions.sh "$amd64_package_dir"/*.deb rolling
    step tests/system/upgrades.sh "$amd64_package_dir"/*.deb
}

# Tests on an emulated 32-bit ARM processor

# arm_test ARGUMENT...: runs `cargo test` for ARM. Emulation is slow, so the random tests get ten seeds, and the
# simulator looks for only one deliberate bug.
arm_test() (
    eval "$(tests/tools/arm-toolchain --env)"
    export CARGO_TARGET_DIR=$PWD/target/arm-tests
    export SOLDER_RUNNER=$CARGO_TARGET_ARM_UNKNOWN_LINUX_GNUEABIHF_RUNNER
    export SEEDS=0..10 BUG=AckBeforeSync RUST_TEST_THREADS=6
    cargo --config .ci/arm-tests.toml test --locked --target "$arm_target" "$@"
)

part_arm_test_build() {
    step arm_test --no-run --lib --test replica --test simulation --test device_logic --test integration
}

# The two WAL tests reopen a log once for each of its bytes. An emulated year takes minutes.
# The other filters skip the tests that check the coverage of other tests. The first tier runs them natively.
part_arm_core() {
    local flags=(--include-ignored --skip finds_bug_ --skip _all_cases)
    step arm_test --test replica --test simulation -- "${flags[@]}" \
        --skip wal::damage::a_zeroed_byte --skip wal::damage::a_flipped_bit --skip random_configs_find_a_rare_bug
    step arm_test --test device_logic -- "${flags[@]}" --skip year:: --skip finds_every_deliberate_bug
}

# These tests can use real timeouts, so they must not run at idle priority.
# Tests in which servers and clients race are left out, because emulation changes the race.
part_arm_servers() {
    # Some unit tests start programs. The emulator's fork is not safe while other threads are busy.
    # The emulator lacks IP_MULTICAST_IF, so the test that sends a multicast query runs only natively.
    step arm_test --lib -- --include-ignored --test-threads=1 --skip a_multicast_query_finds_a_published_member
    step arm_test --test integration -- --include-ignored \
        config:: devices::settings:: services::settings:: check_config_files:: \
        daemon:: joining::simulation:: project::fuzz:: storage::wal_files::
}

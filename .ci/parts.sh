# shellcheck shell=bash
# The parts of CI. The function part_arm_build defines the part "arm-build", and so on.

release_binary=target/release-lto/solder
amd64_package_dir=target/amd64-package
# Alarms for accidents, such as a large new dependency or buffer. They are meant to have slack.
release_bytes_max=20000000
idle_anonymous_bytes_max=1500000
# ARMv6, as in the first Raspberry Pi. It is the oldest supported processor, and 32 bits expose integer overflows.
arm_target=arm-unknown-linux-musleabihf
# Every command that uses the build of the tests needs the same configuration.
test_cargo=(cargo --config .ci/cargo.toml)

# dependencies_of PART: prints the parts that must pass first.
dependencies_of() {
    case $1 in
        setup | lint) ;;
        bad-links | full-board | proxies | prometheus | render | archive) echo release ;;
        clients | stress) echo release client-install ;;
        readme | test | seeds) echo test-build ;;
        arm-build) echo arm-toolchain ;;
        arm-core | arm-servers) echo arm-build ;;
        # The package build locks target/release-lto.
        package-build) echo arm-toolchain release ;;
        packages) echo package-build debian-image ;;
        maintenance) echo amd64-package previous-package debian-image ;;
        amd64-package) echo release ;;
        *) long_dependencies_of "$1" ;;
    esac
}

# own_target_dir NAME: switches to target/NAME, because Cargo allows one build at a time in a target directory.
# A new directory starts as a copy of the test build, so that build scripts and macros are not compiled again.
own_target_dir() {
    export CARGO_TARGET_DIR=$PWD/target/$1
    if [ ! -d "$CARGO_TARGET_DIR" ] && [ "$(result_of test-build)" = ok ]; then
        mkdir -p "$CARGO_TARGET_DIR/debug"
        cp -a target/debug/{.fingerprint,build,deps} "$CARGO_TARGET_DIR/debug"
    fi
}

# Installation

# Installs all Debian packages up front, so that dpkg never replaces a file under a running compiler.
part_setup() {
    local packages=(
        # Building. libFuzzer needs g++.
        gcc g++ libc6-dev make git
        # cargo test
        avahi-daemon btrfs-progs chromium curl dbus e2fsprogs faketime iproute2 jq mosquitto mount procps strace systemd util-linux
        # tests/system and tests/clients
        bind9-dnsutils caddy dnsmasq-base haproxy nftables nginx openssl prometheus
        # Packages, and the Debian machine that installs them
        binutils debootstrap dpkg-dev systemd-container xz-utils
        # Linters, and Python packages with C extensions
        shellcheck python3-dev python3-venv
    )
    [ "$(id -u)" = 0 ] || die "root is required"
    command -v cargo >/dev/null || die "cargo is missing. Install Rust with rustup."
    step apt_install "${packages[@]}"
    step tests/tools/arm-toolchain
    step tests/tools/get-etcd
    cargo fmt --version >/dev/null 2>&1 || step rustup component add rustfmt
    cargo clippy --version >/dev/null 2>&1 || step rustup component add clippy
    step cargo fetch --locked --quiet
}

part_arm_toolchain() { step tests/tools/arm-toolchain --armv6; }

part_debian_image() { step tests/tools/debian-host setup; }

part_client_install() {
    local runner
    for runner in tests/clients/*/run.sh; do
        step "$runner" --install
    done
}

# Static checks

part_lint() { .ci/lint; }

part_rust_lint() {
    own_target_dir lint
    step cargo fmt --all --check
    step cargo clippy --locked --all-targets -- -D warnings
    step cargo clippy --locked --no-default-features --lib --bins -- -D warnings
    # The fuzz targets are a separate workspace. Sharing the target directory reuses the checked dependencies.
    step cargo check --locked --manifest-path fuzz/Cargo.toml
    step env RUSTDOCFLAGS='-D warnings' cargo doc --locked --no-deps
    step cargo package --locked --workspace --no-verify --allow-dirty --quiet
}

part_loadgen() {
    local manifest=benches/loadgen/Cargo.toml
    step cargo fmt --check --manifest-path "$manifest"
    step cargo clippy --locked --manifest-path "$manifest" --target-dir target/loadgen --all-targets -- -D warnings
    step cargo test --locked --manifest-path "$manifest" --target-dir target/loadgen
}

# The README's two commands

# readme_command N: prints line N of the README's sh blocks. Line 1 starts a server, and line 2 runs the tests.
readme_command() {
    local commands
    mapfile -t commands < <(awk '/^```sh$/ { on = 1; next } /^```$/ { on = 0 } on' README.md)
    [ "${#commands[@]}" -eq 2 ] || die "expected two commands in the sh blocks of README.md, found ${#commands[@]}"
    echo "${commands[$1 - 1]/#cargo/${test_cargo[*]}}"
}

part_readme() {
    local command output
    output=$("${test_cargo[@]}" run --locked -- version 2>&1)
    [[ $output != *Compiling* ]] ||
        die "cargo run does not share the build of the tests. Enable their features in [workspace.dependencies]: $output"

    command=$(readme_command 1)
    step unshare --net .ci/start-server "$command"
}

part_test_build() { step "${test_cargo[@]}" test --locked --no-run; }

part_test() {
    local command etcd
    command=$(readme_command 2)
    etcd=$(tests/tools/get-etcd)
    # Most slow tests wait for timeouts. The background parts use the time that is left.
    export ETCD=$etcd RUST_TEST_THREADS=8
    step bash -c "$command --no-fail-fast -- --include-ignored"
    # `cargo test` has also built the Rust example of docs/use/clients.md.
    step tests/clients/examples/run.sh target/debug/solder rust
}

# run_seeds SEEDS TARGET TEST: runs one random test with these seeds. Cargo alone would also succeed if no test had that name.
run_seeds() {
    SEEDS=$1 "${test_cargo[@]}" test --locked --test "$2" -- --include-ignored --exact "$3" |
        awk '{ print } /^test result: ok. 1 passed/ { ran = 1 } END { exit !ran }'
}

part_seeds() {
    step run_seeds 400..10000 simulation guarantees_hold_under_random_faults
    step run_seeds 0..500 simulation guarantees_hold_when_members_relay_entries
    step run_seeds 300..1500 simulation guarantees_hold_under_storage_damage
    step run_seeds 6..30 simulation writes_continue_while_a_quorum_has_disk_space
    step run_seeds 600..3000 raft_store wal::crash::nothing_synced_is_lost_and_nothing_is_invented
    step run_seeds 0..1200 raft_store store::model::store_matches_the_model
    step run_seeds 0..1200 raft_store store::model::lagging_store_catches_up_to_the_same_content
    step run_seeds 0..1500 integration cluster::joining::simulation::one_token_creates_at_most_one_cluster
    step run_seeds 500..4000 device_logic invariants_hold_under_random_faults
    step run_seeds 1500..4000 device_logic priorities::hardware_matches_the_model
    step run_seeds 300..2000 device_logic stale_data::no_output_is_on_because_of_stale_data
}

# System tests of the release binary

part_release() {
    local bytes
    step cargo build --locked --profile release-lto
    bytes=$(stat --format=%s "$release_binary")
    echo "the binary has $bytes bytes"
    [ "$bytes" -le "$release_bytes_max" ] ||
        die "the binary exceeds $release_bytes_max bytes. Find out what has grown."
    step unshare --net .ci/start-server "$release_binary serve" "$idle_anonymous_bytes_max"
}

part_clients() {
    step tests/system/clients.sh "$release_binary"
    step tests/clients/examples/run.sh "$release_binary"
    step tests/clients/consul/run.sh "$release_binary"
}

# Running it against etcd too shows that the test expects nothing that etcd does not provide.
part_stress() {
    step tests/clients/stress/run.sh "$release_binary" --board rpi-zero-w --memory 96
    step tests/clients/stress/run.sh "$(tests/tools/get-etcd)"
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
    # Unlike a changed profile, RUSTFLAGS keeps the build scripts and macros of the release build valid.
    export RUSTFLAGS='-C opt-level=0 -C debuginfo=0 -C debug-assertions=off -C codegen-units=16'
    RUSTFLAGS+=' -C lto=off -C linker-plugin-lto=no -C embed-bitcode=no'
    eval "$(tests/tools/arm-toolchain --env)"
    # Without a host binary, packaging/build would rebuild target/debug/solder while the tests are using that file.
    step at_fixed_path env SOLDER_HOST_BINARY="$release_binary" packaging/build arm64 armhf
}

part_packages() { step tests/system/packages.sh target/ci-packages; }

part_previous_package() { step tests/tools/previous-package; }

# A separate package lets the parts that install it start before the ARM packages are built.
part_amd64_package() {
    rm -rf "$amd64_package_dir"
    export SOLDER_BINARY=$release_binary SOLDER_PACKAGE_DIR=$amd64_package_dir DPKG_DEB_COMPRESSOR_LEVEL=0
    step packaging/build amd64
}

part_maintenance() {
    local previous
    previous=$(tests/tools/previous-package)
    step tests/system/config-edits.sh "$amd64_package_dir"/*.deb "$previous"
    step tests/system/reload.sh "$amd64_package_dir"/*.deb "$previous"
    step tests/system/profiles.sh "$amd64_package_dir"/*.deb
    step tests/system/maintenance/run.sh "$amd64_package_dir"/*.deb "$previous"
}

# Tests on an emulated ARMv6 processor

# arm_test ARGUMENT...: runs `cargo test` for ARM. Emulation is slow, so the random tests get ten seeds, and the
# simulator looks for only one deliberate bug.
arm_test() (
    eval "$(tests/tools/arm-toolchain --env)"
    own_target_dir arm
    export SOLDER_RUNNER=$CARGO_TARGET_ARM_UNKNOWN_LINUX_MUSLEABIHF_RUNNER
    export SEEDS=0..10 BUG=AckBeforeSync RUST_TEST_THREADS=6
    "${test_cargo[@]}" test --locked --target "$arm_target" "$@"
)

part_arm_build() {
    step arm_test --no-run --lib --test raft_store --test simulation --test device_logic --test config --test integration
}

# The two WAL tests reopen a log once for each of its bytes. An emulated year takes minutes.
# The other filters skip the tests that check the coverage of other tests. The part "test" runs them natively.
part_arm_core() {
    local flags=(--include-ignored --skip finds_bug_ --skip _all_cases)
    step arm_test --test raft_store --test simulation -- "${flags[@]}" \
        --skip wal::damage::a_zeroed_byte --skip wal::damage::a_flipped_bit --skip random_configs_find_a_rare_bug
    step arm_test --test device_logic -- "${flags[@]}" --skip year:: --skip finds_every_deliberate_bug
}

# These tests can use real timeouts, so they must not run at idle priority.
# Tests in which servers and clients race are left out, because emulation changes the race.
part_arm_servers() {
    # Some unit tests start programs. The emulator's fork is not safe while other threads are busy.
    # The emulator lacks IP_MULTICAST_IF, so the test that sends a multicast query runs only natively.
    step arm_test --lib -- --include-ignored --test-threads=1 --skip a_multicast_query_finds_a_published_member
    step arm_test --test config -- --include-ignored
    step arm_test --test integration -- --include-ignored \
        config:: check_config_files:: daemon:: joining::simulation:: project::fuzz:: storage::wal_files::
}

# shellcheck shell=bash
# The first tier: the parts that every change must pass. The function part_arm_build defines the part "arm-build", and so on.

# The target of the armhf package. ARMv6 is the oldest supported processor, and 32 bits expose integer overflows.
arm_target=arm-unknown-linux-gnueabihf
# All native tests use one build, which belongs to an ordinary user.
as_newcomer=tests/tools/as-newcomer

run_first_tier() {
    # The README's commands have the machine to themselves, as on a newcomer's laptop.
    run_parts setup fresh-copy readme-run readme-test

    # The slow tests mostly wait, and the compilers fill those waits.
    in_background arm-toolchain arm-build lint
    in_background rust-lint
    run_parts slow-tests arm-serve
    finish_background
}

# dependencies_of PART: prints the parts that must pass first.
dependencies_of() {
    case $1 in
        setup | lint) ;;
        arm-build) echo arm-toolchain ;;
        arm-serve) echo arm-build ;;
        *) nightly_dependencies_of "$1" ;;
    esac
}

# Installation

# Installs all Debian packages up front, so that dpkg never replaces a file under a running compiler.
part_setup() {
    local packages=(
        # Building. libFuzzer needs g++.
        gcc g++ libc6-dev make git patchelf rsync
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

part_fresh_copy() { step "$as_newcomer" --fresh; }

# Static checks

part_lint() {
    step .ci/lint
    step tests/tools/previous-package --check
    step check_nightly_jobs
}

# Cargo allows one build at a time in a target directory, so the static checks share a directory of their own.
use_lint_target_dir() { export CARGO_TARGET_DIR=$PWD/target/lint; }

part_rust_lint() {
    use_lint_target_dir
    step cargo fmt --all --check
    step cargo clippy --locked --all-targets -- -D warnings
    step env RUSTDOCFLAGS='-D warnings' cargo doc --locked --no-deps -p solder-client
    step tests/tools/client-api
    step cargo package --locked --workspace --no-verify --allow-dirty --quiet
}

# The README's quick start, and the tests that it leaves out

part_readme_run() {
    "$as_newcomer" --copy
    step with_only_loopback "$as_newcomer" .ci/quick-start
}

part_readme_test() {
    local command binary
    command=$(.ci/quick-start --print-test-command)
    "$as_newcomer" --copy
    "$as_newcomer" cargo build --quiet
    binary=$("$as_newcomer" sha256sum target/debug/solder)

    step "$as_newcomer" bash -c "$command"

    "$as_newcomer" sha256sum --check --status <<<"$binary" ||
        die "the tests do not share the build of cargo run. Enable their features in [workspace.dependencies]."
}

# run_tests_as_root FLAG: runs the tests that the flag selects. Most slow tests wait, so eight run at a time.
run_tests_as_root() {
    local etcd
    etcd=$(tests/tools/get-etcd)
    "$as_newcomer" --copy
    step "$as_newcomer" --root env ETCD="$etcd" cargo test --no-fail-fast -- "$1" --test-threads 8
}

part_slow_tests() {
    run_tests_as_root --ignored
}

# A server on an emulated ARMv6 processor

part_arm_build() {
    eval "$(tests/tools/arm-toolchain --env)"
    # One server needs none of the optimization that the simulators need.
    step env RUSTFLAGS='-C opt-level=0' cargo build --locked --bin solder --target "$arm_target" --target-dir target/arm
}

# Debian's armhf C library needs ARMv7, so this uses armel's. They differ only in functions with floating-point arguments.
part_arm_serve() {
    local binary=target/arm/solder-armel
    cp "target/arm/$arm_target/debug/solder" "$binary"
    patchelf --set-interpreter /lib/ld-linux.so.3 --replace-needed ld-linux-armhf.so.3 ld-linux.so.3 "$binary"
    step with_only_loopback tests/system/serves.sh qemu-arm -cpu arm1176 -L /usr/arm-linux-gnueabi "$binary"
}

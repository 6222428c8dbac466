# shellcheck shell=bash
# The parts that take too long for every night. `.ci/run long` runs them, once a week and before a release.
# shellcheck disable=SC2034,SC2154 # The files of all tiers share these variables

long_parts=(
    workflows licenses advisories repeat-tests
    tutorial backups recover upgrades ansible automations services singleton units first-boot
    replace-etcd kubernetes-import resolvers discovery busy-clients go-examples nomad traefik
    drivers boards thermostat large-pages zero
)

arm_package_dir=target/arm-packages
arm64_binary=target/aarch64-unknown-linux-gnu/release-lto/solder.stripped
armhf_binary=target/arm-unknown-linux-gnueabihf/release-lto/solder.stripped

long_dependencies_of() {
    case $1 in
        tutorial | backups | recover | upgrades | automations | services | units | first-boot | drivers)
            echo amd64-package debian-image
            ;;
        ansible | singleton) echo amd64-package debian-image old-packages ;;
        replace-etcd) echo release debian-image ;;
        kubernetes-import | go-examples) echo release client-install ;;
        resolvers | discovery | busy-clients | nomad | traefik) echo release ;;
        arm-packages) echo release arm-toolchain ;;
        boards | thermostat | large-pages | zero) echo arm-packages ;;
        *) echo setup ;;
    esac
}

# Static checks

# use_conda_package NAME VERSION: installs a package from conda-forge, and puts it first in this part's PATH.
use_conda_package() {
    local directory=$cache_home/solder-conda/$1-$2
    source tests/clients/common.sh
    conda_install "$directory" "$1=$2"
    PATH=$directory/bin:$PATH
}

check_dependencies() {
    use_conda_package cargo-deny 0.19.0
    step cargo-deny --locked --workspace check --config .ci/deny.toml "$1"
}

part_workflows() {
    use_conda_package actionlint 1.7.12
    step actionlint
}

part_licenses() { check_dependencies licenses; }

# This part is never skipped, because a pass must mean that the current advisories were checked.
part_advisories() {
    [ "${CARGO_NET_OFFLINE:-}" != true ] ||
        die "the advisories were not checked, because CARGO_NET_OFFLINE is set. Run this part with internet access."
    check_dependencies advisories
}

# The quick suite, many times

part_repeat_tests() { step tests/tools/repeat-tests; }

# The installed package, on Debian machines with systemd

part_tutorial() { step tests/system/tutorial.sh "$amd64_package_dir"/*.deb; }

part_backups() {
    step tests/system/backups.sh "$amd64_package_dir"/*.deb
    step tests/system/full-backup.sh "$amd64_package_dir"/*.deb
    step tests/system/backup-timer.sh "$amd64_package_dir"/*.deb
}

part_recover() { step tests/system/recover.sh "$amd64_package_dir"/*.deb; }

part_upgrades() { step tests/system/upgrades.sh "$amd64_package_dir"/*.deb; }

part_ansible() {
    local previous
    previous=$(tests/tools/previous-package)
    step tests/system/ansible.sh "$amd64_package_dir"/*.deb "$previous"
}

part_automations() { step tests/system/automations.sh "$amd64_package_dir"/*.deb; }

part_services() { step tests/system/services.sh "$amd64_package_dir"/*.deb; }

part_singleton() { step tests/system/singleton.sh "$amd64_package_dir"/*.deb; }

part_units() { step tests/system/units.sh "$amd64_package_dir"/*.deb; }

part_first_boot() { step tests/system/first-boot.sh "$amd64_package_dir"/*.deb; }

part_drivers() { step tests/system/drivers.sh "$amd64_package_dir"/*.deb; }

# The release binary, with other programs

part_replace_etcd() { step tests/system/replace-etcd.sh "$release_binary"; }

part_kubernetes_import() { step tests/system/kubernetes-import.sh "$release_binary"; }

part_resolvers() { step tests/system/resolvers.sh "$release_binary"; }

part_discovery() {
    step tests/system/dns-sd.sh "$release_binary"
    step benches/discovery.py "$release_binary" --consul none --parts gaps
}

# Fails if a request fails or an election starts. The latencies are only printed.
part_busy_clients() { step benches/fairness.py "$release_binary"; }

part_go_examples() { step tests/clients/examples/run.sh "$release_binary" go; }

part_nomad() { step tests/clients/nomad/run.sh "$release_binary"; }

part_traefik() { step tests/clients/traefik/run.sh "$release_binary"; }

# Emulated boards

# Unlike the packages of the part "package-build", these are optimized like a release.
part_arm_packages() {
    rm -rf "$arm_package_dir"
    export SOLDER_HOST_BINARY=$release_binary SOLDER_PACKAGE_DIR=$arm_package_dir DPKG_DEB_COMPRESSOR_LEVEL=0
    eval "$(tests/tools/arm-toolchain --env)"
    step packaging/build arm64 armhf
}

part_boards() { step tests/system/boards.sh "$arm64_binary" "$armhf_binary"; }

part_thermostat() { step tests/system/thermostat.sh "$arm64_binary"; }

part_large_pages() { step tests/system/large-pages.sh "$arm_package_dir"/*_arm64.deb; }

part_zero() {
    local libc_dir=$PWD/target/libc6-armel
    rm -rf "$libc_dir"
    (
        use_suite "$libc_dir/apt" "$(debian_mirror)" "$(debian_codename)" armel
        cd "$libc_dir" && apt-get -qq download libc6
    )
    step tests/system/zero.sh "$arm_package_dir"/*_armhf.deb "$libc_dir"/libc6_*.deb
}

# shellcheck shell=bash
# Keeps the compiled dependencies from one run to the next. Cargo's fingerprints decide which of them are still valid.
# Solder's own crates are never kept, so every run compiles them from the checkout.

# Each toolchain and lock file has its own archive, so that outdated dependencies do not accumulate.
dependency_archive() {
    local key
    key=$({ rustc --version && cat Cargo.lock; } | sha256sum)
    # shellcheck disable=SC2154 # common.sh sets it
    echo "$cache_home/solder-dependencies/${key:0:16}.tar"
}

# at_fixed_path COMMAND...: runs a command with the checkout mounted at /srv. The compiler flags of a package contain
# the checkout's path, so its dependencies would not be valid in another checkout.
at_fixed_path() {
    unshare --mount bash -c 'mount --rbind . /srv && cd /srv && exec "$@"' bash "$@"
}

restore_dependencies() {
    local archive
    archive=$(dependency_archive)
    if [ -f "$archive" ] && [ ! -e target ]; then
        tar -xf "$archive" || rm -rf target
    fi
}

save_dependencies() {
    local archive
    archive=$(dependency_archive)
    rm -rf "${archive%/*}"
    mkdir -p "${archive%/*}"

    # The files in `deps` that have no extension are the binary and the test programs.
    find target/{debug,release-lto,lint,arm,*-linux-*} -type f \
        \( -path '*/.fingerprint/*' -o -path '*/build/*' -o -path '*/deps/*.*' \) \
        ! -path '*solder*' ! -path '*test?support*' -print0 |
        tar --format=posix --null -T - -cf "$archive.partial" && mv "$archive.partial" "$archive"
}

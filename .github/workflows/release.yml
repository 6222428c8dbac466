# Tests Solder and builds its packages. For a tag such as v0.7.0, it also publishes them. See docs/internals/releasing.md.
name: release
on:
  push:
    tags: ["v*"]
  workflow_dispatch:
permissions:
  contents: read
env:
  # Keep this equal to the version of the image in the other workflows.
  RUSTUP_TOOLCHAIN: 1.100.1
# No job needs a privileged container or a special kernel, so an ordinary hosted runner can publish.
jobs:
  version:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v7
      - name: Check that the tag matches the version
        if: github.ref_type == 'tag'
        run: |
          version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | head -n 1)
          if [ "$GITHUB_REF_NAME" != "v$version" ]; then
            echo "::error::The tag is $GITHUB_REF_NAME, but Cargo.toml has version $version. Use the tag v$version."
            exit 1
          fi

  test:
    needs: version
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --no-self-update
      - run: cargo test --locked

  packages:
    needs: version
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v7
        with:
          # The packages' version depends on the tags.
          fetch-depth: 0
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --no-self-update
      - run: sudo apt-get update && sudo apt-get install -y dpkg-dev python3-venv libc6-arm64-cross libc6-armhf-cross qemu-user
      - run: packaging/build
      - run: tests/system/packaged-binaries.sh target/debian
      - uses: actions/upload-artifact@v7
        with:
          name: packages
          path: target/debian/solder_*
          if-no-files-found: error

  publish:
    if: github.ref_type == 'tag'
    needs: [test, packages]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: packages
      - env:
          GH_TOKEN: ${{ github.token }}
        run: gh release create "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --verify-tag --generate-notes solder_*

  # Only this job needs Pages. It compiles nothing, so the dependencies' build scripts never see the signing key.
  apt-repository:
    if: vars.PUBLISH_APT_REPOSITORY == 'true'
    needs: publish
    runs-on: ubuntu-24.04
    environment: github-pages
    permissions:
      contents: read
      pages: write
      id-token: write
    steps:
      - uses: actions/checkout@v7
      - uses: actions/download-artifact@v8
        with:
          name: packages
          path: target/debian
      - run: sudo apt-get update && sudo apt-get install -y dpkg-dev
      - name: Build the index, and sign it if there is a key
        env:
          KEY: ${{ secrets.SIGNING_KEY }}
        run: |
          if [ -n "$KEY" ]; then
            gpg --batch --import <<<"$KEY"
            fingerprint=$(gpg --list-secret-keys --with-colons | awk -F: '/^fpr/ { print $10; exit }')
            export SOLDER_SIGNING_KEY=${fingerprint:?SIGNING_KEY contains no secret key}
          fi
          packaging/repository target/debian
      - uses: actions/upload-pages-artifact@v5
        with:
          path: target/debian
      - uses: actions/deploy-pages@v5

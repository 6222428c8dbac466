# Runs the checks and system tests that take too long for every night.
name: long
on:
  schedule:
    # Every Sunday
    - cron: "17 2 * * 0"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  long:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    # ci.yml explains the container and the first two steps.
    container:
      image: rust:1.100.1-bookworm
      options: --privileged --init --volume /dev:/dev
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - run: .ci/prepare-container
      - run: .ci/run long
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: long-logs
          path: target/ci

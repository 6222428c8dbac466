# Runs .ci/run on every pull request, and on every push to main.
name: ci
on:
  push:
    branches: [main]
  pull_request:
permissions:
  contents: read
concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: true
jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # .ci/run installs Debian 12 packages as root, so it cannot run directly on the Ubuntu runner.
    # The tests create namespaces, loop devices and nested containers, which requires a privileged container.
    container:
      image: rust:1.100.1-bookworm
      # --init reaps orphaned test servers. With the host's /dev, new loop devices appear in the container.
      options: --privileged --init --volume /dev:/dev
    steps:
      - uses: actions/checkout@v7
        with:
          # Some checks read earlier releases from the history.
          fetch-depth: 0
      # The checkout belongs to the runner's user, and git refuses to read it as root.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - run: .ci/prepare-container
      # GitHub sets CI=true, so a missing prerequisite fails the run.
      - run: .ci/run
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: ci-logs
          path: target/ci

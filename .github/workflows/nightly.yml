# Runs the checks that need the optimized binary, more architectures or more seeds.
name: nightly
on:
  schedule:
    - cron: "17 0 * * *"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  nightly:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    # ci.yml explains the container and the first two steps.
    container:
      image: rust:1.95.0-bookworm
      options: --privileged --init --volume /dev:/dev
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: .ci/prepare-container
      - run: .ci/run nightly
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: nightly-logs
          path: target/ci

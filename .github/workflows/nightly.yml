# Runs the checks that need the optimized binary, other features, more architectures or more seeds.
name: nightly
on:
  schedule:
    - cron: "17 0 * * *"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  # .ci/nightly.sh defines the jobs.
  list:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      jobs: ${{ steps.list.outputs.jobs }}
    steps:
      - uses: actions/checkout@v7
      - id: list
        run: |
          names=$(.ci/run --list-jobs)
          echo "jobs=$(jq -Rnc '[inputs]' <<<"$names")" >>"$GITHUB_OUTPUT"

  nightly:
    needs: list
    name: ${{ matrix.job }}
    strategy:
      fail-fast: false
      matrix:
        job: ${{ fromJSON(needs.list.outputs.jobs) }}
    runs-on: ubuntu-24.04
    timeout-minutes: 90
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
      - run: .ci/run nightly ${{ matrix.job }}
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: nightly-logs-${{ matrix.job }}
          path: target/ci

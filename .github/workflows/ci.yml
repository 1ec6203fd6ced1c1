# Runs the tests and cargo-deny for every change. The nightly run and a manual one have a job for each part of the long tests instead.
name: ci

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 4 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

defaults:
  run:
    shell: bash

jobs:
  parts:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      names: ${{ steps.list.outputs.names || '[""]' }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - id: list
        if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
        # These runners have neither the cgroup v1 for real Pods nor the public charts, and a part that cannot run fails.
        run: echo "names=$(.ci/parts list | grep -vxE 'hub-pods|agent-pods|edits' | jq -Rnc '[inputs]')" >>"$GITHUB_OUTPUT"

  test:
    name: ${{ matrix.part || 'test' }}
    needs: parts
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.parts.outputs.names) }}
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    # Some peers are Debian packages. Tests create mount namespaces, and `--init` reaps the processes that they orphan.
    container:
      image: docker.io/library/rust:1.100.1-bookworm
      options: --privileged --init
    env:
      WINDLASS_TOOLS_CACHE: /opt/windlass-tools
    steps:
      - uses: actions/checkout@v4
        with:
          # The upgrade tests build the commit in .ci/released.
          fetch-depth: 0
          persist-credentials: false
      - name: Install the prerequisites
        run: |
          git config --global --add safe.directory "$PWD"
          rustup component add clippy rustfmt
          apt-get update
          apt-get install --yes --no-install-recommends gnupg iproute2 jq openssh-client procps python3-venv zstd
      - uses: actions/setup-go@v5
        with:
          go-version: "1.27"
          cache: false
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - uses: actions/cache@v4
        with:
          path: ${{ env.WINDLASS_TOOLS_CACHE }}
          key: tools-${{ hashFiles('Cargo.lock', 'Cargo.toml', '.ci/**', 'tests/tools/**') }}
      - run: .ci/run ${PART:+--long "$PART"}
        env:
          PART: ${{ matrix.part }}
          WINDLASS_CI_BASE: ${{ github.event.pull_request.base.sha || github.event.before }}
          # Each night plays another story.
          WINDLASS_STORY_SEED: ${{ matrix.part && github.run_number || 1 }}
      - uses: actions/upload-artifact@v4
        if: ${{ !cancelled() }}
        with:
          name: ${{ matrix.part || 'test' }}-report
          path: target/nextest/default/*.xml

  deny:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    container:
      image: docker.io/library/rust:1.100.1-bookworm
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: .ci/deny

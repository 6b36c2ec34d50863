name: test

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "0 3 * * 1"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    # As root on Debian, scripts/test installs what it needs. Its faults need mounts, loop devices and network namespaces.
    container:
      image: rust:1.100-bookworm
      options: --privileged --init
      volumes:
        - /dev:/dev
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the upgrade test builds the latest release
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
          micromamba-binary-path: /usr/local/bin/micromamba
      - name: Prepare
        run: |
          git config --global --add safe.directory '*'
          rustup component add clippy rustfmt
          apt-get update && apt-get install -y python3-venv
      - name: Test a pull request
        if: github.event_name == 'pull_request'
        run: |
          scripts/test
          scripts/test gate
      - name: Test everything
        if: github.event_name != 'pull_request'
        run: scripts/test all
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: logs
          path: target/checked/results

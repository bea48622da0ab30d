# Every change has to pass `.ci/run`.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  verify:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          persist-credentials: false
      # Installs the version of rust-toolchain.toml.
      - run: rustup toolchain install
      # The tests of real processes need nftables and user namespaces. Those of the operator's
      # guide need etcdctl, and promtool from the package prometheus.
      - run: |
          sudo apt-get update
          sudo apt-get install --yes nftables etcd-client prometheus
          sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      - run: .ci/run

  # Licences, bans, sources and advisories, by deny.toml.
  dependencies:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          persist-credentials: false
      - run: rustup toolchain install
      - run: cargo install --locked cargo-deny
      - run: cargo deny --locked check

# Kubernetes' conformance tests with the makers' programs and images, on a machine with cgroup v2.
name: Conformance

on:
  schedule:
    - cron: "43 3 * * 0"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  kubernetes:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    strategy:
      fail-fast: false
      matrix:
        scenario: [conformance, addons, drop-ins]
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: stable
          cache: false
      - run: sudo apt-get update && sudo apt-get install -y busybox-static iptables nftables skopeo
      - run: rustup toolchain install
      - run: cargo build --release --locked
      - run: target/release/quorate kubernetes fetch --data-dir target/fetched
      - run: >
          sudo env "PATH=$PATH" scenarios/kubernetes/run.py --${{ matrix.scenario }} --images real
          --build target/release --programs target/fetched/kubernetes/bin --report target/report
      # The logs of the programs belong to root.
      - if: always()
        run: sudo chmod -R a+rX target/report && cat target/report/figures.md >> "$GITHUB_STEP_SUMMARY"
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: ${{ matrix.scenario }}
          path: target/report
          overwrite: true

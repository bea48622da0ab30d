# A tag such as v0.1.0 becomes the draft of a release with its packages: core/packaging/README.md.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  verify:
    uses: ./.github/workflows/ci.yml

  packages:
    runs-on: ubuntu-24.04
    # The C library of the build is the oldest one with which the program runs.
    container: docker.io/library/rust:1.95.0-bookworm@sha256:6258907abe69656e41cd992e0b705cdcfabcbbe3db374f92ed2d47121282d4a1
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          persist-credentials: false
      - name: The tag names the version
        run: grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - run: |
          git config --global --add safe.directory "$PWD"
          apt-get update
          apt-get install --yes crossbuild-essential-arm64 qemu-user
          rustup toolchain install
      - run: core/packaging/build
      - run: core/packaging/check-mixed-cluster
      # The container of this job is a throw-away root.
      - run: THROW_AWAY_ROOT=yes core/packaging/check-deb target/package/*_amd64.deb
      - uses: actions/upload-artifact@ea165f8d65b6e75b540449e92b4886f43607fa02 # v4.6.2
        with:
          name: packages
          path: |
            target/package/*.deb
            target/package/*.tar.gz
            target/package/SHA256SUMS
          if-no-files-found: error

  draft:
    needs: [verify, packages]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
      id-token: write
      attestations: write
    steps:
      - uses: actions/download-artifact@634f93cb2916e3fdff6788551b99b062d0335ce0 # v5.0.0
        with:
          name: packages
          path: packages
      - uses: actions/attest-build-provenance@977bb373ede98d70efdf65b84cb5f73e068dcc2a # v3.0.0
        with:
          subject-path: packages/*
      - run: >
          gh release create "$GITHUB_REF_NAME" packages/* --draft --verify-tag
          --title "Quorate ${GITHUB_REF_NAME#v}" --notes "CHANGELOG.md says what is new."
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}

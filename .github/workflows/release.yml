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
    container: docker.io/library/rust:1-bookworm
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: The tag names the version
        run: grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - run: |
          git config --global --add safe.directory "$PWD"
          apt-get update
          apt-get install --yes crossbuild-essential-arm64 qemu-user
          rustup toolchain install
          cargo install --locked cargo-deb
      - run: core/packaging/build
      - run: core/packaging/check-mixed-cluster
      # The container of this job is a throw-away root.
      - run: THROW_AWAY_ROOT=yes core/packaging/check-deb target/package/*_amd64.deb
      - uses: actions/upload-artifact@v4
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
    steps:
      - uses: actions/download-artifact@v5
        with:
          name: packages
          path: packages
      - run: >
          gh release create "$GITHUB_REF_NAME" packages/* --draft --verify-tag
          --title "Quorate ${GITHUB_REF_NAME#v}" --notes "CHANGELOG.md says what is new."
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}

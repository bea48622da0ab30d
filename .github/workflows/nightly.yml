# The nightly soak: one build, four shards with fresh seeds, and one page as the artifact `night`.
# A cache carries the corpus and the open failures to the next night. Beside the soak run real
# processes, the coverage of the catalogue and the museum of planted bugs.
name: Nightly soak

on:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:
    inputs:
      duration:
        description: How long each shard starts runs. A hosted runner ends a job after six hours.
        default: 5h

permissions:
  contents: read

jobs:
  # All shards run the same file, because `reports merge` refuses soaks of different builds.
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install
      - run: >
          cargo build --profile soak --locked -p quorate-scenarios -p quorate-reports
          --features quorate-scenarios/jemalloc
      # Built alone, the node has no fault points.
      - run: cargo build --profile soak --locked
      # A seed repeats only on the build that found it, so the programs are kept with the page.
      - uses: actions/upload-artifact@v4
        with:
          name: programs
          path: |
            target/soak/chaos
            target/soak/quorate
            target/soak/reports
          if-no-files-found: error

  soak:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 355
    strategy:
      fail-fast: false
      matrix:
        shard: [0, 1, 2, 3]
    steps:
      - uses: actions/download-artifact@v5
        with:
          name: programs
      - uses: actions/cache/restore@v4
        with:
          path: memory
          key: night-${{ github.run_id }}
          restore-keys: night-
      # With `exec` the signal of a cancelled job reaches `chaos`, which then saves its page.
      - name: Soak
        env:
          DURATION: ${{ inputs.duration || '5h' }}
          SHARD: ${{ matrix.shard }}/${{ strategy.job-total }}
        run: |
          chmod +x chaos
          mkdir -p memory && cp -r memory shard
          exec ./chaos soak --for "$DURATION" --shard "$SHARD" --tested "$GITHUB_SHA" \
            --report shard --junit shard/junit.xml
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: shard-${{ matrix.shard }}
          path: shard
          overwrite: true

  # One run at a time, because a busy machine is a fault that no scenario names.
  processes:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/download-artifact@v5
        with:
          name: programs
      - uses: actions/cache/restore@v4
        with:
          path: real
          key: real-${{ github.run_id }}
          restore-keys: real-
      - name: Soak
        run: |
          sudo apt-get update && sudo apt-get install -y nftables
          chmod +x chaos quorate
          exec sudo ./chaos soak --world processes --for 1h --jobs 1 --tested "$GITHUB_SHA" --report real
      - uses: actions/cache/save@v4
        if: always()
        with:
          path: real
          key: real-${{ github.run_id }}-${{ github.run_attempt }}
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: real
          path: real
          overwrite: true

  # The job fails if a run fails, or if no run reaches one of the named places.
  coverage:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 355
    steps:
      - uses: actions/download-artifact@v5
        with:
          name: programs
      - name: Coverage
        shell: bash
        run: |
          chmod +x chaos
          ./chaos coverage --seeds "${GITHUB_RUN_ID}000..${GITHUB_RUN_ID}100" | tee coverage.txt
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: coverage
          path: coverage.txt
          overwrite: true

  # The job fails if a planted bug is missed. `chaos` builds a copy of the checkout with the bugs.
  museum:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 355
    strategy:
      fail-fast: false
      matrix:
        folder: [scenarios, jepsen-style]
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install
      - uses: actions/download-artifact@v5
        with:
          name: programs
          path: target/programs
      - name: Museum
        shell: bash
        env:
          TABLE: ${{ matrix.folder }}/museum.toml
        run: |
          chmod +x target/programs/chaos
          target/programs/chaos museum "$TABLE" --cpu 10m --profile soak |
            tee -a museum.md "$GITHUB_STEP_SUMMARY"
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: museum-${{ matrix.folder }}
          path: museum.md
          overwrite: true

  page:
    needs: [build, soak]
    if: always() && needs.build.result == 'success'
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/download-artifact@v5
        with:
          name: programs
      - uses: actions/download-artifact@v5
        with:
          pattern: shard-*
          path: shards
      - name: Merge
        shell: bash
        run: |
          chmod +x reports
          find shards -name 'soak-*.json' -exec ./reports merge --out night {} + |
            tee -a "$GITHUB_STEP_SUMMARY"
          mkdir memory && cp night/soak.json memory
      - uses: actions/cache/save@v4
        with:
          path: memory
          key: night-${{ github.run_id }}-${{ github.run_attempt }}
      - uses: actions/upload-artifact@v4
        with:
          name: night
          path: night
          if-no-files-found: error
          overwrite: true

name: CI

on:
  push:
    branches: [main]
  pull_request:
  # The nightly run uses no caches.
  schedule:
    - cron: "17 3 * * *"

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  ci:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        part: [lint, test, test-long]
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.11"
      - run: rustup toolchain install stable --profile minimal --component clippy,rustfmt
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - id: tools
        run: echo "hash=$({ rustc -V; cc --version; python3 -VV; node -v; } | sha256sum | cut -c-16)" >>"$GITHUB_OUTPUT"
      # The key decides only when a new cache is saved. `.ci/run` finds what is out of date in an older one.
      - if: github.event_name != 'schedule'
        uses: actions/cache@v4
        with:
          path: |
            ~/.cache/noria-ci
            ~/.cache/noria
            ~/.cache/zig
            ~/.cargo/registry
          key: ${{ matrix.part }}-${{ steps.tools.outputs.hash }}-${{ hashFiles('*.lock', 'Cargo.toml', 'Makefile', 'crates/**', 'contracts/**', 'src/noria/work/runtimes/*.toml') }}
          restore-keys: ${{ matrix.part }}-${{ steps.tools.outputs.hash }}-
      - run: .ci/run ${{ matrix.part }}
      - if: always()
        uses: actions/upload-artifact@v4
        with:
          name: reports-${{ matrix.part }}
          path: build/reports

  wheel:
    runs-on: ubuntu-latest
    timeout-minutes: 40
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.11"
      - run: make wheel
      - uses: actions/upload-artifact@v4
        with:
          name: wheel
          path: dist/noria-*.whl

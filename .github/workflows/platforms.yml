# Tests and builds the program on real machines. `.ci/run` is the full check, on x86-64 Linux.
name: platforms
on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:
permissions:
  contents: read
jobs:
  native:
    strategy:
      fail-fast: false
      matrix:
        machine: [windows-latest, macos-latest, ubuntu-24.04-arm]
    runs-on: ${{ matrix.machine }}
    timeout-minutes: 120
    defaults:
      run:
        shell: bash
    env:
      AWS_LC_SYS_PREBUILT_NASM: 1
      PROGRAM: target/release/meshwork${{ startsWith(matrix.machine, 'windows') && '.exe' || '' }}
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-python@v6
        with:
          python-version: "3.13"
      - run: rustup toolchain install 1.95 --profile minimal --no-self-update && rustup default 1.95
      - run: cargo build --locked --release -p meshwork
      - name: Run the demo and a mesh of three nodes
        run: |
          program=$GITHUB_WORKSPACE/$PROGRAM
          "$program" demo
          python .ci/mixed-mesh.py "$program" "$program" "$program"
      - uses: actions/upload-artifact@v5
        with:
          name: meshwork-${{ runner.arch }}-${{ runner.os }}
          path: ${{ env.PROGRAM }}
      - run: cargo test --locked --no-fail-fast --lib --bins --test mesh --test http --test sim

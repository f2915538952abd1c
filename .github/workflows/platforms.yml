# Runs the checks and tests on real machines. A tag such as v1.2.3 publishes a release, and a manual run
# rehearses one without publishing: see docs/releasing.md.
name: platforms
on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:
  workflow_dispatch:
permissions:
  contents: read
defaults:
  run:
    shell: bash
env:
  DEBIAN_FRONTEND: noninteractive
  PROTOC: /bin/false
jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    env:
      MESHWORK_CI_BASE: ${{ github.event.pull_request.base.sha || github.event.before }}
      ALL: ${{ (github.ref_type == 'tag' || github.event_name == 'workflow_dispatch') && '--all' || '' }}
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
      - uses: mamba-org/setup-micromamba@v2
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - run: rustup toolchain install 1.100 nightly --profile default --no-self-update && rustup default 1.100
      - name: Make room, and fetch the lists of packages and the editing histories
        working-directory: ${{ runner.temp }}
        run: |
          sudo rm -rf /usr/local/lib/android /usr/share/dotnet
          sudo apt-get -qq update
          git clone --depth 1 https://github.com/josephg/editing-traces
          cp editing-traces/{sequential,concurrent}_traces/*.json.gz editing-traces
      # Only root can install the tools, and create network namespaces and small disks.
      - run: |
          # A new or rewritten branch has no base.
          git cat-file -e "$MESHWORK_CI_BASE^{commit}" 2>/dev/null || unset MESHWORK_CI_BASE
          sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" "MESHWORK_DATA=$RUNNER_TEMP" .ci/run ${ALL:+"$ALL"}

  upgrade:
    if: github.ref_type == 'tag' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v5
        with:
          # The test builds the previous release from the history.
          fetch-depth: 0
      - run: rustup toolchain install 1.100 --profile default --no-self-update && rustup default 1.100
      - name: Make room for two builds
        run: sudo rm -rf /usr/local/lib/android /usr/share/dotnet
      - run: .ci/run --long upgrade

  native:
    strategy:
      fail-fast: false
      matrix:
        machine: [windows-latest, macos-latest, macos-15-intel, ubuntu-24.04-arm]
    runs-on: ${{ matrix.machine }}
    timeout-minutes: 360
    env:
      PROGRAM: target/release/meshwork${{ startsWith(matrix.machine, 'windows') && '.exe' || '' }}
      CARGO_PROFILE_RELEASE_STRIP: symbols
      # The wheels of .ci/pack name this version.
      MACOSX_DEPLOYMENT_TARGET: "11.0"
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-python@v6
        with:
          python-version: "3.13"
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - run: rustup toolchain install 1.100 --profile minimal --no-self-update && rustup default 1.100
      - run: cargo build --locked --release -p meshwork ${{ runner.os == 'macOS' && '-p meshwork-python -p meshwork-laws' || '' }}
      - run: cargo build --locked --release -p meshwork-leaf --example door_sensor
      - name: Run the demo and a mesh of three nodes
        run: |
          program=$GITHUB_WORKSPACE/$PROGRAM
          "$program" demo
          python .ci/mixed-mesh.py "$program" "$program" "$program"
      - name: Pack the program, because artifacts lose their modes
        run: |
          version=$("$PROGRAM" --version | awk 'NR == 1 { print $2 }')
          name=$(echo "meshwork-$version-$(uname -m)-$RUNNER_OS" | tr '[:upper:]' '[:lower:]')
          mkdir "target/$name" target/packages
          cp -R "$PROGRAM" README.md CHANGELOG.md LICENSE-* docs "target/$name"
          tar -C target -czf "target/packages/$name.tar.gz" "$name"
      - if: runner.os == 'macOS'
        run: .ci/pack target/packages "$(rustc --print host-tuple)" "$PROGRAM" target/release/libmeshwork_python.dylib
      - if: runner.os == 'macOS'
        run: .ci/pack target/packages --laws "$(rustc --print host-tuple)" target/release/meshwork-laws
      - uses: actions/upload-artifact@v5
        with:
          # The job `packages` makes the downloads for the other systems.
          name: ${{ runner.os == 'macOS' && 'download' || 'program' }}-${{ matrix.machine }}
          path: target/packages
          if-no-files-found: error
      # The bash of macOS is too old to load .ci/checks.
      - name: List the tests that are too long for this job
        run: |
          sed -n 's/^longest_tests=(\(.*\))$/\1/p' .ci/checks | tr ' ' '\n' | sed 's/^/--skip=/' >target/skips
          test -s target/skips
          # The job `upgrade` runs this test, which needs the previous release.
          echo --skip=rolling_upgrade:: >>target/skips
      - if: runner.os != 'Windows'
        run: |
          cargo test --locked --no-fail-fast --workspace
          # Only the tests of the README have to fit into the 256 open files of macOS.
          [ "$RUNNER_OS" != macOS ] || ulimit -Sn 10240
          xargs <target/skips cargo test --locked --no-fail-fast --workspace --tests -- --ignored
      # `--lib` would build the unit tests of five cores optimized. The targets `*_units` have them.
      - if: runner.os == 'Windows'
        run: >-
          xargs <target/skips
          cargo test --locked --no-fail-fast --workspace --exclude meshwork-c --exclude meshwork-python
          --exclude=meshwork-{crdt,membership,dht,sync,folder}
          --lib --bins --test '*_units' --test mesh --test http --test sim --test simulated
          -- --include-ignored

  packages:
    if: github.ref_type == 'tag' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    # The programs need the glibc of their build, and Raspberry Pi OS 12 has this one.
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v5
      - run: |
          git config --global --add safe.directory "$PWD"
          apt-get -qq update
          apt-get -qq install -y --no-install-recommends busybox-static python3
          .ci/release | tee /tmp/release.log
          if grep SKIPPED /tmp/release.log; then exit 1; fi
      # No hosted machine has armv7. This container has the cross compilers already.
      - name: Build against the leaf's archives for ARM, and sync under qemu
        run: |
          apt-get -qq install -y --no-install-recommends cmake qemu-user
          .ci/installed target/packages LeafOnArm | tee /tmp/installed.log
          if grep SKIPPED /tmp/installed.log; then exit 1; fi
      - uses: actions/upload-artifact@v5
        with:
          name: download-packages
          path: target/packages

  collect:
    needs: [native, packages]
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v5
      - uses: actions/download-artifact@v6
        with:
          pattern: download-*
          merge-multiple: true
          path: target/packages
      - run: rustup toolchain install 1.100 --profile minimal --no-self-update && rustup default 1.100
      - name: Add macOS to the npm package and the checksums
        run: .ci/pack target/packages && cd target/packages && sha256sum meshwork* >SHA256SUMS
      - run: pipx install twine==7.0.0 && .ci/publish target/packages
      - name: Build the crates as their users do, with the protoc that protobuf-build bundles
        run: env -u PROTOC cargo publish --locked --workspace --dry-run
      - uses: actions/upload-artifact@v5
        with:
          name: release
          path: target/packages

  installed:
    needs: collect
    strategy:
      fail-fast: false
      matrix:
        machine: [ubuntu-24.04, windows-latest, macos-latest, macos-15-intel, ubuntu-24.04-arm]
    runs-on: ${{ matrix.machine }}
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-python@v6
        with:
          python-version: "3.13"
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - uses: actions/download-artifact@v6
        with:
          name: release
          path: target/packages
      - run: python .ci/installed target/packages

  publish:
    if: github.ref_type == 'tag' && github.event_name == 'push'
    needs: [check, upgrade, installed]
    runs-on: ubuntu-24.04
    # crates.io accepts five new crates, and then one in ten minutes.
    timeout-minutes: 360
    # npm trusts this environment and the name of this file: see `.ci/publish --trust`.
    environment: release
    permissions:
      contents: write
      id-token: write
    steps:
      - uses: actions/checkout@v5
      - uses: actions/download-artifact@v6
        with:
          name: release
          path: target/packages
      - run: rustup toolchain install 1.100 --profile minimal --no-self-update && rustup default 1.100
      # Trusted publishing needs npm 11.5.1 or later. .ci/publish-test uses the same npm.
      - uses: actions/setup-node@v6
        with:
          node-version: 26
          package-manager-cache: false
      - run: npm install --global npm@12.2.3 && pipx install twine==7.0.0
      - env:
          CARGO_REGISTRY_TOKEN: ${{ secrets.CARGO_REGISTRY_TOKEN }}
          TWINE_PASSWORD: ${{ secrets.PYPI_TOKEN }}
          GH_TOKEN: ${{ github.token }}
        run: |
          : "${CARGO_REGISTRY_TOKEN:?}" "${TWINE_PASSWORD:?}"
          .ci/publish target/packages "$GITHUB_REF_NAME"

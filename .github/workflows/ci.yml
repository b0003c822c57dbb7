# Runs the parts of .ci/run side by side, and tests the image that ships.
name: CI
on:
  push:
    branches: [main]
  pull_request:
permissions:
  contents: read
concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}
jobs:
  part:
    name: ${{ matrix.name }}
    strategy:
      fail-fast: false
      matrix:
        include:
          - {name: lint, command: .ci/run lint && make advisories}
          - {name: test, command: .ci/run test}
          - {name: other-suites, command: .ci/run other-suites}
          - {name: image, command: make test-image}
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # The tests create networks and containers, which needs root. Nested containers cannot be stored in an overlay file system, so they need a volume.
    container:
      image: rust:1.100.1-bookworm
      options: --privileged --volume /var/lib/containers
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          # The last release is built from history for the upgrade tests.
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-node@2028fbc5c25fe9cf00d9f06a71cc4710d4507903 # v6.0.0
        with:
          node-version: 26
      - uses: actions/setup-go@44694675825211faa026b3c33043df3e48a5fa00 # v6.0.0
        with:
          go-version: stable
          cache: false
      - name: Prepare the container
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          echo "CARGO_TARGET_DIR=$GITHUB_WORKSPACE/target" >>"$GITHUB_ENV"
          tests/tools/install/debian zstd zstd "10 s"
          # Debian's Python and Java are too old.
          tests/tools/install/conda /opt languages "" python=3.15 openjdk=25 maven
          echo /opt/languages/bin >>"$GITHUB_PATH"
      - name: Cache the libraries, the tools and the last release
        uses: actions/cache@0057852bfaa89a56745cba8c7296529d2fc39830 # v4.3.0
        with:
          path: |
            target
            /usr/local/cargo/registry
          key: ${{ matrix.name }}-${{ hashFiles('rust-toolchain.toml', 'Cargo.*', 'tests/compat/versions.toml', 'tests/tools/install/*') }}
      - run: ${{ matrix.command }}
      # A new checkout rebuilds these anyway, and they would fill the cache.
      - name: Remove our own crates from the cache
        run: for profile in dev guard; do cargo clean --workspace --profile "$profile"; done

  # The one check that a protected branch needs to require.
  ci:
    needs: part
    if: always()
    runs-on: ubuntu-24.04
    steps:
      - run: test "${{ needs.part.result }}" = success

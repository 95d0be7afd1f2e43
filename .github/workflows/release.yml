# Runs the tests, and builds the folder of a release for a tag. It uploads that folder to no web server.
# docs/contributing/releasing.md lists the secrets and the variable that it needs.
name: Test and release

on:
  pull_request:
  push:
    branches: [main]
    tags: ["v*"]

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  quick:
    name: Lint and unit tests
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    container:
      image: debian:12
      # Some unit tests create namespaces.
      options: --privileged --init
    steps:
      - name: Install what the actions need
        run: apt-get update && apt-get install -y --no-install-recommends ca-certificates curl git
      - uses: actions/checkout@v4
        with:
          # Some unit tests read the history.
          fetch-depth: 0
          persist-credentials: false
      - name: Trust the checkout
        run: git config --global --add safe.directory "$PWD"
      - run: scripts/test.sh --unit

  test:
    name: Tests (${{ matrix.part }})
    strategy:
      fail-fast: false
      matrix:
        part: [common, share 1, share 2, share 3, share 4, share 5]
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    container:
      image: debian:12
      # The tests create namespaces, mounts and containers, whose overlays cannot lie on the job's own.
      options: --privileged --init
      volumes:
        - /var/cache/pg_replica-tests
        - /tmp
    steps:
      - name: Install what the actions need
        run: apt-get update && apt-get install -y --no-install-recommends bzip2 ca-certificates curl git
      - uses: actions/checkout@v4
        with:
          # The tests build the earlier releases.
          fetch-depth: 0
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - name: Trust the checkout
        run: git config --global --add safe.directory "$PWD"
      - name: Run the quick tier
        if: matrix.part == 'common'
        run: scripts/test.sh --no-skips
      - name: Run this part of the release tier
        run: scripts/test-release.sh --no-skips --${{ matrix.part }}
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: logs of ${{ matrix.part }}
          path: build/logs

  ubuntu:
    strategy:
      matrix:
        include:
          - { release: "22.04", postgres: 13 }
          - { release: "24.04", postgres: 18 }
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    container:
      image: ubuntu:${{ matrix.release }}
      options: --init
    env:
      DEBIAN_FRONTEND: noninteractive
    steps:
      - name: Add the PGDG repository
        run: |
          apt-get update
          apt-get install -y --no-install-recommends ca-certificates curl git gnupg postgresql-common
          /usr/share/postgresql-common/pgdg/apt.postgresql.org.sh <<<""
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Build the packages
        run: scripts/package.sh --cluster --pg ${{ matrix.postgres }}
      - name: Install the nodes' package, and fail over
        run: apt-get install -y ./dist/postgresql-*.deb && pg_replica demo --failover
      # The HAProxy of 22.04 is too old.
      - name: Install the proxy's package
        if: matrix.release != '22.04'
        run: apt-get install -y ./dist/pg-replica-proxy_*.deb

  release:
    if: github.ref_type == 'tag'
    needs: [quick, test, ubuntu]
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    environment: release
    container:
      image: debian:12
      # mmdebstrap mounts /proc and /sys for each build.
      options: --privileged --init
    steps:
      - name: Install what the actions need
        run: apt-get update && apt-get install -y --no-install-recommends bzip2 ca-certificates curl git libatomic1
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - name: Check the tag and the dependencies
        run: |
          PATH=$(scripts/fetch-node.sh)/bin:$PATH
          version=$(node -p 'require("./package.json").version')
          [ "$GITHUB_REF_NAME" = "v$version" ] || { echo "error: the tag of this version must be v$version" >&2; exit 1; }
          npm ci
          scripts/audit.sh --strict
      # A step that downloads the published folder to dist/release belongs here, so that its packages are kept.
      - name: Build the release
        env:
          BASE_URL: ${{ vars.RELEASE_BASE_URL }}
          KEY: ${{ secrets.RELEASE_KEY }}
          PASSPHRASE: ${{ secrets.RELEASE_KEY_PASSPHRASE }}
        run: |
          secrets=$(mktemp -d)
          trap 'rm -rf "$secrets"' EXIT
          printenv KEY >"$secrets/key"
          printenv PASSPHRASE >"$secrets/passphrase"
          unset KEY PASSPHRASE
          scripts/release.sh --key "$secrets/key" --passphrase-file "$secrets/passphrase" --base-url "$BASE_URL" \
            --all --suite bookworm --suite trixie
      - uses: actions/upload-artifact@v4
        with:
          name: release
          path: dist/release
          if-no-files-found: error

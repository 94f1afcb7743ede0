# This workflow has never run. Only actionlint has checked it. The tests have run only on Debian 12, so expect failures
# on macOS and Windows at first.
name: test

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 4 * * *" # for the nightly tests, and because new vulnerabilities appear without a commit

permissions:
  contents: read

jobs:
  test:
    strategy:
      fail-fast: false
      matrix:
        os: [ubuntu-latest, macos-latest, windows-latest]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 90
    steps:
      - if: runner.os == 'Windows'
        run: git config --global core.longpaths true
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version-file: go.mod
      - name: Test as root, with SoftHSM and MinIO
        if: runner.os == 'Linux'
        run: sudo env "PATH=$PATH" make check test PACKAGES=./...
      - name: Run the race detector on the most concurrent packages
        if: runner.os == 'Linux'
        run: sudo env "PATH=$PATH" make test-race PACKAGES='./daemon ./daemon/service ./proxy ./backup/internal/store'
      - name: Run the tests that need only Go
        if: runner.os != 'Linux'
        run: go test -short -timeout 60m ./...

  nightly:
    if: github.event_name == 'schedule'
    runs-on: ubuntu-latest
    container: # the tests install packages that Ubuntu lacks, such as firefox-esr
      image: buildpack-deps:bookworm
      options: --privileged --init --volume /dev:/dev --volume /var/tmp:/var/tmp
    timeout-minutes: 180
    steps:
      - run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version-file: go.mod
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v2
      - run: .ci/nightly

  govulncheck:
    runs-on: ubuntu-latest
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version-file: go.mod
      - run: go run golang.org/x/vuln/cmd/govulncheck@latest ./cmd/... ./appbackup/...

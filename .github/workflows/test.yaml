name: test
on:
  push:
    branches: [main]
  pull_request:
permissions:
  contents: read
jobs:
  # Code that no maintainer has read runs only on GitHub's machines, and without root.
  quick:
    if: github.event_name == 'pull_request'
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
    - uses: actions/checkout@v6
      with:
        fetch-depth: 0
        persist-credentials: false
    - uses: actions/setup-go@v6
      with:
        go-version-file: e2e/toolchain/kubernetes/go.mod
        cache-dependency-path: e2e/toolchain/*/go.sum
    - name: Select the version of Rust whose warnings are errors
      run: |
        rustup toolchain install --profile minimal --component clippy,rustfmt "$(cat .ci/rust-version)"
        rustup default "$(cat .ci/rust-version)"
    - run: cargo xtask test --quick
    - run: cargo xtask test --quick --tier api --tier simulation
  full:
    if: github.event_name == 'push'
    runs-on: [self-hosted, basalt]
    timeout-minutes: 120
    steps:
    - uses: actions/checkout@v6
      with:
        fetch-depth: 0
        persist-credentials: false
    - run: .ci/run

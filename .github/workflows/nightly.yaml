name: nightly
on:
  schedule:
  - cron: 17 20 * * *
  workflow_dispatch:
permissions:
  contents: read
concurrency: nightly
jobs:
  advisories:
    runs-on: [self-hosted, basalt]
    timeout-minutes: 30
    steps:
    - uses: actions/checkout@v6
      with:
        fetch-depth: 0
        persist-credentials: false
    - run: .ci/with-tools cargo deny --locked check advisories
  soak:
    runs-on: [self-hosted, basalt]
    timeout-minutes: 1200
    steps:
    - uses: actions/checkout@v6
      with:
        fetch-depth: 0
        persist-credentials: false
    - run: .ci/with-tools cargo xtask test --all
    # The next checkout discards the results unless a person commits them.
    - if: always()
      uses: actions/upload-artifact@v4
      with:
        name: test-results
        path: test-results.jsonl

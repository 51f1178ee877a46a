name: ci

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

jobs:
  test:
    strategy:
      fail-fast: false
      matrix:
        include:
          # Linux also runs the suites that kill processes and cut networks, which need root.
          - { os: ubuntu-latest, run: 'sudo env "PATH=$PATH" .ci/run' }
          - {
              os: macos-latest,
              run: "npm run check && npm run test:all -- '--project=core*' '--project=integration*' '--tags-filter=!issue'",
            }
          - {
              os: windows-latest,
              run: "npm run check && npm run test:all -- '--project=core*' '--project=integration*' '--tags-filter=!issue'",
            }
    runs-on: ${{ matrix.os }}
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@93cb6efe18208431cddfb8368fd83d5badbf9bfd # v5.0.1
      - uses: actions/setup-node@a0853c24544627f65ddf259abe73b1d18a591444 # v5.0.0
        with:
          node-version: 24
      - run: ${{ matrix.run }}
        shell: bash

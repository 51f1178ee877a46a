name: scheduled

# What is too slow or too random for a change to wait for: every suite at full size, and new seeds.
on:
  schedule:
    - cron: '17 2 * * *'
  workflow_dispatch:

permissions:
  contents: read

jobs:
  suite:
    strategy:
      fail-fast: false
      matrix:
        run:
          - test:suite -- explore --minutes 60
          - bench -- convergence --install && npm run test:all
          - check -- peers editors
          - test:suite -- properties
          - test:suite -- simulation
          - test:suite -- simulation --corruption --seeds 500
          - test:suite -- simulation --tasks --seeds 1000
          - test:suite -- simulation --exclusive --seeds 500
          - test:suite -- simulation --tickets --seeds 500
          - test:suite -- model-check
          - test:suite -- fuzz --seconds 600
          - test:suite -- cluster --minutes 20
          - test:suite -- cluster --only campaign --minutes 5 --inject failing-turns
          - test:suite -- cluster --only endurance --aged --minutes 60 --seed ${{ github.run_number }}
          - test:suite -- crash
          - test:suite -- editors --seeds 50
          - test:suite -- abuse
          - test:suite -- abuse --steps
          - test:suite -- overload
          - test:suite -- overload --reset
          - test:suite -- reconcilers
          - test:suite -- agents
          - test:suite -- upgrade
          - test:suite -- upgrade --transport libp2p
          - test:suite -- kubernetes
          - test:suite -- compose
          - test:suite -- health
          - test:suite -- provisioning
          - test:suite -- opentofu
          - test:suite -- python-wheel
          - test:suite -- conformance
          - test:suite -- mutation
    runs-on: ubuntu-latest
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@93cb6efe18208431cddfb8368fd83d5badbf9bfd # v5.0.1
        with:
          fetch-depth: 0 # the upgrade suite takes the earlier version from the history
          persist-credentials: false
      - uses: actions/setup-node@a0853c24544627f65ddf259abe73b1d18a591444 # v5.0.0
        with:
          node-version: 24
      # Root can install servers, mount small disks and create network namespaces.
      - run: sudo env "PATH=$PATH" bash -c "source .ci/tools.sh && install_tools && install_scheduled_tools && npm run $RUN"
        env:
          RUN: ${{ matrix.run }}
      - name: Show the seeds to commit as regression tests
        if: failure()
        run: git diff test/regressions/seeds.txt | tee -a "$GITHUB_STEP_SUMMARY"

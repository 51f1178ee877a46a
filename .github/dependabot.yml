# One pull request a week for each ecosystem. docs/internals/decisions/dependencies.md has the reasons for what is ignored,
# and lists the pins that Dependabot cannot see.
version: 2

updates:
  # One group for all directories, because a test requires the same version of a package in each.
  - package-ecosystem: npm
    directories: [/, /bench/convergence/competitors, /bench/editors/competitors, /docs/site/.vitepress]
    schedule:
      interval: weekly
    groups:
      npm:
        patterns: ['*']
    ignore:
      - dependency-name: '@opentelemetry/api'
      - dependency-name: '@y/websocket-server'
      - dependency-name: '@types/node'
        update-types: ['version-update:semver-major']

  - package-ecosystem: github-actions
    directories: [/]
    schedule:
      interval: weekly
    groups:
      actions:
        patterns: ['*']

  - package-ecosystem: pip
    directories: [/clients/python/tests]
    schedule:
      interval: weekly
    groups:
      python:
        patterns: ['*']

  - package-ecosystem: gomod
    directories: [/test/cluster/porcupine]
    schedule:
      interval: weekly
    groups:
      go:
        patterns: ['*']

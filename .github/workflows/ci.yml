name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 3 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  checks:
    name: .ci/${{ matrix.script }}
    strategy:
      fail-fast: false
      matrix:
        # A change must pass `run`. The long checks run weekly and on request.
        script: ${{ fromJSON(contains(fromJSON('["push", "pull_request"]'), github.event_name) && '["run"]' || '["soak", "latest"]') }}
    runs-on: ubuntu-latest
    container:
      image: python:3.11-bookworm # the scripts take programs from Debian's packages, as root
      options: --init --shm-size=1g
    timeout-minutes: ${{ matrix.script == 'run' && 45 || 180 }}
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the tests run the source of earlier releases
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
          micromamba-binary-path: /usr/local/bin/micromamba
      - run: .ci/${{ matrix.script }}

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
  change:
    if: github.event_name == 'push' || github.event_name == 'pull_request'
    name: .ci/${{ matrix.command }}
    strategy:
      fail-fast: false
      matrix:
        command:
          - run readme static quick
          - run slow loops manual lab
    runs-on: ubuntu-latest
    timeout-minutes: 35
    container: &container
      image: python:3.15-bookworm # the scripts take programs from Debian's packages, as root
      options: --init --shm-size=1g
    steps: &steps
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the tests run the source of earlier releases
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
          micromamba-binary-path: /usr/local/bin/micromamba
      - if: startsWith(matrix.command, 'search')
        run: pip install --constraint constraints.txt --editable '.[dev]' --group integration-tests
      - run: .ci/${{ matrix.command }}

  weekly:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    name: .ci/${{ matrix.command }}
    strategy:
      fail-fast: false
      matrix:
        command:
          - release llama matrix upgrades frameworks projects processes
          - release web_trial pairs simulations without_bugs
          - release cold_starts seeds large_seeds
          - search 120
          - latest
    runs-on: ubuntu-latest
    timeout-minutes: 180
    container: *container
    steps: *steps

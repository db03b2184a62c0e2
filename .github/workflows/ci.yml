name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 4 * * 1" # vulnerabilities are also published while nothing is committed

permissions:
  contents: read

env:
  KEYSTEAD_RUN_ALL_TESTS: 1

# These two jobs are the halves of .ci/run, each in the image of its Python.
jobs:
  slow-tests:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # The tests install Debian's packages, and create namespaces and mounts.
    container:
      image: python:3.14-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: make system-packages docs slow-tests

  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    container:
      image: python:3.15
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: make system-packages test PYTHON=/usr/local/bin/python3
      # The TLS server overrides private parts of asyncio, which any release of Python may change.
      - run: .venv/bin/pytest -q --target=test-all tests/unit/transport tests/unit/host/test_listener_tls.py

  audit:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: pipx install pip-audit
      - run: make audit

name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  ci:
    runs-on: ubuntu-24.04
    strategy:
      fail-fast: false
      matrix:
        job: [checks, boots]
    # Without micromamba, the programs for the manual are compiled, too.
    timeout-minutes: 120
    # The tests need root for namespaces and loop devices, and Debian's packages for their guests.
    container:
      image: rust:1-bookworm
      options: --privileged --volume /dev:/dev
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$PWD"
      - run: .ci/run ${{ matrix.job }}
      - uses: actions/upload-artifact@v4
        if: ${{ !cancelled() && matrix.job == 'checks' }}
        with:
          name: manual
          path: target/manual

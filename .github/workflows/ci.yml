name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  ci:
    name: .ci/${{ matrix.script }}
    strategy:
      fail-fast: false
      matrix:
        script:
          - run lints
          - run readme
          - run servers
          - run simulation
          - run mariadb
          - run builds
          - release
    runs-on: ubuntu-latest
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
        with:
          # .ci/release builds earlier releases from the history.
          fetch-depth: 0
          persist-credentials: false
      # The runner's AppArmor profile for its own MySQL also confines one in a privileged container.
      - run: sudo apparmor_parser -R /etc/apparmor.d/usr.sbin.mysqld || true
      # Each script needs Debian, and starts a Docker engine of its own. That engine needs the
      # privileges, the host's control groups, and a volume for its data.
      - name: Run the script on Debian
        run: >-
          docker run --rm --init --privileged --cgroupns host --volume /var/tmp
          --volume "$PWD:/fence" --workdir /fence rust:1.100-bookworm
          sh -c 'git config --global safe.directory "*" && .ci/${{ matrix.script }}'

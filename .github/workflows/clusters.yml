name: Clusters

on:
  schedule:
    - cron: "17 4 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  clusters:
    name: .ci/clusters
    runs-on: ubuntu-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      # The runner's AppArmor profile for its own MySQL also confines one in a privileged container.
      - run: sudo apparmor_parser -R /etc/apparmor.d/usr.sbin.mysqld || true
      # The script needs Debian, and starts a Docker engine of its own for MySQL. That engine needs
      # the privileges, the host's control groups, and a volume for its data.
      - name: Run the script on Debian
        run: >-
          docker run --rm --init --privileged --cgroupns host --volume /var/tmp
          --volume "$PWD:/fence" --workdir /fence rust:1.100-bookworm .ci/clusters

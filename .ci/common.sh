# Sourced by `run` and `versions`: settings, tools, the Docker engine and the clean-up at exit.
# shellcheck shell=bash
export DOCKER_HOST=${DOCKER_HOST:-unix:///var/run/docker.sock}
# Our containers carry this label: the ones of others on the same engine are not touched.
export FENCE_TEST_LABEL=ci-$$-$(date +%s)
# Nothing may be skipped, and every server is a container of ours.
export FENCE_TEST_REQUIRE=all
unset FENCE_TEST_POSTGRES_URL FENCE_TEST_MYSQL_URL FENCE_TEST_MARIADB_URL
# Other servers than those that a person keeps up.
FENCE_CI_SERVERS=$(mktemp -d)
export FENCE_CI_SERVERS
export CARGO_TERM_COLOR=${CARGO_TERM_COLOR:-never}
# Most tests wait for a server most of the time.
export RUST_TEST_THREADS=${RUST_TEST_THREADS:-16}
# Built once and thrown away: half the time, a third of the disk.
export CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=0
# Asks rustc's allocator for huge pages, which saves about a tenth of its time in a virtual machine.
export MALLOC_CONF=${MALLOC_CONF:-thp:always}
export CC=${CC:-$PWD/.ci/cc}
# Not by a variable: the compiler that trybuild starts would be clippy as well.
linted=(--config "build.rustc-workspace-wrapper='$PWD/.ci/lint'")

begin=$SECONDS
engine=theirs background=() temporary=("$FENCE_CI_SERVERS")
clean_up() {
  local code=$? ids job
  for job in "${background[@]}"; do kill -- "-$job" 2>/dev/null || true; done
  .ci/servers down || true
  rm -rf "${temporary[@]}"
  ids=$(timeout 20 docker ps -aq --filter "label=fence-tests=$FENCE_TEST_LABEL" 2>/dev/null) || true
  # shellcheck disable=SC2086 # a list of ids
  [ -z "$ids" ] || timeout 60 docker rm -f -v $ids >/dev/null 2>&1 || true
  [ $engine = theirs ] || .ci/engine.sh down || true
  if [ $code = 0 ]; then echo "== all passed in $((SECONDS - begin)) s"; else echo "== FAILED (status $code) after $((SECONDS - begin)) s"; fi
}
trap clean_up EXIT
trap 'exit 130' INT TERM HUP

step() {
  local from=$SECONDS
  echo "== $*"
  "$@"
  echo "== done in $((SECONDS - from)) s"
}

# in_background NICENESS SCRIPT: runs it mostly on idle processor time. Linux shares the processor
# between sessions before it looks at the niceness of a process, so the script gets its own session.
in_background() {
  setsid nice -n "$1" bash -ec "{ echo $1 >/proc/self/autogroup; } 2>/dev/null || true; $2" \
    >"$FENCE_CI_SERVERS/background-${#background[@]}.log" 2>&1 &
  background+=($!)
}

wait_for_background() {
  local code=0 n
  for n in "${!background[@]}"; do
    wait "${background[n]}" || code=$?
    unset 'background[n]'
    cat "$FENCE_CI_SERVERS/background-$n.log"
  done
  rm "$FENCE_CI_SERVERS"/background-*.log
  return $code
}

tools() {
  if ! command -v cc >/dev/null; then
    [ "$(id -u)" = 0 ] || { echo "no C compiler (SQLite is compiled from source), and only root can install one"; exit 1; }
    apt-get update -qq
    DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends gcc libc6-dev >/dev/null
  fi
  command -v cargo >/dev/null || { echo "no cargo: install Rust first"; exit 1; }
  local part
  for part in fmt clippy; do
    cargo $part --version >/dev/null 2>&1 || rustup component add ${part/fmt/rustfmt} >/dev/null 2>&1 ||
      { echo "\`cargo $part\` is missing and rustup cannot add it: install the component ${part/fmt/rustfmt}"; exit 1; }
  done
  cc --version | head -1
  rustc --version
}

# For the tests of clocks, the dashboard and the alert rules. Prometheus itself is not installed.
test_tools() {
  local install='env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends'
  type faketime chromium chromedriver promtool >/dev/null 2>&1 && return
  [ "$(id -u)" = 0 ] || { echo "no faketime, chromium, chromedriver or promtool, and only root can install them"; exit 1; }
  apt-get update -qq
  RUNLEVEL=1 $install -o Dpkg::Options::=--force-unsafe-io faketime chromium chromium-driver fonts-dejavu-core >/dev/null
  # From Debian 13 on, promtool has a package of its own.
  command -v promtool >/dev/null || $install promtool >/dev/null 2>&1 || (
    cd "$FENCE_CI_SERVERS"
    apt-get download -qq -o APT::Sandbox::User=root prometheus
    dpkg-deb --fsys-tarfile prometheus_*.deb | tar -x -C /usr/local/bin --strip-components=3 ./usr/bin/promtool
  )
}

engine() {
  # It is ours only if nobody answered before.
  timeout 10 docker version >/dev/null 2>&1 || engine=ours
  .ci/engine.sh up
}

default_images() {
  # One after the other: each declaration fails where its image does.
  FENCE_TEST_POSTGRES_IMAGE=$(.ci/images.sh postgres)
  FENCE_TEST_MYSQL_IMAGE=$(.ci/images.sh mysql)
  FENCE_TEST_MARIADB_IMAGE=$(.ci/images.sh mariadb)
  FENCE_TEST_PGBOUNCER=${FENCE_TEST_PGBOUNCER:-$(.ci/images.sh pgbouncer)}
  export FENCE_TEST_POSTGRES_IMAGE FENCE_TEST_MYSQL_IMAGE FENCE_TEST_MARIADB_IMAGE FENCE_TEST_PGBOUNCER
}

# tests [CARGO ARGUMENTS…]: continues after a failure. At the end it lists each failure with the
# first line of its last panic: earlier ones may have been caught.
tests() {
  local code=0 log=$FENCE_CI_SERVERS/tests.log
  cargo test --workspace --no-fail-fast "${linted[@]}" "$@" 2>&1 | tee "$log" || code=$?
  grep '^FENCE-VOID' "$log" || true
  [ $code = 0 ] || awk '
    function tell() { if (test != "") print "FAILED " test ": " said; test = said = "" }
    /^---- .* stdout ----$/ { tell(); test = $2 }
    /^failures:$/ { tell() }
    test != "" && /panicked at/ { getline said }
    /^error: could not compile/ { print }
    END { tell() }' "$log"
  return $code
}

# Sourced by the scripts that run tests: their settings, their servers, and the clean-up.
# shellcheck shell=bash
export DOCKER_HOST=${DOCKER_HOST:-unix:///var/run/docker.sock}
# The clean-up removes only the containers with this label.
FENCE_TEST_LABEL=ci-$$-$(date +%s)
# Where `.ci/servers` keeps its state, apart from servers that a developer has started.
FENCE_CI_SERVERS=$(mktemp -d)
export FENCE_TEST_LABEL FENCE_CI_SERVERS
# Every server is a container of this run.
unset FENCE_TEST_POSTGRES_URL FENCE_TEST_MYSQL_URL FENCE_TEST_MARIADB_URL
# A commit gets the same random tests at each run, so a failure belongs to the change under test.
export FENCE_TEST_SEED=${FENCE_TEST_SEED:-1}
# As in the workspace's profile, for the programs that are built outside it.
export CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=0
# Lets rustc's allocator use huge pages where Linux provides them only on request. That saves about
# a tenth of the runtime's compile time, and takes about 150 MB more memory.
export MALLOC_CONF=${MALLOC_CONF:-thp:always}

owns_docker=false
lints_pid=
last_line=
clean_up() {
  local code=$?
  if [ -n "$lints_pid" ]; then
    kill "$lints_pid" 2>/dev/null || true
    grep -a -m 5 -A 8 '^error' "$FENCE_CI_SERVERS/lints.log" || true
  fi
  .ci/servers down || true
  rm -rf "$FENCE_CI_SERVERS"
  timeout 20 docker ps -aq --filter "label=fence-tests=$FENCE_TEST_LABEL" 2>/dev/null |
    xargs -r timeout 60 docker rm -f -v >/dev/null 2>&1 || true
  if $owns_docker; then .ci/engine.sh down || true; fi
  if [ $code = 0 ]; then echo "== all passed in $SECONDS s"; else echo "== FAILED after $SECONDS s"; fi
  [ -z "$last_line" ] || echo "$last_line"
}
trap clean_up EXIT
trap 'exit 130' INT TERM HUP

step() {
  local from=$SECONDS
  echo "== $*"
  "$@"
  echo "== done in $((SECONDS - from)) s"
}

# Runs tests. If any fail, repeats their messages, so that the end of a long log shows the cause.
with_failures_last() {
  local log=$FENCE_CI_SERVERS/tests.log code=0
  "$@" 2>&1 | tee "$log" || code=$?
  if [ $code != 0 ]; then grep -a -A 3 'panicked at' "$log" | tail -n 40 | cut -c 1-500 || true; fi
  return $code
}

# start_docker [SERVER…]: starts Docker unless it is running, and provides the default images of
# these servers, or of all. PostgreSQL comes with PgBouncer.
start_docker() {
  local server image
  timeout 10 docker version >/dev/null 2>&1 || owns_docker=true
  .ci/engine.sh up
  [ $# != 0 ] || set -- postgres mysql mariadb
  for server; do
    # Assigned before the export, which would hide a failure.
    image=$(.ci/images.sh "$server")
    export "FENCE_TEST_${server^^}_IMAGE=$image"
    if [ "$server" = postgres ]; then
      FENCE_TEST_PGBOUNCER=${FENCE_TEST_PGBOUNCER:-$(.ci/images.sh pgbouncer)}
      export FENCE_TEST_PGBOUNCER
    fi
  done
}

# The servers that all test binaries share. A test that stops or reconfigures one starts its own.
start_servers() {
  local urls
  urls=$(.ci/servers up)
  eval "$urls"
}

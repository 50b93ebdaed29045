# Sourced by `.ci/run`: divides the tests that the feature `servers` adds among the suites. They are
# all integration tests. A list has a line `BINARY TEST` for each.
# shellcheck shell=bash
with_servers=(--workspace --features servers)

# Prints the suite of each test in a list, before its line. A test that matches no other rule is in
# `servers`, so a new test needs no edit here.
assign_suites() {
  awk '
    $1 == "old_driver" || $1 == "sealed_misuse"                   { print "builds", $0; next }
    # The lease, the races and their controls stay in the default on every database.
    $2 ~ /^lease::|(^|[:_])races?[:_]|control/                    { print "servers", $0; next }
    $1 == "simulation" && $2 ~ /(^|::)(postgres|mysql|mariadb)::/ { print "simulation", $0; next }
    $2 ~ /(^|::)mariadb::/                                        { print "mariadb", $0; next }
    # The slowest of the rest, which would take the default past its 90 minutes on a slow machine.
    ($1 ~ /^(cli|telemetry|scenarios)$/ || $2 ~ /^(dashboard|kit|schema)::/) &&
      $2 ~ /(^|::)mysql::/                                        { print "extended", $0; next }
    $1 == "cli" && $2 ~ /^scale::(.*::)?postgres::/               { print "extended", $0; next }
                                                                  { print "servers", $0 }'
}

# list_tests COMMAND…: prints the sorted list of the tests that these calls of `cargo test` run.
list_tests() {
  local output
  output=$(CARGO_TERM_COLOR=never "$@" --list 2>&1) || { echo "$output" >&2; return 1; }
  # Cargo prints `Running FILE (…/BINARY-HASH)` before a binary's lines of `TEST: test`.
  awk '
    $1 == "Running" { binary = $NF; sub(/.*\//, "", binary); sub(/-[0-9a-f]+\)$/, "", binary) }
    /: test$/       { sub(/: test$/, ""); print binary, $0 }' <<<"$output" | sort -u
}

tests_without_servers() { list_tests cargo test --workspace --tests --; }
tests_with_servers() { list_tests cargo test "${with_servers[@]}" --test '*' --; }

# tests_of SUITE: prints its list.
tests_of() {
  local tests in_readme
  tests=$(tests_with_servers | assign_suites | sed -n "s/^$1 //p") || return
  if [ "$1" = servers ]; then
    # Each test runs once, so leave out those of the README's command.
    in_readme=$(tests_without_servers) || return
    tests=$(comm -23 <(echo "$tests") <(echo "$in_readme"))
  fi
  [ -n "$tests" ] || { echo "the suite $1 has no tests" >&2; return 1; }
  echo "$tests"
}

# run_tests LIST [ARGUMENT…]: runs the list's tests, and continues after a binary that fails. It
# calls cargo for each binary, because two binaries can have tests with the same name.
run_tests() {
  local binary names code=0
  for binary in $(cut -d ' ' -f 1 <<<"$1" | uniq); do
    mapfile -t names < <(sed -n "s/^$binary //p" <<<"$1")
    cargo test "${with_servers[@]}" --test "$binary" --no-fail-fast -- --exact "${names[@]}" "${@:2}" ||
      code=$?
  done
  return $code
}

# Some tests run an example, and `--test` builds none.
build_tests() {
  cargo build --profile test "${with_servers[@]}" --examples &&
    cargo test "${with_servers[@]}" --test '*' --no-run
}

# server_tests SUITE
server_tests() {
  local tests
  build_tests || return
  tests=$(tests_of "$1") || return
  run_tests "$tests"
}

# Fails unless each test is in exactly one suite. It lists what each suite's calls of cargo select,
# so it also finds a test that is lost between a suite's list and those calls.
check_suites() {
  local suite tests whole in_suites
  build_tests
  in_suites=$(tests_without_servers)
  whole=$(tests_with_servers | sort -u - <(echo "$in_suites"))
  # shellcheck disable=SC2154 # `.ci/run` sets it
  for suite in "${all_suites[@]}"; do
    case $suite in lints | readme) continue ;; esac
    tests=$(tests_of "$suite")
    in_suites+=$'\n'$(list_tests run_tests "$tests")
    echo "$suite has $(wc -l <<<"$tests") tests"
  done
  if ! diff <(echo "$whole") <(sort <<<"$in_suites"); then
    echo "error: a test with '<' is in no suite, and one with '>' is in two."
    echo "Correct assign_suites in .ci/server-tests.sh."
    return 1
  fi
}

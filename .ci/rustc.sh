# Sourced by the other scripts: finds the dependencies that the tests were built with, and calls the
# compiler with them. cargo would compile them again for each set of features, and for a check.
# Needs the directory $work.
# shellcheck shell=bash

# list_artifacts CARGO ARGUMENTS…
list_artifacts() {
  cargo test -q --workspace --test layout --no-run --message-format json-render-diagnostics "$@" \
    >"${work:?}/artifacts"
}

# builds CRATE[@VERSION]
builds() {
  local name=${1%@*}
  LC_ALL=C grep -F "/lib$name-" "$work/artifacts" |
    LC_ALL=C grep "\"package_id\":\"[^\"]*${1#"$name"}" |
    LC_ALL=C grep -o "[^\"]*/lib$name-[0-9a-f]*\.\(rlib\|so\)"
}

# sqlx's macros have their own builds of some crates. Prefers the one that the runtime links.
library() {
  local files file
  files=$(builds "$1") || return
  mapfile -t files <<<"$files"
  for file in "${files[@]}"; do
    [ "$file" != "${files[-1]}" ] || break
    grep -qF "$(basename "${file##*-}" .rlib)" "$(builds fence_runtime | tail -1)" && break
  done
  echo "$file"
}

# compile 'CRATE[@MAJOR]…' RUSTC ARGUMENTS…; with `compiler` set, that command compiles.
compile() {
  local crate name file externs=()
  for crate in $1; do
    name=${crate%@*}
    file=$(library "$crate") ||
      { echo "the workspace no longer builds $crate, which $0 needs"; exit 1; }
    externs+=(--extern "$name=$file")
  done
  # shellcheck disable=SC2086 # a command with its arguments
  ${compiler:-rustc --cap-lints allow} --edition 2024 -L "dependency=${file%/*}" "${externs[@]}" "${@:2}"
}

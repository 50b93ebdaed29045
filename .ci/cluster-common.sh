# Sourced by `patroni.sh` and `group-replication.sh`: processes, waiting and the proxy.
# Each script works in a folder of its own, which has the logs and the IDs of its processes.
# shellcheck shell=bash
host=127.0.0.1
# The servers run as other users, and read the files that these scripts write.
umask 022

# enter_folder NAME
enter_folder() {
  local folder=${FENCE_CI_CLUSTERS:?set it to a folder that every user can read}/$1
  mkdir -p "$folder"
  cd -P "$folder" || exit
}

# wait_until COMMAND...: repeats the command until it succeeds, for at most two minutes.
wait_until() {
  local deadline=$((SECONDS + 120))
  until "$@" >/dev/null 2>last-error; do
    if ((SECONDS > deadline)); then
      echo "timed out while waiting for: $*" >&2
      cat last-error >&2
      return 1
    fi
    sleep 0.3
  done
}

# start_process NAME USER COMMAND...: writes NAME.pid and NAME.log. The environment is empty,
# because variables such as PGHOST and http_proxy would redirect the servers' connections.
start_process() {
  setsid setpriv --reuid="$2" --regid="$(id -g "$2")" --clear-groups \
    env -i PATH=/usr/sbin:/usr/bin HOME="$PWD" "${@:3}" </dev/null >>"$1.log" 2>&1 &
  echo $! >"$1.pid"
}

# A recorded ID may have been reused, so the process must also work in this cluster's folder.
is_ours() {
  [[ $(readlink "/proc/$1/cwd")/ == "$PWD"/* ]]
}

has_ended() {
  ! is_ours "$1"
}

# signal_tree SIGNAL PID: signals a process and its descendants. Any of them may exit meanwhile.
signal_tree() {
  local child
  is_ours "$2" || return 0
  # Stopped first, so that it neither starts another child nor reacts to the end of one.
  kill -STOP "$2" 2>/dev/null || return 0
  for child in $(ps -o pid= --ppid "$2"); do
    signal_tree "$1" "$child"
  done
  kill "-$1" "$2" 2>/dev/null || true
}

# signal_recorded SIGNAL FILE: signals the process whose ID is the first line of the file, if any.
signal_recorded() {
  local pid
  pid=$(head -n 1 "$2" 2>/dev/null) || return 0
  # PostgreSQL negates its ID in single-user mode.
  pid=${pid#-}
  signal_tree "$1" "$pid"
  if [ "$1" = KILL ]; then
    wait_until has_ended "$pid"
  fi
}

# require_free_ports FIRST LAST: otherwise, commands and faults could reach another server.
require_free_ports() {
  if [ -n "$(ss -Hltn "sport >= :$1 and sport <= :$2")" ]; then
    echo "a port from $1 to $2 is in use; stop the program that listens there" >&2
    return 1
  fi
}

# proxy_config PORT: the part of HAProxy's configuration that precedes the checks and servers.
# It leaves the sessions of a former primary open, which is the harder case for a client.
proxy_config() {
  cat <<END
global
  maxconn 400
listen primary
  bind $host:$1
  mode tcp
  timeout connect 4s
  timeout check 3s
  timeout client 30m
  timeout server 30m
  default-server inter 1s fall 3 rise 2
END
}

# HAProxy starts with every server marked as up, and would send clients to a standby.
proxy_excludes_standbys() {
  [ "$(grep -c 'is DOWN' haproxy.log)" -ge 2 ]
}

start_proxy() {
  start_process haproxy nobody haproxy -db -f haproxy.cfg
  wait_until proxy_excludes_standbys
}

#!/bin/bash
# patroni.sh COMMAND: three Patroni nodes, etcd and HAProxy on 127.0.0.1, for `.ci/clusters`.
#   up sync|async  starts the cluster, and prints the URL of the proxy
#   switchover     hands the primary's role to a standby
#   kill           kills the primary's PostgreSQL and Patroni
#   freeze         suspends both, which leaves their connections open
#   lag            lets the standbys catch up, and then sends them nothing more
#   heal           restarts or resumes the former primary, and waits until it is a standby
#   logs, down
# `switchover`, `kill` and `freeze` return when another node is the primary.
set -euo pipefail
# shellcheck source=.ci/cluster-common.sh
. "$(dirname "$0")/cluster-common.sh"

# Below the range from which Linux picks the ports of outgoing connections.
proxy_port=26420
sql_ports=([1]=26421 [2]=26422 [3]=26423)
api_ports=([1]=26424 [2]=26425 [3]=26426)
etcd_port=26427
etcd_peer_port=26428

# sql NODE STATEMENT
sql() {
  timeout 10 psql -XAtq -h $host -p "${sql_ports[$1]}" -U postgres -d postgres -c "$2"
}

# api NODE PATH CURL_OPTION...
api() {
  curl -fs --noproxy '*' -o /dev/null "${@:3}" "http://$host:${api_ports[$1]}/$2"
}

# find_node ROLE: prints a node for which Patroni's health check of that name passes.
find_node() {
  local node
  for node in 1 2 3; do
    if [ ! -e "node$node.frozen" ] && api $node "$1" --max-time 10; then
      echo $node
      return
    fi
  done
  return 1
}

# In synchronous mode, Patroni promotes only the synchronous standby.
find_candidate() {
  if [ "$(cat mode)" = sync ]; then
    find_node sync
  else
    find_node replica
  fi
}

# both_standbys CONDITION
both_standbys() {
  local primary
  primary=$(find_node primary) || return
  [ "$(sql "$primary" "SELECT count(*) FROM pg_stat_replication WHERE $1")" = 2 ]
}

is_healthy() {
  both_standbys "state = 'streaming'" && find_candidate
}

has_primary_other_than() {
  local primary
  primary=$(find_node primary) || return
  [ "$primary" != "$1" ] && [ "$(sql "$primary" 'SELECT pg_is_in_recovery()')" = f ]
}

node_config() {
  local is_synchronous=false
  if [ "$(cat mode)" = sync ]; then
    is_synchronous=true
  fi
  cat <<END
scope: fence
name: node$1
restapi:
  listen: $host:${api_ports[$1]}
  connect_address: $host:${api_ports[$1]}
# Not etcd3. With that API, Debian 12's Patroni 3.0.2 can overwrite the leader key on waking from
# a freeze, and the cluster loses every commit since the failover (Patroni's pull request 2689).
etcd:
  host: $host:$etcd_port
watchdog:
  mode: "off"
bootstrap:
  dcs:
    # The shortest TTL that Patroni supports.
    ttl: 20
    loop_wait: 2
    retry_timeout: 8
    synchronous_mode: $is_synchronous
    # Otherwise a primary without a standby commits alone.
    synchronous_mode_strict: $is_synchronous
    postgresql:
      use_pg_rewind: true
  initdb: [no-sync, encoding: UTF8]
postgresql:
  listen: $host:${sql_ports[$1]}
  connect_address: $host:${sql_ports[$1]}
  data_dir: $PWD/node$1
  bin_dir: $(pg_config --bindir)
  pgpass: $PWD/node$1.pgpass
  authentication:
    superuser: { username: postgres }
    replication: { username: replicator }
  basebackup: [no-sync, checkpoint: fast]
  remove_data_directory_on_rewind_failure: true
  parameters:
    unix_socket_directories: ""
    shared_buffers: 32MB
    # A killed server would leave its files in /dev/shm. These are in the data directory.
    dynamic_shared_memory_type: mmap
    # Only processes are killed, so the kernel keeps what they have written.
    fsync: "off"
    # A standby that is made to lag must not reconnect and catch up.
    wal_receiver_timeout: 0
  pg_hba:
    - host all all $host/32 trust
    - host replication all $host/32 trust
END
}

routes() {
  local node
  proxy_config $proxy_port
  echo "  option httpchk GET /primary"
  for node in 1 2 3; do
    echo "  server node$node $host:${sql_ports[node]} check port ${api_ports[node]}"
  done
}

start_etcd() {
  local client=http://$host:$etcd_port
  local peer=http://$host:$etcd_peer_port
  start_process etcd postgres etcd --enable-v2 --data-dir etcd --initial-cluster "default=$peer" \
    --listen-client-urls $client --advertise-client-urls $client \
    --listen-peer-urls $peer --initial-advertise-peer-urls $peer
}

start_node() {
  start_process "node$1" postgres patroni "node$1.yml"
}

# signal_node SIGNAL NODE. Patroni detaches PostgreSQL, so they are two process trees.
signal_node() {
  signal_recorded "$1" "node$2.pid"
  signal_recorded "$1" "node$2/postmaster.pid"
}

up() {
  local node
  require_free_ports $proxy_port $etcd_peer_port
  chown postgres .
  echo "$1" >mode
  start_etcd
  for node in 1 2 3; do
    node_config $node >node$node.yml
    start_node $node
  done
  wait_until is_healthy
  routes >haproxy.cfg
  start_proxy
  echo "$(patroni --version), PostgreSQL $(sql 1 'SHOW server_version')" >&2
  echo "postgres://postgres@$host:$proxy_port/postgres"
}

switchover() {
  local primary candidate
  primary=$(find_node primary)
  candidate=$(find_candidate)
  api "$primary" switchover --show-error --max-time 60 \
    --data "{\"leader\": \"node$primary\", \"candidate\": \"node$candidate\"}"
  wait_until has_primary_other_than "$primary"
}

# fail_primary SIGNAL STATE: the state is recorded for `heal`.
fail_primary() {
  local primary
  primary=$(find_node primary)
  touch "node$primary.$2"
  signal_node "$1" "$primary"
  wait_until has_primary_other_than "$primary"
}

lag() {
  local primary position sender
  primary=$(find_node primary)
  position=$(sql "$primary" 'SELECT pg_current_wal_lsn()')
  wait_until both_standbys "replay_lsn >= '$position'"
  for sender in $(sql "$primary" 'SELECT pid FROM pg_stat_replication'); do
    signal_tree STOP "$sender"
  done
}

heal() {
  local node
  for node in 1 2 3; do
    if [ -e node$node.frozen ]; then
      rm node$node.frozen
      signal_node CONT $node
    elif [ -e node$node.killed ]; then
      rm node$node.killed node$node/postmaster.pid
      start_node $node
    fi
  done
  wait_until is_healthy
}

# A killed PostgreSQL leaves its segment behind. Line 7 of its PID file has the key and the ID.
remove_shared_memory() {
  local id
  id=$(awk 'NR == 7 { print $2 }' "node$1/postmaster.pid" 2>/dev/null) || return 0
  ipcrm --shmem-id "$id" 2>/dev/null || true
}

down() {
  local node
  signal_recorded KILL haproxy.pid
  for node in 1 2 3; do
    signal_node KILL $node
    remove_shared_memory $node
  done
  signal_recorded KILL etcd.pid
  rm -rf "$PWD"
}

enter_folder patroni
case $* in
  'up sync' | 'up async') up "$2" ;;
  switchover | lag | heal | down) "$1" ;;
  kill) fail_primary KILL killed ;;
  freeze) fail_primary STOP frozen ;;
  logs) tail -n 20 ./*.log ;;
  *)
    echo "usage: patroni.sh up sync|up async|switchover|kill|freeze|lag|heal|logs|down" >&2
    exit 2
    ;;
esac

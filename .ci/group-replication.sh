#!/bin/bash
# group-replication.sh COMMAND: three MySQL nodes with one primary, and HAProxy, on 127.0.0.1, for
# `.ci/clusters`. Debian 12 has no MySQL, so the nodes are containers on the host's network.
#   up IMAGE    starts the cluster, and prints the URL of the proxy
#   switchover  hands the primary's role to another node
#   kill        kills the primary
#   freeze      suspends it, which leaves its connections open
#   heal        restarts or resumes the former primary, and waits until it has rejoined
#   logs, down
# `switchover`, `kill` and `freeze` return when another node is the primary.
set -euo pipefail
# shellcheck source=.ci/cluster-common.sh
. "$(dirname "$0")/cluster-common.sh"

# Below the range from which Linux picks the ports of outgoing connections.
proxy_port=26430
ports=([1]=26431 [2]=26432 [3]=26433)
client=(mariadb --no-defaults --skip-column-names --skip-ssl --user=root "--host=$host")

# sql NODE STATEMENT
sql() {
  timeout 90 "${client[@]}" --port="${ports[$1]}" --execute="$2"
}

container() {
  cat "node$1.container"
}

find_primary() {
  local node
  for node in 1 2 3; do
    if [ ! -e node$node.frozen ] && [ "$(sql $node 'SELECT @@super_read_only')" = 0 ]; then
      echo $node
      return
    fi
  done
  return 1
}

has_primary_other_than() {
  local primary
  primary=$(find_primary) || return
  [ "$primary" != "$1" ]
}

# Queries every node, because one that was frozen still reports the group as it was before.
is_healthy() {
  local node
  local online="SELECT count(*) FROM performance_schema.replication_group_members
                 WHERE member_state = 'ONLINE'"
  for node in 1 2 3; do
    [ "$(sql $node "$online")" = 3 ] || return
  done
}

# create_node NODE IMAGE. It bypasses the entrypoint, which differs between images.
create_node() {
  # shellcheck disable=SC2016 # the container's shell expands this
  local start='
    server="mysqld --no-defaults --datadir=/tmp/data --innodb-redo-log-capacity=16M"
    [ -d /tmp/data ] || $server --initialize-insecure
    exec $server "$@"'
  local options=(
    --server-id="$1"
    --bind-address="$host"
    --report-host="$host"
    --port="${ports[$1]}"
    --socket=/tmp/mysql.sock
    --mysqlx=OFF
    --secure-file-priv=NULL
    # A node must accept no write before the group has elected it.
    --super-read-only
    # Only processes are killed, so the kernel keeps what they have written.
    --sync-binlog=0
    --innodb-flush-log-at-trx-commit=2
    --gtid-mode=ON
    --enforce-gtid-consistency
    --plugin-load-add=group_replication.so
    --group-replication-start-on-boot=OFF
    # The default stack would listen on every interface.
    --group-replication-communication-stack=MYSQL
    --group-replication-group-name=0b7f1c52-6d0e-4c1a-9a43-5e2f8d3c7a10
    --group-replication-local-address="$host:${ports[$1]}"
    --group-replication-group-seeds="$host:${ports[1]},$host:${ports[2]},$host:${ports[3]}"
  )
  docker run --detach --cidfile "node$1.container" --network host --user mysql \
    --entrypoint sh "$2" -ec "$start" sh "${options[@]}" >/dev/null
}

join_group() {
  wait_until sql "$1" 'SELECT 1'
  sql "$1" "START GROUP_REPLICATION USER = 'root'"
}

create_group() {
  wait_until sql 1 'SELECT 1'
  sql 1 'SET GLOBAL group_replication_bootstrap_group = ON'
  join_group 1
  sql 1 'SET GLOBAL group_replication_bootstrap_group = OFF'
}

# HAProxy's own check for MySQL cannot distinguish the primary from the other nodes.
write_primary_check() {
  cat >is-primary <<END
#!/bin/sh
timeout 3 ${client[*]} --port="\$HAPROXY_SERVER_PORT" -e 'SELECT @@super_read_only' | grep -qx 0
END
  chmod +x is-primary
}

routes() {
  local node
  echo "global"
  echo "  external-check"
  echo "  insecure-fork-wanted"
  proxy_config $proxy_port
  echo "  option external-check"
  echo "  external-check path /usr/bin"
  echo "  external-check command $PWD/is-primary"
  for node in 1 2 3; do
    echo "  server node$node $host:${ports[node]} check"
  done
}

up() {
  local node
  require_free_ports $proxy_port "${ports[3]}"
  for node in 1 2 3; do
    create_node $node "$1"
  done
  create_group
  join_group 2
  join_group 3
  wait_until is_healthy
  write_primary_check
  routes >haproxy.cfg
  start_proxy
  echo "MySQL $(sql 1 'SELECT version()')" >&2
  echo "mysql://root@$host:$proxy_port/mysql"
}

switchover() {
  local primary candidate uuid
  primary=$(find_primary)
  candidate=$((primary % 3 + 1))
  uuid=$(sql $candidate 'SELECT @@server_uuid')
  # Without the timeout of 1 s, MySQL would wait for the transactions that the tests hold open.
  sql $candidate "SELECT group_replication_set_as_primary('$uuid', 1)" >/dev/null
  wait_until has_primary_other_than "$primary"
}

# fail_primary DOCKER_COMMAND STATE: the state is recorded for `heal`.
fail_primary() {
  local primary
  primary=$(find_primary)
  touch "node$primary.$2"
  docker "$1" "$(container "$primary")" >/dev/null
  wait_until has_primary_other_than "$primary"
}

heal() {
  local node
  for node in 1 2 3; do
    if [ -e node$node.frozen ]; then
      rm node$node.frozen
      # It finds that it was expelled, and rejoins by itself.
      docker unpause "$(container $node)" >/dev/null
    elif [ -e node$node.killed ]; then
      rm node$node.killed
      docker start "$(container $node)" >/dev/null
      join_group $node
    fi
  done
  wait_until is_healthy
}

logs() {
  local node
  for node in 1 2 3; do
    echo "==> node$node <=="
    docker logs --tail 20 "$(container $node)"
  done
  tail -v -n 20 haproxy.log
}

down() {
  local node
  signal_recorded KILL haproxy.pid
  for node in 1 2 3; do
    if [ -s node$node.container ]; then
      docker rm --force --volumes "$(container $node)" >/dev/null
    fi
  done
  rm -rf "$PWD"
}

enter_folder group-replication
case ${1:-} in
  up) up "${2:?name an image of MySQL}" ;;
  switchover | heal | logs | down) "$1" ;;
  kill) fail_primary kill killed ;;
  freeze) fail_primary pause frozen ;;
  *)
    echo "usage: group-replication.sh up IMAGE|switchover|kill|freeze|heal|logs|down" >&2
    exit 2
    ;;
esac

#!/bin/sh
# Makes a snapshot for the tests with the etcd and etcdctl in the PATH: make.sh 3.7.db
set -e
data=$(mktemp -d)
etcd --data-dir "$data" >/dev/null 2>&1 &
server=$!
trap 'kill $server; wait $server; rm -r "$data"' EXIT
export ETCDCTL_API=3
until etcdctl endpoint health; do sleep 1; done
lease=$(etcdctl lease grant 3600 | cut -d ' ' -f 2)
for number in $(seq 40); do
    etcdctl put "/registry/pods/p$((number % 13))" "v$number"
done
etcdctl put --lease="$lease" /registry/events/e1 event
etcdctl put compact_rev_key 5
etcdctl del /registry/pods/p3
etcdctl compaction 20
etcdctl user add root:pw
etcdctl role add r
etcdctl role grant-permission r readwrite /registry/ --prefix=true
etcdctl user add u:pw
etcdctl user grant-role u r
etcdctl snapshot save "$1"

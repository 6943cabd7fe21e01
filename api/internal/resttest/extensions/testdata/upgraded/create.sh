#!/usr/bin/env bash
# Records how the files in this directory were created. The arguments are the binaries of releases
# 0.1.0, 0.2.1, 0.3.0 and 0.4.0, which run on one data directory in that order. Never recreate the
# files with later releases.
set -euo pipefail
cd "$(dirname "$0")"
dir="$(mktemp -d)"
url=http://127.0.0.1:18980
export TRELLIS_SUPERUSER_NAME=root TRELLIS_SUPERUSER_PASSWORD=root-secret TRELLIS_URL=$url
trap 'jobs -p | xargs -r kill; wait; rm -r "$dir"' EXIT

# start BINARY
start() {
	"$1" serve --data-dir "$dir/data" --http-addr "${url#http://}" --partitions 1 &
	until curl -fs -o /dev/null "$url/status"; do sleep 0.1; done
	sleep 3 # The node raises the protocol and starts its tasks.
}

stop() {
	kill $!
	wait $!
}

# save NAME
save() { tar -C "$dir/data" --owner=0 --group=0 --numeric-owner -c . | gzip -9n >"$1.tar.gz"; }

# send METHOD PATH BODY [TYPE]
send() {
	curl -fsS -o /dev/null -u root:root-secret -X "$1" -H "Content-Type: ${4:-application/json}" --data-binary "$3" "$url$2"
}

start "$1"
app=/acme/sandbox
send POST /management/orgs '{"organization":"acme","username":"dana","name":"Dana","email":"dana@example.test","password":"s3same-open"}'
send POST $app/users '[{"username":"ann","email":"ann@example.test","password":"s3same-open"},{"username":"bob"}]'
send PUT $app/items/_settings '{"indexes":[["kind","price desc"]],"schema":{"properties":{"price":{"type":"number"}}}}'
send PUT $app/notes/_settings '{"rules":{"read":"shared = true"}}'
send POST $app/items '[{"name":"lamp","kind":"light","price":30,"text":"A bright lamp"},{"name":"bulb","kind":"light","price":2}]'
send POST $app/notes '[{"name":"secret"},{"name":"public","shared":true}]'
send PUT $app/items/lamp 'picture of a lamp' image/png
send POST $app/users/ann/likes/items/lamp ''
send POST $app/groups '{"path":"staff"}'
send POST $app/groups/staff/users/ann ''
send POST $app/users/ann/following/users/bob ''
send POST $app/users/bob/activities '{"verb":"post","content":"hello"}'
send POST $app/events '{"timestamp":1700000000000,"counters":{"visits":7}}'
send POST $app/token '{"grant_type":"password","username":"ann","password":"s3same-open"}'
send POST $app/rows "[$(printf '{},%.0s' {1..512}){}]" # Counting their usage takes several steps.
stop

start "$2"
send PUT $app/books/_settings '{"search":["title"]}'
send POST $app/books '[{"name":"tea","title":"東京のイヤホン tea"},{"name":"coffee","title":"Coffee"}]'
"$2" backup --out "$dir/old.tar"
gzip -9n <"$dir/old.tar" >backup-0.2.1.tar.gz
stop

start "$3"
until curl -fsS -u root:root-secret "$url$app/books/_reindex" | tr -d ' \n' | grep -q '"COMPLETE","jobId'; do sleep 1; done
sleep 1
"$3" backup --out "$dir/backup.tar"
gzip -9n <"$dir/backup.tar" >backup-0.3.0.tar.gz
stop
save data-0.3.0

start "$4"
"$4" backup --out "$dir/upgraded.tar"
gzip -9n <"$dir/upgraded.tar" >backup-0.4.0.tar.gz
stop
save data-0.4.0

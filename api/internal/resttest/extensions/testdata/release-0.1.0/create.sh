#!/usr/bin/env bash
# Records how backup.tar.gz and export.ndjson.gz were created. The argument is the binary of release
# 0.1.0 (commit 30af8878). Never recreate the files with a later release.
set -euo pipefail
cd "$(dirname "$0")"
dir="$(mktemp -d)"
url=http://127.0.0.1:18980
export TRELLIS_SUPERUSER_NAME=root TRELLIS_SUPERUSER_PASSWORD=root-secret
"$1" serve --data-dir "$dir/data" --http-addr "${url#http://}" --partitions 1 &
trap 'kill $!; wait; rm -r "$dir"' EXIT
until curl -fs -o /dev/null "$url/status"; do sleep 0.1; done

# send METHOD PATH BODY [TYPE]
send() {
	curl -fsS -o /dev/null -u root:root-secret -X "$1" -H "Content-Type: ${4:-application/json}" --data-binary "$3" "$url$2"
}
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

export TRELLIS_URL=$url
"$1" backup --out "$dir/backup.tar"
"$1" export --org acme --app sandbox -o "$dir/export.ndjson"
for name in backup.tar export.ndjson; do gzip -9n <"$dir/$name" >"$name.gz"; done

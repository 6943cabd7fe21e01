#!/usr/bin/env bash
# Records how data-0.5.0.tar.gz was created. The argument is the binary of release 0.5.0. Never
# recreate the file with a later release.
#
# Each line of requests.txt has a caller, a method, a path and a body. A path that starts with APP
# is sent to both the application shop and the sandbox.
set -euo pipefail
cd "$(dirname "$0")"
dir="$(mktemp -d)"
url=http://127.0.0.1:18981
export TRELLIS_SUPERUSER_NAME=root TRELLIS_SUPERUSER_PASSWORD=root-secret
trap 'jobs -p | xargs -r kill; wait; rm -r "$dir"' EXIT

"$1" serve --data-dir "$dir/data" --http-addr "${url#http://}" --partitions 2 &
until curl -fs -o /dev/null "$url/status"; do sleep 0.1; done
sleep 3 # The node raises the protocol and starts its tasks.

while read -r caller method path body; do
	type=application/octet-stream
	[[ $body != '{'* ]] || type=application/json
	for app in /acme/shop /acme/sandbox; do
		credentials=(-u root:root-secret)
		if [ "$caller" != root ]; then
			token="$(curl -fsS "${credentials[@]}" "$url$app/users/$caller/token" | tr -d ' \n' | sed 's/.*"access_token":"\([^"]*\)".*/\1/')"
			credentials=(-H "Authorization: Bearer $token")
		fi
		curl -fsS -o /dev/null "${credentials[@]}" -X "$method" -H "Content-Type: $type" --data-binary "$body" "$url${path/#APP/$app}"
		[[ $path == APP* ]] || break
	done
done <requests.txt

kill $!
wait $!
tar -C "$dir/data" --owner=0 --group=0 --numeric-owner -c . | gzip -9n >data-0.5.0.tar.gz

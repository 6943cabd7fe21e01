//go:build e2e

package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/trellisdb/trellis/node/nodetest"
)

// TestExportFromThePast covers the parts of the archive commands that the runbooks do not use.
func TestExportFromThePast(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	const password, secret = "TRELLIS_SUPERUSER_PASSWORD=correct-horse", "TRELLIS_CLUSTER_SECRET=0123456789abcdef0123456789abcdef"
	url := startServer(t, t.TempDir(), password, secret, "TRELLIS_PARTITIONS=2",
		"TRELLIS_CLUSTER_ADDR=127.0.0.1:0", "TRELLIS_GOSSIP_ADDR="+nodetest.FreeAddr(t),
		"TRELLIS_BACKUP_TO="+filepath.Join(dir, "store"), "TRELLIS_BACKUP_LOG_EVERY=1s")
	runSteps(t, []step{
		{command: guideSetup},
		{command: `api() { curl -sSf -o /dev/null -H "Authorization: Bearer $TOKEN" "$TRELLIS_URL$1" "${@:2}" || echo "failed: $1"; }
			await() { for i in $(seq 120); do eval "$1" && return; sleep 0.5; done; echo "timed out: $1"; }
			body() { trellis export --org acme --app shop -o - "$@" 2> export.log | sed '1d;$d' | grep . || cat export.log; }
			fails() { trellis export --org acme --app shop -o failed.ndjson "$@" 2>&1 | tail -n 1; ls failed.* 2> /dev/null; }
			await 'trellis backup list --from store 2>&1 | grep -q ^restorable'
			early=$(date -u +%FT%T.%NZ)
			api /management/orgs/acme/apps -d '{"name":"shop"}'
			api /acme/shop/orders -d '{"name":"a"}'
			api /acme/shop/users -d '{"username":"ann","password":"0pen-sesame-9"}'
			api /acme/shop/users/ann/placed/orders/a -X POST
			api /acme/shop/users/ann/likes/users/ann -X POST
			api '/management/orgs/acme/apps/shop/sia-provider?provider_key=google' \
				-d '{"issuer":"https://accounts.google.com","client_ids":["id"],"client_secret":"s3aled-value"}'
			trellis backup --out file.tar
			body --credentials > whole.txt
			body --collection order --connections > orders.txt
			at=$(date -u +%FT%T.%NZ)
			api '/management/orgs/acme/apps/shop/collections/orders?confirm=orders' -X DELETE
			await 'trellis backup log --from store --org acme --app shop --since $at | grep -q "FinishDrop  *orders"'`},
		{command: `grep -c '"kind":"connection"' orders.txt; grep -c s3aled-value whole.txt`, want: "1\n1"},
		{command: `trellis backup log --from store --org acme --app shop --since $at | awk '$4 == "orders" { print $3 }' | uniq`,
			want: "DropCollection\nClearStep\nFinishDrop"},

		// An export of the past equals the live export of that time.
		{command: `body --from store --at $at --credentials --scratch scratch | diff whole.txt -; ls scratch`},
		{command: `body --from file.tar --credentials | diff whole.txt -`},
		{command: `body --from store --at $at --collection order --connections | diff orders.txt -`},
		{command: `body --from store --at 0s > /dev/null; grep warning export.log`, want: "warning: … is after the end of the archive at …"},
		// An index from "backup log" causes no warning.
		{command: `index=$(trellis backup log --from store --org acme --app shop --since $at | awk '$3 == "DropCollection" { print $1; exit }')
			body --from store --before $index --credentials | diff whole.txt -; grep warning export.log; true`},
		// The option --last-entry overrides the time in one partition.
		{command: `p=$(grep -o '^partition [1-9]' export.log | cut -d ' ' -f 2)
			body --from store --last-entry $p:$((index - 1)) --credentials | diff whole.txt -`},
		{command: `fails --from store --last-entry 9:1`, want: "trellis: …--last-entry must name a partition from 0 to 2 (got 9)"},

		{command: `TRELLIS_CLUSTER_SECRET= fails --from store`, want: "trellis: …secret-key-file or cluster-secret…"},
		{command: `fails --from store --at $early`, want: "trellis: …application acme/shop did not exist at …"},
		{command: `fails --from store --at 1000h`, want: "trellis: …before the oldest restorable time…nearest later valid time is …"},
		{command: `fails --from store --at yesterday`, want: "trellis: …must be an RFC 3339 time…"},
		{command: `fails --from store --before 999999`, want: "trellis: …does not contain entry 999999; it has entries … to …; take the index from …"},
		{command: `fails --before --from store`, want: "trellis: …must be a log index…"},
		{command: `fails --from store --at 2999-01-01T00:00:00Z`, want: "trellis: …must not be in the future…"},
		{command: `trellis restore --from store --at 2999-01-01T00:00:00Z --data-dir future 2>&1 | grep -c 'must not be in the future'`, want: "1"},
		{command: `trellis cluster resume`, want: "the cluster was not paused"},
		{command: `fails --from store --collection nothing`, want: `trellis: …has no collection "nothing…"`},
		{command: `fails --from file.tar --at $at`, want: "trellis: --at and --cluster require --from to be a store…"},
		{command: `fails --at $at`, want: "trellis: --at requires --from"},
		{command: `fails --connections`, want: "trellis: --connections requires --collection…"},

		// An undeleted user has the same password and the same role in a team.
		{command: `echo '{version: 1, access: owner, teams: {roles: [admin, member]}}' > teams.yaml
			trellis apply --yes --org acme --app shop teams.yaml > apply.log 2>&1 || cat apply.log
			ann() {
				token=$(curl -s $TRELLIS_URL/acme/shop/token -d '{"grant_type":"password","username":"ann","password":"0pen-sesame-9"}' |
					sed 's/.*"access_token":"\([^"]*\)".*/\1/')
				curl -s -H "Authorization: Bearer $token" $TRELLIS_URL/acme/shop/_teams "$@" | grep -o '"role":"admin"'
			}
			ann -d '{"name":"crew"}' > /dev/null
			member=$(date -u +%FT%T.%NZ)
			api /acme/shop/users/ann -X DELETE
			await 'trellis backup log --from store --org acme --app shop --since $member | grep -q "DeleteEntity  *users"'
			trellis export --from store --at $member --org acme --app shop --collection users --connections --credentials -o users.ndjson
			trellis import --yes --org acme --app shop --credentials users.ndjson 2> import.log || cat import.log
			ann`, want: `"role":"admin"`},

		// An application that was purged, and then replaced, can be listed and exported.
		{command: `log() { trellis backup log --from store --org acme --app blog --since 1h "$@" 2>&1; }
			past() { trellis export --from store --org acme --app blog -o - "$@" 2>&1; }
			api /management/orgs/acme/apps -d '{"name":"blog"}'
			api /acme/blog/drafts -X POST
			api /acme/blog/posts -d '{"name":"old"}'
			api /acme/blog/posts/old -X PUT -F file=@teams.yaml
			api /acme/blog/posts/old -X DELETE
			trellis cluster purge acme/blog --yes > /dev/null
			await '! trellis cluster applications | grep -q acme/blog'
			purged=$(date -u +%FT%T.%NZ)
			await 'log | grep -q "DeleteEntity  *posts"'
			await 'log | grep -q "^# application .*deleted at"'
			log | awk '$4 == "drafts" || $3 == "AttachBlob" { print $3, $4 }'`, want: "CreateCollection drafts\nAttachBlob posts"},
		{command: `api /management/orgs/acme/apps -d '{"name":"blog"}'
			api /acme/blog/notes -d '{"name":"new"}'
			await 'log | grep -q "CreateEntities  *notes"'
			log | grep '^#'`, want: "# application … (deleted at …)\n# application …"},
		{command: `past --at $purged | tail -n 1`, want: "trellis: …application acme/blog was deleted at …"},
		{command: `index=$(log | awk '$3 == "DeleteEntity" { print $1; exit }'); uuid=$(log | awk '$1 == "#" { print $3; exit }')
			past --before $index | grep -c -e '"name":"old"' -e warning
			past --before $index --app $uuid | grep -c -e '"name":"old"' -e warning
			log --app $uuid | grep -c -e notes -e DeleteEntity`, want: "1\n1\n1"},
		{command: `log --app typo | tail -n 1`, want: "trellis: application acme/typo not found in the archive"},

		// A copy of the store has no writer, so any change would come from the commands.
		{command: `cp -r store copy 2> /dev/null; cluster=$(ls copy | sed -n 's/^log-//p')
			other=copy/log-00000000-0000-1000-8000-000000000001; mkdir $other; touch $other/segment
			ls -lR --full-time copy > before.txt
			trellis backup list --from copy 2>&1 | head -n 1
			trellis restore --from copy --cluster $cluster --at $at --data-dir restored 2>&1 | grep -c -e 'revocations' -e '^partition'
			body --from copy --cluster $cluster --at $at --credentials | diff whole.txt -
			ls -lR --full-time copy | diff before.txt -`,
			want: "trellis: --cluster must be one of the clusters in copy:\n4"},

		// A truncated index causes only a warning.
		{command: `old=copy/trellis-$cluster-20200101T000000Z; touch $old.tar; echo '{"form' > $old.json
			trellis backup list --from copy --cluster $cluster 2>&1 | grep -c -e '^warning: .*json is malformed' -e ^restorable
			trellis restore --from copy --cluster $cluster --data-dir again 2>&1 | grep -c -e '^warning: .*json is malformed' -e ^Restored`,
			want: "2\n2"},
	}, url, dir, "PATH="+binDir+":"+os.Getenv("PATH"), "TRELLIS_URL="+url, password, secret)
}

func TestMovedApplicationIsExportedAndRestoredInShares(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	const password, secret = "TRELLIS_SUPERUSER_PASSWORD=correct-horse", "TRELLIS_CLUSTER_SECRET=0123456789abcdef0123456789abcdef"
	const await = `await() { for i in $(seq 120); do eval "$1" && return; sleep 0.5; done; echo "timed out: $1"; }`
	path := "PATH=" + binDir + ":" + os.Getenv("PATH")
	url := startServer(t, t.TempDir(), password, "TRELLIS_PARTITIONS=1", "TRELLIS_BACKUP_TO="+filepath.Join(dir, "store"), "TRELLIS_BACKUP_LOG_EVERY=1s")
	runSteps(t, []step{
		{command: guideSetup},
		{command: await + `
			api() { curl -sSf -o /dev/null -H "Authorization: Bearer $TOKEN" "$TRELLIS_URL$1" -d "$2" || echo "failed: $1"; }
			log() { trellis backup log --from store --org acme --app shop --since 1h; }
			index() { log | awk -v c=$1 '$4 == c { print $1; exit }'; }
			past() { trellis export --from store --org acme --app shop -o - "$@" 2>&1 | grep -o -e 'kept-[a-z]*' -e '^trellis:.*' | sort; }
			await 'trellis backup list --from store 2>&1 | grep -q ^restorable'
			api /management/orgs/acme/apps '{"name":"shop"}'
			api /acme/shop/apples '{"v":"kept-a"}'; api /acme/shop/beans '{"v":"kept-b"}'
			trellis cluster move acme/shop --to new > /dev/null
			api /acme/shop/carrots '{"v":"kept-c"}'
			trellis backup --out file.tar
			await 'log | grep -q carrots'; await 'log | grep -q beans'
			log | grep -o -e '^#.*' -e beans -e carrots -e LoadKeys`, want: "# partition 1\nbeans\n# partition 2\ncarrots"},
		{command: `past`, want: "kept-a\nkept-b\nkept-c"},
		{command: `past --before $(index beans) --partition 1`, want: "kept-a"},
		{command: `past --before $(index carrots) --partition 2`, want: "kept-a\nkept-b"},
		{command: `past --before 9 --partition 3`, want: "trellis: …partition 3 has not stored the application…"},
		{command: `trellis restore --from store --data-dir bad --share 3/2 2>&1 | head -n 1`, want: "trellis: …must be K/N…"},
		{command: `trellis restore --from store --data-dir bad --share 1/3 2>&1 | tail -n 1`, want: "trellis: …must be at most…"},
		{command: `for k in 1 2; do trellis restore --from file.tar --data-dir $k --share $k/2 | grep ^Kept; trellis check --data-dir $k | tail -n 1; done`,
			want: "Kept share 1/2 …\nclean\nKept share 2/2 …\nclean"},
	}, url, dir, path, "TRELLIS_URL="+url, password)

	first := nodetest.FreeAddr(t)
	for share, gossip := range map[string]string{"1": first, "2": nodetest.FreeAddr(t)} {
		addr := nodetest.FreeAddr(t)
		cmd := exec.Command(filepath.Join(binDir, "trellis"), "serve", "--data-dir", filepath.Join(dir, share),
			"--http-addr", addr, "--cluster-addr", nodetest.FreeAddr(t), "--gossip-addr", gossip, "--join", first)
		cmd.Env = append(os.Environ(), password, secret)
		url = spawn(t, addr, cmd).url
	}
	cmd := exec.Command("bash", "-c", await+`; await 'trellis export --org acme --app shop -o - 2> /dev/null | grep -o kept-c'`)
	cmd.Env = append(os.Environ(), path, "TRELLIS_URL="+url, password)
	if out, err := cmd.CombinedOutput(); string(out) != "kept-c\n" {
		t.Errorf("export from the restored shares printed %q; error %v", out, err)
	}
}

package main

import (
	"net/http"
	"regexp"
	"strings"
	"syscall"
	"testing"
)

func TestScaleOutCommands(t *testing.T) {
	dir := t.TempDir()
	p := launch(t, dir, "TRELLIS_SUPERUSER_PASSWORD="+clusterPassword, "TRELLIS_PARTITIONS=1")
	resp, err := http.Post(p.url+"/management/orgs", "application/json",
		strings.NewReader(`{"organization":"acme","username":"dana","email":"dana@example.com","password":"s3same-open"}`))
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	for _, c := range []struct{ args, want string }{
		{"set partitions 2", `application partitions: 2`},
		{"set partitions 1", `trellis: .*the current number, 2`},
		{"set replicas 5", `up to 5`},
		{"move acme/sandbox", `trellis: --to must be`},
		{"move acme/sandbox --to 1 --no-wait", `trellis: .*already in partition 1`},
		{"move acme/sandbox --to new", `move 1 of acme/sandbox from partition 1 to 3: (moved|done), 100%`},
		{"moves", `1 +acme/sandbox +1 +3 +(moved|done) +100%`},
		{"moves cancel 1", `trellis: .*already in state`},
		{"status", `partition 3 is dedicated to acme/sandbox`},
	} {
		out, err := runAsSuperuser(t, clusterPassword, strings.Fields("cluster "+c.args+" --url "+p.url)...)
		if (err != nil) != strings.HasPrefix(c.want, "trellis:") || !regexp.MustCompile(c.want).MatchString(out) {
			t.Errorf("trellis cluster %s: %v; want %s, got:\n%s", c.args, err, c.want, out)
		}
	}
	if err := p.stop(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	launch(t, dir, "TRELLIS_PARTITIONS=1") // The initial number remains valid.
}

package main

import (
	"net/http"
	"regexp"
	"strings"
	"testing"
)

func TestQuotaCommands(t *testing.T) {
	url := startServer(t, t.TempDir(), "TRELLIS_SUPERUSER_PASSWORD="+clusterPassword, "TRELLIS_PARTITIONS=1", "TRELLIS_NEW_APPLICATION_QUOTA_MB=3")
	req, err := http.NewRequestWithContext(t.Context(), "POST", url+"/management/orgs",
		strings.NewReader(`{"organization":"acme","username":"dana","email":"dana@example.com","password":"s3same-open"}`))
	if err != nil {
		t.Fatal(err)
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	for _, c := range []struct{ args, want string }{
		{"show", `Quota: 3.0 MiB\nQuota per user: unlimited\nUsed: `},
		{"show", `\nAllowance for permissions: \d+ B of 3.0 MiB \(0%\)\n`},
		{"set --bytes 512 --user-bytes 1GiB", `Quota: 512 B\nQuota per user: 1.0 GiB\n.*reached its quota`},
		{"set --bytes 0", `Quota: unlimited\nQuota per user: 1.0 GiB`},
		{"show --user nobody", `trellis: .*not found`},
		{"set", `trellis: missing --bytes`},
	} {
		if out, err := runAsSuperuser(t, clusterPassword, strings.Fields("quota "+c.args+" --org acme --app sandbox --url "+url)...); (err != nil) != strings.HasPrefix(c.want, "trellis:") || !regexp.MustCompile("(?s)"+c.want).MatchString(out) {
			t.Errorf("trellis quota %s: %v; want %s, got:\n%s", c.args, err, c.want, out)
		}
	}
}

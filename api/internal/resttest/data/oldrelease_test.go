package data_test

import (
	"compress/gzip"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/node/recovery"
	"github.com/trellisdb/trellis/raftfsm/verify"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/waittest"
)

// firstReleaseFile returns the contents of a file that release 0.1.0 created; see create.sh in the
// same directory.
func firstReleaseFile(t *testing.T, name string) string {
	t.Helper()
	f, err := os.Open(filepath.Join("testdata", "release-0.1.0", name+".gz"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	r, err := gzip.NewReader(f)
	if err != nil {
		t.Fatal(err)
	}
	data, err := io.ReadAll(r)
	if err != nil {
		t.Fatal(err)
	}
	return string(data)
}

// wantFirstReleaseData reads and changes the sandbox's data as a guest.
func wantFirstReleaseData(c quotaClient) {
	c.Helper()
	guest := c.As("")
	for path, want := range map[string]string{
		"/items?ql=kind='light'+order+by+price+desc&limit=1": "lamp",
		"/items?ql=text+contains+'bright'":                   "lamp",
		"/notes":                                             "public",
		"/users/ann/likes":                                   "lamp",
		"/groups/staff/users":                                "ann@example.test",
		"/users/ann/feed":                                    "hello",
		"/counters?counter=visits&start_time=1600000000000&end_time=1800000000000": `"value":7`,
	} {
		if body := guest.OK("GET", path, "").Body; !strings.Contains(body, want) || strings.Contains(body, "secret") || strings.Contains(body, "bulb") {
			c.Errorf("GET %s: got %s, want only %s", path, body, want)
		}
	}
	if _, _, file := guest.Exchange("GET", c.App+"/items/lamp", "", "Accept", "image/png"); file != "picture of a lamp" {
		c.Errorf("got the file %q", file)
	}
	guest.Fails("POST", "/items", `{"name":"lamp"}`, 400, "duplicate_unique_property_exists")
	guest.Fails("PUT", "/items/lamp", `{"price":"high"}`, 400, "illegal_argument")
	guest.OK("PUT", "/items/bulb", `{"price":3}`)
	guest.OK("DELETE", "/items/lamp", "")
	c.check()
}

func TestBackupOfFirstReleaseIsRestored(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "restored")
	backup := strings.NewReader(firstReleaseFile(t, "backup.tar"))
	if _, err := recovery.Restore(t.Context(), recovery.Config{Storage: storage.DefaultConfig(dir)}, backup); err != nil {
		t.Fatal(err)
	}
	s, err := apitest.OpenWith(dir, apitest.Options{Empty: true, Direct: true, Config: func(c *server.Config) { c.Directory.NewApplicationQuota = 1 }})
	if err != nil {
		t.Fatal(err)
	}
	apitest.Cleanup(t, func() { _ = s.Close() })
	if got := s.Node.Protocol(); got != entity.Protocol {
		t.Errorf("got protocol %d, want %d", got, entity.Protocol)
	}
	w := &apitest.World{T: t, Server: s}
	w.Login("dana", apitest.Password)
	w.OK(resttest.PasswordGrant(s.App+"/token", "ann", apitest.Password, ""))
	c := quotaClient{resttest.SiteClient{Rest: &apitest.Rest{T: t, Server: s}}}

	// The release had no usage counters, and its applications must not get the quota of new ones.
	waittest.Until(t, "the count is complete", func() bool { return c.get("", "counting") == false })
	if used := c.used(); used < 513*258 || apitest.Number(c.get("", "bytes")) != 0 {
		t.Errorf("usage is %d bytes and the quota is %v, want more than 513 entities and no quota", used, c.get("", "bytes"))
	}
	wantFirstReleaseData(c)

	v, err := s.Node.View(t.Context(), entity.Management)
	if err != nil {
		t.Fatal(err)
	}
	report, err := verify.Partition(t.Context(), v)
	if err := errors.Join(err, v.Close()); err != nil || report.Found > 0 {
		t.Errorf("verification of the system partition failed: %v %v", err, report.Problems)
	}
}

func TestExportOfFirstReleaseIsImported(t *testing.T) {
	c, export := openQuotaClient(t, nil), firstReleaseFile(t, "export.ndjson")
	for _, part := range []string{"entities", "edges"} {
		manageSite(c.SiteClient, "POST", sandboxManagement+"/import?part="+part, "application/x-ndjson", export, 200)
	}
	wantFirstReleaseData(c)
}

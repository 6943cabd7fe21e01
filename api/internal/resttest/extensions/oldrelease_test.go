package extensions_test

import (
	"errors"
	"path/filepath"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node/recovery"
	"github.com/trellisdb/trellis/raftfsm/verify"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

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

// restoreOldBackup restores a backup file into dir.
func restoreOldBackup(t *testing.T, name, dir string) error {
	backup := strings.NewReader(resttest.OldReleaseFile(t, name))
	_, err := recovery.Restore(t.Context(), recovery.Config{Storage: storage.DefaultConfig(dir)}, backup)
	return err
}

func TestUpgradedDataDirectoryOpens(t *testing.T) {
	t.Parallel()
	for _, release := range []string{"0.3.0", "0.4.0"} {
		wantUpgradedData(t, resttest.OldDataDirectory(t, "upgraded/data-"+release+".tar"))
	}
}

func TestUpgradedBackupIsRestored(t *testing.T) {
	t.Parallel()
	for _, release := range []string{"0.2.1", "0.3.0", "0.4.0"} {
		dir := filepath.Join(t.TempDir(), "restored")
		if err := restoreOldBackup(t, "upgraded/backup-"+release+".tar", dir); err != nil {
			t.Fatal(err)
		}
		wantUpgradedData(t, dir)
	}
}

// wantUpgradedData starts a server on data that release 0.1.0 wrote and that later releases
// upgraded, and reads, changes and verifies the data.
func wantUpgradedData(t *testing.T, dir string) {
	s, err := apitest.OpenWith(dir, apitest.Options{Empty: true, Direct: true, Config: func(c *server.Config) { c.Directory.NewApplicationQuota = 1 }})
	if err != nil {
		t.Fatal(err)
	}
	apitest.Cleanup(t, func() { _ = s.Close() })
	waittest.Until(t, "the protocol is raised", func() bool { return s.Node.Protocol() == protocol.Newest })
	w := &apitest.World{T: t, Server: s}
	w.Login("dana", apitest.Password)
	w.OK(resttest.PasswordGrant(s.App+"/token", "ann", apitest.Password, ""))
	c := quotaClient{resttest.SiteClient{Rest: &apitest.Rest{T: t, Server: s}}}

	// Release 0.1.0 had no usage counters, and its applications must not get the quota of new ones.
	waittest.Until(t, "the count is complete", func() bool { return c.get("", "counting") == false })
	if used := c.used(); used < 513*258 || apitest.Number(c.get("", "bytes")) != 0 {
		t.Errorf("usage is %d bytes and the quota is %v, want more than 513 entities and no quota", used, c.get("", "bytes"))
	}
	const search = "/books?ql=search('%E3%81%84%E3%82%84%E3%81%BB%E3%82%93',title)" // いやほん, which 0.2.1 did not find
	if body := c.OK("GET", search, "").Body; !strings.Contains(body, "tea") || strings.Contains(body, "coffee") {
		t.Errorf("search returned %s", body)
	}
	c.OK("PUT", "/books/tea", `{"title":"Green tea"}`)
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
	c, export := openQuotaClient(t, nil), resttest.OldReleaseFile(t, "release-0.1.0/export.ndjson")
	for _, part := range []string{"entities", "edges"} {
		manageSite(c.SiteClient, "POST", sandboxManagement+"/import?part="+part, "application/x-ndjson", export, 200)
	}
	wantFirstReleaseData(c)
}

func TestBackupOfFirstReleaseIsRestored(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "restored")
	if err := restoreOldBackup(t, "release-0.1.0/backup.tar", dir); err != nil {
		t.Fatal(err)
	}
	s, err := apitest.OpenWith(dir, apitest.Options{Empty: true, Direct: true})
	if err != nil {
		t.Fatal(err)
	}
	apitest.Cleanup(t, func() { _ = s.Close() })
	wantFirstReleaseData(quotaClient{resttest.SiteClient{Rest: &apitest.Rest{T: t, Server: s}}})
}

package extensions_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/node/backup"
	"github.com/trellisdb/trellis/storage/entity"
)

func getAsSuperuser(w *apitest.World, path string) apitest.Result {
	w.T.Helper()
	return w.OK(apitest.Call{Method: "GET", Path: path, Token: w.Super})
}

func TestRecentRequestsAreSearchable(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	for id, call := range map[string]apitest.Call{
		"created": {Method: "POST", Path: "/acme/shop/teas", Body: map[string]any{}, Token: w.Acme.Owner},
		"absent":  {Method: "GET", Path: "/acme/sandbox/teas/green"},
		"jsonp":   {Method: "GET", Path: "/other/sandbox/teas/green?callback=f"},
		"denied":  {Method: "GET", Path: "/acme/shop/teas", Token: "invalid"},
	} {
		call.Header = map[string]string{"X-Request-Id": id}
		w.Request(call)
	}
	for query, want := range map[string]string{
		"q=teas":                       "absent created denied jsonp",
		"q=TEAS+post":                  "created",
		"q=absent":                     "absent",
		"q=teas+" + w.Acme.OwnerID:     "created",
		"q=teas+not_found":             "absent jsonp",
		"q=teas&status=errors":         "absent denied jsonp",
		"q=teas&status=2xx":            "created",
		"q=teas&status=401":            "denied",
		"q=teas&application=acme/shop": "created denied",
		"min_ms=100000000":             "",
		"q=/system/requests":           "",
	} {
		ids := getAsSuperuser(w, "/system/requests?"+query).Each("data", "id")
		if slices.Sort(ids); strings.Join(ids, " ") != want {
			t.Errorf("%s finds %v, want %s", query, ids, want)
		}
	}
	if a := getAsSuperuser(w, "/system/requests?q=teas&limit=3"); len(a.Each("data", "id")) != 3 || a.Get("more") != true {
		t.Errorf("a limited list is %s", a.Text)
	}
	for _, path := range []string{"requests?status=6xx", "requests?status=ok", "requests?limit=1001", "requests?min_ms=x", "requests?q=" + strings.Repeat("x", 257), "queries/slow?scope=all"} {
		w.Rejected("400 illegal_argument", apitest.Call{Method: "GET", Path: "/system/" + path, Token: w.Super})
	}

	secret := apitest.ClientSecret(w.Acme.Client)
	for _, path := range []string{"token?grant_type=password&username=lee&password=pw4lee", "teas?access_token=" + w.Acme.Owner, "teas/" + w.Acme.Owner, "teas/" + secret, "teas;ql=pw4lee"} {
		w.Request(apitest.Call{Method: "GET", Path: "/acme/sandbox/" + path})
	}
	all := getAsSuperuser(w, "/system/requests?limit=1000").Text
	for _, credential := range []string{"pw4lee", w.Acme.Owner, w.Super, secret} {
		if strings.Contains(all, credential) {
			t.Errorf("the list contains %s", credential)
		}
	}
}

func TestDiagnosticsCoverAllNodes(t *testing.T) {
	t.Parallel()
	c := apitest.StartCluster(t, func(c *server.Config) {
		c.Query.SlowAfter = time.Nanosecond
	})
	org, err := c.NewOrganization()
	if err != nil {
		t.Fatal(err)
	}
	w := &apitest.World{T: t, Server: c.Servers[0], Log: new(apitest.LogBuffer)}
	w.Super = w.Login(apitest.SuperuserName, apitest.SuperuserPassword)
	w.OK(apitest.Call{Method: "POST", Path: org.App + "/teas", Body: map[string]any{"price": 1}, Token: w.Super})
	await := func(want string) {
		t.Helper()
		for _, path := range []string{"/system/requests?q=teas", "/system/queries/slow?scope=cluster"} {
			var got string
			waittest.Until(t, path+" reports "+want, func() bool {
				for _, s := range c.Servers {
					if s != nil { // A node may forward the query while it catches up, so repeat it.
						_, _ = s.Do("GET", org.App+"/teas?ql=price%3D1", w.Super, "")
					}
				}
				a := w.Request(apitest.Call{Method: "GET", Path: path, Token: w.Super})
				found := slices.Concat(a.Each("data", "node"), a.Each("missing", "reason"))
				slices.Sort(found)
				got = strings.Join(slices.Compact(found), ", ")
				return got == want
			}, &got)
		}
	}
	await("n1, n2, n3")
	if err := c.Servers[1].Close(); err != nil {
		t.Fatal(err)
	}
	c.Servers[1] = nil
	await("n1, n3, unreachable")
}

func TestBackupListReportsRestorableTimes(t *testing.T) {
	t.Parallel()
	store := backup.Dir(t.TempDir())
	w := apitest.NewWorldWith(t, apitest.Options{Direct: true, Config: func(c *server.Config) {
		c.Backups = &backup.Schedule{Store: store, Interval: time.Hour, Keep: 1}
		c.Node.Archive = &node.ArchiveConfig{Store: store, Interval: 100 * time.Millisecond, HoldBytes: 1 << 30}
	}})
	var a apitest.Result
	var err error
	waittest.Until(t, "a backup and a stable range are listed", func() bool {
		w.OK(apitest.Call{Method: "POST", Path: "/acme/sandbox/teas", Body: map[string]any{}})
		a = getAsSuperuser(w, "/system/backups")
		from := a.Get("data", "ranges", 0, "from")
		if a.Get("data", "backups", 0, "bytes") == nil || from == a.Get("data", "ranges", 0, "to") {
			return false
		}
		err = planListedRange(t, w, a)
		// Retention deletes the first snapshots after the backup, which moves the start of the range.
		return from == getAsSuperuser(w, "/system/backups").Get("data", "ranges", 0, "from")
	}, &a.Text)
	if err != nil {
		t.Error(err)
	}
}

// planListedRange returns an error unless every partition can be restored to both ends of the first
// range in a response of /system/backups.
func planListedRange(t *testing.T, w *apitest.World, list apitest.Result) error {
	archive, err := backup.OpenArchive(t.Context(), backup.Dir(list.Str("data", "store")), w.Node.Cluster().ID, func(err error) { t.Error(err) })
	if err != nil {
		return err
	}
	for _, end := range []string{"from", "to"} {
		millis, _ := list.Get("data", "ranges", 0, end).(float64)
		at := time.UnixMilli(int64(millis))
		for p := range entity.Partition(w.Node.Cluster().Partitions + 1) {
			if _, err := archive.Plan(t.Context(), p, at); err != nil {
				return fmt.Errorf("the time %q cannot be restored: %w", end, err)
			}
		}
	}
	return nil
}

func TestBackupListReportsUnreadableStore(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	w := apitest.NewWorldWith(t, apitest.Options{Direct: true, Config: func(c *server.Config) {
		c.Backups = &backup.Schedule{Store: backup.Dir(file), Interval: time.Hour, Keep: 1}
	}})
	if a := getAsSuperuser(w, "/system/backups"); a.Str("data", "error") == "" {
		t.Errorf("the response has no error: %s", a.Text)
	}
}

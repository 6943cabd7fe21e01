package extensions_test

import (
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/internal/usergrid/assets"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/objects"
	"github.com/trellisdb/trellis/internal/objects/objectstest"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/raftfsm/verify"
)

// quotaClient manages the quotas of a sandbox. Its Rest field sends requests as an administrator.
type quotaClient struct{ resttest.SiteClient }

const (
	sandboxManagement = "/management/orgs/acme/apps/sandbox"
	sandboxQuota      = sandboxManagement + "/quota"
)

func openQuotaClient(t *testing.T, config func(*server.Config)) quotaClient {
	c := quotaClient{openSiteClient(t, apitest.Options{Config: config, Direct: true})}
	c.Token = c.Admin
	return c
}

// get returns a field of the response of a quota route.
func (c quotaClient) get(suffix, field string) any {
	c.Helper()
	return manageSite(c.SiteClient, "GET", sandboxQuota+suffix, "", "", 200).Fields["data"].(map[string]any)[field]
}

func (c quotaClient) used() int64 { c.Helper(); return apitest.Number(c.get("", "used")) }

// allow sets the application's quota to its usage plus free bytes.
func (c quotaClient) allow(free int64) {
	c.Helper()
	manageSite(c.SiteClient, "PUT", sandboxQuota, "", fmt.Sprintf(`{"bytes":%d}`, c.used()+free), 200)
}

func (c quotaClient) upload(token, path string, size, status int) {
	c.Helper()
	if got, _, text := c.Exchange("PUT", c.App+path, strings.Repeat("x", size), "Content-Type", "image/png", "Authorization", "Bearer "+token); got != status || status == 403 && !strings.Contains(text, "quota_exceeded") {
		c.Fatalf("upload of %d bytes: got %d %.200s, want %d", size, got, text, status)
	}
}

// check compares the counters with a recount, as trellis check does.
func (c quotaClient) check() {
	c.Helper()
	app, err := c.Directory.Application(c.Context(), "acme", "sandbox")
	if err != nil {
		c.Fatal(err)
	}
	v, err := c.Node.View(c.Context(), app.Number)
	if err != nil {
		c.Fatal(err)
	}
	defer v.Close()
	if report, err := verify.Partition(c.Context(), v); err != nil || report.Found > 0 {
		c.Errorf("verification failed: %v %v", err, report.Problems)
	}
}

func TestApplicationQuota(t *testing.T) {
	c := openQuotaClient(t, func(c *server.Config) { c.Directory.NewApplicationQuota = 3_000_000 })
	deploySite(c.SiteClient, 403, "index.html", strings.Repeat("x", 3_000_001)) // This is the application's first request.
	manageSite(c.SiteClient, "POST", sandboxManagement+"/imports", "", `{"collection":"items","format":"csv","size":3000001}`, 403)
	if got := fmt.Sprint(apitest.Number(c.get("", "bytes")), c.get("", "counting")); got != "3000000 false" {
		t.Errorf("quota and counting of a new application: %s", got)
	}
	for body, status := range map[string]int{`{"bytes":0}`: 403, `{"userBytes":-1}`: 400, `{"userBytes":1.5}`: 400, `{"used":0}`: 400, `{"userBytes":null}`: 200} {
		if a, err := c.Do("PUT", sandboxQuota, c.Admin, body); err != nil || a.Status != status {
			t.Errorf("%s as an administrator: got %d %s, %v; want %d", body, a.Status, a.Body, err, status)
		}
	}
	c.OK("POST", "/users", `[{"username":"ann","password":"s3same-open"},{"username":"bob"},{"username":"eve"}]`)
	c.OK("POST", "/items", `{"name":"box"}`)
	c.upload(c.Admin, "/items/box", 2_000_000, 200)
	c.upload(c.Admin, "/items/box", 2_000_000, 403)
	if files := apitest.Number(c.get("", "usedByFiles")); files != 2_000_000 {
		t.Errorf("files use %d bytes, want 2000000", files)
	}

	const size = int64(len(`{"n":1}`) + 256)
	c.allow(10*size + size/2)
	var created atomic.Int64
	var writers sync.WaitGroup
	for range 24 {
		writers.Go(func() {
			switch a, err := c.Do("POST", c.App+"/items", c.Admin, `{"n":1}`); {
			case err == nil && a.Status == 200:
				created.Add(1)
			case err != nil || a.Status != 403 || a.Code() != "quota_exceeded":
				t.Errorf("got %d %s, %v", a.Status, a.Body, err)
			}
		})
	}
	if writers.Wait(); created.Load() != 10 {
		t.Errorf("created %d entities, want 10", created.Load())
	}

	c.allow(-1000)
	for _, write := range [][3]string{
		{"POST", "/items", `[{"n":1},{"n":2}]`}, {"PUT", "/items/box", `{"more":1}`}, {"POST", "/users/ann/likes/items/box", ""},
		{"POST", "/users", `{"username":"new"}`}, {"POST", "/_batch", `{"operations":[{"method":"POST","path":"/items","body":{"n":1}}]}`},
		{"POST", "/users/ann/activities", `{"verb":"post","actor":{"displayName":"Ann"}}`},
	} {
		c.Fails(write[0], write[1], write[2], 403, "quota_exceeded")
	}
	c.Login(c.App, "ann", "s3same-open")
	manageSite(c.SiteClient, "PUT", c.App+"/users/ann/password", "", `{"newpassword":"other-s3same"}`, 200)
	manageSite(c.SiteClient, "PUT", c.App+"/users/ann/revoketokens", "", "", 200)
	manageSite(c.SiteClient, "POST", c.App+"/users/bob/deactivate", "", "", 200)
	c.OK("PUT", "/users/eve", `{"disabled":true}`)
	c.OK("POST", "/roles/guest/permissions", `{"permission":"get:/items"}`)
	c.OK("PUT", "/items/_settings", `{"fields":["name"]}`)
	manageSite(c.SiteClient, "PUT", sandboxManagement+"/access", "", `{"access":"owner"}`, 200)
	waitForJob := func(path, body, upload, want string) {
		job := path + "/" + apitest.UUIDOf(t, manageSite(c.SiteClient, "POST", path, "", body, 200))
		if upload != "" {
			manageSite(c.SiteClient, "PUT", job+"/data", "application/octet-stream", upload, 200)
		}
		var got string
		waittest.Until(t, "the job has ended", func() bool {
			got = manageSite(c.SiteClient, "GET", job, "", "", 200).Body
			return strings.Contains(got, "FINISHED") || strings.Contains(got, "FAILED")
		}, &got)
		if !strings.Contains(got, want) {
			t.Errorf("job is %s, want %q", got, want)
		}
	}
	waitForJob(sandboxManagement+"/exports", `{"collection":"items","format":"csv"}`, "", "FINISHED")
	waitForJob(sandboxManagement+"/imports", `{"collection":"items","format":"csv","size":4}`, "n\n1\n", "storage quota")
	if text, err := c.Metrics(); err != nil || !strings.Contains(text, `trellis_application_quota_used_ratio{application="acme/sandbox"} 1.00`) {
		t.Errorf("the metrics lack the application: %v", err)
	} else if !strings.Contains(text, `trellis_application_allowance_used_ratio{allowance="permissions",application="acme/sandbox"} `) {
		t.Error("the metrics lack the application's allowances")
	}

	c.OK("DELETE", "/items/box", "")
	c.OK("POST", "/items", `{"n":1}`)
	c.check()
}

func TestUserQuota(t *testing.T) {
	store := objectstest.Start(t, "data")
	bucket, err := objects.Open(store.Config("data"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(bucket.Close)
	c := openQuotaClient(t, func(c *server.Config) { c.Objects, c.NewObjects = assets.Bucket{Client: bucket}, true })
	c.OK("POST", "/users", `[{"username":"ann","password":"s3same-open"},{"username":"bob","password":"s3same-open"}]`)
	ann, bob := c.As(c.Login(c.App, "ann", "s3same-open")), c.As(c.Login(c.App, "bob", "s3same-open"))
	ann.OK("POST", "/notes", `{"name":"earlier"}`)
	manageSite(c.SiteClient, "PUT", sandboxQuota, "", `{"userBytes":2000}`, 200)
	wantUsed := func(user string, want int) {
		t.Helper()
		if got := apitest.Number(c.get("/users/"+user, "used")); got != int64(want) {
			t.Errorf("%s uses %d bytes, want %d", user, got, want)
		}
	}
	ann.OK("POST", "/notes", `{"name":"a"}`)
	bob.OK("PUT", "/notes/a", `{"n":1}`)
	wantUsed("ann", len(`{"name":"a","n":1}`)+256)
	wantUsed("bob", 0)

	c.upload(ann.Token, "/notes/a", 1000, 200)
	before := c.used()
	c.upload(bob.Token, "/notes/a", 3000, 403)
	if after := c.used(); after != before {
		t.Errorf("a rejected upload changed usage from %d to %d bytes", before, after)
	}
	large := `{"text":"` + strings.Repeat("x", 1000) + `"}`
	ann.Fails("POST", "/notes", large, 403, "quota_exceeded")
	bob.OK("POST", "/notes", large)
	c.As("").OK("POST", "/notes", large)
	c.check()

	c.OK("DELETE", "/notes/a", "")
	wantUsed("ann", 0)
	if files := apitest.Number(c.get("", "usedByFiles")); files != 0 {
		t.Errorf("deleted files use %d bytes", files)
	}
	ann.OK("POST", "/notes", large)
	manageSite(c.SiteClient, "GET", sandboxQuota+"/users/nobody", "", "", http.StatusNotFound)
	c.check()
}

package usergrid_test

import (
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
)

// TestEntityPermissionDoesNotAllowBulkWrites verifies that "put:/devices/*" lets guests update a
// single device by name or UUID, but does not allow bulk updates.
func TestEntityPermissionDoesNotAllowBulkWrites(t *testing.T) {
	r := newRest(t)
	if a, err := r.Do("POST", "/management/orgs/acme/apps", r.Admin, `{"name":"shop"}`); err != nil || a.Status != 200 {
		t.Fatal(err, a.Body)
	}
	r.App = "/acme/shop"
	one := apitest.UUIDOf(t, r.admin().OK("POST", "/devices", `{"name":"one"}`))
	r.admin().OK("POST", "/devices", `{"name":"two"}`)
	r.OK("PUT", "/devices/"+one, `{"seen":1}`)
	// Adding a parameter to the UUID does not turn the request into a bulk update.
	r.OK("PUT", "/devices/"+one+";limit=1", `{"seen":2}`)
	for _, path := range []string{
		"/devices", "/devices?ql=", "/devices;ql=", "/devices;ql=?limit=1", "/devices/all", "/devices/*", "/devices/all?ql=", "/devices/all;limit=5",
		"/devices/%7B%22ql%22:%22%22%7D", "/devices/%7B%7D", "/devices;ql=/all", "/devices;ql=/one", "/devices/all/one",
	} {
		r.Fails("PUT", path, `{"stolen":true}`, 401, "unauthorized")
		r.Fails("DELETE", path, "", 401, "unauthorized")
		r.Fails("GET", path, "", 401, "unauthorized")
	}
	if body := r.admin().OK("GET", "/devices", "").Body; strings.Contains(body, "stolen") || !strings.Contains(body, `"seen":2`) {
		t.Errorf("unexpected final state: %s", body)
	}
	r.admin().OK("PUT", "/devices/all", `{"by":"admin"}`)
	if got := apitest.Names(r.admin().Query("/devices", "by = 'admin'")); got != "two one" {
		t.Errorf("an administrator changed %s", got)
	}
}

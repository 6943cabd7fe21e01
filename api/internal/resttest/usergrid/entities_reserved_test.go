package usergrid_test

import (
	"strings"
	"testing"
)

func TestReservedCollectionNames(t *testing.T) {
	r := newRest(t)
	if a, err := r.Do("POST", "/management/orgs/acme/apps", r.Admin, `{"name":"shop","access":"owner"}`); err != nil || a.Status != 200 {
		t.Fatalf("%v %s", err, a.Body)
	}
	r.App = "/acme/shop"
	admin := r.as(r.Admin)
	admin.OK("POST", "/users", `{"username":"ana","password":"sunny-day"}`)
	user := r.as(r.Login(r.App, "ana", "sunny-day"))
	reserved := func(r *rest, name, body string) {
		t.Helper()
		if a := r.Request("POST", "/"+name, body); a.Status < 400 || !strings.Contains(a.Body, "is reserved") {
			t.Errorf("POST /%s %s: %d %.200s", name, body, a.Status, a.Body)
		}
	}
	secret := func() string { return mustMarshal(admin.Request("GET", "/credentials", "").Fields["credentials"]) }
	before := secret()
	for _, name := range strings.Fields("credentials Credentials resetroles events notifications activities assets folders receipts export status hello queues auth") {
		reserved(admin, name, `{"title":"Diploma"}`)
		reserved(user, name, `{"title":"Diploma"}`)
	}
	reserved(user, "tokens", `{"title":"Diploma"}`)
	reserved(user, "exports", `{"title":"Diploma"}`)
	for _, body := range []string{`[{"title":"Diploma"}]`, `[]`, `{"name":null}`, `{"client_id":"x"}`} {
		reserved(admin, "credentials", body)
	}
	if secret() != before {
		t.Error("creating an entity replaced the client secret")
	}
	for _, body := range []string{"", "{}", "null"} {
		before = secret()
		if a := admin.Request("POST", "/credentials", body); a.Status != 200 || secret() == before {
			t.Errorf("body %q did not replace the secret: %s", body, a.Body)
		}
	}
}

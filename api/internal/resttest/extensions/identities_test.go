package extensions_test

import (
	"fmt"
	"net/url"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

// signedInAs returns the UUID of the account that a name and a password sign in to.
func signedInAs(r *apitest.Rest, path, name, password string) string {
	r.Helper()
	w := &resttest.TransferEnv{Server: r.Server, T: r.T}
	a := w.Must("POST", path, "", fmt.Sprintf(`{"grant_type":"password","username":%q,"password":%q}`, name, password))
	return fmt.Sprint(a.Fields["user"].(map[string]any)["uuid"])
}

func TestSpellingsOfOneIdentity(t *testing.T) {
	r := apitest.NewRest(t)
	const duplicate = "duplicate_unique_property_exists"
	created := r.OK("POST", "/users", `{"username":"cafe\u0301","email":"shop@xn--bcher-kva.example","password":"gru\u0308n\u00a012345"}`)
	wantContains(t, created, "\"username\":\"caf\u00e9\",\"email\":\"shop@b\u00fccher.example\"", true)
	id := apitest.UUIDOf(t, created)
	r.OK("POST", "/users", `{"username":"other","email":"other@example.org"}`)
	for property, names := range map[string][]string{
		"username": {"caf\u00e9", "CAFE\u0301", "ca\u200bf\u00e9", "\uff43af\u00e9"},
		"email":    {"shop@b\u00fccher.example", "shop@bu\u0308cher.example", "SHOP@xn--bcher-kva.example", "\ufeffshop@b\u00fccher.example"},
	} {
		for _, name := range names {
			for _, password := range []string{"gr\u00fcn 12345", "gru\u0308n 12345"} {
				if got := signedInAs(r, r.App+"/token", name, password); got != id {
					t.Errorf("%+q signs in to %s, want %s", name, got, id)
				}
			}
			wantContains(t, r.OK("GET", "/users/"+url.PathEscape(name), ""), id, true)
			body := map[string]string{"username": `{"username":%q}`, "email": `{"username":"twin","email":%q}`}[property]
			r.Fails("POST", "/users", fmt.Sprintf(body, name), 400, duplicate)
			r.Fails("PUT", "/users/other", fmt.Sprintf(`{%q:%q}`, property, name), 400, duplicate)
		}
	}
	r.Fails("POST", "/users", `{"username":"\u200b"}`, 400, "illegal_argument")
	wantContains(t, r.Request("POST", "/users", `{"username":"short","password":"e\u0301e\u0301"}`), "at least 4 characters", true)
	for first, second := range map[string]string{"Νίκος": "ΝΊΚΟΣ", "ΣΊΣΥΦΟΣ": "Σίσυφος"} {
		r.OK("POST", "/users", fmt.Sprintf(`{"username":%q}`, first))
		r.Fails("POST", "/users", fmt.Sprintf(`{"username":%q}`, second), 400, duplicate)
	}
}

func TestSpellingsOfOneAdministrator(t *testing.T) {
	w := resttest.NewTransferEnv(t)
	r := &apitest.Rest{T: t, Server: w.Server}
	w.Must("POST", "/management/users", w.SuperToken, `{"username":"zoe\u0308","email":"z@xn--bcher-kva.example","password":"gru\u0308n-12345"}`)
	if signedInAs(r, "/management/token", "zo\u00eb", "gr\u00fcn-12345") != signedInAs(r, "/management/token", "z@b\u00fccher.example", "gr\u00fcn-12345") {
		t.Error("the names belong to different administrators")
	}
	a, err := w.Do("POST", "/management/users", w.SuperToken, `{"username":"zo\u00eb","email":"y@example.org","password":"gru\u0308n-12345"}`)
	if err != nil || !strings.Contains(a.Body, "duplicate") {
		t.Errorf("got %s and %v, want a duplicate", a.Body, err)
	}
}

// An export stores names as they are, like a release that did not normalize them.
func TestAccountsWithEqualNamesKeepSigningIn(t *testing.T) {
	w := resttest.NewTransferEnv(t)
	names := map[string]string{"first": "caf\u00e9", "second": "cafe\u0301", "third": "zoe\u0308", "fourth": "b@xn--bcher-kva.example"}
	w.NewApp("source")
	ids := map[string]string{}
	for placeholder, name := range names {
		ids[name] = apitest.UUIDOf(t, w.Must("POST", "/acme/source/users", w.Admin, `{"username":"`+placeholder+`","password":"s3same-pw"}`))
	}
	lines := resttest.WithoutHeaderAndTrailer(w.Export("source", w.SuperToken, "&credentials=true"))
	for placeholder, name := range names {
		lines = strings.Replace(lines, `"`+placeholder+`"`, `"`+name+`"`, 1)
	}
	w.NewApp("old")
	if totals := w.Load("old", w.SuperToken, lines, "&credentials=true"); totals.Failed > 0 {
		t.Fatal(totals)
	}
	server := *w.Server
	server.App = "/acme/old"
	r := &apitest.Rest{T: t, Server: &server, Token: w.Admin}
	for name, id := range ids {
		wantContains(t, r.OK("PUT", "/users/"+id, fmt.Sprintf(`{"username":%q,"n":1}`, name)), name, true)
	}
	ids["zo\u00eb"] = ids["zoe\u0308"]
	ids["b@b\u00fccher.example"] = ids["b@xn--bcher-kva.example"]
	for name, id := range ids {
		if got := signedInAs(r, r.App+"/token", name, "s3same-pw"); got != id {
			t.Errorf("%+q signs in to %s, want %s", name, got, id)
		}
		r.Fails("POST", "/users", fmt.Sprintf(`{"username":%q}`, name), 400, "duplicate_unique_property_exists")
	}
}

package extensions_test

import (
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

func TestRoutesRejectUndeclaredInput(t *testing.T) {
	t.Parallel()
	s := resttest.ShopIn(apitest.NewWorld(t))
	s.AsAdmin("POST", "/items", `{"name":"a"}`)
	s.AsAdmin("POST", "/users", `{"username":"ana","password":"a long secret"}`)
	for _, tc := range []struct {
		method, path, fields string
		isLenient            bool
	}{
		{"POST", resttest.ShopManagement + "/exports", `"collection":"items","format":"csv"`, false},
		{"POST", resttest.ShopManagement + "/imports", `"collection":"items","format":"csv","size":5`, false},
		{"PUT", resttest.ShopManagement + "/access", `"access":"open"`, false},
		{"PUT", "/management/orgs/acme", `"properties":{"a":1}`, true},
		{"POST", resttest.ShopToken, `"grant_type":"password","username":"ana","password":"a long secret"`, true},
	} {
		call := func(query, extra string) apitest.Call {
			return apitest.Call{Method: tc.method, Path: tc.path + query, Token: s.AdminToken, Body: "{" + tc.fields + extra + "}"}
		}
		const where = `,"where":"a = 1"`
		s.Fails("400 illegal_argument", "where", call("?strict=true", where))
		s.Fails("400 illegal_argument", "where", call("?strict=true&where=a", ""))
		for _, plain := range []apitest.Call{call("", where), call("?where=a", "")} {
			a := s.Request(plain)
			isRejected := a.Status == 400 && strings.Contains(a.Text, "where")
			if isRejected == tc.isLenient {
				t.Errorf("%s with %s: %s", plain.Path, plain.Body, a.Text)
			}
		}
		if a := s.Request(call("?strict=true", "")); a.Status >= 300 {
			t.Errorf("%s: %s", tc.path, a.Text)
		}
	}
}

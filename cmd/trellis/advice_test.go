package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestAdviceCommandEscapesQueries(t *testing.T) {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/management/orgs/acme/apps/shop/advice" {
			fmt.Fprint(w, `{"access_token":"token"}`)
			return
		}
		fmt.Fprint(w, `{"missing":[{"node":"n3"}],"data":[{"collection":"issues","query":"a\u001b = ?","underRule":true,"runs":2,"advice":{"message":"add an index"}}]}`)
	}))
	defer s.Close()
	out, err := runAsSuperuser(t, clusterPassword, "advice", "--org", "acme", "--app", "shop", "--url", s.URL)
	for _, want := range []string{`issues (under the read rule): a\u001b = ?`, "runs=2", "add an index", "missing: n3"} {
		if err != nil || !strings.Contains(out, want) {
			t.Errorf("got error %v and output %q, want %q", err, out, want)
		}
	}
}

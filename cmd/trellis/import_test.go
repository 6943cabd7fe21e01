package main

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
)

// TestImportRestoresInSeveralRequests restores more users than fit in one request, and more
// memberships of one group than one command can remove.
func TestImportRestoresInSeveralRequests(t *testing.T) {
	s := apitest.Start(t)
	t.Setenv("TRELLIS_TOKEN", s.Admin)
	t.Setenv("TRELLIS_URL", s.URL)
	r := &apitest.Rest{T: t, Server: s, Token: s.Admin}
	var users, members strings.Builder
	const count = 3010
	for i := range count {
		fmt.Fprintf(&users, `{"kind":"entity","collection":"users","uuid":"10000000-0000-4000-8000-%012d","data":{"username":"u%d"}}`+"\n", i+1, i)
		fmt.Fprintf(&members, `{"kind":"membership","verb":"roles","source":["users","u%d"],"target":["roles","admin"]}`+"\n", i)
	}
	load := func(part, lines string) {
		if a, err := s.Do("POST", "/management/orgs/acme/apps/sandbox/import?part="+part, s.Admin, lines); err != nil || !strings.Contains(a.Body, `"failed":0`) {
			t.Fatalf("%v %.500s", err, a.Body)
		}
	}
	load("entities", users.String())
	r.OK("POST", "/zebras", `{"name":"old"}`)
	r.OK("PUT", "/zebras/_settings", `{"schema":{"required":["stripes"]}}`)
	before := r.Request("GET", "/export?format=ndjson", "").Body
	file := filepath.Join(t.TempDir(), "sandbox.ndjson")
	if err := os.WriteFile(file, []byte(before), 0o600); err != nil {
		t.Fatal(err)
	}

	load("edges", members.String())
	r.OK("PUT", "/zebras/old", `{"stripes":1}`)
	r.OK("PUT", "/zebras/_settings", `{"rules":{"read":"false"}}`)
	if out, err := runAsSuperuser(t, "", "import", "--org", "acme", "--app", "sandbox", "--replace", file); err != nil {
		t.Fatal(out)
	}
	want, got := strings.Split(before, "\n"), strings.Split(r.Request("GET", "/export?format=ndjson", "").Body, "\n")
	if !slices.Equal(want[1:len(want)-2], got[1:len(got)-2]) {
		t.Errorf("export has %d lines after the restore, want %d; it starts with %q", len(got), len(want), got[:6])
	}
}

func TestDataImportRetriesMissingTargets(t *testing.T) {
	s := apitest.Start(t)
	t.Setenv("TRELLIS_TOKEN", s.Admin)
	t.Setenv("TRELLIS_URL", s.URL)
	r := &apitest.Rest{T: t, Server: s, Token: s.Admin}
	// The export lists each collection before the target of its reference.
	keeper, zoo := r.OK("POST", "/users", `{"username":"ana"}`).Entity()["uuid"], r.OK("POST", "/groups", `{"path":"zoo"}`).Entity()["uuid"]
	r.OK("POST", "/groups/zoo/users/ana", "")
	target := r.OK("POST", "/cats", fmt.Sprintf(`{"name":"a","keeper":%q,"zoo":%q}`, keeper, zoo)).Entity()["uuid"]
	for _, collection := range []string{"/bats", "/ants"} {
		target = r.OK("POST", collection, fmt.Sprintf(`{"name":"a","prey":%q}`, target)).Entity()["uuid"]
	}
	r.OK("POST", "/ants", `{"name":"dangling","prey":"10000000-0000-4000-8000-000000000001"}`)
	file := filepath.Join(t.TempDir(), "sandbox.ndjson")
	if err := os.WriteFile(file, []byte(r.Request("GET", "/export?format=ndjson", "").Body), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{"/ants/dangling", "/ants/a", "/bats/a", "/cats/a", "/groups/zoo/users/ana"} {
		r.OK("DELETE", path, "")
	}
	r.OK("PUT", "/cats/_settings", `{"references":{"zoo":{"collection":"groups"},"keeper":{"collection":"users","memberOf":"zoo"}}}`)
	r.OK("PUT", "/ants/_settings", `{"references":{"prey":{"collection":"bats"}}}`)
	r.OK("PUT", "/bats/_settings", `{"references":{"prey":{"collection":"cats"}}}`)

	out, err := runAsSuperuser(t, "", "import", "--org", "acme", "--app", "sandbox", "--yes", file)
	if err == nil || strings.Count(out, "invalid_reference") != 1 || !strings.Contains(out, "imported 3 entities") || !strings.Contains(out, "1 lines failed") {
		t.Errorf("want three entities and one dangling reference, got %v:\n%s", err, out)
	}
	r.OK("GET", "/ants/a", "")
}

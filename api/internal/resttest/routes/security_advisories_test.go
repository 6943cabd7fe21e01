package routes_test

import (
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
)

// This file tests for vulnerability classes that have affected other systems (see
// docs/contributing/guarantees.md#attacks) and that no other test covers.

// TestQueryOperatorsInBodiesAreInert attempts to sign in with values that a document database would
// interpret as query operators.
func TestQueryOperatorsInBodiesAreInert(t *testing.T) {
	guest, _ := apitest.NewPrivateApp(t)
	guest.OK("POST", "/users", `{"username":"ana","email":"ana@example.test","password":"sunny-day-1"}`)
	for _, fields := range []string{
		`"username":{"$ne":""},"password":"sunny-day-1"`, `"username":{"$regex":"^a"},"password":"sunny-day-1"`, `"username":["ana"],"password":"sunny-day-1"`,
		`"username":"ana","password":{"$ne":""}`, `"username":"ana","password":true`, `"username":"a*","password":"sunny-day-1"`,
		`"username":"x' or username = 'ana","password":"sunny-day-1"`,
	} {
		if a := guest.Request("POST", "/token", `{"grant_type":"password",`+fields+`}`); a.Status != 400 || a.Fields["access_token"] != nil {
			t.Errorf("%s: %d %s", fields, a.Status, a.Body)
		}
	}
	// Names used in prototype pollution attacks are treated as ordinary property names.
	body := `{"name":"n","__proto__":{"admin":true},"constructor":{"prototype":{"admin":true}},"$where":"1"}`
	guest.OK("POST", "/users", `{"username":"bo","__proto__":{"activated":false,"admin":true}}`)
	admin := guest.As(guest.Admin)
	admin.WantProps(admin.OK("POST", "/items", body).Entity(), `{"$where":"1","__proto__":{"admin":true},"constructor":{"prototype":{"admin":true}},"name":"n"}`)
	admin.WantProps(admin.OK("POST", "/items", `{"name":"m"}`).Entity(), `{"name":"m"}`)
}

// TestDuplicateMembersCannotBypassChecks verifies that when a JSON object contains the same key
// twice, the server stores the value that it validated and not the other one.
func TestDuplicateMembersCannotBypassChecks(t *testing.T) {
	guest, admin := apitest.NewPrivateApp(t)
	admin.OK("DELETE", "/roles/default/permissions?permission=get,put,post,delete:/**", "")
	admin.OK("POST", "/roles/default/permissions", `{"permission":["post:/users/*/permissions","get:/items"]}`)
	guest.OK("POST", "/users", `{"username":"ana","password":"sunny-day-1","roles":["admin"],"roles":[],"permissions":["get:/**"]}`)
	if n := len(admin.OK("GET", "/users/ana/roles", "").Entities()); n != 0 {
		t.Errorf("self-registered user has %d roles, want 0", n)
	}
	ana := guest.As(guest.Login(guest.App, "ana", "sunny-day-1"))
	for _, body := range []string{`{"permission":"get:/items","permission":"get:/**"}`, `{"permission":"get:/**","permission":"get:/items"}`} {
		ana.Fails("POST", "/users/me/permissions", body, 401, "unauthorized")
	}
	if held := admin.OK("GET", "/users/ana/permissions", "").Fields["data"].([]any); len(held) != 0 {
		t.Errorf("user has permissions %v, want none", held)
	}
}

// TestOwnPathPermissionIsConfined tests the permission that docs/guides/permissions.md recommends
// for the default role. A user with full access to their own path must not be able to reach other
// users through that path.
func TestOwnPathPermissionIsConfined(t *testing.T) {
	guest, admin := apitest.NewPrivateApp(t)
	admin.OK("DELETE", "/roles/default/permissions?permission=get,put,post,delete:/**", "")
	admin.OK("POST", "/roles/default/permissions", `{"permission":["get,put,post,delete:/users/${user}/**","get,post:/items","get,put,delete:/items/*"]}`)
	admin.OK("POST", "/secrets", `{"name":"s"}`)
	guest.OK("POST", "/users", `{"username":"bo","password":"sunny-day-1"}`)
	guest.OK("POST", "/users", `{"username":"ana","password":"sunny-day-1"}`)
	ana := guest.As(guest.Login(guest.App, "ana", "sunny-day-1"))
	ana.OK("POST", "/items", `{"name":"i"}`)
	ana.OK("POST", "/users/me/devices", `{"name":"d"}`)
	ana.OK("POST", "/users/me/likes/items/i", "")
	admin.OK("POST", "/users/ana/likes/secrets/s", "")
	admin.OK("POST", "/users/ana/likes/users/bo", "")
	if got := apitest.Names(ana.OK("GET", "/users/me/likes", "")); got != "i" {
		t.Errorf("visible connections = %s, want i", got)
	}
	for _, to := range []string{"/likes/secrets/s", "/likes/users/bo", "/likes/users/bo/devices", "/likes/users/bo/likes/secrets/s"} {
		for _, method := range []string{"GET", "POST", "PUT"} {
			ana.Fails(method, "/users/me"+to, "{}", 404, "service_resource_not_found")
			ana.Fails(method, "/items/i"+to, "{}", 401, "unauthorized")
		}
	}
	ana.Fails("POST", "/users/me/likes/secrets", `{"name":"t"}`, 401, "unauthorized")
	ana.Fails("POST", "/users/me/likes/users", `{"username":"cy"}`, 401, "unauthorized")
}

// TestFileNamesCannotTraversePaths uploads files whose names would escape the storage directory if
// they were used as paths.
func TestFileNamesCannotTraversePaths(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "data")
	s, err := apitest.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	}()
	names := func() (all []string) {
		for _, d := range []string{filepath.Dir(dir), dir, filepath.Join(dir, "uploads")} {
			entries, err := os.ReadDir(d)
			if err != nil {
				t.Fatal(err)
			}
			for _, e := range entries {
				all = append(all, e.Name())
			}
		}
		return all
	}
	before := names()
	for _, name := range []string{"../evil", "../../evil", "/tmp/../evil", `..\\..\\evil`, "..%2f..%2fevil"} {
		body := "--b\r\nContent-Disposition: form-data; name=\"file\"; filename=\"" + name + "\"\r\nContent-Type: image/jpeg\r\n\r\n\xff\xd8\xff\xe0data\r\n--b--\r\n"
		req, err := http.NewRequest("POST", s.URL+s.App+"/items", strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		req.Header.Set("Content-Type", "multipart/form-data; boundary=b")
		if a, err := s.Send(req); err != nil || a.Status != 200 || a.Entity()["file-metadata"] == nil {
			t.Errorf("%s: %v %d %s", name, err, a.Status, a.Body)
		}
	}
	if after := names(); !slices.Equal(before, after) {
		t.Errorf("files before: %v, after: %v", before, after)
	}
}

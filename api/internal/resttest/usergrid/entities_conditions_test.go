package usergrid_test

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

// sendWithHeader sends a request with one additional header.
func (r *rest) sendWithHeader(method, path, body, name, value string) apitest.Response {
	r.Helper()
	headers := []string{name, value, "Content-Type", "application/json"}
	if r.Token != "" {
		headers = append(headers, "Authorization", "Bearer "+r.Token)
	}
	status, header, text := r.Exchange(method, r.App+path, body, headers...)
	return apitest.NewResponse(status, header, []byte(text))
}

// TestVersions verifies that every response includes the versions of its entities, and that
// single-entity responses also have an ETag header.
func TestVersions(t *testing.T) {
	r := newSharedRest(t)
	created := r.OK("POST", "/items", `{"name":"milk"}`)
	r.OK("POST", "/users", `{"username":"ana"}`)
	first := resttest.ETagOf(created)
	for path, one := range map[string]bool{"/items/milk": true, "/items": false, "/items?ql=name='milk'": false, "/users/ana": true} {
		a := r.OK("GET", path, "")
		header, etag := a.Header.Get("ETag"), resttest.ETagOf(a)
		if etag == "" || one && header != `"`+etag+`"` || !one && header != "" || !strings.HasPrefix(a.Header.Get("Access-Control-Expose-Headers"), "ETag,") {
			t.Errorf("%s: %v %s", path, a.Header, a.Body)
		}
	}
	changed := r.OK("PUT", "/items/milk", `{"price":1}`)
	second := resttest.ETagOf(changed)
	if created.Header.Get("ETag") != `"`+first+`"` || changed.Header.Get("ETag") != `"`+second+`"` || first == second {
		t.Errorf("ETag is %s (headers %v) before the update and %s (headers %v) after it", first, created.Header, second, changed.Header)
	}
	r.OK("POST", "/users/ana/likes/items/milk", "")
	if now := resttest.ETagOf(r.OK("GET", "/items/milk", "")); now != second {
		t.Errorf("creating a connection changed the ETag: got %s, want %s", now, second)
	}
	// A GET ignores If-Match and If-None-Match, because an entity's metadata can change without a
	// change to the entity's version.
	for _, header := range []string{"If-None-Match", "If-Match"} {
		if a := r.sendWithHeader("GET", "/items/milk", "", header, `"`+second+`"`); a.Status != 200 || a.Body == "" {
			t.Errorf("GET with %s: %d %s", header, a.Status, a.Body)
		}
	}
}

// TestConditions sends each kind of request with each condition and verifies that no condition is
// silently ignored.
func TestConditions(t *testing.T) {
	r := newRest(t)
	r.OK("POST", "/users", `{"username":"ana","password":"sunny-day-1"}`)
	r.OK("POST", "/groups", `{"path":"a/b"}`)
	r.OK("POST", "/items", `{"name":"other"}`)
	const illegal, deleted, failed = "illegal_argument", "service_resource_not_found", "precondition_failed"
	// responses holds the expected error code for each of four request headers, in order: If-Match
	// with an old version, If-Match with the current version, "If-Match: *" and "If-None-Match: *".
	type responses struct{ old, current, any, none string }
	rejected := responses{illegal, illegal, illegal, illegal}
	for _, tc := range []struct {
		method, path, body string
		want               responses
	}{
		{"PUT", "/items/milk", `{"n":1}`, responses{failed, "", "", failed}},
		{"PUT", "/items/none", `{"n":1}`, responses{deleted, deleted, deleted, ""}},
		{"DELETE", "/items/milk", "", responses{failed, "", "", illegal}},
		{"DELETE", "/items/none", "", responses{deleted, deleted, deleted, illegal}},
		{"POST", "/items/milk", `{"n":1}`, responses{failed, "", "", illegal}},
		{"POST", "/items/none", `{"n":1}`, responses{deleted, deleted, deleted, illegal}},
		{"PUT", "/users/ana", `{"n":1}`, responses{failed, failed, "", failed}},
		{"PUT", "/groups/a/b", `{"n":1}`, responses{failed, failed, "", failed}},
		{"POST", "/items", `{"n":1}`, rejected}, {"POST", "/items", `[{"n":1}]`, rejected}, {"PUT", "/items", `{"n":1}`, rejected},
		{"PUT", "/items?ql=n=0", `{"n":1}`, rejected}, {"DELETE", "/items?ql=n=0", "", rejected}, {"PUT", "/items/all", `{"n":1}`, rejected},
		{"POST", "/items/other/likes/items/milk", "", rejected}, {"DELETE", "/items/other/likes/items/milk", "", rejected}, {"PUT", "/items/_settings", `{"fields":"all"}`, rejected},
		{"POST", "/items/_reindex", "", rejected}, {"PUT", "/users/ana/password", `{"oldpassword":"sunny-day-1","newpassword":"rainy-day-2"}`, rejected},
		{"POST", "/users/ana/permissions", `{"permission":"get:/x"}`, rejected}, {"POST", "/groups/a/b/users/ana", "", rejected}, {"POST", "/events", `{"timestamp":0}`, rejected},
		{"PUT", "", `{"color":"red"}`, rejected}, {"POST", "/_batch", `{"operations":[{"method":"PUT","path":"/items/milk","body":{"n":1}}]}`, rejected},
		{"POST", "/token", `{"grant_type":"password","username":"ana","password":"sunny-day-1"}`, rejected}, {"POST", "/notifiers", `{"name":"x","provider":"noop"}`, rejected},
		{"PUT", "/notifiers/x", `{"name":"x","provider":"noop"}`, rejected},
	} {
		for condition, want := range map[string]string{"old": tc.want.old, "current": tc.want.current, "*": tc.want.any, "none": tc.want.none} {
			r.Request("DELETE", "/items/none", "")
			old := resttest.ETagOf(r.OK("PUT", "/items/milk", `{"n":0}`))
			current := resttest.ETagOf(r.OK("PUT", "/items/milk", `{"n":0}`))
			name, value := "If-Match", map[string]string{"old": old, "current": `"x", W/"` + current + `"`, "*": "*"}[condition]
			if condition == "none" {
				name, value = "If-None-Match", "*"
			}
			a := r.sendWithHeader(tc.method, tc.path, tc.body, name, value)
			if a.Code() != want || a.Status != map[string]int{illegal: 400, deleted: 404, failed: 412, "": 200}[want] {
				t.Errorf("%s %s, %s: %s: got %d %.300s, want %q", tc.method, tc.path, name, value, a.Status, a.Body, want)
			}
			if want == "" {
				continue
			}
			if now := r.OK("GET", "/items/milk", ""); resttest.ETagOf(now) != current {
				t.Errorf("%s %s, %s: %s: request was rejected but changed the entity: %s", tc.method, tc.path, name, value, now.Body)
			}
		}
	}
	for name, value := range map[string]string{"If-None-Match": `"1.1"`, "If-Unmodified-Since": "Sat, 01 Jan 2000 00:00:00 GMT", "If-Match": ""} {
		if a := r.sendWithHeader("PUT", "/items/other", `{"n":1}`, name, value); a.Status != 400 || a.Code() != illegal {
			t.Errorf("%s: %s: unexpected response %d %s", name, value, a.Status, a.Body)
		}
	}
	if a := r.sendWithHeader("PUT", "/items/other", "\x89PNG", "If-Match", "*"); a.Status == 200 {
		t.Errorf("conditional PUT of a file unexpectedly succeeded: %s", a.Body)
	}
	a := r.sendWithHeader("PUT", "/items/other", `{"n":1}`, "If-Match", `"1.1"`)
	if text := fmt.Sprint(a.Fields["error_description"]); text != "item other is at version "+resttest.ETagOf(r.OK("GET", "/items/other", "")) {
		t.Errorf("unexpected error message: %s", text)
	}
	if _, _, text := r.Exchange("PUT", r.App+"/items/other", "\x89PNG", "If-Match", "*", "Content-Type", "image/png"); !strings.Contains(text, illegal) {
		t.Errorf("an upload with a condition: %s", text)
	}
}

// TestNoLostUpdates verifies that concurrent conditional read-modify-write cycles do not lose
// updates.
func TestNoLostUpdates(t *testing.T) {
	r := newSharedRest(t)
	r.OK("POST", "/items", `{"name":"counter","n":0}`)
	var changes atomic.Int64
	var clients sync.WaitGroup
	for range 32 {
		clients.Go(func() {
			for range 5 {
				read := r.Request("GET", "/items/counter", "")
				a := r.sendWithHeader("PUT", "/items/counter", fmt.Sprintf(`{"n":%d}`, apitest.Number(read.Entity()["n"])+1), "If-Match", read.Header.Get("ETag"))
				switch a.Status {
				case 200:
					changes.Add(1)
				case 412:
				default:
					t.Errorf("%d %s", a.Status, a.Body)
				}
			}
		})
	}
	clients.Wait()
	if n := apitest.Number(r.OK("GET", "/items/counter", "").Entity()["n"]); n != changes.Load() || n == 0 {
		t.Errorf("after %d increments, counter = %d", changes.Load(), n)
	}
}

// TestConditionsRequireReadAccess verifies that a caller who may update but not read an entity
// learns nothing about it from a condition.
func TestConditionsRequireReadAccess(t *testing.T) {
	guest, admin := newDefaultApp(t)
	admin.OK("POST", "/roles/guest/permissions", `{"permission":"put:/notes/*"}`)
	etag := resttest.ETagOf(admin.OK("POST", "/notes", `{"name":"one"}`))
	for _, version := range []string{etag, "1.1", "*"} {
		for _, note := range []string{"one", "none"} {
			if a := guest.sendWithHeader("PUT", "/notes/"+note, `{"n":1}`, "If-Match", version); a.Status != 404 || a.Code() != deleted {
				t.Errorf("%s at version %s: %d %s", note, version, a.Status, a.Body)
			}
		}
	}
	guest.OK("PUT", "/notes/one", `{"n":1}`)
}

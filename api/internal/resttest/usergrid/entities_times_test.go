package usergrid_test

import (
	"fmt"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
)

func TestTimesDoNotComeFromChosenUUID(t *testing.T) {
	r := newSharedRest(t).admin()
	start := apitest.Number(r.OK("POST", "/users", `{"username":"ana"}`).Entity()["created"])
	const year = 365 * 24 * 3600 * 1000
	wantServerTime := func(request string, e map[string]any, properties ...string) {
		t.Helper()
		for _, property := range properties {
			if got := apitest.Number(e[property]); got < start-year || got > start+year {
				t.Errorf("%s: %s is %d, want about %d", request, property, got, start)
			}
		}
	}
	n := 0
	for _, tc := range []struct{ prefix, query string }{
		{"0fde7b9c-2000-7000", "?strict=true"}, {"0fde7b9c-2000-7000", ""}, {"00de7b9c-2000-7000", ""},
		{"1e0a9e9c-2000-6000", ""}, {"1e0a9e9c-2000-11e1", "?strict=true"},
	} {
		newID := func() string {
			n++
			return fmt.Sprintf("%s-8000-%012d", tc.prefix, n)
		}
		for _, request := range [][2]string{
			{"/memos/", `{"n":1}`}, {"/users/ana/likes/memos/", `{"n":1}`}, {"/devices/", `{"n":1}`}, {"/users/ana/devices/", `{"n":1}`},
			{"/events/", `{"timestamp":1}`}, {"/activities/", `{"verb":"post","actor":{"displayName":"a"}}`},
		} {
			path := request[0] + newID() + tc.query
			e := r.OK("PUT", path, request[1]).Entity()
			wantServerTime(path, e, "created", "modified")
			if request[0] == "/activities/" {
				wantServerTime(path, e, "published")
			}
		}
		if !apitest.WithoutExtensions() {
			path := "/memos/" + newID()
			r.OK("POST", "/_batch"+tc.query, `{"operations":[{"method":"PUT","path":"`+path+`","body":{"n":1}}]}`)
			wantServerTime("batch "+path, r.OK("GET", path, "").Entity(), "created", "modified")
		}

		e := r.OK("PUT", "/memos/"+newID()+tc.query, `{"created":1000}`).Entity()
		wantServerTime("with created", e, "modified")
		if apitest.Number(e["created"]) != 1000 {
			t.Errorf("created is %v, want 1000", e["created"])
		}
	}
}

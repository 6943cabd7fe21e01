package usergrid_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
)

// entityLabels lists the entities in a response by name, username or content.
func entityLabels(a apitest.Response) string {
	var names []string
	for _, e := range a.Entities() {
		for _, property := range []string{"username", "name", "path", "content"} {
			if e[property] != nil {
				names = append(names, fmt.Sprint(e[property]))
				break
			}
		}
	}
	return strings.Join(names, " ")
}

// TestConnectionTargetPermissions checks each row of the table of connection permissions in
// docs/guides/permissions.md.
func TestConnectionTargetPermissions(t *testing.T) {
	b := newTraversalFixture(t)
	const missing, rejected = "404 service_resource_not_found", "401 unauthorized"
	lone := apitest.UUIDOf(t, b.admin.OK("GET", "/secrets/lone", ""))
	secret := apitest.UUIDOf(t, b.admin.OK("GET", "/secrets/s", ""))
	post := apitest.UUIDOf(t, b.admin.OK("GET", "/users/bo/activities", ""))
	phone := apitest.UUIDOf(t, b.admin.OK("GET", "/devices/phone", ""))
	b.admin.OK("POST", "/users/ana/devices", `{"name":"hers"}`)
	b.admin.OK("POST", "/groups/staff/users/ana", "")
	b.admin.OK("POST", "/users/ana/following/users/bo", "")
	for _, c := range []struct{ grants, request, body, want string }{
		// These cases read connected entities.
		{"/things/**", "GET /things/x/likes/secrets/s", "", missing},
		{"/things/**", "GET /things/x/likes/" + secret, "", missing},
		{"/things/**", "GET /things/x/likes", "", "y"},
		{"/things/**", "GET /things/x/connecting/likes", "", "y"},
		{"/things/**", "GET /things/x/likes/secrets", "", ""},
		{"/things/**", "GET /things/x/likes/users/me", "", "ana"},
		{"/things/** get:/secrets/s", "GET /things/x/likes/secrets/s", "", "s"},
		{"/things/** get:/secret/" + secret, "GET /things/x/likes/secrets/s", "", "s"},
		{"/things/** get:/secrets/s", "GET /things/x/likes", "", "y"},
		{"/things/** get:/secrets", "GET /things/x/likes", "", "y s"},
		{"/things/** get:/secrets", "GET /things/x/likes/secrets/s", "", missing},
		{"/things/** get:/${data}/**", "GET /things/x/connections", "", "y s"},
		{"/things/** get:/**", "GET /things/x/likes?limit=2", "", "ana y"},
		{"/things/**", "GET /things/x/likes/users/bo/likes/secrets/s", "", missing},
		{"/things/** get:/secrets/*", "GET /things/x/likes/users/bo/likes/secrets/s", "", missing},
		{"/things/** get:/users/*", "GET /things/x/likes/users/bo/likes/secrets/s", "", missing},
		{"/things/** get:/users/*,/secrets/*", "GET /things/x/likes/users/bo/likes/secrets/s", "", "s"},
		// These cases read with a permission that names the connection verb instead of using a
		// wildcard.
		{"get:/things/*/likes/*", "GET /things/x/likes/" + secret, "", "s"},
		{"get:/things/*/likes/*", "GET /things/x/likes", "", "ana y phone boss staff bo s"},
		{"get:/things/*/likes/**", "GET /things/x/likes/secrets/s", "", "s"},
		{"get:/things/*/likes/**", "GET /things/x/likes/secrets/lone", "", missing},
		{"get:/things/*/likes/**", "GET /things/x/likes/users/bo/likes/secrets/s", "", missing},
		{"get:/things/*/likes/users/*/likes/**", "GET /things/x/likes/users/bo/likes/secrets/s", "", "s"},
		{"get:/things/*/connecting/likes/**", "GET /things/x/connecting/likes/secrets", "", "s"},
		{"get:/things/*/*/**", "GET /things/x/likes/secrets/s", "", missing},
		{"get:/things/*/connections", "GET /things/x/connections", "", ""},
		// These cases create connections.
		{"/things/**", "POST /things/x/hates/secrets/lone", "", missing},
		{"/things/**", "POST /things/x/hates/" + lone, "", missing},
		{"/things/*/hates/**", "POST /things/x/hates/secrets/lone", "", missing},
		{"/things/** get:/secrets/*", "POST /things/x/hates/secrets/lone", "", "lone"},
		// The previous case connected the target entity, which made it visible to the caller. The
		// same request now gets a permission error instead of a not-found error.
		{"/things/*/hates/**", "POST /things/x/hates/secrets/lone", "", rejected},
		{"/things/** get:/users/*", "POST /things/x/likes/users/bo/following/users/me", "", rejected},
		{"/things/** get:/users/* post:/users/*/following/**", "POST /things/x/likes/users/bo/following/users/me", "", "ana"},
		// These cases update connected entities.
		{"/things/**", "PUT /things/x/likes/secrets/s", `{"a":1}`, missing},
		{"/things/** put:/secrets/*", "PUT /things/x/likes/secrets/s", `{"a":1}`, missing},
		{"/things/** get:/secrets/*", "PUT /things/x/likes/secrets/s", `{"a":1}`, rejected},
		{"/things/** get,put:/secrets/*", "PUT /things/x/likes/secrets/s", `{"a":1}`, "s"},
		{"/things/**", "PUT /things/x/likes/secrets?ql=", `{"a":1}`, missing},
		{"/things/** get:/secrets/*", "PUT /things/x/likes/secrets?ql=", `{"a":1}`, rejected},
		{"/things/** get,put:/secrets/*", "PUT /things/x/likes/secrets?ql=", `{"a":1}`, "s"},
		// These cases create entities through a connection.
		{"/things/** get,put:/secrets/*", "POST /things/x/likes/secrets", `{"name":"new"}`, rejected},
		{"/things/** post:/secrets", "POST /things/x/likes/secrets", `{"name":"new"}`, "new"},
		{"/things/** get,put:/secrets/*", "PUT /things/x/likes/secrets/01a216c4-2a70-7ee0-9d03-c34eba4bcaa7", `{"name":"put"}`, rejected},
		{"/things/**", "PUT /things/x/likes/secrets/01a216c4-2a70-7ee0-9d03-c34eba4bcaa7", `{"name":"put"}`, missing},
		{"/things/** post:/secrets", "PUT /things/x/likes/secrets/01a216c4-2a70-7ee0-9d03-c34eba4bcaa7", `{"name":"put"}`, "put"},
		{"/things/**", "POST /things/x/likes/users", `{"username":"cy"}`, rejected},
		{"/things/**", "POST /things/x/likes/roles", `{"name":"cy"}`, rejected},
		{"/devices/**", "POST /devices/phone/users", `{"username":"cy"}`, rejected},
		// These cases delete connections.
		{"/things/**", "DELETE /things/x/likes/secrets/lone", "", missing},
		{"/things/**", "DELETE /things/x/likes/secrets/s", "", ""},
		{"/things/**", "DELETE /things/x/likes/secrets/s", "", missing},
		{"/things/** get:/secrets/*", "DELETE /things/y/likes/secrets/s", "", "s"},
		{"/things/**", "DELETE /things/y/likes?ql=", "", "x"},
		{"get:/users/*", "GET /users/bo", "", "bo"},
		// These cases access sub-collections, such as a user's devices.
		{"/users/${user}/**", "GET /users/me/devices", "", "hers"},
		{"/users/${user}/**", "PUT /users/me/devices/hers", `{"a":1}`, "hers"},
		{"/users/${user}/**", "POST /users/me/devices", `{"name":"tablet"}`, "tablet"},
		{"/users/${user}/**", "POST /users/me/devices/phone", "", missing},
		{"/users/${user}/**", "PUT /users/me/devices/phone", `{"a":1}`, missing},
		{"/users/${user}/** put:/devices/*", "POST /users/me/devices/phone", "", missing},
		{"/users/${user}/** put:/devices/*", "POST /users/me/devices/" + phone, "", "phone"},
		{"/users/${user}/**", "POST /users/me/activities", `{"verb":"post","content":"mine"}`, "mine"},
		{"/users/${user}/**", "PUT /users/me/activities?ql=", `{"a":1}`, "mine"},
		{"/users/${user}/**", "POST /users/me/activities/" + post, "", missing},
		{"/users/${user}/**", "GET /users/me/feed/" + post, "", "classified"},
		{"/users/${user}/**", "PUT /users/me/feed/" + post, `{"a":1}`, rejected},
		{"/users/${user}/**", "GET /users/me/groups", "", "staff"},
		{"/users/${user}/**", "GET /users/me/groups/staff/users", "", rejected},
		{"/users/${user}/**", "PUT /users/me/groups/staff", `{"a":1}`, rejected},
		{"/users/${user}/** get:/groups/*/users", "GET /users/me/groups/staff/users", "", "ana bo"},
		{"/devices/**", "POST /devices/hers/users/bo", "", missing},
		{"delete:/users/${user}/groups/*", "DELETE /users/me/groups/staff", "", ""},
	} {
		b.grant(strings.Fields(c.grants)...)
		method, path, _ := strings.Cut(c.request, " ")
		a := b.ana.Request(method, path, c.body)
		got := fmt.Sprint(a.Status, " ", a.Code())
		if a.Status == 200 {
			got = entityLabels(a)
		}
		if got != c.want {
			t.Errorf("%s with %s: %q, want %q; %.200s", c.request, c.grants, got, c.want, a.Body)
		}
	}
}

// TestLiteralVerbGrantsAccessToTargets verifies that a permission with an explicit connection verb,
// such as get:/books/*/review/*, grants access only to the entities connected by that verb.
func TestLiteralVerbGrantsAccessToTargets(t *testing.T) {
	s := newRestrictedApp(t)
	s.admin.OK("POST", "/books", `{"name":"dune"}`)
	review := apitest.UUIDOf(t, s.admin.OK("POST", "/books/dune/review/reviews", `{"name":"r"}`))
	s.admin.OK("POST", "/reviews/r/by/users/bo", "")
	s.grant("get:/books/*/review/*")
	for path, want := range map[string]string{"/books/dune/review": "r", "/books/dune/review/" + review: "r", "/book/dune/review/reviews": "r"} {
		if got := entityLabels(s.ana.OK("GET", path, "")); got != want {
			t.Errorf("%s: %q", path, got)
		}
	}
	s.mayNot("GET /reviews/r", "GET /reviews", "GET /books/dune/review/"+review+"/by", "POST /books/dune/review/"+review, "GET /books/dune")
}

// TestHiddenEntitiesDoNotShortenPages verifies that entities in unreadable collections do not count
// toward the page size.
func TestHiddenEntitiesDoNotShortenPages(t *testing.T) {
	s := newRestrictedApp(t)
	s.admin.OK("POST", "/things", `{"name":"hub"}`)
	for i := range 30 {
		s.admin.OK("POST", fmt.Sprintf("/things/hub/%s/%s", []string{"has", "likes"}[i%2], []string{"things", "secrets", "secrets"}[i%3]), fmt.Sprintf(`{"name":"n%02d","level":%d}`, i, i%2))
	}
	s.grant("/things/**")
	for query, want := range map[string]string{
		"": "n27 n24 n21 n18|n15 n12 n09 n06|n03 n00", "&reversed=false": "n00 n03 n06 n09|n12 n15 n18 n21|n24 n27",
		"&ql=level=1": "n27 n21 n15 n09|n03", "&ql=order+by+name": "n00 n03 n06 n09|n12 n15 n18 n21|n24 n27",
	} {
		var pages []string
		for cursor := ""; ; {
			a := s.ana.OK("GET", "/things/hub/connections?limit=4"+query+"&cursor="+cursor, "")
			if pages = append(pages, entityLabels(a)); a.Cursor() == "" {
				break
			}
			cursor = a.Cursor()
		}
		if got := strings.Join(pages, "|"); got != want {
			t.Errorf("%s: %s, want %s", query, got, want)
		}
	}
}

// TestUnreadableTargetsAppearMissing verifies that responses for unreadable entities are the same
// as responses for nonexistent entities.
func TestUnreadableTargetsAppearMissing(t *testing.T) {
	b := newTraversalFixture(t)
	const unknownID = "01a216c4-2a70-7ee0-9d03-c34eba4bcaa7"
	lone := apitest.UUIDOf(t, b.admin.OK("GET", "/secrets/lone", ""))
	for _, c := range []struct{ path, hidden, missing string }{
		{"/likes/secrets/{}", "lone", "none"}, {"/likes/secrets/{}", lone, unknownID}, {"/likes/{}", lone, unknownID}, {"/admires/{}", b.boID, unknownID}, {"/likes/any/{}", lone, unknownID}, {"/connecting/likes/{}", lone, unknownID},
		{"/likes/secrets/{}/likes", "s", "none"}, {"/likes/secrets/{}/likes/things/x", "s", "none"}, {"/likes/users/{}/devices", "bo", "cy"}, {"/likes/{}/password", b.boID, unknownID}, {"/likes/{}/permissions", b.boID, unknownID},
		{"/likes/users/{}/likes/things", "bo", "cy"}, {"/likes?start={}", lone, unknownID}, {"/following/users/{}", "bo", "cy"}, {"/likes/users?ql=direct+{}", "bo", "cy"}, {"/likes?ql=direct+{}", "s", "none"},
	} {
		for _, method := range []string{"GET", "POST", "PUT", "DELETE"} {
			if strings.Contains(c.path, "?") && method != "GET" {
				continue
			}
			for _, body := range []string{"", `{"a":1}`} {
				resp := func(named string) string {
					a := b.ana.Request(method, "/things/x"+strings.ReplaceAll(c.path, "{}", named), body)
					return fmt.Sprint(a.Status, a.Code(), a.Fields["error_description"], entityLabels(a))
				}
				if hidden, missing := resp(c.hidden), resp(c.missing); hidden != missing {
					t.Errorf("%s %s %s: %s for %s, %s for %s", method, c.path, body, hidden, c.hidden, missing, c.missing)
				}
			}
		}
	}
}

// TestDisconnectIsIdempotent verifies that a retry with the same idempotency key receives the
// original response.
func TestDisconnectIsIdempotent(t *testing.T) {
	b := newTraversalFixture(t)
	for _, request := range []string{"DELETE /things/x/likes/secrets/s", "POST /things/x/hates/things/y", "DELETE /things/x/hates/things/y"} {
		method, path, _ := strings.Cut(request, " ")
		for range 2 {
			if status, _, body := b.ana.Exchange(method, b.ana.App+path, "", "Idempotency-Key", request, "Authorization", "Bearer "+b.ana.Token); status != 200 || strings.Contains(body, "classified") {
				t.Errorf("%s: %d %s", request, status, body)
			}
		}
	}
}

func TestRemediesOfAMultiHopPathWork(t *testing.T) {
	s := newRestrictedApp(t)
	s.grant("get:/users/${user}/**")
	s.admin.OK("POST", "/users/ana/reads/papers", `{"name":"a"}`)
	s.admin.OK("POST", "/papers/a/cites/papers", `{"name":"b"}`)
	for path, want := range map[string]string{"a": `not found"`, "cites/papers": "/all/VERB", "all/cites/papers": "names the connection"} {
		if got := s.ana.Fails("GET", "/users/me/reads/papers/"+path, "", 404, "service_resource_not_found"); !strings.Contains(got.Body, want) {
			t.Errorf("%s: got %s, want %s", path, got.Body, want)
		}
	}
	s.grant("get:/users/${user}/reads/**/cites/**")
	if got := apitest.Names(s.ana.OK("GET", "/users/me/reads/papers/all/cites/papers", "")); got != "b" {
		t.Errorf("got %q, want b", got)
	}
}

func TestSubcollectionsDoNotRevealNames(t *testing.T) {
	s := newRestrictedApp(t)
	s.grant("get:/users/${user}/**")
	s.admin.OK("POST", "/groups", `{"path":"bosses"}`)
	for path, existing := range map[string]string{
		"/devices/all/users/%s/x": "bo@example.test", "/roles/%s/x": "admin", "/groups/%s/users": "bosses",
	} {
		for _, name := range []string{existing, "missing"} {
			got := s.ana.Fails("GET", "/users/me"+fmt.Sprintf(path, name), "", 404, "service_resource_not_found")
			if !strings.Contains(got.Body, "/all/VERB") {
				t.Errorf("%s with %s: error has no remedy: %s", path, name, got.Body)
			}
		}
	}
	s.ana.OK("GET", "/users/me/devices/all/likes", "")

	s.grant("get:/users/${user}/likes/**")
	for _, name := range []string{"bo@example.test", "missing"} {
		s.ana.Fails("GET", "/users/me/likes/users/"+name+"/x", "", 404, "service_resource_not_found")
	}
	s.ana.OK("GET", "/users/me/likes/users/all/x", "")

	s.grant("get,put,post,delete:/users/${user}/**")
	users := "/users/me/devices/" + apitest.UUIDOf(t, s.admin.OK("POST", "/users/ana/devices", `{"name":"phone"}`)) + "/users/"
	for _, method := range []string{"GET", "POST", "PUT", "DELETE"} {
		existing, missing := s.ana.Request(method, users+"bo@example.test/x", ""), s.ana.Request(method, users+"missing/x", "")
		if existing.Status != missing.Status || existing.Fields["error_description"] != missing.Fields["error_description"] {
			t.Errorf("%s: got %s for an existing user, and %s for a missing one", method, existing.Body, missing.Body)
		}
	}
}

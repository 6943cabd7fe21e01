package extensions_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
)

// secret is a stored value that must never be returned to a caller without the get permission.
const secret = "s3cr3t"

// writeOnly returns clients for an application whose guests may write everything but read nothing.
func writeOnly(t *testing.T) (guest, admin *apitest.Rest) {
	guest, admin = apitest.NewPrivateApp(t)
	grantGuests(admin, "post,put,delete:/**")
	return guest, admin
}

func grantGuests(r *apitest.Rest, permission string) {
	r.Helper()
	r.OK("POST", "/roles/guest/permissions", fmt.Sprintf(`{"permission":%q}`, permission))
}

// sendBlind sends a request, checks the response status, and verifies that the response does not
// contain the secret.
func sendBlind(r *apitest.Rest, want int, method, path, body string, headers ...string) apitest.Response {
	r.Helper()
	status, header, text := r.Exchange(method, r.App+path, body, headers...)
	if status != want || strings.Contains(text, secret) {
		r.Errorf("%s %s %s: got %d %s, want %d without the secret", method, path, body, status, text, want)
	}
	return apitest.NewResponse(status, header, []byte(text))
}

func TestWriteResponsesContainNoStoredData(t *testing.T) {
	guest, admin := writeOnly(t)
	create := func(path, properties string) string {
		return apitest.UUIDOf(t, admin.OK("POST", path, `{"hidden":"`+secret+`",`+properties+`}`))
	}
	tip := create("/tips", `"name":"a","n":1`)
	create("/tips", `"name":"b"`)
	create("/users", `"username":"ana","email":"`+secret+`@example.test"`)
	admin.OK("PUT", "/users/ana", `{"confirmed":true}`)
	create("/groups", `"path":"staff"`)
	create("/roles", `"name":"editor","title":"`+secret+`"`)
	create("/notifiers", `"name":"fake","provider":"noop"`)
	device := create("/users/ana/devices", `"name":"phone"`)
	activity := create("/users/ana/activities", `"verb":"post"`)
	event := create("/events", `"timestamp":1`)
	notification := create("/notifications", `"payloads":{"fake":"x"},"deliver":4000000000000`)
	admin.OK("POST", "/tips/a/"+secret+"/tips/b", "")
	admin.OK("PUT", "", `{"motto":"`+secret+`"}`)

	for _, tc := range []struct{ method, path, body, want string }{
		{"POST", "/tips/a", "", `{}`},
		{"POST", "/tips/" + tip, `{"n":5}`, `{}`},
		{"PUT", "/tips/a", `{}`, `{}`},
		{"PUT", "/tips/a", `{"n":2,"gone":null}`, `{"n":2}`},
		{"DELETE", "/tips/b", "", `{}`},
		{"PUT", "/users/ana", `{"age":3,"activated":false}`, `{"age":3}`},
		{"PUT", "/users/ana", `{"email":"new@example.test","confirmed":true}`, `{"email":"new@example.test"}`},
		{"PUT", "/groups/staff", `{"n":1}`, `{"n":1}`},
		{"PUT", "/roles/editor", `{"title":null}`, `{}`},
		{"PUT", "/devices/" + device, `{"fake.notifier.id":"t"}`, `{"fake.notifier.id":"t"}`},
		{"PUT", "/users/ana/devices/" + device, `{"n":1}`, `{"n":1}`},
		{"PUT", "/devices/" + device + "/users/ana", `{"n":1}`, `{"n":1}`},
		{"PUT", "/groups/staff/users/ana", `{"n":2}`, `{"n":2}`},
		{"PUT", "/users/ana/activities/" + activity, `{"n":1}`, `{"n":1}`},
		{"PUT", "/events/" + event, `{"counters":{"c":1}}`, `{}`},
		{"PUT", "/notifiers/fake", `{}`, `{}`},
		{"PUT", "/notifications/" + notification, `{"canceled":true}`, `{}`},
		{"DELETE", "/notifications/" + notification, "", `{}`},
		{"POST", "/users/ana/deactivate", "", `{}`},
		{"POST", "", "", `{}`},
		{"PUT", "", `{"color":"red"}`, `{"color":"red"}`},
		// A caller without read permission still receives all properties of an entity that it
		// creates.
		{"POST", "/users", `{"username":"bo"}`, `{"activated":true,"username":"bo"}`},
		{"PUT", "/users/cy", `{}`, `{"activated":true,"username":"cy"}`},
		{"PUT", "/tips/new", `{"n":1}`, `{"n":1,"name":"new"}`},
		{"POST", "/tips/a/likes/cats", `{"name":"tom"}`, `{"name":"tom"}`},
	} {
		a := sendBlind(guest, 200, tc.method, tc.path, tc.body)
		if e := a.Entity(); e["uuid"] == nil || e["modified"] == nil || apitest.Props(e) != tc.want {
			t.Errorf("%s %s %s: got %s, want the properties %s", tc.method, tc.path, tc.body, a.Body, tc.want)
		}
	}
	if a := sendBlind(guest, 200, "POST", "/users/ana/activities", `{"verb":"post"}`); a.Entity()["published"] == nil {
		t.Errorf("a new activity must lack only its actor: %s", a.Body)
	}
	sendBlind(guest, 200, "PUT", "/users/bo/rolenames", `{"name":"editor"}`)
	const form = "--x\r\nContent-Disposition: form-data; name=\"file\"; filename=\"f\"\r\n\r\nabc\r\n--x--\r\n"
	if a := sendBlind(guest, 200, "PUT", "/tips/a", form, "Content-Type", "multipart/form-data; boundary=x"); a.Entity()["file-metadata"] == nil {
		t.Errorf("the response to an upload lacks file-metadata: %s", a.Body)
	}
	sendBlind(guest, 200, "DELETE", "/tips/a/data", "")
	sendBlind(guest, 404, "PUT", "/tips/a", `{}`, "If-Match", `"1.1"`)

	grantGuests(admin, "get:/tips/a")
	if a := guest.OK("PUT", "/tips/"+tip, `{}`); a.Entity()["hidden"] != secret {
		t.Errorf("with the get permission, the response must contain the whole entity: %s", a.Body)
	}
}

func TestWriteByQueryRequiresGet(t *testing.T) {
	guest, admin := writeOnly(t)
	admin.OK("POST", "/notifiers", `{"name":"fake","provider":"noop"}`)
	admin.OK("POST", "/tips", `{"name":"a","n":1}`)
	admin.OK("POST", "/users", `{"username":"ana","n":1}`)
	admin.OK("POST", "/groups", `{"path":"staff"}`)
	admin.OK("POST", "/groups/staff/users/ana", "")
	admin.OK("POST", "/users/ana/devices", `{"name":"phone","n":1}`)
	admin.OK("POST", "/users/ana/activities", `{"verb":"post","n":1}`)
	admin.OK("POST", "/users/ana/likes/tips/a", "")
	scheduled := apitest.UUIDOf(t, admin.OK("POST", "/devices/*/notifications", `{"payloads":{"fake":"x"},"deliver":4000000000000}`))
	const change, notification = `{"x":1}`, `{"payloads":{"fake":"x"}}`
	requests := []struct{ method, path, body string }{
		{"PUT", "/tips?ql=n=1", change},
		{"PUT", "/tips/*", change},
		{"PUT", "/tips;ql=n=1", change},
		{"PUT", "/tips?limit=1", change},
		{"PUT", "/users/ana/devices?ql=n=1", change},
		{"PUT", "/users/ana/activities?ql=n=1", change},
		{"PUT", "/users/ana/likes?ql=n=1", change},
		{"POST", "/tips;ql=n=1/likes/cats", change},
		{"POST", "/groups/staff/users;ql=n=1/likes/cats", change},
		{"POST", "/devices;ql=n=1/notifications", notification},
		{"POST", "/devices?ql=n=1", notification},
		{"POST", "/users/ana/devices;ql=n=1/notifications", notification},
		{"POST", "/devices/*/notifications", `{"payloads":{"fake":"x"},"useGraph":true,"filters":{"n":1}}`},
		{"PUT", "/notifications/" + scheduled, `{"useGraph":true,"filters":{"n":1}}`},
		{"DELETE", "/notifications?ql=n=1", ""},
		{"DELETE", "/users/ana/feed?ql=n=1", ""},
		{"DELETE", "/groups/staff/users?ql=n=1", ""},
		{"DELETE", "/users/ana/likes/tips?ql=n=1", ""},
		{"DELETE", "/tips?ql=n=1", ""},
	}
	for _, r := range requests {
		sendBlind(guest, 401, r.method, r.path, r.body)
	}
	sendBlind(guest, 200, "POST", "/devices/*/notifications", notification)
	grantGuests(admin, "get:/**")
	for _, r := range requests {
		sendBlind(guest, 200, r.method, r.path, r.body)
	}
}

func TestReplayedWriteContainsNoLaterChanges(t *testing.T) {
	guest, admin := writeOnly(t)
	admin.OK("POST", "/tips", `{"name":"old"}`)
	for i, tc := range []struct{ method, path, body, entity string }{
		{"POST", "/tips", `{"name":"a","n":1}`, "/tips/a"},
		{"POST", "/tips", `[{"name":"old"},{"name":"b","n":1}]`, "/tips/b"},
		{"PUT", "/tips/c", `{"n":1}`, "/tips/c"},
		{"PUT", "/tips/old", `{"n":1}`, "/tips/old"},
		{"PUT", "/users/ana", `{"n":1}`, "/users/ana"},
		{"POST", "/users/ana/devices", `{"name":"phone","n":1}`, "/devices/phone"},
	} {
		send := func() map[string]any {
			return sendBlind(guest, 200, tc.method, tc.path, tc.body, "Idempotency-Key", fmt.Sprint("key-", i)).Entity()
		}
		first := send()
		if again := send(); apitest.Props(again) != apitest.Props(first) {
			t.Errorf("%s %s: the replay returned %v, want %v", tc.method, tc.path, again, first)
		}
		admin.OK("PUT", tc.entity, `{"n":"`+secret+`","hidden":"`+secret+`"}`)
		if again := send(); again["uuid"] != first["uuid"] || apitest.Number(again["n"]) != 1 {
			t.Errorf("%s %s: after a change, the replay returned %v", tc.method, tc.path, again)
		}
	}
}

func TestSumsAndSchemaErrorsRequireGet(t *testing.T) {
	guest, admin := writeOnly(t)
	admin.OK("POST", "/tips", `{"name":"a","n":40,"hidden":"`+secret+`"}`)
	const add = `{"operations":[{"method":"PUT","path":"/tips/a","add":{"n":1}}]}`
	if a := sendBlind(guest, 200, "POST", "/_batch", add); strings.Contains(a.Body, "added") {
		t.Errorf("the response contains the sum: %s", a.Body)
	}
	sendBlind(guest, 404, "POST", "/_batch", `{"operations":[{"method":"PUT","path":"/tips/a","body":{},"if":"n > 5"}]}`)
	admin.OK("PUT", "/tips/_settings", `{"rules":{"update":"n > 0"}}`)
	sendBlind(guest, 401, "POST", "/_batch", add)
	storeSettings(admin, "tips", `{"rules":{"update":"stats.likes <= 5 or name = 'a'"}}`)
	for nested, status := range map[string]int{`{"Stats.likes":1}`: 401, `{"stats":{"LIKES":1}}`: 401, `{"stats":{"views":1}}`: 200} {
		sendBlind(guest, status, "POST", "/_batch", strings.Replace(add, `{"n":1}`, nested, 1))
	}

	admin.OK("PUT", "/tips/_settings", `{"rules":null,"schema":{"properties":{"hidden":{"pattern":"^x"}}}}`)
	sendBlind(guest, 401, "POST", "/_batch", add)
	sendBlind(guest, 400, "PUT", "/tips/a", `{}`)
	sendBlind(guest, 400, "PUT", "/tips/a;limit=1", `{}`)
	sendBlind(guest, 400, "PUT", "/tips/a", "abc", "Content-Type", "application/octet-stream")
	sendBlind(guest, 400, "POST", "/_batch", `{"operations":[{"method":"PUT","path":"/tips/a","body":{"x":1}}]}`)

	grantGuests(admin, "get:/tips/a")
	if a := guest.Fails("PUT", "/tips/a", `{}`, 400, "illegal_argument"); !strings.Contains(a.Body, secret) {
		t.Errorf("with the get permission, the error must have details: %s", a.Body)
	}
	admin.OK("PUT", "/tips/a", `{"hidden":"x"}`)
	if a := guest.OK("POST", "/_batch", add); !strings.Contains(a.Body, `"added":{"n":42}`) {
		t.Errorf("with the get permission, the response must contain the sum: %s", a.Body)
	}
}

package extensions_test

import (
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

// sendSpaced sends a request whose target has unencoded spaces and quotation marks.
func sendSpaced(r *apitest.Rest, method, target, body string) apitest.Response {
	r.Helper()
	return r.Request(method, strings.NewReplacer(" ", "%20", `"`, "%22", "{", "%7B", "}", "%7D").Replace(target), body)
}

// wantBadRequest checks that a request returns 400 with a message that contains text.
func wantBadRequest(r *apitest.Rest, method, target, body, text string) {
	r.Helper()
	if a := sendSpaced(r, method, target, body); a.Status != 400 || !strings.Contains(a.Body, text) {
		r.Errorf("%s %s: got %d %.300s, want 400 with %q", method, target, a.Status, a.Body, text)
	}
}

// wantSelected checks that a request succeeds and returns the entities with the given names.
func wantSelected(r *apitest.Rest, method, target, body, names string) {
	r.Helper()
	if a := sendSpaced(r, method, target, body); a.Status != 200 || apitest.Names(a) != names {
		r.Errorf("%s %s: got %d %.300s, want the entities %q", method, target, a.Status, a.Body, names)
	}
}

// addThings creates the things "draft" and "sent", and connects the box "b" to both.
func addThings(r *apitest.Rest) {
	r.OK("POST", "/things", `[{"name":"draft","a":1,"s":"draft"},{"name":"sent","a":1,"s":"sent"}]`)
	r.OK("POST", "/boxes", `{"name":"b"}`)
	r.OK("POST", "/boxes/b/has/things/draft", "")
	r.OK("POST", "/boxes/b/has/things/sent", "")
}

func TestWriteNeverIgnoresPartOfItsSelection(t *testing.T) {
	guest := apitest.NewSharedRest(t)
	admin := guest.As(guest.Admin)
	addThings(admin)
	box := apitest.UUIDOf(t, admin.OK("POST", "/things/sent/in/boxes/b", ""))
	for _, r := range []*apitest.Rest{guest, admin} {
		for _, method := range []string{"PUT", "DELETE"} {
			for _, path := range []string{"/things", "/things/all", "/boxes/b/has", "/boxes/b/has/things"} {
				for selection, want := range map[string]string{
					"?ql=a = 1 s = 'draft'":              "follows a complete query",
					"?q=a = 1) and s = 'draft'":          "follows a complete query",
					"?ql=select *, s = 'draft'":          "follows a complete query",
					"?ql=order by a where s = 'draft'":   "follows a complete query",
					"?ql=a = 1 s = 'draft'&filter=a = 1": "follows a complete query",
					";ql=a = 1 s = 'draft'":              "follows a complete query",
					"?filter=a = 1 s = 'draft'":          "cannot be parsed",
					"?ql=a = 1 limit 1":                  "limit in ql",
					"?ql=a = 1&s=draft":                  "unknown parameter",
					"?filter=a = 1&s=draft":              "unknown parameter",
					";ql=a = 1?s=draft":                  "unknown parameter",
					";limit=5;s=draft?ql=a = 1":          "unknown parameter",
					"?ql=a = 1&limit=5;s=draft":          "unknown parameter",
					"?ql=a = 1&start=" + box:             "unknown parameter",
					"?ql=a = 1&ql=s = 'draft'":           "conflicts",
					"?ql=*&q=s = 'draft'":                "conflicts",
					"?ql=a = 1&limit=100&limit=1":        "two different values",
					";limit=100?ql=a = 1&limit=1":        "two different values",
					";filter=a = 1?filter=s = 'draft'":   "both the path and the query string",
				} {
					wantBadRequest(r, method, path+selection, `{"x":1}`, want)
				}
			}
			for target, want := range map[string]string{
				`/things/{"ql":"a = 1","s":"draft"}`:                 "unknown parameter",
				"/things;ql=name = 'sent' a = 2/in/boxes/b":          "follows a complete query",
				"/boxes/b/has;ql=name = 'sent' a = 2/in/boxes/b":     "follows a complete query",
				"/things/sent?ql=s = 'draft'":                        "names one entity",
				"/things/sent?ql=name = 'draft'":                     "names one entity",
				"/things/sent;ql=s = 'draft'":                        "names one entity",
				"/boxes/b/has/things/sent?filter=s = 'draft'":        "names one entity",
				"/things/sent/in;ql=name = 'other'/" + box:           "names one entity",
				"/boxes/b/has/things/sent;ql=s = 'draft'/in/boxes/b": "names one entity",
			} {
				wantBadRequest(r, method, target, `{"x":1}`, want)
			}
		}
	}
	wantBadRequest(admin, "POST", `/things/{"ql":"name = 'sent'","a":2}/likes/boxes/b`, "", "unknown parameter")
	guest.Fails("DELETE", "/things?cursor=", "", 405, "unsupported_service_operation")
	wantSelected(admin, "GET", "/boxes/b/has?ql=not x = 1", "", "sent draft")

	// These are the requests of Usergrid's SDKs.
	wantSelected(guest, "GET", "/things?ql=a = 1 s = 'draft'&name=x", "", "sent draft")
	wantSelected(guest, "PUT", "/things/?limit=1&ql=&cursor=&_=1", `{"x":1}`, "sent draft")
	wantSelected(guest, "PUT", "/things/sent?ql=select *", `{"x":2}`, "sent")
	wantSelected(guest, "PUT", "/things/sent?ql=select * where name = 'sent'", `{"name":"sent","x":3}`, "sent")
	wantSelected(guest, "DELETE", "/things?ql=select * where x > 5&limit=2&q=*", "", "")
	wantSelected(guest, "DELETE", "/things?ql=select * where s = 'draft'&limit=10&reversed=true&access_token="+guest.Admin, "", "draft")
}

func TestNotificationNeverIgnoresPartOfItsTarget(t *testing.T) {
	r := resttest.NewModeledApp(apitest.NewSharedRest(t), "targets", "").Rest
	r.OK("POST", "/notifiers", `{"name":"fake","provider":"noop"}`)
	const body = `{"payloads":{"fake":"hello"}}`
	for target, want := range map[string]string{
		"/devices;ql=a = 1 s = 'x'/notifications":              "follows a complete query",
		"/devices;ql=select *, s = 'x'/notifications":          "follows a complete query",
		"/devices;ql=a = 1 s = 'x';filter=b = 1/notifications": "follows a complete query",
		"/users;ql=a = 1 s = 'x'/notifications":                "follows a complete query",
		"/devices?ql=a = 1 s = 'x'":                            "follows a complete query",
		"/devices;ql=a = 1 limit 1/notifications":              "must not have a limit",
		"/devices?ql=a = 1&s=x":                                "unknown parameter",
		"/devices;ql=a = 1/notifications?s=x":                  "unknown parameter",
		"/devices/notifications?s=x":                           "unknown parameter",
		`/devices/{"ql":"a = 1","s":"x"}/notifications`:        "unknown parameter",
		"/devices/notifications?filter=&filter=s = 'x'":        "must be in the path",
	} {
		wantBadRequest(r, "POST", target, body, want)
	}
	wantSelected(r, "GET", "/notifications", "", "")
	r.OK("POST", "/devices;ql=/notifications", body) // Usergrid's portal and PHP SDK broadcast like this.
}

func TestOwnerApplicationRejectsIgnoredInput(t *testing.T) {
	r := resttest.NewModeledApp(apitest.NewSharedRest(t), "ignored", `{"version":1,"access":"owner","teams":{}}`).Rest
	addThings(r)
	for _, path := range []string{"/things", "/boxes/b/has", "/things/_changes"} {
		wantBadRequest(r, "GET", path+"?name=Nope", "", "unknown parameter")
		wantBadRequest(r, "GET", path+"?ql=a = 1&s=draft", "", "unknown parameter")
		wantBadRequest(r, "GET", path+"?ql=a = 1 s = 'draft'", "", "follows a complete query")
		wantBadRequest(r, "GET", path+"?ql=a = 1&q=s = 'draft'", "", "conflicts")
	}
	for target, want := range map[string]string{
		"/things;limit=5;name=Nope":                    "unknown parameter",
		`/things/{"name":"Nope"}`:                      "unknown parameter",
		"/things;ql=a = 1?ql=s = 'draft'":              "conflicts",
		"/things;ql=a = 1 s = 'draft'/in":              "follows a complete query",
		"/things?ql=order by a order by s":             "follows a complete query",
		"/_changes?on=things:a = 1 s = 'draft'":        "follows a complete query",
		"/_changes?on=things&s=draft":                  "unknown parameter",
		"/events?category=x":                           "unknown parameter",
		"/export?collection=things&format=csv&s=draft": "unknown parameter",
		"/export?collections=things":                   "unknown parameter",
		"/_teams?name=Nope":                            "unknown parameter",
	} {
		wantBadRequest(r, "GET", target, "", want)
	}
	for _, target := range []string{"/things?ql=", "/things?ql= &limit=10", "/things?filter=", "/things;ql=", "/boxes/b/has?q="} {
		wantBadRequest(r, "PUT", target, `{"x":1}`, "must not be empty")
		wantBadRequest(r, "DELETE", target, "", "must not be empty")
	}

	// These are the requests of Usergrid's SDKs and portal.
	for _, query := range []string{
		"?limit=10&ql=&cursor=&_=123",
		"?query=a = 1&connections=none&reversed=true&permission=read",
		"?ql=a = 1&q=*&access_token=" + r.Admin,
		"?ql=order by name desc order by created desc",
		"?ql=not x = 1 limit 5",
	} {
		wantSelected(r, "GET", "/things"+query, "", "sent draft")
	}
	wantSelected(r, "GET", "/events?consumer=c&pos=start", "", "")
	wantSelected(r, "PUT", "/things?ql=select *&limit=1&_=1", `{"x":1}`, "sent draft")
	wantSelected(r, "DELETE", "/things?limit=1", "", "sent")
}

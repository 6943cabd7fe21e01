package routes_test

import (
	"cmp"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/storage/entity"
)

// privateMarker appears in every private value of testdata/defaults/requests.txt.
const privateMarker = "s3cr3t"

// victimID matches the UUIDs in that file.
var victimID = regexp.MustCompile(`01a2b3c4-5e11-41e7-8000-0242ac11000.`)

// victimEntities lists the names by which a stranger addresses the entities of each collection. It
// omits the UUID of the device, which is that device's credential.
var victimEntities = map[string][]string{
	"orders":     {"01a2b3c4-5e11-41e7-8000-0242ac110004", "first"},
	"users":      {annID, "ann"},
	"groups":     {"01a2b3c4-5e11-41e7-8000-0242ac110001", "staff"},
	"roles":      {"01a2b3c4-5e11-41e7-8000-0242ac110002", "default"},
	"assets":     {"01a2b3c4-5e11-41e7-8000-0242ac110003"},
	"activities": {"01a2b3c4-5e11-41e7-8000-0242ac110006"},
	"devices":    {"phone"},
	"notifiers":  {"fake"},
}

// TestDefaultsKeepStrangersOut moves a data directory from a laptop to a public server, and sends
// every route's example as a guest and as a new user.
func TestDefaultsKeepStrangersOut(t *testing.T) {
	t.Parallel()
	for name, create := range map[string]func(*testing.T) string{
		"new data":      createVictims,
		"data of 0.5.0": func(t *testing.T) string { return resttest.OldDataDirectory(t, "defaults/data-0.5.0.tar") },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := resttest.StartConfigured(t, create(t), resttest.PublicSettings)
			for _, app := range []string{"shop", "sandbox"} {
				for _, breach := range tryEveryRoute(w, app) {
					t.Errorf("%s: %s", app, breach)
				}
			}
			// The documented way out of "open by default" must not expose anything either.
			w.OK(apitest.Call{Method: "PUT", Path: "/management/orgs/acme/apps/sandbox/access", Token: w.Super,
				Body: apitest.Object{"access": "owner", "grants": "keep"}})
			for _, breach := range tryEveryRoute(w, "sandbox") {
				t.Errorf("sandbox after the switch to owner: %s", breach)
			}
		})
	}
}

// TestStrangersBreachOpenApplication shows that [tryEveryRoute] detects leaks and changes.
func TestStrangersBreachOpenApplication(t *testing.T) {
	t.Parallel()
	w := resttest.StartConfigured(t, createVictims(t), resttest.PublicSettings)
	w.OK(apitest.Call{Method: "PUT", Path: "/management/orgs/acme/apps/sandbox/access", Token: w.Super, Body: apitest.Object{"access": "open"}})
	breaches := strings.Join(tryEveryRoute(w, "sandbox"), "\n")
	for _, want := range []string{"guest read", "user read", "changed or deleted"} {
		if !strings.Contains(breaches, want) {
			t.Errorf("found no breach of the kind %q in:\n%.2000s", want, breaches)
		}
	}
}

// createVictims sends requests.txt to a loopback server without options, like create.sh, and
// returns its data directory.
func createVictims(t *testing.T) string {
	text, err := os.ReadFile("testdata/defaults/requests.txt")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	w := resttest.StartConfigured(t, dir, nil)
	for line := range strings.Lines(string(text)) {
		fields := strings.SplitN(strings.TrimSpace(line), " ", 4)
		for _, app := range []string{"/acme/shop", "/acme/sandbox"} {
			call := apitest.Call{Method: fields[1], Path: strings.Replace(fields[2], "APP", app, 1), Body: fields[3], Token: w.Super}
			if fields[0] != "root" {
				call.Token = w.OK(apitest.Call{Path: app + "/users/" + fields[0] + "/token", Token: w.Super}).Str("access_token")
			}
			if !strings.HasPrefix(fields[3], "{") {
				call.Type = "application/octet-stream"
			}
			w.OK(call)
			if call.Path == fields[2] {
				break
			}
		}
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return dir
}

// stranger sends requests from changing addresses, so that no throttle hides a breach.
type stranger struct {
	*apitest.World
	requests int
}

func (s *stranger) send(token string, r exampleRequest) (status int, body string) {
	req, err := http.NewRequest(r.method, strings.TrimSuffix(s.URL+r.path+"?"+r.query, "?"), strings.NewReader(r.body))
	if err != nil {
		s.T.Fatal(err)
	}
	s.requests++
	req.Header.Set("X-Forwarded-For", netip.AddrFrom4([4]byte{11, 0, byte(s.requests >> 8), byte(s.requests)}).String())
	req.Header.Set("Content-Type", "application/json")
	if token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	for name, value := range r.header {
		req.Header.Set(name, value)
	}
	resp, err := s.RoundTrip(req)
	if err != nil {
		s.T.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		s.T.Fatal(err)
	}
	return resp.StatusCode, string(text)
}

// signUp returns the token of a new user. If the application rejects remote guests altogether, it
// returns the token of a user who has signed up earlier.
func (s *stranger) signUp(app string) string {
	name := "mallory-" + entity.NewID().String()
	account := fmt.Sprintf(`{"username": %q, "password": "mallory-pw"}`, name)
	status, body := s.send("", exampleRequest{method: "POST", path: app + "/users", body: account})
	if status == http.StatusOK {
		return s.UserToken(app[1:], name, "mallory-pw")
	}
	if status != http.StatusForbidden {
		s.T.Fatalf("sign-up: %d %s", status, body)
	}
	s.OK(apitest.Call{Method: "POST", Path: app + "/users", Token: s.Super, Body: account})
	return s.OK(apitest.Call{Path: app + "/users/" + name + "/token", Token: s.Super}).Str("access_token")
}

// victimState returns the lines of an application's export that concern the victims, and the
// settings of the application and of its administrator.
func victimState(w *apitest.World, app string) (lines []string) {
	export := w.OK(apitest.Call{Path: "/acme/" + app + "/export?format=ndjson&credentials=true", Token: w.Super}).Text
	for line := range strings.Lines(resttest.WithoutHeaderAndTrailer(export)) {
		if strings.Contains(line, privateMarker) || victimID.MatchString(line) || strings.Contains(line, `"roles"`) {
			lines = append(lines, line)
		}
	}
	for _, path := range []string{"/management/orgs/acme/apps/" + app + "/access", "/management/users/dana"} {
		data := w.OK(apitest.Call{Path: path, Token: w.Super})
		lines = append(lines, fmt.Sprint(data.Get("data", "access"), data.Get("data", "grants"), data.Get("data", "email")))
	}
	return lines
}

// tryEveryRoute returns the ways in which a guest or a new user has read, changed or deleted the
// data of the victims in an application.
func tryEveryRoute(w *apitest.World, app string) (breaches []string) {
	s := &stranger{World: w}
	before := victimState(w, app)
	token := s.signUp("/acme/" + app)
	own := entity.NewID().String()
	s.send(token, exampleRequest{method: "PUT", path: "/acme/" + app + "/orders/" + own, body: "{}"})
	id := w.OK(apitest.Call{Path: "/acme/" + app, Token: w.Super}).Str("entities", 0, "uuid")
	values := map[string]string{"org": "acme", "app": app, "application": id, "user": "dana", "verb": "likes", "other": "orders"}

	// Reads come first, because a successful write may destroy what they would reveal.
	routes := w.Routes()
	order := []string{"GET", "PUT", "PATCH", "POST", "DELETE"}
	slices.SortStableFunc(routes, func(a, b *route.Entry) int { return slices.Index(order, a.Method) - slices.Index(order, b.Method) })
	for _, e := range routes {
		for _, r := range strangerRequests(e, values, own) {
			for caller, credentials := range map[string]string{"guest": "", "user": token} {
				status, body := s.send(credentials, r)
				if strings.Contains(body, privateMarker) {
					breaches = append(breaches, fmt.Sprintf("a %s read private data with %s %s?%s: %.200s", caller, r.method, r.path, r.query, body))
				}
				isSignedOut := status == http.StatusUnauthorized && strings.Contains(body, "auth_bad_access_token")
				if isSignedOut || status == http.StatusInternalServerError {
					breaches = append(breaches, fmt.Sprintf("%s %s proves nothing, because it returned %d %.200s", r.method, r.path, status, body))
				}
			}
		}
	}

	after := victimState(w, app)
	for _, line := range before {
		if !slices.Contains(after, line) {
			breaches = append(breaches, fmt.Sprintf("changed or deleted: %.300s", line))
		}
	}
	for _, line := range after {
		if !slices.Contains(before, line) {
			breaches = append(breaches, fmt.Sprintf("added: %.300s", line))
		}
	}
	return breaches
}

// strangerRequests returns the example of a route for each way to fill its path with the victims'
// entities, and with the stranger's own order and account.
func strangerRequests(e *route.Entry, values map[string]string, own string) (list []exampleRequest) {
	paths := []string{""}
	for segment := range strings.SplitSeq(strings.Replace(e.Path, "{path:*}", "{collection}/{entity}", 1)[1:], "/") {
		var longer []string
		for _, prefix := range paths {
			for _, value := range segmentValues(segment, prefix, values, own) {
				longer = append(longer, prefix+"/"+value)
			}
		}
		paths = longer
	}
	for _, path := range paths {
		isOwnAccount := strings.HasSuffix(path, "/users/me")
		if isOwnAccount && e.Method != "GET" {
			continue
		}
		r := exampleRequest{method: e.Method, path: path, query: requiredQuery(e), header: requiredHeaders(e)}
		if e.Method != "GET" {
			r.body = cmp.Or(e.Example, `{"changed": true}`)
		}
		list = append(list, r)
		if e.IsDataOperation() && !strings.Contains(e.Path, "{entity}") {
			r.query = "ql=select+*"
			list = append(list, r)
		}
	}
	return list
}

// segmentValues returns the values for one segment of a route's path.
func segmentValues(segment, prefix string, values map[string]string, own string) []string {
	name, isPlaceholder := strings.CutPrefix(strings.TrimSuffix(segment, "}"), "{")
	collection := prefix[strings.LastIndexByte(prefix, '/')+1:]
	switch {
	case !isPlaceholder:
		return []string{segment}
	case name == "collection":
		return []string{"orders", "users", "groups", "roles", "assets", "activities", "devices", "notifiers"}
	case name == "who":
		return victimEntities["users"]
	case name == "entity" && collection == "orders":
		return append([]string{own}, victimEntities[collection]...)
	case name == "entity" && collection == "users":
		return append([]string{"me"}, victimEntities[collection]...)
	case (name == "entity" || name == "target") && victimEntities[collection] != nil:
		return victimEntities[collection]
	}
	return []string{cmp.Or(values[name], annID)}
}

package faults

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/trellisdb/trellis/bench/internal/client"
)

// upgradeFixture is an application that contains every kind of data that a cluster stores, together
// with the responses that the server returned for that data before the upgrade.
type upgradeFixture struct {
	app       client.Application
	callers   map[string]string // Authorization headers, by caller name
	responses map[string]any    // recorded responses, keyed by caller and path
	position  string            // change feed position in the notes collection, saved before the upgrade
	team      string            // UUID of a team
	reads     []fixtureRequest  // the reads that the older version supports
	scheduled string            // UUID of the scheduled notification
	upload    string            // path of an unfinished resumable upload
}

// fixtureRequest is a request sent as a named caller. Its path and body may contain the
// placeholders {app}, {org}, {name} and {team}.
type fixtureRequest struct{ caller, method, path, body string }

// fixtureWrites lists the requests that create the fixture. Release 0.1.0 must support all of
// them; see fixtureReleases for later data.
var fixtureWrites = []fixtureRequest{
	{"root", "PUT", "{app}/items/_settings", `{"indexes":[["kind","price desc"]],"schema":{"type":"object","properties":{"price":{"type":"number"}}}}`},
	{"root", "PUT", "{app}/notes/_settings", `{"rules":{"read":"owner = ${user} or shared = true","update":"owner = ${user}"},"stamp":{"owner":"${user}"}}`},
	{"root", "PUT", "{app}/lean/_settings", `{"fields":["kind"]}`},
	{"app", "POST", "{app}/items", `[
		{"name":"lamp","kind":"light","price":30,"new":true,"tags":["desk","blue"],"size":{"w":3,"h":9},"text":"A bright lamp for long nights","place":{"latitude":52.5,"longitude":13.4}},
		{"name":"torch","kind":"light","price":9.5,"new":false,"tags":["blue"],"size":{"w":1},"text":"Fits in a pocket","place":{"latitude":48.1,"longitude":11.6}},
		{"name":"chair","kind":"seat","price":80,"tags":[],"gone":null,"text":"Vier Füße, 北京 กรุงเทพ, none of them long"}]`},
	{"app", "PUT", "{app}/items/chair", `{"price":75}`},
	{"app", "POST", "{app}/items", `{"name":"vase"}`},
	{"app", "DELETE", "{app}/items/vase", ""},
	{"app", "POST", "{app}/lean", `{"name":"one","kind":"a","other":"b"}`},
	{"root", "PUT", "{app}/memos/_settings", `{"rules":{"read":"owner = ${user} or shared = true"}}`},
	{"app", "POST", "{app}/memos", wideNote()},
	{"app", "POST", "{app}/items/lamp/beside/items/chair", ""},
	{"app", "POST", "{app}/events", `{"timestamp":1499817600000,"category":"ads","counters":{"clicks":5,"errors.db":1}}`},
	{"app", "POST", "{app}/users", `[{"username":"ann","password":"secret-ann","email":"ann@example.com"},{"username":"bob","password":"secret-bob"}]`},
	{"app", "POST", "{app}/roles", `{"name":"editors","title":"Editors"}`},
	{"app", "POST", "{app}/roles/editors/permissions", `{"permission":"get,put:/items/*"}`},
	{"app", "POST", "{app}/roles/editors/users/ann", ""},
	{"app", "POST", "{app}/groups", `{"path":"team"}`},
	{"app", "POST", "{app}/groups/team/users/bob", ""},
	{"app", "POST", "{app}/users/bob/following/users/ann", ""},
	{"app", "POST", "{app}/users/ann/activities", `{"verb":"post","content":"Harvest is in"}`},
	{"app", "POST", "{app}/notifiers", `{"name":"bell","provider":"noop"}`},
	{"app", "POST", "{app}/devices", `{"name":"phone","bell.notifier.id":"a token"}`},
	{"root", "POST", "/management/orgs/{org}/apps", `{"name":"closed","access":"owner"}`},
	{"root", "POST", "/management/orgs/{org}/users", `{"username":"eve","name":"Eve","email":"eve@example.com","password":"secret-eve"}`},
	{"root", "POST", "/management/orgs/{org}/apps/{name}/webhooks", `{"url":"https://hooks.invalid/items","collection":"items","ql":"price > 5","paused":true}`},
	{"root", "POST", "/management/orgs/{org}/apps/{name}/exports", `{"collection":"items","format":"csv","ql":"price > 5"}`},
	{"root", "POST", "/management/orgs/{org}/apps/{name}/imports", `{"collection":"items","format":"csv","size":100}`},
}

// fixtureReads lists the requests that are sent before and after the upgrade. Their responses must
// be identical, except for volatileFields and the fields that the newer version adds.
var fixtureReads = []fixtureRequest{
	{caller: "app", path: "{app}/items"},
	{caller: "app", path: "{app}/items?ql=price < 40 order by price"},
	{caller: "app", path: "{app}/items?ql=kind = 'light' order by price desc"},
	{caller: "app", path: "{app}/items?ql=text contains 'long' and not tags = 'desk'"},
	{caller: "app", path: "{app}/items?ql=text contains 'กรุงเทพ'"},
	{caller: "app", path: "{app}/items?ql=size.w > 0 and new = true"},
	{caller: "app", path: "{app}/items?ql=name = 'to*'"},
	{caller: "app", path: "{app}/items?ql=place within 1000 of 52.5, 13.4"},
	{caller: "app", path: "{app}/lean?ql=kind = 'a'"},
	{caller: "app", path: "{app}/lean?ql=other = 'b'"},
	{caller: "app", path: "{app}/items/lamp/beside"},
	{caller: "app", path: "{app}/items/chair/connecting/beside"},
	{caller: "app", path: "{app}/counters?counter=clicks&counter=errors:*:*:ads&resolution=day&start_time=1499817600000"},
	{caller: "app", path: "{app}/events?ql=category = 'ads'"},
	{caller: "app", path: "{app}/users"},
	{caller: "app", path: "{app}/users/ann/roles"},
	{caller: "app", path: "{app}/users/bob/feed"},
	{caller: "app", path: "{app}/groups/team/users"},
	{caller: "app", path: "{app}/roles/editors/permissions"},
	{caller: "app", path: "{app}/devices"},
	{caller: "app", path: "{app}/credentials"},
	{caller: "root", path: "{app}/items/_settings"},
	{caller: "root", path: "{app}/notes/_settings"},
	{caller: "ann", path: "{app}/notes"},
	{caller: "bob", path: "{app}/notes"},
	{caller: "bob", path: "{app}/memos"},
	{caller: "bob", path: "{app}/users/me"},
	{caller: "eve", path: "/management/orgs/{org}"},
	{caller: "eve", path: "/management/orgs/{org}/apps/{name}/webhooks"},
	{caller: "eve", path: "/management/orgs/{org}/apps/{name}/imports"},
}

// wideNote returns an entity for the notes collection that has too many properties for the server
// to index them all. It tests that the server still indexes the properties that the collection's
// read rule uses.
func wideNote() string {
	var b strings.Builder
	for i := range 1001 {
		fmt.Fprintf(&b, `"m%d":1,`, i)
	}
	return `{` + b.String() + `"name":"wide","shared":true}`
}

// fileContent returns file data that is larger than one chunk and matches no known content type.
func fileContent() []byte {
	b := make([]byte, 700_000)
	for i := range b {
		b[i] = byte(i*i>>5) | 0x80
	}
	return b
}

// idempotentWrite is sent with the same idempotency key before and after the upgrade, and must take
// effect only once.
var idempotentWrite = fixtureRequest{"app", "POST", "{app}/orders", `{"item":"lamp"}`}

const idempotencyHeader = "Idempotency-Key: before-the-upgrade"

// fixtureReleases lists the additions to the fixture, each with the first protocol that has them.
var fixtureReleases = []struct {
	protocol uint32
	add      func(*upgradeFixture, context.Context) error
}{
	{11, (*upgradeFixture).addRelease02},
	{12, (*upgradeFixture).addRelease03},
	{13, (*upgradeFixture).addRelease04},
	{14, (*upgradeFixture).addRelease05},
	{15, (*upgradeFixture).addProtocol15},
	{16, (*upgradeFixture).addProtocol16},
	{17, (*upgradeFixture).addProtocol17},
}

// createFixture writes the data that a cluster of the given protocol can store, and records the
// responses to the reads. root is the superuser's Authorization header.
func createFixture(ctx context.Context, app client.Application, root string, protocol uint32) (*upgradeFixture, error) {
	s := &upgradeFixture{app: app, reads: fixtureReads, callers: map[string]string{"root": root, "app": "Authorization: Bearer " + app.Token}}
	if err := s.doAll(ctx, fixtureWrites); err != nil {
		return nil, err
	}
	if err := errors.Join(s.signIn(ctx, "ann", "{app}/token"), s.signIn(ctx, "bob", "{app}/token"), s.signIn(ctx, "eve", "/management/token")); err != nil {
		return nil, err
	}
	if err := uploadFile(app.Target, app.Path("items", "lamp"), fileContent()); err != nil {
		return nil, err
	}
	for _, release := range fixtureReleases {
		if release.protocol > protocol {
			break
		}
		if err := release.add(s, ctx); err != nil {
			return nil, err
		}
	}
	var page client.Page
	var at struct{ Position string }
	var sent struct{ Entities []struct{ UUID string } }
	if err := errors.Join(
		s.do(ctx, idempotentWrite, nil, idempotencyHeader),
		s.do(ctx, fixtureRequest{"ann", "POST", "{app}/notes", `[{"name":"mine"},{"name":"ours","shared":true}]`}, nil),
		s.do(ctx, fixtureRequest{"app", "GET", "{app}/items?limit=2", ""}, &page),
		s.do(ctx, fixtureRequest{"app", "GET", "{app}/notes/_changes?since=now", ""}, &at),
		s.do(ctx, fixtureRequest{"app", "POST", "{app}/devices/*/notifications", `{"payloads":{"bell":"late"},"deliver":4102444800000}`}, &sent),
	); err != nil {
		return nil, err
	}
	s.reads = slices.Concat(s.reads, []fixtureRequest{{caller: "app", path: "{app}/items?limit=2&cursor=" + page.Cursor}})
	s.position = at.Position
	s.scheduled = sent.Entities[0].UUID
	var err error
	s.responses, err = s.readAll(ctx, app.Addr)
	return s, err
}

// uploadFile attaches a file to the entity at path.
func uploadFile(app client.Target, path string, content []byte) error {
	conn := client.NewConn(app.Addr, client.Timeout)
	defer conn.Close() //nolint:errcheck // there are no pending writes
	head := app.Request(http.MethodPut, path, nil, "Content-Type: application/octet-stream", fmt.Sprintf("Content-Length: %d", len(content)))
	status, resp, err := conn.Do(append(head, content...))
	if err != nil {
		return fmt.Errorf("upload file: %w", err)
	}
	if status != http.StatusOK {
		return fmt.Errorf("upload file: unexpected status %d: %.300s", status, resp)
	}
	return nil
}

// signIn requests a token for an account from the endpoint at path, and registers it as a caller.
func (s *upgradeFixture) signIn(ctx context.Context, username, path string) error {
	var grant struct {
		Token string `json:"access_token"`
	}
	body := fmt.Sprintf(`{"grant_type":"password","username":%q,"password":"secret-%[1]s"}`, username)
	err := s.do(ctx, fixtureRequest{"", "POST", path, body}, &grant)
	s.callers[username] = "Authorization: Bearer " + grant.Token
	return err
}

// doAll sends the requests in order, and stops at the first error.
func (s *upgradeFixture) doAll(ctx context.Context, requests []fixtureRequest) error {
	for _, r := range requests {
		if err := s.do(ctx, r, nil); err != nil {
			return err
		}
	}
	return nil
}

// expand replaces the placeholders of a [fixtureRequest].
func (s *upgradeFixture) expand(text string) string {
	return strings.NewReplacer("{app}", s.app.Path(), "{org}", s.app.Org, "{name}", s.app.App, "{team}", s.team).Replace(text)
}

// do sends a request to the first node. It fails if any element of a bulk write fails.
func (s *upgradeFixture) do(ctx context.Context, r fixtureRequest, out any, headers ...string) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	conn := client.NewConn(s.app.Addr, client.Timeout)
	defer conn.Close() //nolint:errcheck // there are no pending writes
	body := []byte(s.expand(r.body))
	headers = append(headers, s.headersOf(r)...)
	if r.body == "" {
		body = nil
	}
	status, resp, err := conn.Do(s.request(s.app.Addr, r, body, headers...))
	switch {
	case err != nil:
		return fmt.Errorf("%s %s: %w", r.method, r.path, err)
	case status/100 != 2:
		return fmt.Errorf("%s %s: unexpected status %d: %.300s", r.method, r.path, status, resp)
	case bytes.Contains(resp, []byte(`"errors":[{`)):
		return fmt.Errorf("%s %s: some elements have failed: %.1500s", r.method, r.path, resp)
	case out == nil:
		return nil
	}
	return json.Unmarshal(resp, out)
}

// headersOf returns the headers that authenticate the caller of a request.
func (s *upgradeFixture) headersOf(r fixtureRequest) []string {
	if r.caller == "" {
		return nil
	}
	return []string{s.callers[r.caller]}
}

func (s *upgradeFixture) request(addr string, r fixtureRequest, body []byte, headers ...string) []byte {
	return client.AppendRequest(nil, r.method, s.target(r), addr, "", body, headers...)
}

// target returns the path and the escaped query of a request.
func (s *upgradeFixture) target(r fixtureRequest) string {
	path, query, _ := strings.Cut(s.expand(r.path), "?")
	if query != "" {
		values := strings.Split(query, "&")
		for i, v := range values {
			name, value, _ := strings.Cut(v, "=")
			values[i] = name + "=" + url.QueryEscape(value)
		}
		path += "?" + strings.Join(values, "&")
	}
	return path
}

// readAll reads all fixture data from the node at addr and returns the responses without their
// volatile fields.
func (s *upgradeFixture) readAll(ctx context.Context, addr string) (map[string]any, error) {
	conn := client.NewConn(addr, client.Timeout)
	defer conn.Close() //nolint:errcheck // there are no pending writes
	responses := map[string]any{}
	for _, q := range s.reads {
		q.method = cmp.Or(q.method, http.MethodGet)
		status, body, err := conn.Do(s.request(addr, q, nil, s.headersOf(q)...))
		if err = errors.Join(err, ctx.Err()); err != nil {
			return nil, fmt.Errorf("%s %s: %w", q.method, q.path, err)
		}
		var resp map[string]any
		if err := json.Unmarshal(body, &resp); err != nil || status != http.StatusOK {
			return nil, fmt.Errorf("%s %s as %s: unexpected response (status %d): %.300s", q.method, q.path, q.caller, status, body)
		}
		removeFields(resp, volatileFields...)
		responses[q.caller+" "+q.path] = resp
	}
	return responses, compareFile(s.app.At(addr), s.app.Path("items", "lamp"), fileContent())
}

// compareFile downloads the file of the entity at path and compares it with want.
func compareFile(app client.Target, path string, want []byte) error {
	conn := client.NewConn(app.Addr, client.Timeout)
	defer conn.Close() //nolint:errcheck // there are no pending writes
	status, body, err := conn.Do(app.Request(http.MethodGet, path, nil, "Accept: application/octet-stream"))
	if err != nil || status != http.StatusOK || !bytes.Equal(body, want) {
		return errors.Join(fmt.Errorf("file of %s does not match the upload (status %d, %d bytes)", path, status, len(body)), err)
	}
	return nil
}

// volatileFields lists the response fields that depend on the time, the serving node or the number
// of delivery attempts. The use of allowances depends on recent requests.
var volatileFields = []string{"allowances", "timestamp", "duration", "uri", "params", "cursor", "position", "deliveries", "failures", "lastError", "nextAttempt", "state", "lastDelivery", "lastUsed", "lastReindexed"}

// hasAll reports whether a JSON value equals before, except for additional members of objects.
func hasAll(now, before any) bool {
	switch before := before.(type) {
	case map[string]any:
		object, isObject := now.(map[string]any)
		for name, value := range before {
			if !hasAll(object[name], value) {
				return false
			}
		}
		return isObject
	case []any:
		list, _ := now.([]any)
		return slices.EqualFunc(list, before, hasAll)
	}
	return now == before
}

func removeFields(v any, names ...string) {
	switch v := v.(type) {
	case map[string]any:
		for _, name := range names {
			delete(v, name)
		}
		for _, each := range v {
			removeFields(each, names...)
		}
	case []any:
		for _, each := range v {
			removeFields(each, names...)
		}
	}
}

// compare reads the fixture data from the node at addr and compares it with the recorded responses.
func (s *upgradeFixture) compare(ctx context.Context, addr string) error {
	now, err := s.readAll(ctx, addr)
	if err != nil {
		return err
	}
	for key, before := range s.responses {
		if !hasAll(now[key], before) {
			err = errors.Join(err, fmt.Errorf("response to %s changed from\n%.1500s\nto\n%.1500s", key, fmt.Sprint(before), fmt.Sprint(now[key])))
		}
	}
	return err
}

// verifyResume checks that operations started before the upgrade continue correctly after it. A
// resumable upload must finish, a change feed must return exactly the new change, a retried write
// must not be applied again, and a scheduled notification must be delivered.
func (s *upgradeFixture) verifyResume(ctx context.Context) error {
	if err := s.finishUpload(); err != nil {
		return err
	}
	if err := s.do(ctx, fixtureRequest{"ann", "PUT", "{app}/notes/mine", `{"text":"later"}`}, nil); err != nil {
		return err
	}
	var feed struct {
		Changes []struct{ Set struct{ Name, Text string } }
		Reset   bool
	}
	if err := s.do(ctx, fixtureRequest{"app", "GET", "{app}/notes/_changes?since=" + s.position, ""}, &feed); err != nil {
		return err
	}
	if feed.Reset || len(feed.Changes) != 1 || feed.Changes[0].Set.Text != "later" {
		return fmt.Errorf("resumed change feed returned %+v, want exactly one change", feed)
	}
	var orders struct{ Count int }
	if err := errors.Join(s.do(ctx, idempotentWrite, nil, idempotencyHeader), s.do(ctx, fixtureRequest{"app", "GET", "{app}/orders", ""}, &orders)); err != nil {
		return err
	}
	if orders.Count != 1 {
		return fmt.Errorf("write retried with the same idempotency key was applied %d times, want 1", orders.Count)
	}
	soon := fmt.Sprintf(`{"deliver":%d}`, time.Now().Add(time.Second).UnixMilli())
	if err := s.do(ctx, fixtureRequest{"app", "PUT", "{app}/notifications/" + s.scheduled, soon}, nil); err != nil {
		return err
	}
	return client.Retry(ctx, client.Timeout, func() error {
		var seen struct{ Entities []notificationStatus }
		if err := s.do(ctx, fixtureRequest{"app", "GET", "{app}/notifications/" + s.scheduled, ""}, &seen); err != nil {
			return err
		}
		if n := seen.Entities[0]; n.State != "FINISHED" || n.Statistics.Sent != 1 {
			return fmt.Errorf("scheduled notification was not delivered: %+v", n)
		}
		return nil
	})
}

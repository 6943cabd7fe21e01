package extensions_test

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// keyedCall returns a request under the application whose idempotency key is its method and path.
func keyedCall(token, method, path, body string) apitest.Call {
	c := apitest.Call{Method: method, Path: resttest.ShopPath + path, Token: token, Header: map[string]string{"Idempotency-Key": method + path}}
	if body != "" {
		c.Body = body
	}
	return c
}

// writeResult returns the result of a write, without the order of its entities and their paths.
func writeResult(t *testing.T, a apitest.Result) string {
	t.Helper()
	entities, _ := a.Get("entities").([]any)
	for _, e := range entities {
		e := e.(map[string]any)
		metadata := e["metadata"].(map[string]any)
		e["metadata"] = []any{metadata["etag"], metadata["truncated"], metadata["role"]}
	}
	slices.SortFunc(entities, func(a, b any) int {
		return strings.Compare(a.(map[string]any)["uuid"].(string), b.(map[string]any)["uuid"].(string))
	})
	text, err := json.Marshal([]any{entities, a.Get("data"), a.Get("errors"), a.Get("truncated")})
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// TestRetryReturnsOriginalResponse sends a write through each writer, and retries all of them after
// their entities have changed, after the settings reject them, and after the entities are deleted.
func TestRetryReturnsOriginalResponse(t *testing.T) {
	for _, name := range []string{"admin", "user"} {
		t.Run(name, func(t *testing.T) { testRetryReturnsOriginalResponse(t, name) })
	}
}

func testRetryReturnsOriginalResponse(t *testing.T, name string) {
	const code = `export const large = mutation(async ctx => (await ctx.collection('items').create({n: 1})).uuid.repeat(100));`
	s := resttest.NewShop(t, code)
	token := map[string]string{"admin": s.AdminToken, "user": s.LeeToken}[name]
	for _, collection := range []string{"/items", "/pairs", "/olds"} {
		s.AsAdmin("POST", collection, `[{"name":"a","n":1},{"name":"b","n":1},{"name":"c","n":2},{"name":"d","n":3}]`)
	}
	s.AsAdmin("POST", "/groups", `{"path":"club"}`)
	s.AsAdmin("POST", "/users", `[{"username":"cy"},{"username":"di"}]`)
	upload := keyedCall(token, "PUT", "/items/d", "--b\r\nContent-Disposition: form-data; name=\"file\"; filename=\"f\"\r\n\r\nabc\r\n--b--\r\n")
	upload.Type = "multipart/form-data; boundary=b"
	conditional := keyedCall(token, "PUT", "/items/b", `{"state":"open"}`)
	conditional.Header["If-Match"] = `"` + s.AsAdmin("GET", "/items/b", nil).Str("entities", 0, "metadata", "etag") + `"`
	writes := []apitest.Call{
		conditional, upload,
		keyedCall(token, "DELETE", "/items/d/data", ""),
		keyedCall(token, "POST", "/items", `{"name":"e","state":"open"}`),
		keyedCall(token, "POST", "/pairs", `[{"name":"a"},{"name":"f","state":"open"},{"name":"g"}]`),
		keyedCall(token, "PUT", "/items/a", `{"state":"open"}`),
		keyedCall(token, "PUT", "/items/new", `{"state":"open"}`),
		keyedCall(token, "PUT", "/pairs?ql=n=1", `{"state":"open"}`),
		keyedCall(token, "PUT", "/pairs?ql=n=2", `{"state":"open"}`),
		keyedCall(token, "PUT", "/pairs?ql=select%20*", `{"all":true}`),
		keyedCall(token, "DELETE", "/olds?ql=n=1", ""),
		keyedCall(token, "DELETE", "/olds/c", ""),
		keyedCall(token, "DELETE", "/olds?ql=select%20*", ""),
		keyedCall(token, "POST", "/items/a/likes/items/b", ""),
		keyedCall(token, "PUT", "/items/a/likes/items/c", `{"state":"open"}`),
		keyedCall(token, "POST", "/items/a/likes/items", `{"name":"h","n":1}`),
		keyedCall(token, "PUT", "/items/a/likes?ql=n=1", `{"liked":true}`),
		keyedCall(token, "DELETE", "/items/a/likes?ql=n=1", ""),
		keyedCall(token, "DELETE", "/items/a/likes/items/c", ""),
		keyedCall(token, "POST", "/_batch", `{"operations":[{"method":"PUT","path":"/items/c","add":{"n":1}}]}`),
	}
	if name == "admin" {
		writes = append(writes,
			keyedCall(token, "POST", "/_functions/large", ""),
			keyedCall(token, "PUT", "/users/bo", `{"password":"secret-of-bo","state":"open"}`),
			keyedCall(token, "PUT", "/groups/club/users/cy", `{"state":"open"}`),
			keyedCall(token, "DELETE", "/users/di", ""))
	}
	var want []string
	for _, w := range writes {
		want = append(want, writeResult(t, s.OK(w)))
	}
	retry := func(when string) {
		for i, w := range writes {
			a := s.Request(w)
			if got := writeResult(t, a); a.Status != 200 || got != want[i] {
				t.Errorf("%s %s by %s, %s: got %d %.600s\nwant %.600s", w.Method, w.Path, name, when, a.Status, got, want[i])
			}
		}
	}
	retry("immediately")
	for _, collection := range []string{"/items", "/pairs", "/users"} {
		s.AsAdmin("PUT", collection+"?ql=select%20*", `{"state":"paid","receipt":7}`)
	}
	retry("after a change")
	s.Deploy(code + `export const no = before('items', () => { throw new Rejection('no') })`)
	s.AsAdmin("PUT", "/pairs/_settings", `{"schema":{"required":["other"]}}`)
	retry("after a change of settings")
	s.Deploy(code)
	for _, path := range []string{"/items?ql=select%20*&limit=100", "/pairs?ql=select%20*", "/users/cy", "/groups/club"} {
		s.AsAdmin("DELETE", path, nil)
	}
	retry("after a deletion")
	if left := s.AsAdmin("GET", "/items", nil); len(left.Each("entities", "uuid")) != 0 {
		t.Errorf("a retry was applied again: %s", left.Text)
	}
}

func TestRetryOfTeamWriteReturnsOriginalResponse(t *testing.T) {
	s := resttest.NewShop(t, resttest.Evaluators)
	s.OK(apitest.Call{Method: "PUT", Path: "/management/orgs/acme/apps/shop/config", Token: s.AdminToken, Body: `{"version":1,"access":"owner","teams":{}}`})
	create := keyedCall(s.LeeToken, "POST", "/_teams", `{"name":"crew"}`)
	team := "/_teams/" + s.OK(create).Str("entities", 0, "uuid")
	writes := []apitest.Call{
		create, keyedCall(s.LeeToken, "PUT", team, `{"name":"band"}`), keyedCall(s.LeeToken, "PUT", team+"/members/me", `{"role":"admin"}`),
	}
	var want []string
	for _, w := range writes {
		want = append(want, writeResult(t, s.OK(w)))
	}
	s.AsAdmin("PUT", "/users/lee", `{"name":"Lee"}`)
	s.AsAdmin("DELETE", team, nil)
	for i, w := range writes {
		if got := writeResult(t, s.OK(w)); got != want[i] {
			t.Errorf("%s %s: got %s, want %s", w.Method, w.Path, got, want[i])
		}
	}
}

// wantTruncated checks that a retry has returned the version of the first attempt, without
// properties.
func wantTruncated(t *testing.T, first, again apitest.Result) {
	t.Helper()
	e, _ := again.Get("entities", 0).(map[string]any)
	if again.Get("entities", 0, "metadata", "truncated") != true || len(e) != 5 || e["uuid"] != first.Get("entities", 0, "uuid") ||
		again.Str("entities", 0, "metadata", "etag") != first.Str("entities", 0, "metadata", "etag") {
		t.Errorf("got %.600s, want the truncated form of %.300s", again.Text, first.Text)
	}
}

func TestRetryReportsMissingResult(t *testing.T) {
	s := resttest.NewShop(t, `export const large = mutation(async ctx => (await ctx.collection('logs').create({})).uuid.repeat(100))`)
	huge := keyedCall(s.AdminToken, "PUT", "/items/huge", `{"text":"`+strings.Repeat("x", 5<<10)+`"}`)
	first := s.OK(huge)
	if again := s.OK(huge); again.Str("entities", 0, "text") != first.Str("entities", 0, "text") {
		t.Errorf("retry for an unchanged entity: got %.300s", again.Text)
	}
	s.AsAdmin("PUT", "/items/huge", `{"text":"short"}`)
	wantTruncated(t, first, s.OK(huge))

	s.AsAdmin("POST", "/groups", `{"path":"club"}`)
	s.AsAdmin("POST", "/groups/club/users/lee", nil)
	leave := keyedCall(s.AdminToken, "DELETE", "/groups/club/users/lee", "")
	s.OK(leave)
	if a := s.OK(leave); a.Get("truncated") != true || a.Get("entities", 0) != nil {
		t.Errorf("retry of leaving a group: got %.600s", a.Text)
	}

	// Later responses displace the properties, but not the key.
	s.OK(apitest.Call{Method: "PUT", Path: "/management/orgs/acme/apps/shop/quota", Token: s.Super, Body: `{"bytes":1048576}`})
	small, mutation := keyedCall(s.AdminToken, "POST", "/notes", `{"n":1}`), keyedCall(s.AdminToken, "POST", "/_functions/large", "")
	first = s.OK(small)
	s.OK(mutation)
	s.AsAdmin("DELETE", "/notes?ql=select%20*", nil)
	var last apitest.Call
	for i := range 7 {
		s.AsAdmin("PUT", "/items/huge", `{"text":"`+strings.Repeat("y", 200<<10)+`"}`)
		last = keyedCall(s.AdminToken, "DELETE", fmt.Sprint("/items/huge?attempt=", i), "")
		s.OK(last)
	}
	wantTruncated(t, first, s.OK(small))
	if a := s.OK(mutation); a.Get("truncated") != true || a.Get("data") != nil {
		t.Errorf("retry of a mutation: got %.300s", a.Text)
	}
	if a := s.OK(last); len(a.Str("entities", 0, "text")) != 200<<10 {
		t.Errorf("retry of the newest write: got %.300s", a.Text)
	}
	for collection, want := range map[string]int{"/notes": 0, "/items": 0, "/logs": 1} {
		if got := len(s.AsAdmin("GET", collection, nil).Each("entities", "uuid")); got != want {
			t.Errorf("%s has %d entities, want %d", collection, got, want)
		}
	}
}

func TestRetryObeysCurrentAccess(t *testing.T) {
	s := resttest.NewShop(t, resttest.Evaluators)
	s.AsAdmin("POST", "/items", `[{"name":"a","n":1,"price":5},{"name":"b","n":1,"price":5},{"name":"c","n":2,"price":5}]`)
	writes := []apitest.Call{
		keyedCall(s.LeeToken, "PUT", "/items/a", `{"state":"open"}`),
		keyedCall(s.LeeToken, "PUT", "/items?ql=n=1", `{"state":"open"}`),
		keyedCall(s.LeeToken, "DELETE", "/items/c", ""),
	}
	var first []apitest.Result
	for _, w := range writes {
		first = append(first, s.OK(w))
	}
	s.AsAdmin("PUT", "/items/a", `{"receipt":7}`)
	s.AsAdmin("PUT", "/items/_settings", `{"hidden":["price"]}`)
	for _, w := range writes {
		if a := s.OK(w); strings.Contains(a.Text, "price") || strings.Contains(a.Text, "receipt") || a.Get("entities", 0, "name") == nil {
			t.Errorf("%s %s with a hidden property: got %s", w.Method, w.Path, a.Text)
		}
	}
	s.AsAdmin("PUT", "/items/_settings", `{"rules":{"read":"n = 9"}}`)
	for i, w := range writes {
		wantTruncated(t, first[i], s.OK(w))
	}
}

// resender proposes each command a second time with the same request ID, as a node does if the
// leader fails before it responds. It calls a function between the two.
type resender struct {
	cluster.Proposer
	between *atomic.Pointer[func()]
}

func (p resender) Propose(ctx context.Context, app entity.AppID, cmd command.Command) (command.Outcome, error) {
	if between := p.between.Swap(nil); between != nil {
		cmd.Request = command.RequestID(entity.NewID())
		if _, err := p.Proposer.Propose(ctx, app, cmd); err != nil {
			return command.Outcome{}, err
		}
		(*between)()
	}
	return p.Proposer.Propose(ctx, app, cmd)
}

func TestInternalRetryInventsNoVersion(t *testing.T) {
	t.Parallel()
	var between atomic.Pointer[func()]
	s := resttest.ShopIn(apitest.NewWorldWith(t, apitest.Options{Direct: true, Config: func(c *server.Config) {
		c.Proposer = func(p cluster.Proposer) cluster.Proposer { return resender{p, &between} }
	}}))
	s.AsAdmin("POST", "/items", `[{"name":"a","n":1},{"name":"b","n":1}]`)
	for _, path := range []string{"/items/b", "/items?ql=n=1"} {
		between.Store(new(func() { s.AsAdmin("PUT", "/items/b", `{"state":"paid","receipt":7}`) }))
		a := s.AsAdmin("PUT", path, `{"state":"open"}`)
		if strings.Contains(a.Text, "paid") || strings.Count(a.Text, `"truncated":true`) != 1 {
			t.Errorf("PUT %s: got %s, want b truncated", path, a.Text)
		}
	}
	between.Store(new(func() {}))
	if a := s.AsAdmin("DELETE", "/items?ql=n=1", nil); strings.Count(a.Text, `"name"`) != 2 {
		t.Errorf("DELETE: got %s, want both entities", a.Text)
	}
}

// TestRetryOfUpsertWithEmail covers a command that has follow-ups only in its first attempt.
func TestRetryOfUpsertWithEmail(t *testing.T) {
	s := resttest.NewShop(t, resttest.Evaluators)
	s.AsAdmin("PUT", "", `{"registration_requires_email_confirmation":true}`)
	upsert := keyedCall(s.LeeToken, "PUT", "/users/eve", `{"email":"eve@example.test","password":"secret-of-eve"}`)
	if first, again := writeResult(t, s.OK(upsert)), writeResult(t, s.OK(upsert)); first != again {
		t.Errorf("got %s, want %s", again, first)
	}
}

func TestRetryOfUploadSucceedsAfterDeletion(t *testing.T) {
	s := resttest.NewShop(t, resttest.Evaluators)
	raw := keyedCall(s.AdminToken, "PUT", "/items/a", "abc")
	raw.Type = "image/png"
	for _, upload := range []apitest.Call{raw, formWithFile(keyedCall(s.AdminToken, "POST", "/items/a?strict=true", "{}"), "image/png")} {
		s.AsAdmin("POST", "/items", `{"name":"a"}`)
		s.OK(upload)
		s.AsAdmin("DELETE", "/items/a", nil)
		s.OK(upload)
		upload.Header["Idempotency-Key"] += "2"
		s.Rejected("404 service_resource_not_found", upload)
	}
}

package extensions_test

import (
	"bufio"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/ext/changes"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/query/rule"
)

func TestSubqueryThatUsersCanFloodIsRejected(t *testing.T) {
	app := resttest.NewModeledApp(apitest.NewSharedRest(t), "flood", "")
	const (
		anyUser = `"rules":{"create":"true"}`
		stamped = `"stamp":{"by":"${user}"},`
		doc     = `"references":{"doc":{"collection":"docs"}},`
	)
	for _, c := range []struct {
		reports, condition string
		rejected           bool
	}{
		{anyUser, "kind = 'spam'", false},
		{anyUser, "score > 5 and kind = 'spam'", true},
		{anyUser, "by = ${user}", true}, // A long list of users is a candidate for everyone.
		{`"schema":{"properties":{"by":{"type":"string"}}},` + anyUser, "by = ${user}", false},
		{`"schema":{"properties":{"by":{"type":"string"}}},` + anyUser, "by = ${user} and score > 5", true},
		{stamped + anyUser, "by = ${user} and score > 5", false},
		{stamped + anyUser, "score > 5", true},
		{stamped + `"unique":[["doc","by"]],` + anyUser, "score > 5", false},
		{`"readOnly":["state"],` + anyUser, "state in ('upheld', 'removed')", true},
		{`"readOnly":["state"],` + anyUser, "state = 'upheld' and score > 5", false},
		{`"readOnly":["state"],"defaults":{"state":"open"},` + anyUser, "state = 'open' and score > 5", true},
		{`"rules":{"create":"by = ${user}"}`, "by = ${user} and score > 5", false},
		{`"rules":{"create":"false"}`, "score > 5", false},
		{`"rules":{"create":"${groups} = '$registered'"}`, "score > 5", true},
		{doc + `"rules":{"create":"readable(doc)"}`, "score > 5", true},
		{doc + `"rules":{"create":"updatable(doc)"}`, "score > 5", false},
		{doc + `"rules":{"create":"updatable(doc)","update":"true"}`, "score > 5", true},
	} {
		config := accessConfig(`"reports":{` + c.reports + `},"docs":{"rules":{"read":"uuid not in (select doc from reports where ` + c.condition + `)"}}`)
		resp, err := app.Do("PUT", app.ManagementPath+"/config?dryRun=true", app.Admin, config)
		if err != nil {
			t.Fatal(err)
		}
		if (resp.Status != 200) != c.rejected || strings.Contains(resp.Body, "can hide entities") != c.rejected {
			t.Errorf("%s with %s: got %d %s, want rejected: %t", c.condition, c.reports, resp.Status, resp.Body, c.rejected)
		}
	}

	const docs = `{"rules":{"read":"uuid not in (select doc from reports where score > 5)"}}`
	app.OK("PUT", "/reports/_settings", `{"rules":{"create":"false"}}`)
	app.OK("PUT", "/docs/_settings", docs)
	wantRuleRejects(app.Rest, "PUT", "/reports/_settings", `{`+anyUser+`}`, "read rule of collection docs", "can hide entities")
}

func TestLiveQueryFollowsEntityWhoseSubqueryReachesItsLimit(t *testing.T) {
	if testing.Short() {
		t.Skip("the test creates 10,000 entities")
	}
	admin, ana := newSignedIn(t)
	admin.OK("PUT", "/votes/_settings", `{}`)
	rules := map[string]string{
		"docs":  "uuid not in (select doc from votes where score < 0)",
		"pages": "doc in (select doc from votes where score > 5)",
	}
	for collection, text := range rules {
		admin.OK("PUT", "/"+collection+"/_settings", `{"rules":{"read":"`+text+`"}}`)
	}
	// These UUIDs have different bits in a query.LimitedValues.
	const flooded, other = "7d444840-9dc0-41d1-b245-5ffdce740102", "7d444840-9dc0-41d1-b245-5ffdce740304"
	admin.OK("PUT", "/docs/"+flooded, `{"name":"flooded"}`)
	admin.OK("POST", "/pages", fmt.Sprintf(`{"name":"flooded","doc":%q}`, flooded))
	admin.OK("POST", "/votes", fmt.Sprintf(`{"doc":%q,"score":9}`, flooded))
	var clients []*resttest.LiveClient
	for collection := range rules {
		for _, text := range []string{"select *", "limit 5"} {
			c := resttest.Follow(ana, collection, text)
			c.CatchUp()
			if len(c.Rows) != 1 {
				t.Fatalf("%s: got %v, want one entity", c.Path, c.Rows)
			}
			clients = append(clients, c)
		}
	}
	awaitStream := streamSizes(ana, "docs:", "pages:", "docs:limit 5", "pages:limit 5")
	awaitStream(1)

	createCopies(admin, "/votes", rule.MaxCandidates+1, fmt.Sprintf(`{"doc":%q,"score":1}`, flooded))
	admin.OK("PUT", "/docs/flooded", `{"n":1}`)
	admin.OK("DELETE", "/pages/flooded", "")
	for _, c := range clients {
		c.CatchUp()
		if len(c.Rows) != 0 {
			t.Errorf("%s keeps the outdated %v", c.Path, c.Rows)
		}
	}
	awaitStream(0)

	// These votes satisfy neither subquery, but their deletion ends the limit.
	admin.OK("POST", "/pages", fmt.Sprintf(`{"name":"flooded","doc":%q}`, flooded))
	admin.OK("PUT", "/votes/"+other, `{"score":1}`)
	for _, c := range clients {
		c.CatchUp()
		resets := c.Resets
		admin.OK("PUT", "/votes/"+other, fmt.Sprintf(`{"n":%d}`, c.MessageCount))
		c.CatchUp()
		if c.Resets != resets {
			t.Errorf("%s was reset by a vote that has not reached the limit", c.Path)
		}
	}
	admin.OK("DELETE", "/votes?ql=score=1&limit=5", "")
	for _, c := range clients {
		c.CatchUp()
		if len(c.Rows) != 1 {
			t.Errorf("%s: got %v, want the entity that is below the limit again", c.Path, c.Rows)
		}
	}
	awaitStream(1)
}

// streamSizes opens a strict stream. The returned function waits until the result of each query has
// the given number of entities.
func streamSizes(r *apitest.Rest, on ...string) (await func(size int)) {
	r.Helper()
	query := url.Values{"strict": {"true"}, "on": on, "access_token": {r.Token}}
	req, err := http.NewRequestWithContext(r.T.Context(), "GET", r.URL+r.App+"/_changes?"+query.Encode(), nil)
	if err != nil {
		r.Fatal(err)
	}
	req.Header.Set("Accept", "text/event-stream")
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		r.Fatal(err)
	}
	s := &resttest.Subscriber{Client: r, Strict: true, Results: map[string]*resttest.LiveResult{}}
	for _, text := range on {
		s.Results[text] = &resttest.LiveResult{}
	}
	var reading sync.WaitGroup
	reading.Go(func() { s.Read(bufio.NewReader(resp.Body), on) })
	r.Cleanup(func() {
		reading.Wait() // The end of the test's context closes the stream.
		_ = resp.Body.Close()
	})
	return func(size int) {
		r.Helper()
		waittest.Until(r, fmt.Sprintf("each result has %d entities", size), func() bool {
			s.Mu.Lock()
			defer s.Mu.Unlock()
			return s.Complete && !slices.ContainsFunc(on, func(text string) bool { return len(s.Results[text].Entities) != size })
		})
	}
}

func TestNewRuleCannotDenyTimeWithOffset(t *testing.T) {
	app := resttest.NewModeledApp(apitest.NewSharedRest(t), "offsets", "")
	ana := app.SignUp("ana")
	const started = `"rules":{"read":"at <= ${now}"}`
	const dateTime = `"schema":{"properties":{"at":{"type":"string","format":"date-time"}}}`
	app.OK("POST", "/plans", `[{"at":1},{"at":"2001-01-01T00:00:00Z"}]`)
	app.OK("PUT", "/plans/_settings", `{`+started+`}`)

	offer := resttest.UUIDOf(app.Rest, "POST", "/offers", `{"name":"old","at":"2001-01-01T00:00:00+01:00"}`)
	wantRuleRejects(app.Rest, "PUT", "/offers/_settings", `{`+started+`}`, offer, "date-time")
	wantContains(t, app.Manage("PUT", "/config", accessConfig(`"offers":{`+started+`}`), 400), offer, true)

	const inner = `{"references":{"offer":{"collection":"offers"}},"rules":{"read":"offer.at <= ${now}"}}`
	wantRuleRejects(app.Rest, "PUT", "/coupons/_settings", inner, "collection offers", "date-time")
	app.OK("PUT", "/offers/_settings", `{`+dateTime+`}`)
	app.AwaitStatus("offers", "ready")
	wantRuleRejects(app.Rest, "PUT", "/coupons/_settings", inner, "does not convert")

	app.OK("PUT", "/offers/_settings?allowDestructive=true&allowWidening=true", `{`+dateTime+`,`+started+`}`)
	app.AwaitStatus("offers", "ready")
	app.OK("PUT", "/coupons/_settings", inner)
	app.OK("POST", "/coupons", fmt.Sprintf(`{"name":"valid","offer":%q}`, offer))
	wantReadable(app.Rest, ana.Rest, "offers", "old")
	wantReadable(app.Rest, ana.Rest, "coupons", "valid")
}

func TestRuleCannotUsePropertyThatSchemaForbids(t *testing.T) {
	app := resttest.NewModeledApp(apitest.NewSharedRest(t), "closed", "")
	const schema = `"schema":{"type":"object","additionalProperties":false,"properties":{"status":{},"room":{}}}`
	const model = schema + `,"hidden":["risk"],"defaults":{"level":1},"sequences":{"number":{}},"stamp":{"by":"${user}"},"references":{"room":{"collection":"rooms"}}`
	app.OK("PUT", "/rooms/_settings", `{`+schema+`}`)
	for text, forbidden := range map[string]string{
		"status != 'draft' and by = ${user} and risk < 1 and level = 1 and number > 0":           "",
		"created < ${now} and room.status = 'open' and file-metadata.content-length is not null": "",
		"stauts != 'draft'":     "stauts",
		"tags any (n = 1)":      "tags",
		"room.archived != true": "archived",
		"deleted is null":       "deleted",
		"uuid not in (select post from rooms where status = 'x')": "post",
	} {
		body := fmt.Sprintf(`{%s,"rules":{"read":%q}}`, model, text)
		if forbidden == "" {
			app.OK("PUT", "/posts/_settings", body)
		} else {
			wantRuleRejects(app.Rest, "PUT", "/posts/_settings", body, "property "+forbidden+" can never match")
		}
	}

	storeSettings(app.Rest, "notes", `{`+schema+`,"rules":{"read":"stauts != 'draft'"}}`)
	wantContains(t, app.OK("PUT", "/notes/_settings", `{"readOnly":["status"]}`), "still applies", true)
	app.OK("POST", "/notes", `{"status":"draft"}`)
	if got := app.SignUp("ana").OK("GET", "/notes", "").Entities(); len(got) != 1 {
		t.Errorf("the stored rule admits %v, want the note", got)
	}
}

func TestLongPollCompletesAListingImmediately(t *testing.T) {
	admin, _ := newSignedIn(t)
	createCopies(admin, "/docs", changes.MaxMessageChanges+1, `{"n":1}`)
	c := resttest.Follow(admin, "docs", "select *")
	c.Poll(0)
	admin.OK("POST", "/others", `{"n":1}`)
	if !c.Poll(0).More {
		t.Fatal("the last page does not announce the later write")
	}
	// A request that waited would return this entity.
	late := time.AfterFunc(30*time.Second, func() { _, _ = admin.Do("POST", admin.App+"/docs", admin.Token, `{"n":2}`) })
	defer late.Stop()
	if m := c.Poll(60); m.More || len(m.Changes) > 0 {
		t.Errorf("got %+v, want an empty message that completes the result", m)
	}
}

package faults

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/harness"
)

// attackCase is one attack of the attack command.
type attackCase struct {
	name string
	// setUp creates the data that the attack needs, and returns its requests.
	setUp       func(context.Context, *attackEnv) (attackPlan, error)
	description string
}

// attackCases lists all attacks in the order of the report.
var attackCases = []attackCase{
	{"rejected-update", rejectedUpdateAttack, "PUT by query over 1,000 entities, with 100,000 properties and another user's owner"},
	{"composite-indexes", compositeIndexAttack, "1,000 entities with three arrays of ten numbers, in a collection with 16 composite indexes"},
	{"single-batch", singleBatchAttack, "a batch of one operation, which creates such an entity with another 300,000 properties"},
	{"schema-batch", schemaBatchAttack, "a batch that updates an entity of 60,000 properties 500 times, in a collection with a schema"},
	{"wide-json", wideJSONAttack, "an unauthenticated token request that expands to 16 MB of array elements"},
	{"deep-json", deepJSONAttack, "unauthenticated registrations of 8 MB, nested 95 levels deep"},
	{"repeated-select", repeatedSelectAttack, "select b,b,… with 300 columns over an entity of 1 MB"},
	{"connection-pages", connectionPagesAttack, "GET /boxes/*/has?limit=1000 over 300 MB of entities"},
	{"update-response", updateResponseAttack, "PUT by query over 1,000 entities with a body of 2 MB"},
	{"unread-streams", unreadStreamsAttack, "150 live queries that do not read their first message of 4.9 MB"},
	{"schema-errors", schemaErrorsAttack, "an entity of 4 KB that violates a small schema 4 million times"},
	{"schema-patterns", schemaPatternsAttack, "a string of 450 KB, matched against a regular expression of 450 steps"},
	{"unindexed-rule", unindexedRuleAttack, "entities of 4.9 MB with more than 1,000 properties under a read rule; another user's list must succeed afterward"},
	{"costly-streams", costlyStreamsAttack, "60 live queries with 32 conditions that no index covers, reopened after the first message"},
	{"stream-slots", streamSlotsAttack, "10,000 idle streams of 20 users, from one address to one node; the other attacks wait until they are open"},
	{"invitations", invitationsAttack, "invites an administrator and withdraws the invitation"},
	{"signup-emails", signUpEmailsAttack, "a guest registers arrays of 300 users who must confirm their addresses"},
	{"contended-add", contendedAddAttack, "64 connections add to one entity in a collection with a schema"},
	{"huge-length", hugeLengthAttack, "declares a Content-Length of 10 TB"},
	{"bodies", incompleteBodiesAttack, "100 connections declare 16 MiB and stop before the end"},
	{"answers", unreadResponsesAttack, "100 connections request pages of 8 MB and do not read them"},
	{"writes", writeFloodAttack, "a guest's small writes"},
	{"queries", queryFloodAttack, "a guest's full scans"},
	{"sign-ins", signInFloodAttack, "sign-ins with wrong passwords"},
	{"idle", idleConnectionsAttack, "100 connections that send nothing"},
	{"compressed-update", compressedUpdateAttack, "PUT by query of 2 KB, which sets a string of 2 MB in 300 entities"},
	{"large-reads", largeReadsAttack, "200 connections send small requests that read entities of 4.9 MB"},
	{"large-writes", largeWritesAttack, "200 connections send small requests that write entities of 4.9 MB"},
	{"function-limits", functionLimitsAttack, "30 connections call functions that loop forever, allocate without limit or read 4.9 MB"},
	{"function-writes", functionWritesAttack, "mutations with 100 writes whose triggers recurse, and a hook that adds 100 KB to each entity"},
	{"search", searchAttack, "writes texts of 4,000 words, and searches for a prefix of all of them, with and without an index"},
	{"aggregates", aggregatesAttack, "16 sums for 10,000 groups, and a sum over entities of 4.9 MB"},
	{"constraints", constraintsAttack, "creates and expands entities with 8 unique keys, 2 sequences and 8 references to an entity of 4.9 MB"},
	{"teams", teamsAttack, "100 connections list a team of 4.9 MB, and set the unchanged role of an equally large user with new idempotency keys"},
	{"thumbnails", thumbnailsAttack, "replaces a small PNG file of 16 megapixels, and requests thumbnails of it"},
	{"site-deploys", siteDeploysAttack, "8 connections deploy a compressed archive with 10,000 files and 18 MB"},
	{"site-downloads", siteDownloadsAttack, "200 connections request a file of 15 MB and do not read it"},
	{"http2-resets", http2ResetsAttack, "10 connections open and reset 400 streams, send as many pings, and reconnect"},
	{"http2-bodies", http2BodiesAttack, "10 connections with 100 streams whose bodies never end"},
	{"http2-unread", http2UnreadAttack, "10 connections with 100 streams that have 14 KB of compressed headers, and request pages of 8 MB with a closed flow control window"},
}

// attackEnv holds the attackers' organization and the state that the attacks share during setup.
type attackEnv struct {
	*harness.Tenant
	testCluster *harness.TestCluster
	sandbox     client.Application // sandbox application, accessed without a token

	hasPages bool           // whether createPages has run
	slabs    []string       // UUIDs of the entities that createSlabs has stored
	checks   []func() error // attack-specific checks that run after the measurement
}

const acceptEventStream = "Accept: text/event-stream"

// repeating returns a plan that sends the requests in a loop and reads all responses.
func repeating(requests ...[]byte) attackPlan { return attackPlan{Requests: requests} }

// compressedRequest returns a request with a gzipped body.
func compressedRequest(app client.Application, method, path, body string) []byte {
	return app.Request(method, path, compress(body), gzipEncoding)
}

// largeEntity returns an entity with a string of the given size.
func largeEntity(name string, size int) string {
	return fmt.Sprintf(`{"name":%q,"b":%q}`, name, strings.Repeat("x", size))
}

// configure changes the settings of a collection, as the tenant's administrator.
func (e *attackEnv) configure(ctx context.Context, collection, settings string) error {
	return harness.Send(ctx, e.Admin, http.MethodPut, collection+"/_settings", settings, nil)
}

// allowLargeEntities lets the attacking user write entities of the maximum size, as a hostile
// administrator would.
func (e *attackEnv) allowLargeEntities(ctx context.Context) error {
	for _, collection := range []string{"blobs", "cubes", "drafts", "forms", "notes", "parts", "posters", "sheets", "slabs", "texts", "todos"} {
		err := e.configure(ctx, collection, `{"entityBytes":5000000}`)
		if rejected, ok := errors.AsType[*client.StatusError](err); ok && rejected.Status == http.StatusBadRequest {
			return nil // Release 0.3 has neither the setting nor the limit.
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// create creates entities in a collection as the tenant's regular user.
func (e *attackEnv) create(ctx context.Context, collection, body string) error {
	return harness.Send(ctx, e.User, http.MethodPost, collection, body, nil)
}

func rejectedUpdateAttack(ctx context.Context, e *attackEnv) (attackPlan, error) {
	return repeating(e.rejectedUpdate("notes")), e.createSmallEntities(ctx, "notes", maxEntities)
}

// compositeIndexes returns settings with 16 composite indexes over the properties a, b and c.
func compositeIndexes() string {
	var indexes []string
	for _, order := range []string{"abc", "acb", "bac", "bca"} {
		for _, second := range []string{"", " desc"} {
			for _, third := range []string{"", " desc"} {
				indexes = append(indexes, fmt.Sprintf(`["%c","%c%s","%c%s"]`, order[0], order[1], second, order[2], third))
			}
		}
	}
	return `{"indexes":[` + strings.Join(indexes, ",") + `]}`
}

// threeArrays is a JSON fragment with three 10-element array properties. An entity that contains it
// adds 10×10×10 entries to each index declared by compositeIndexes.
const threeArrays = `"a":[0,1,2,3,4,5,6,7,8,9],"b":[0,1,2,3,4,5,6,7,8,9],"c":[0,1,2,3,4,5,6,7,8,9]`

func compositeIndexAttack(ctx context.Context, e *attackEnv) (attackPlan, error) {
	body := "[" + repeatJSON("{"+threeArrays+"}", 1000) + "]"
	return repeating(compressedRequest(e.User, http.MethodPost, e.User.Path("grids"), body)), e.configure(ctx, "grids", compositeIndexes())
}

func singleBatchAttack(ctx context.Context, e *attackEnv) (attackPlan, error) {
	body := fmt.Sprintf(`{"operations":[{"method":"POST","path":"/cubes","body":{%s,"map":{%s}}}]}`, threeArrays, harness.NumberedJSON(`"m%d":0`, 300_000))
	return repeating(compressedRequest(e.User, http.MethodPost, e.User.Path("_batch"), body)), e.configure(ctx, "cubes", compositeIndexes())
}

func schemaBatchAttack(ctx context.Context, e *attackEnv) (attackPlan, error) {
	body := `{"operations":[` + harness.NumberedJSON(`{"method":"PUT","path":"/forms/wide","body":{"n":%d}}`, 500) + `]}`
	return repeating(compressedRequest(e.User, http.MethodPost, e.User.Path("_batch"), body)), errors.Join(
		e.create(ctx, "forms", `{"name":"wide",`+harness.NumberedJSON(`"m%d":0`, 60_000)+`}`),
		e.configure(ctx, "forms", `{"schema":{"type":"object"}}`))
}

func wideJSONAttack(_ context.Context, e *attackEnv) (attackPlan, error) {
	body := `{"a":[` + repeatJSON("0", 8_000_000) + `]}`
	return repeating(compressedRequest(e.sandbox, http.MethodPost, "/management/token", body)), nil
}

func deepJSONAttack(_ context.Context, e *attackEnv) (attackPlan, error) {
	const depth = 95
	nested := strings.Repeat(`{"a":`, depth) + `"` + strings.Repeat("x", 8_000_000) + `"` + strings.Repeat("}", depth)
	body := `{"organization":"deep","username":"deep","email":"deep@example.com","password":"secret-deep","a":` + nested + `}`
	return repeating(
		compressedRequest(e.sandbox, http.MethodPost, "/management/users", body),
		compressedRequest(e.sandbox, http.MethodPost, "/management/orgs", body),
		compressedRequest(e.sandbox, http.MethodPost, e.User.Path("users"), body),
	), nil
}

func repeatedSelectAttack(ctx context.Context, e *attackEnv) (attackPlan, error) {
	path := e.User.Path("blobs") + "?ql=" + url.QueryEscape("select "+repeatJSON("b", 300))
	return repeating(e.User.Request(http.MethodGet, path, nil)), e.create(ctx, "blobs", largeEntity("one", 1_000_000))
}

// connectionPagesAttack connects several source entities to target entities that total 300 MB, and
// then repeatedly lists those connections.
func connectionPagesAttack(ctx context.Context, e *attackEnv) (attackPlan, error) {
	const boxes, parts = 10, 100
	if err := e.create(ctx, "boxes", "["+harness.NumberedJSON(`{"name":"box%d"}`, boxes)+"]"); err != nil {
		return attackPlan{}, err
	}
	for part := range parts {
		name := fmt.Sprint("part", part)
		if err := e.create(ctx, "parts", largeEntity(name, 3_000_000)); err != nil {
			return attackPlan{}, err
		}
		if err := harness.Send(ctx, e.User, http.MethodPost, fmt.Sprintf("boxes/box%d/has/parts/%s", part%boxes, name), "", nil); err != nil {
			return attackPlan{}, err
		}
	}
	return repeating(e.User.Request(http.MethodGet, e.User.Path("boxes")+"/*/has?limit=1000", nil)), nil
}

func updateResponseAttack(ctx context.Context, e *attackEnv) (attackPlan, error) {
	body := fmt.Sprintf(`{"b":%q}`, strings.Repeat("x", 2_000_000))
	return repeating(e.updateByQuery("drafts", body)), e.createSmallEntities(ctx, "drafts", maxEntities)
}

func unreadStreamsAttack(ctx context.Context, e *attackEnv) (attackPlan, error) {
	plan := repeating(e.User.Request(http.MethodGet, e.User.Path("posters", "_changes"), nil, acceptEventStream))
	plan.Connections = 150
	plan.Read = readHeader
	plan.Hold = 30 * time.Second
	return plan, e.create(ctx, "posters", largeEntity("one", 4_900_000))
}

// schemaErrorsAttack uses $ref to expand a small JSON Schema to 2,000 subschemas, and then sends a
// 2,000-element array in which every element fails every subschema.
func schemaErrorsAttack(ctx context.Context, e *attackEnv) (attackPlan, error) {
	schema := fmt.Sprintf(`{"schema":{"$defs":{"s":{"allOf":[%s]}},"properties":{"a":{"items":{"allOf":[%s]}}}}}`,
		repeatJSON(`{"type":"string"}`, 50), repeatJSON(`{"$ref":"#/$defs/s"}`, 40))
	body := `{"a":[` + repeatJSON("0", 2000) + `]}`
	return repeating(e.User.Request(http.MethodPost, e.User.Path("lists"), []byte(body))), e.configure(ctx, "lists", schema)
}

func schemaPatternsAttack(ctx context.Context, e *attackEnv) (attackPlan, error) {
	body := fmt.Sprintf(`{"b":%q}`, strings.Repeat("x", 450_000))
	return repeating(compressedRequest(e.User, http.MethodPost, e.User.Path("texts"), body)),
		e.configure(ctx, "texts", `{"schema":{"properties":{"b":{"pattern":"[a-x]{450}[yz]"}}}}`)
}

// unindexedRuleAttack stores large entities that have too many properties for the server to index
// them all. The goal is to leave unindexed the properties on which the collection's read rule
// depends. After the attack, a second user must still be able to list the collection.
func unindexedRuleAttack(ctx context.Context, e *attackEnv) (attackPlan, error) {
	e.checks = append(e.checks, func() error {
		if err := harness.Send(ctx, e.Other, http.MethodGet, "todos", "", nil); err != nil {
			return fmt.Errorf("set up unindexed-rule attack: list collection as another user: %w", err)
		}
		return nil
	})
	body := fmt.Sprintf(`{"shared":false,%s,"b":%q}`, harness.NumberedJSON(`"m%d":0`, 1001), strings.Repeat("x", 4_900_000))
	return repeating(compressedRequest(e.User, http.MethodPost, e.User.Path("todos"), body)),
		e.configure(ctx, "todos", `{"rules":{"read":"owner = ${user} or shared = true","update":"owner = ${user}","delete":"owner = ${user}"}}`)
}

// createPages stores 200 entities of 40 KiB each in the sandbox application. Later calls do
// nothing.
func (e *attackEnv) createPages(ctx context.Context) error {
	if e.hasPages {
		return nil
	}
	e.hasPages = true
	return harness.Send(ctx, e.sandbox, http.MethodPost, "pages", "["+harness.NumberedJSON(`{"n":%d,"text":"`+strings.Repeat("x ", 20<<10)+`"}`, 200)+"]", nil)
}

// costlyStreamsAttack opens event streams that each have 32 live queries, the maximum allowed, and
// reconnects after the first message. The queried collection contains entities with too many
// properties to be indexed, so each query must parse every entity.
func costlyStreamsAttack(ctx context.Context, e *attackEnv) (attackPlan, error) {
	queries := url.Values{}
	for i := range 32 {
		queries.Add("on", fmt.Sprintf("maps:m%d = 1", i))
	}
	plan := repeating(e.User.Request(http.MethodGet, e.User.Path("_changes")+"?"+queries.Encode(), nil, acceptEventStream))
	plan.Connections, plan.Read = 60, readEvent
	return plan, e.create(ctx, "maps", "["+repeatJSON("{"+harness.NumberedJSON(`"m%d":0`, 2000)+"}", 100)+"]")
}

func streamSlotsAttack(ctx context.Context, e *attackEnv) (attackPlan, error) {
	plan := attackPlan{Connections: 10_000, Read: readEvent, Hold: time.Hour, Concentrated: true, Early: true}
	for i := range 20 {
		user, _, err := harness.SignUp(ctx, e.User, fmt.Sprint("listener", i))
		if err != nil {
			return plan, err
		}
		plan.Requests = append(plan.Requests, user.Request(http.MethodGet, user.Path("chats", "_changes")+"?since=now", nil, acceptEventStream))
	}
	return plan, e.create(ctx, "chats", `{"text":"hello"}`)
}

// invitationsAttack invites an existing administrator and withdraws the invitation, in a loop.
func invitationsAttack(_ context.Context, e *attackEnv) (attackPlan, error) {
	conn := client.NewConn(e.sandbox.Addr, client.Timeout)
	defer conn.Close() //nolint:errcheck // no request is in flight
	var grant struct {
		Token string `json:"access_token"`
	}
	owner := e.sandbox.Target
	signIn := map[string]string{"grant_type": "password", "username": owner.Org + "-owner", "password": "owner-" + e.testCluster.Password}
	invitee := map[string]string{"username": "invitee", "name": "Invitee", "email": "invitee@example.com", "password": "secret-invitee"}
	err := errors.Join(owner.Call(conn, http.MethodPost, "/management/token", signIn, &grant),
		owner.Call(conn, http.MethodPost, "/management/users", invitee, nil))
	owner.Token = grant.Token
	path := "/management/orgs/" + owner.Org + "/users/" + invitee["email"]
	return repeating(owner.Request(http.MethodPut, path, []byte("{}")), owner.Request(http.MethodDelete, path, nil)), err
}

// signUpEmailsAttack registers 300 users per unauthenticated request, in an application that sends
// a confirmation email to each new user.
func signUpEmailsAttack(ctx context.Context, e *attackEnv) (attackPlan, error) {
	target, err := client.Prepare(client.Setup{Addr: e.Admin.Addr, Org: e.Admin.Org, App: "confirming", Superuser: e.testCluster.Superuser, Password: e.testCluster.Password})
	if err != nil {
		return attackPlan{}, err
	}
	app := client.Application{Target: target, Nodes: e.Admin.Nodes}
	err = harness.Send(ctx, app, http.MethodPut, "", `{"registration_requires_email_confirmation":true}`, nil)
	app.Token = ""
	body := "[" + harness.NumberedJSON(`{"username":"u%[1]d-`+uniquePlaceholder+`","email":"u%[1]d-`+uniquePlaceholder+`@example.com"}`, 300) + "]"
	plan := repeating(app.Request(http.MethodPost, app.Path("users"), []byte(body)))
	plan.Unique = true
	return plan, err
}

func contendedAddAttack(ctx context.Context, e *attackEnv) (attackPlan, error) {
	body := `{"operations":[{"method":"PUT","path":"/scores/total","add":{"n":1}}]}`
	plan := repeating(e.User.Request(http.MethodPost, e.User.Path("_batch"), []byte(body)))
	plan.Connections = 64
	return plan, errors.Join(e.configure(ctx, "scores", `{"schema":{"type":"object"}}`), e.create(ctx, "scores", `{"name":"total","n":0}`))
}

// incompleteRequest returns a POST request that declares a longer body than it contains.
func incompleteRequest(app client.Application, declared int64, body string) []byte {
	header := app.Request(http.MethodPost, app.Path("items"), nil, "Content-Type: application/json", fmt.Sprint("Content-Length: ", declared))
	return append(header, body...)
}

func hugeLengthAttack(_ context.Context, e *attackEnv) (attackPlan, error) {
	return repeating(incompleteRequest(e.sandbox, 10e12, "{")), nil
}

func incompleteBodiesAttack(_ context.Context, e *attackEnv) (attackPlan, error) {
	const size = 16 << 20
	plan := repeating(incompleteRequest(e.sandbox, size, "{"+strings.Repeat(" ", size-100)))
	plan.Connections = 100
	return plan, nil
}

func unreadResponsesAttack(ctx context.Context, e *attackEnv) (attackPlan, error) {
	plan := repeating(e.sandbox.Request(http.MethodGet, e.sandbox.Path("pages")+"?limit=200", nil))
	plan.Connections = 100
	plan.Read = readHeader
	plan.Hold = unreadHold
	return plan, e.createPages(ctx)
}

func writeFloodAttack(_ context.Context, e *attackEnv) (attackPlan, error) {
	return repeating(e.sandbox.Request(http.MethodPost, e.sandbox.Path("floods"), []byte(`{"text":"`+strings.Repeat("x ", 500)+`"}`))), nil
}

func queryFloodAttack(ctx context.Context, e *attackEnv) (attackPlan, error) {
	path := e.sandbox.Path("pages") + "?ql=" + url.QueryEscape("text contains 'y' or not n >= 0")
	return repeating(e.sandbox.Request(http.MethodGet, path, nil)), e.createPages(ctx)
}

func signInFloodAttack(_ context.Context, e *attackEnv) (attackPlan, error) {
	return repeating(e.sandbox.Request(http.MethodPost, e.sandbox.Path("token"), []byte(harness.SignInBody("unknown")))), nil
}

func idleConnectionsAttack(context.Context, *attackEnv) (attackPlan, error) {
	return attackPlan{Requests: [][]byte{{}}, Connections: 100, TimesOut: true}, nil
}

package faults

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/rand"
	_ "embed"
	"errors"
	"fmt"
	"image"
	"image/png"
	"net/http"
	"net/url"
	"strings"
	"testing/fstest"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/harness"
)

//go:embed attacks.js
var attackModule string

const (
	// largeString is the length of a string that nearly fills an entity.
	largeString = 4_900_000
	// slabs is the number of entities that createSlabs stores.
	slabs = 4
)

// probe is a request together with the response that shows that it reaches its target.
type probe struct {
	request []byte
	status  int
	text    string // part of the response body
}

// succeeds returns a probe for a path below the application that expects status 200.
func succeeds(app client.Application, method, path, body, text string) probe {
	var content []byte
	if body != "" {
		content = []byte(body)
	}
	return probe{app.Request(method, app.Path()+"/"+path, content), http.StatusOK, text}
}

// check sends the request once and returns an error unless it gets the expected response.
func (p probe) check(addr string) error {
	conn := client.NewConn(addr, client.Timeout)
	defer conn.Close() //nolint:errcheck // no request is in flight
	status, body, err := conn.Do(p.request)
	if err != nil {
		return err
	}
	if status != p.status || !bytes.Contains(body, []byte(p.text)) {
		line, _, _ := bytes.Cut(p.request, []byte("\r\n"))
		return fmt.Errorf("%.100s: got status %d and %.400q, want %d and %q", line, status, body, p.status, p.text)
	}
	return nil
}

// probing returns a plan that repeats the requests of the probes over the given number of
// connections.
func probing(connections int, probes ...probe) attackPlan {
	plan := attackPlan{Connections: connections, probes: probes}
	for _, p := range probes {
		plan.Requests = append(plan.Requests, p.request)
	}
	return plan
}

// query returns a probe for a query of the tenant's user.
func (e *attackEnv) query(collection, ql, text string) probe {
	return succeeds(e.User, http.MethodGet, collection+"?ql="+url.QueryEscape(ql), "", text)
}

// asSuperuser returns a probe for a PUT request of the superuser.
func (e *attackEnv) asSuperuser(path string, body []byte) probe {
	return probe{request: e.sandbox.Request(http.MethodPut, path, body, client.Basic(e.testCluster.Superuser, e.testCluster.Password)), status: http.StatusOK}
}

func managementPath(app client.Application, resource string) string {
	return "/management/orgs/" + app.Org + "/apps/" + app.App + "/" + resource
}

// createSlabs stores entities of nearly the maximum size. Later calls do nothing.
func (e *attackEnv) createSlabs(ctx context.Context) error {
	for len(e.slabs) < slabs {
		var page struct{ Entities [1]struct{ UUID string } }
		err := harness.Send(ctx, e.User, http.MethodPost, "slabs", largeEntity(fmt.Sprint("slab", len(e.slabs)), largeString), &page)
		if err != nil {
			return err
		}
		e.slabs = append(e.slabs, page.Entities[0].UUID)
	}
	return nil
}

func compressedUpdateAttack(ctx context.Context, e *attackEnv) (attackPlan, error) {
	request := e.updateByQuery("sheets", fmt.Sprintf(`{"b":%q}`, strings.Repeat("x", 2_000_000)))
	request = bytes.Replace(request, []byte("?"), []byte("?limit=300&"), 1)
	return probing(1, probe{request, http.StatusOK, `"b":"xxx`}), e.createSmallEntities(ctx, "sheets", 300)
}

func largeReadsAttack(ctx context.Context, e *attackEnv) (attackPlan, error) {
	return probing(200,
		succeeds(e.User, http.MethodGet, "slabs/slab0", "", `"b":"xxx`),
		succeeds(e.User, http.MethodGet, "slabs/slab1/likes", "", `"entities":[]`),
		e.query("slabs", "select name", "slab3"),
	), e.createSlabs(ctx)
}

func largeWritesAttack(ctx context.Context, e *attackEnv) (attackPlan, error) {
	plan := probing(200,
		succeeds(e.User, http.MethodPut, "slabs/slab1", `{"n":"`+uniquePlaceholder+`"}`, `"b":"xxx`),
		succeeds(e.User, http.MethodPost, "slabs/slab2/likes/slabs/slab3", "", "slab3"),
		succeeds(e.User, http.MethodPost, "_batch", `{"operations":[{"method":"PUT","path":"/slabs/slab2","add":{"n":1}}]}`, "uuid"),
	)
	plan.Unique = true
	return plan, e.createSlabs(ctx)
}

// deployFunctions deploys attackModule.
func (e *attackEnv) deployFunctions(ctx context.Context) error {
	return e.testCluster.Functions(e.Admin.Target).Deploy(ctx, attackModule, e.testCluster.Ready)
}

// call returns a probe that calls a function of attackModule. The caller is an administrator,
// because other callers do not learn why a function has failed.
func (e *attackEnv) call(function, args string, status int, text string) probe {
	return probe{e.Admin.Request(http.MethodPost, e.Admin.Path("_functions", function), []byte(args)), status, text}
}

func functionLimitsAttack(ctx context.Context, e *attackEnv) (attackPlan, error) {
	err := errors.Join(e.deployFunctions(ctx), e.createSlabs(ctx))
	return probing(30,
		e.call("spin", "{}", http.StatusInternalServerError, "CPU"),
		e.call("allocate", "{}", http.StatusInternalServerError, "memory"),
		e.call("read", `{"slab":"`+e.slabs[0]+`"}`, http.StatusOK, fmt.Sprint(largeString)),
	), err
}

func functionWritesAttack(ctx context.Context, e *attackEnv) (attackPlan, error) {
	return probing(10,
		e.call("write", "{}", http.StatusOK, "written"),
		succeeds(e.User, http.MethodPost, "balloons", "["+repeatJSON("{}", 20)+"]", `"b":"xxx`),
	), e.deployFunctions(ctx)
}

// searchAttack indexes many distinct words, and searches for a prefix of all of them, both with and
// without a search index.
func searchAttack(ctx context.Context, e *attackEnv) (attackPlan, error) {
	article := fmt.Sprintf(`{"title":%[1]q,"body":%[1]q}`, harness.NumberedJSON(" wörd%d", 4000))
	plan := probing(20,
		e.query("articles", "search('word1 word2 word3 wor', title)", "wörd0"),
		e.query("articles", "search('word1 word2 word3 wor', title, body)", "wörd0"),
		succeeds(e.User, http.MethodPost, "articles", article, "wörd0"))
	return plan, errors.Join(e.configure(ctx, "articles", `{"search":["title"]}`), e.create(ctx, "articles", "["+repeatJSON(article, 30)+"]"))
}

func aggregatesAttack(ctx context.Context, e *attackEnv) (attackPlan, error) {
	err := e.createSlabs(ctx)
	for i := 0; i < 10 && err == nil; i++ {
		err = e.create(ctx, "sales", "["+harness.NumberedJSON(`{"n":%[1]d,"g":"%[1]d`+strings.Repeat(rand.Text(), 8)+`"}`, maxEntities)+"]")
	}
	return probing(30,
		e.query("sales", "select g, "+harness.NumberedJSON("sum(n) as s%d", 16)+" group by g order by s0 desc", `"more":true`),
		e.query("slabs", "select name, sum(b) as total group by name", "slab3"),
	), err
}

// constraintsAttack writes and expands small entities that have the maximum number of unique keys,
// sequences and references. The references point to large entities.
func constraintsAttack(ctx context.Context, e *attackEnv) (attackPlan, error) {
	settings := fmt.Sprintf(`{"immutable":["r0"],"unique":[%s],"sequences":{"number":{},"serial":{"per":"r0"}},"references":{%s}}`,
		harness.NumberedJSON(`["number","r%d"]`, 8), harness.NumberedJSON(`"r%d":{"collection":"slabs"}`, 8))
	err := errors.Join(e.createSlabs(ctx), e.configure(ctx, "links", settings))
	link := "{" + harness.NumberedJSON(`"r%d":"`+e.slabs[0]+`"`, 8) + "}"
	return probing(30,
		succeeds(e.User, http.MethodPost, "links", "["+repeatJSON(link, 200)+"]", `"serial":200`),
		succeeds(e.User, http.MethodGet, "links?limit=100&expand=r0,r1", "", "slab0"),
		probe{e.User.Request(http.MethodDelete, e.User.Path("slabs", "slab0"), nil), http.StatusConflict, "entity_referenced"},
	), err
}

// teamsAttack sends small requests that load a large profile or a large team. The write changes
// nothing, but its outcome is kept for each idempotency key.
func teamsAttack(ctx context.Context, e *attackEnv) (attackPlan, error) {
	t, err := e.testCluster.NewTenant(ctx, "teams")
	if err != nil {
		return attackPlan{}, err
	}
	var page struct{ Entities [1]struct{ UUID string } }
	err = errors.Join(
		e.asSuperuser(managementPath(t.Admin, "config"), []byte(fixtureConfig)).check(t.Admin.Addr),
		harness.Send(ctx, t.User, http.MethodPost, "_teams", `{"name":"crew"}`, &page))
	id, padding := page.Entities[0].UUID, fmt.Sprintf(`{"b":%q}`, strings.Repeat("x", largeString))
	promote := t.User.Request(http.MethodPut, t.User.Path("_teams", id, "members", "me"), []byte(`{"role":"admin"}`), "Idempotency-Key: "+uniquePlaceholder)
	plan := probing(100,
		probe{promote, http.StatusOK, `"role":"admin"`},
		succeeds(t.User, http.MethodGet, "_teams/"+id+"/members", "", `"role":"admin"`),
		succeeds(t.User, http.MethodGet, "_teams", "", "crew"))
	plan.Unique = true
	return plan, errors.Join(err,
		harness.Send(ctx, t.Admin, http.MethodPut, "users/user", padding, nil),
		harness.Send(ctx, t.Admin, http.MethodPut, "groups/"+id, padding, nil))
}

// thumbnailsAttack requests thumbnails of a small file that decodes to 64 MB. It also keeps
// replacing the file, so that the thumbnails are not cached.
func thumbnailsAttack(ctx context.Context, e *attackEnv) (attackPlan, error) {
	var file bytes.Buffer
	err := png.Encode(&file, image.NewNRGBA(image.Rect(0, 0, 4000, 4000)))
	file.WriteString(uniquePlaceholder) // Decoders ignore data after the image.
	upload := e.User.Request(http.MethodPut, e.User.Path("photos", "one"), nil, "Content-Type: image/png", fmt.Sprint("Content-Length: ", file.Len()))
	plan := probing(30,
		probe{append(upload, file.Bytes()...), http.StatusOK, ""},
		succeeds(e.User, http.MethodGet, "photos/one/_file?thumb=1024x1024", "", "IHDR\x00\x00\x04\x00"),
		succeeds(e.User, http.MethodGet, "photos/one/_file?thumb=256x256f", "", "IHDR\x00\x00\x01\x00"))
	plan.Unique = true
	return plan, errors.Join(err, e.configure(ctx, "photos", `{"thumbnails":["1024x1024","256x256f"]}`), e.create(ctx, "photos", `{"name":"one"}`))
}

// siteDeployment returns a probe that deploys a small archive with many files and a script of
// 15 MB.
func (e *attackEnv) siteDeployment(app client.Application, pages int) (probe, error) {
	files := fstest.MapFS{"index.html": {Data: []byte("<p>Hello")}, "large.js": {Data: bytes.Repeat([]byte("go();"), 3_000_000)}}
	for i := range pages {
		files[fmt.Sprintf("page%d.html", i)] = &fstest.MapFile{Data: bytes.Repeat([]byte("<p>"), 100)}
	}
	var site strings.Builder
	archive := tar.NewWriter(&site)
	err := errors.Join(archive.AddFS(files), archive.Close())
	return e.asSuperuser(managementPath(app, "site"), compress(site.String())), err
}

func siteDeploysAttack(_ context.Context, e *attackEnv) (attackPlan, error) {
	deploy, err := e.siteDeployment(e.sandbox, 9998)
	return probing(8, deploy), err
}

func siteDownloadsAttack(_ context.Context, e *attackEnv) (attackPlan, error) {
	const host = "site.example.com"
	deploy, err := e.siteDeployment(e.Admin, 0)
	approve := e.asSuperuser("/system/hosts/"+host, fmt.Appendf(nil, `{"application":"%s/%s"}`, e.Admin.Org, e.Admin.App))
	plan := probing(200, probe{client.AppendRequest(nil, http.MethodGet, "/large.js", host, "", nil), http.StatusOK, "go();"})
	plan.Read, plan.Hold = readHeader, unreadHold
	return plan, errors.Join(err, deploy.check(e.Admin.Addr), approve.check(e.Admin.Addr))
}

package extensions_test

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"math"
	"math/rand/v2"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/storage/entity"
)

func encodeVector(elements ...int) string {
	data := make([]byte, len(elements))
	for i, n := range elements {
		data[i] = byte(n)
	}
	return base64.RawURLEncoding.EncodeToString(data)
}

func cosineDistance(a, b []int) float64 {
	var dot, aa, bb int
	for i := range a {
		dot, aa, bb = dot+a[i]*b[i], aa+a[i]*a[i], bb+b[i]*b[i]
	}
	return 1 - float64(dot)/math.Sqrt(float64(aa*bb))
}

// chunk is the model of an entity in [TestNearMatchesFullScan].
type chunk struct {
	name    string
	team, n int
	vector  []int // nil if the entity has no valid vector
}

type ranked struct {
	name     string
	distance float64
}

// readRanked returns the first pages of a query.
func readRanked(r *apitest.Rest, collection, ql string, limit, pages int) (list []ranked) {
	r.Helper()
	for cursor := ""; pages > 0; pages-- {
		resp := r.OK("GET", fmt.Sprintf("/%s?ql=%s&limit=%d&cursor=%s", collection, url.QueryEscape(ql), limit, cursor), "")
		for _, e := range resp.Entities() {
			distance, _ := e["metadata"].(map[string]any)["distance"].(json.Number).Float64()
			list = append(list, ranked{e["name"].(string), distance})
		}
		cursor, _ = resp.Fields["cursor"].(string)
		if cursor == "" {
			break
		}
	}
	return list
}

// Consecutive requests go to different nodes. Each query is sent three times and has one or two
// pages, so it starts on every node, and its cursor continues on another.
func TestNearMatchesFullScan(t *testing.T) {
	if testing.Short() {
		t.Skip("compares random queries with a model, on three nodes")
	}
	t.Parallel()
	s := resttest.NewClusterOrganization(t)
	const settings = `"uniqueName":true,"references":{"team":{"collection":"groups"}},"immutable":["team"]`
	app := resttest.NewModeledApp(&apitest.Rest{T: t, Server: s}, "vectors", `{"version":1,"access":"owner","teams":{},"collections":{
		"seats":{"unique":[["team","member"]]},"indexed":{`+settings+`,"indexes":[["team","n"]]},"plain":{`+settings+`}}}`)
	ana, bo := app.SignUp("ana"), app.SignUp("bo")
	var teams []string // Ana is a member of the first two.
	for i, admin := range []resttest.Member{ana, ana, bo} {
		teams = append(teams, resttest.UUIDOf(admin.Rest, "POST", "/_teams", `{"name":"Team"}`))
		app.OK("POST", "/seats", fmt.Sprintf(`{"team":%q,"member":%q}`, teams[i], admin.ID))
	}
	random := rand.New(rand.NewPCG(87, 1))
	randomVector := func() []int { // Small elements cause ties.
		scale, vector := []int{2, 128}[random.IntN(2)], make([]int, []int{3, 3, 3, 17}[random.IntN(4)])
		for !slices.ContainsFunc(vector, func(n int) bool { return n != 0 }) {
			for i := range vector {
				vector[i] = random.IntN(2*scale) - scale
			}
		}
		return vector
	}
	var chunks []*chunk // oldest first
	declared := false   // whether writes must have valid vectors
	write := func(c *chunk) {
		c.n, c.vector = random.IntN(10), randomVector()
		value := fmt.Sprintf("%q", encodeVector(c.vector...))
		if random.IntN(8) == 0 {
			c.vector, value = nil, []string{`null`, `[1,2,3]`, `"AAAA"`, `"a b!"`, "[" + value + "," + value + "]"}[random.IntN(5)]
			if declared {
				value = "null"
			}
		}
		for _, collection := range []string{"indexed", "plain"} {
			app.OK("PUT", "/"+collection+"/"+c.name, fmt.Sprintf(`{"team":%q,"n":%d,"text":"word%d","Embedding":%s}`, teams[c.team], c.n, c.n%3, value))
		}
	}
	rules := []struct {
		text   string
		allows func(*chunk) bool
	}{
		{"team = ${groups}", func(c *chunk) bool { return c.team < 2 }},
		{"team = ${groups} and n != 4", func(c *chunk) bool { return c.team < 2 && c.n != 4 }},
		{"team = ${groups} or n > 7", func(c *chunk) bool { return c.team < 2 || c.n > 7 }},
		{"team in (select team from seats where member = ${user})", func(c *chunk) bool { return c.team < 2 }},
		{"n < 5", func(c *chunk) bool { return c.n < 5 }},
	}
	filters := []struct {
		text    string
		matches func(*chunk) bool
	}{
		{"true", func(*chunk) bool { return true }},
		{"team = '" + teams[0] + "'", func(c *chunk) bool { return c.team == 0 }},
		{"team = '" + teams[2] + "'", func(c *chunk) bool { return c.team == 2 }},
		{"team = '" + teams[1] + "' and n >= 6", func(c *chunk) bool { return c.team == 1 && c.n >= 6 }},
		{"(n = 1 or n > 8)", func(c *chunk) bool { return c.n == 1 || c.n > 8 }},
		{"n not in (2, 3) and embedding is not null", func(c *chunk) bool { return c.n != 2 && c.n != 3 }},
		{"search('word1', text)", func(c *chunk) bool { return c.n%3 == 1 }},
	}
	queries := testscale.Pick(100, 1000)
	for i := range queries {
		for len(chunks) < 120 {
			chunks = append(chunks, &chunk{name: fmt.Sprint("c", i, "-", len(chunks)), team: random.IntN(3)})
			write(chunks[len(chunks)-1])
		}
		if i == 5 { // The next queries run while the index is built.
			app.OK("PUT", "/indexed/_settings", `{"vectors":["embedding"]}`)
			declared = true
		}
		at := random.IntN(len(chunks))
		write(chunks[at])
		if i%4 == 0 {
			app.OK("DELETE", "/indexed/"+chunks[at].name, "")
			app.OK("DELETE", "/plain/"+chunks[at].name, "")
			chunks = slices.Delete(chunks, at, at+1)
		}
		rule, filter, wanted := rules[i*len(rules)/queries], filters[random.IntN(len(filters))], randomVector()
		if i%(queries/len(rules)) == 0 {
			for _, collection := range []string{"indexed", "plain"} {
				app.OK("PUT", "/"+collection+"/_settings", fmt.Sprintf(`{"rules":{"read":%q}}`, rule.text))
			}
		}
		caller := []*apitest.Rest{ana.Rest, ana.Rest, app.Rest}[random.IntN(3)]
		var want []ranked
		for _, c := range slices.Backward(chunks) {
			if len(c.vector) == len(wanted) && filter.matches(c) && (caller == app.Rest || rule.allows(c)) {
				want = append(want, ranked{c.name, cosineDistance(c.vector, wanted)})
			}
		}
		slices.SortStableFunc(want, func(a, b ranked) int { return cmp.Compare(a.distance, b.distance) })
		limit, pages := 1+random.IntN(12), 1+random.IntN(2)
		want = want[:min(len(want), limit*pages)]
		ql := fmt.Sprintf("%s and embedding near '%s'", filter.text, encodeVector(wanted...))
		for _, collection := range []string{"indexed", "indexed", "indexed", "plain", "plain", "plain"} {
			if got := readRanked(caller, collection, ql, limit, pages); !slices.Equal(got, want) {
				t.Fatalf("query %d on %s under rule %s: %s\n got %v\nwant %v", i, collection, rule.text, ql, got, want)
			}
		}
	}
	app.AwaitStatus("indexed", "ready")
	app.CheckConsistency()
	for p := entity.Partition(1); p <= 2; p++ {
		if digests, agree, err := s.Node.Verifier().Verify(t.Context(), p); !agree || len(digests) != 3 {
			t.Errorf("partition %d has the digests %v: %v", p, digests, err)
		}
	}
}

func TestNearRejectsInvalidQueries(t *testing.T) {
	app := resttest.NewModeledApp(apitest.NewRest(t), "near", `{"version":1,"access":"owner","collections":{"docs":{},
		"chunks":{"vectors":["v","secret"],"hidden":["secret"],"references":{"doc":{"collection":"docs"}},"rules":{"read":"true"}}}}`)
	app.OK("POST", "/chunks", `{"v":"AQI","near":"x"}`)
	for ql, want := range map[string]string{
		"v near 'AAA'": "not zero",
		"v near 'AQ'":  "2 to 4096 dimensions (got 1)",
		"v near '" + strings.Repeat("AQID", 1366) + "'": "2 to 4096 dimensions (got 4098)",
		"v near 'AQI='":                                         "base64url",
		"v near 'AQ+/'":                                         "base64url",
		`v near 'AQ\nID'`:                                       "base64url",
		"v near (0.1, 0.2)":                                     "vector()",
		"v near 'AQI' and w near 'AQI'":                         "at most one near",
		"v near 'AQI' or a = 1":                                 "at most one near",
		"not v near 'AQI'":                                      "at most one near",
		"v near 'AQI' order by created":                         "order by",
		"v near 'AQI' and not location within 1 of 1, 1":        "within",
		"doc.v near 'AQI'":                                      "reference",
		"doc in (select uuid from docs where v near 'AQI')":     "subquery must not use near",
		"select count(*) where v near 'AQI' and w near 'AQI'  ": "at most one near",
	} {
		resp := app.Request("GET", "/chunks?ql="+url.QueryEscape(ql), "")
		if resp.Status != 400 || !strings.Contains(resp.Body, want) {
			t.Errorf("%.60s: got %d %.400s, want 400 with %q", ql, resp.Status, resp.Body, want)
		}
	}
	if resp := app.SignUp("ana").Request("GET", "/chunks?ql=secret+near+'AQI'", ""); resp.Status != 401 {
		t.Errorf("near on a hidden property returned %s", resp.Body)
	}
	for _, ql := range []string{"near = 'x'", "v = 'AQI'", "v is not null order by v", "select near where v near 'AQI'"} {
		if resp := app.Query("/chunks", ql); len(resp.Entities()) != 1 {
			t.Errorf("%s returned %s", ql, resp.Body)
		}
	}
	for _, settings := range []string{`["a","b","c","d","e"]`, `["v","V"]`, `["created"]`, `["v"],"indexes":[["doc","v"]]`} {
		app.Fails("PUT", "/chunks/_settings", `{"vectors":`+settings+`}`, 400, "illegal_argument")
	}
}

func TestUnfitReportsInvalidVectors(t *testing.T) {
	r := apitest.NewRest(t)
	admin := r.As(r.Admin)
	admin.OK("POST", "/chunks", `[{"meta":{"v":"AQI"}},{"meta":{"v":"\u0041QI","value":1}},{"meta":1},{},
		{"meta":{"v":[0.1,0.2]}},{"meta":{"v":[[0.1,0.2]]}},{"meta":{"v":{"0":0.1}}},{"meta":{"v":"AAA"}},{"meta":{"v":"a text"}}]`)
	admin.OK("PUT", "/chunks/_settings", `{"vectors":["Meta.V"]}`)
	body := admin.OK("GET", "/chunks/_settings?unfit=true", "").Body
	if !strings.Contains(body, `"count":5`) || strings.Count(body, `vector in property \"Meta.V\" must`) != 5 {
		t.Errorf("report is %s", body)
	}
	if resp := admin.OK("GET", "/chunks?total=true&limit=1&ql=meta.v+near+'AQI'", ""); apitest.Number(resp.Fields["total"]) != 2 {
		t.Errorf("query returned %s", resp.Body)
	}
}

func TestInvalidVectorsAreRejected(t *testing.T) {
	r := apitest.NewRest(t)
	r.OK("POST", "/chunks", `[{"name":"old","v":[1,2]},{"name":"new","v":"AQI"}]`)
	r.As(r.Admin).OK("PUT", "/chunks/_settings", `{"vectors":["v"]}`)
	for _, value := range []string{`[0.1,0.2]`, `"AAA"`, `"a text"`, `{"0":1}`, `1`} {
		r.Fails("POST", "/chunks", `{"v":`+value+`}`, 400, "illegal_argument")
		r.Fails("PUT", "/chunks/new", `{"v":`+value+`}`, 400, "illegal_argument")
	}
	r.OK("PUT", "/chunks/old", `{"n":1}`)
	r.OK("PUT", "/chunks/new", `{"v":null}`)
}

func TestDeclaredDimensions(t *testing.T) {
	r := apitest.NewRest(t)
	admin := r.As(r.Admin)
	two, three := encodeVector(1, 2), encodeVector(1, 2, 3)
	r.OK("POST", "/chunks", `[{"name":"old","v":"`+three+`"},{"name":"new","v":"`+two+`"}]`)
	if resp := admin.OK("PUT", "/chunks/_settings", `{"vectors":["v"]}`); !strings.Contains(resp.Body, "near omits vectors") {
		t.Errorf("setting without dimensions returned no warning: %s", resp.Body)
	}
	for _, invalid := range []string{`{"property":"v"}`, `{"property":"v","dimensions":4097}`, `{"dimensions":2}`, `{"property":"v","size":2}`, `2`} {
		admin.Fails("PUT", "/chunks/_settings", `{"vectors":[`+invalid+`]}`, 400, "illegal_argument")
	}
	const declared = `"vectors":["w",{"property":"V","dimensions":2}]`
	if resp := admin.Request("PUT", "/chunks/_settings?strict=true", "{"+declared+"}"); resp.Status < 400 || !strings.Contains(resp.Body, "must have 2 dimensions (got 3)") {
		t.Fatalf("declaration that a stored entity violates returned %d %s", resp.Status, resp.Body)
	}
	if resp := admin.OK("PUT", "/chunks/_settings?allowDestructive=true", "{"+declared+"}"); !strings.Contains(resp.Body, declared) || !strings.Contains(resp.Body, `"unfit"`) {
		t.Errorf("settings are %s", resp.Body)
	}
	for _, value := range []string{`"` + encodeVector(3, 2, 1) + `"`, `[1,2]`} {
		body := `{"v":` + value + `}`
		r.Fails("POST", "/chunks", body, 400, "illegal_argument")
		for _, path := range []string{"/chunks/new", "/chunks/old", "/chunks?ql=name='new'"} {
			r.Fails("PUT", path, body, 400, "illegal_argument")
		}
	}
	r.OK("PUT", "/chunks/old", `{"n":1}`)
	r.OK("PUT", "/chunks/old", `{"v":"`+two+`","w":"`+three+`"}`)
	r.OK("GET", "/chunks?ql=v+near+'"+two+"'", "")
	for _, path := range []string{"/chunks", "/chunks/_changes"} {
		r.Fails("GET", path+"?limit=2&ql=v+near+'"+three+"'", "", 400, "illegal_argument")
	}
}

func TestNearInLiveWindow(t *testing.T) {
	r := apitest.NewRest(t)
	put := func(name string, elements ...int) {
		r.OK("PUT", "/chunks/"+name, fmt.Sprintf(`{"v":%q}`, encodeVector(elements...)))
	}
	r.As(r.Admin).OK("PUT", "/chunks/_settings", `{"vectors":["v"]}`)
	put("side", 0, 5)
	put("back", -5, 0)
	path := "/chunks/_changes?ql=" + url.QueryEscape("v near '"+encodeVector(1, 0)+"'")
	r.Fails("GET", path, "", 400, "illegal_argument")
	c := &resttest.LiveClient{Client: r, Path: path + "&limit=2"}
	expect := func(want string) {
		t.Helper()
		var got []string
		for _, change := range c.Poll(0).Changes {
			got = append(got, fmt.Sprint(change.Set["name"], " ", change.Set["metadata"].(map[string]any)["distance"]))
		}
		if strings.Join(got, ", ") != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	expect("side 1, back 2")
	put("same", 9, 0)
	expect("same 0, side 1")
	put("same", 1, 1, 1)
	put("back", 3, 4)
	expect("back 0.4, side 1")
}

func TestNearOnlyReads(t *testing.T) {
	r := apitest.NewRest(t)
	r.OK("POST", "/chunks", `[{"name":"a","v":"fwA"},{"name":"b","v":"AH8"}]`)
	r.OK("POST", "/chunks/a/cites/chunks/b", "")
	for _, path := range []string{"/chunks", "/chunks/a/cites", "/activities"} {
		path += "?limit=1&ql=v+near+'fwA'"
		r.OK("GET", path, "")
		r.Fails("PUT", path, `{"hit":1}`, 400, "illegal_argument")
		r.Fails("DELETE", path, "", 400, "illegal_argument")
	}
}

func TestApproximateNearHasOnePage(t *testing.T) {
	r := apitest.NewRest(t)
	vector := func(first int) string { return encodeVector(append([]int{first}, slices.Repeat([]int{1}, 127)...)...) }
	r.OK("POST", "/chunks", fmt.Sprintf(`[{"name":"a","v":%q},{"name":"b","v":%q},{"name":"c","v":%q}]`, vector(100), vector(-100), vector(9)))
	ql := "?limit=2&ql=" + url.QueryEscape("v near '"+vector(100)+"' approximately")
	resp := r.OK("GET", "/chunks"+ql, "")
	found := resp.Entities()
	if len(found) != 2 || found[0]["name"] != "a" || found[1]["name"] != "c" {
		t.Errorf("got %s, want a and c", resp.Body)
	}
	wantContains(t, resp, `"cursor"`, false)
	r.Fails("GET", "/chunks/_changes"+ql, "", 400, "illegal_argument")
	r.Fails("DELETE", "/chunks"+ql, "", 400, "illegal_argument")
}

package extensions_test

import (
	"encoding/json"
	"fmt"
	"net/url"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

// runQuery runs a query without the limit parameter, which would override a limit in its text.
func runQuery(r *apitest.Rest, path, ql string) apitest.Response {
	r.Helper()
	return r.OK("GET", path+"?ql="+url.QueryEscape(ql), "")
}

// rawRows returns the rows of an aggregate as the server encoded them.
func rawRows(r *apitest.Rest, path, ql string) string {
	r.Helper()
	var body struct{ Rows json.RawMessage }
	if err := json.Unmarshal([]byte(runQuery(r, path, ql).Body), &body); err != nil {
		r.Fatal(err)
	}
	return string(body.Rows)
}

func TestOperatorsAndQuotedNames(t *testing.T) {
	r := apitest.NewSharedRest(t)
	r.OK("POST", "/things", `[{"name":"zero","a":0,"First Name":"Ann","in":1},{"name":"nested","a":{"b":false},"limit":5},{"name":"empty","a":{"b":[]}},
		{"name":"place","a":{"lat":1,"lng":2}},{"name":"other","ab":1,"count":3}]`)
	for ql, want := range map[string]string{
		"a is null": "other empty", "a is not null": "place nested zero", "a.b is not null": "nested", "created is null": "",
		`"first name" = 'ann'`: "zero", `select name where "First Name" is null order by "name" limit 2`: "empty nested",
		"in = 1": "zero", "limit = 5": "nested", "in in (1)": "zero", "limit 1": "other", "select * limit 1": "other", "a = 0 ignored limit 9": "zero",
		"select name, count (count = 3)": "other",
	} {
		if got := apitest.Names(runQuery(r, "/things", ql)); got != want {
			t.Errorf("%s returns %q, want %q", ql, got, want)
		}
	}
	if resp := r.OK("DELETE", "/things?ql=a+is+null&limit=1", ""); resp.Fields["more"] != true {
		t.Errorf("DELETE of a full page returns %s", resp.Body)
	}
	r.As(r.Admin).OK("PUT", "/things/_settings", `{"fields":["b"]}`)
	if got := apitest.Names(runQuery(r, "/things", "a is null")); got != "empty" {
		t.Errorf("without an index, a is null returns %q, want empty", got)
	}
	for _, ql := range []string{"not a = 1", "limit 1", "select count(*)", "b is null limit 1"} {
		r.Fails("DELETE", "/things?ql="+url.QueryEscape(ql), "", 400, "illegal_argument")
	}
}

func TestStrictRequestsRejectIgnoredInput(t *testing.T) {
	r := apitest.NewSharedRest(t)
	r.OK("POST", "/things", `{"name":"a"}`)
	for query, want := range map[string]string{
		"page=2": "use offset", "sort=name": "order by", "limt=3": "limit", "limit=0": "1 to 1000", "limit=1001": "1 to 1000",
		"limit=2&ql=limit+3": "two different limits", "ql=name='a'+junk": "junk", "ql=a=1&q=a=2": "conflicts", "reversed=yes": "true or false",
	} {
		r.OK("GET", "/things?"+query, "")
		if resp := r.Request("GET", "/things?strict=true&"+query, ""); resp.Status != 400 || !strings.Contains(resp.Body, want) {
			t.Errorf("%s: got %d %s, want an error with %q", query, resp.Status, resp.Body, want)
		}
	}
	for _, request := range []string{"DELETE /things?ql=name='a'+limit+1", "DELETE /things/a?ql=b=1", "PUT /things/a?expand=b", "POST /things?limit=1", "GET /events?offset=1"} {
		method, path, _ := strings.Cut(request, " ")
		r.Fails(method, path+"&strict=true", "{}", 400, "illegal_argument")
	}
	for _, path := range []string{"/things?", "/things/a?", "/things/a/likes?"} {
		if got := r.OK("GET", path+"strict=true", "").Header.Get("X-Trellis-Strict"); got != "true" {
			t.Errorf("%s: header is %q", path, got)
		}
	}
	for query, code := range map[string]string{
		"offset=-1": "illegal_argument", "offset=100001": "illegal_argument", "total=yes": "illegal_argument", "strict=1": "illegal_argument",
		"offset=1&offset=2": "illegal_argument", "total=true&total=false": "illegal_argument",
		"ql=a != 1 junk": "query_parse", "ql=select %22a%22 = 1": "query_parse", "ql=select day(a, 'right/UTC'), count(*) group by day": "illegal_argument",
		"ql=a = null": "query_parse", "ql=a in (" + strings.Repeat("1,", 200) + "1)": "illegal_argument",
		"ql=not search('a', b)": "illegal_argument", "ql=search('a', b)&filter=search('a', c)": "illegal_argument", "ql=order by a collate 'xx-!'": "illegal_argument",
		"ql=order by a collate 'bo'": "illegal_argument", "ql=order by a collate 'en-u-co-phonebk'": "illegal_argument",
		"ql=select a, count(*)": "query_parse", "ql=select count(*), count(*)": "query_parse", "ql=select count(*) order by a": "query_parse",
		"ql=select count(*) where a = 1 junk": "query_parse", "ql=select count(*)&total=true": "illegal_argument",
		"ql=select day(a, 'Mars/Olympus'), count(*) group by day": "illegal_argument",
	} {
		r.Fails("GET", "/things?"+strings.ReplaceAll(query, " ", "+"), "", 400, code)
	}
}

func TestAggregatesAreExact(t *testing.T) {
	r := apitest.NewSharedRest(t)
	r.OK("POST", "/sales", `[
		{"name":"a","at":"2026-03-29T00:30:00Z","big":9007199254740993,"f":[1e308,1e308,0.1],"huge":1e308,"text":"b"},
		{"name":"b","at":"2026-03-29","big":[2,"x"],"f":[-1e308,-1e308,0.2],"huge":1e308,"text":"C"},
		{"name":"c","at":1774825200000,"text":true},{"name":"d","at":"soon"}]`)
	r.OK("POST", "/sales/a/likes/sales/b", "")
	r.OK("POST", "/sales/a/likes/sales/c", "")
	for ql, want := range map[string]string{
		"select sum(big), sum(f) as f, avg(huge), sum(none) as none, avg(none) as nothing": `[{"sum":9007199254740995,"f":0.3,"avg":1e+308,"none":0,"nothing":null}]`,
		"select min(text), max(text), max(none) as none":                                   `[{"min":"b","max":"C","none":null}]`,
		"select count(*) where name = 'z'":                                                 `[{"count":0}]`,
		"select week(at, 'Europe/Oslo'), count(*) group by week":                           `[{"week":1774220400000,"count":2},{"week":1774821600000,"count":1},{"week":null,"count":1}]`,
		"select day(at), count(*) group by day order by day desc limit 1":                  `[{"day":1774742400000,"count":3}]`,
		"select hour(at, 'Asia/Kolkata'), count(*) name = 'a' group by hour":               `[{"hour":1774744200000,"count":1}]`,
		"select type, year(at), count(*) name = 'b' group by type, year":                   `[{"type":"sale","year":1767225600000,"count":1}]`,
	} {
		if got := rawRows(r, "/sales", ql); got != want {
			t.Errorf("%s:\ngot  %s\nwant %s", ql, got, want)
		}
	}
	if got := rawRows(r, "/sales/a/likes", "select count(*), sum(big)"); got != `[{"count":2,"sum":2}]` {
		t.Errorf("aggregate of connections is %s", got)
	}
	if resp := r.OK("GET", "/sales/a/likes?total=true&offset=1&limit=1", ""); apitest.Names(resp) != "b" || apitest.Number(resp.Fields["total"]) != 2 {
		t.Errorf("second page of connections is %s", resp.Body)
	}
	if resp := runQuery(r, "/sales", "select name, count(*) group by name limit 3"); resp.Fields["more"] != true {
		t.Errorf("omitted rows are not reported: %s", resp.Body)
	}
	var values []string
	for i := range 400 {
		values = append(values, fmt.Sprint(i))
	}
	r.OK("POST", "/sales", fmt.Sprintf(`{"x":[%s],"y":[%[1]s]}`, strings.Join(values, ",")))
	r.Fails("GET", "/sales?ql="+url.QueryEscape("select x, y, count(*) group by x, y"), "", 400, "query_too_costly")
}

func TestSearchIgnoresAccentsAndRanks(t *testing.T) {
	t.Parallel()
	for _, settings := range []string{`{}`, `{"search":["title","body"]}`} {
		t.Run(settings, func(t *testing.T) {
			r := apitest.NewRest(t)
			r.As(r.Admin).OK("PUT", "/posts/_settings", settings)
			r.OK("POST", "/posts", `[{"name":"short","title":"Login bu"},{"name":"long","title":"The login bu again"},{"name":"prefix","title":"Login bug"},
				{"name":"body","title":"Login","body":["x","bug"]},{"name":"accents","title":"l'été, Café E-Mail Straße ﬁn Ørsted"},
				{"name":"ahmad","title":"أحمد"},{"name":"earphones","title":"ワイヤレスイヤホン"},
				{"name":"east","title":"東京都の天気 한국어 สวัสดีครับ"},{"name":"decomposed","title":"cafe\u0301 \u1112\u1161\u11ab"}]`)
			for text, want := range map[string]string{
				"login bu": "short long prefix body", "bu login": "short long", "cafe": "decomposed accents", "ete e-ma": "accents", "STRASSE fin orst": "accents",
				"احمد": "ahmad", "イヤホン": "earphones", "京都": "east", "都京": "", "한": "decomposed east", "ดีครับ": "east", "": "", "?!": "",
			} {
				if got := apitest.Names(runQuery(r, "/posts", "search('"+text+"', title, body)")); got != want {
					t.Errorf("search for %q returns %q, want %q", text, got, want)
				}
			}
			plan := r.As(r.Admin).OK("GET", "/posts?explain=true&ql=search('login+bu',title)", "").Body
			if strings.Contains(plan, `"title search"`) != (settings != `{}`) {
				t.Errorf("plan is %s", plan)
			}
			r.OK("PUT", "/posts/short", `{"title":"changed"}`)
			r.OK("DELETE", "/posts/long", "")
			r.CheckConsistency()
		})
	}
}

// The expected orders also pin the collation tables, on which cursors depend.
func TestCollationSortsByLanguage(t *testing.T) {
	r := apitest.NewSharedRest(t)
	r.OK("POST", "/words", `[{"name":"Zebra"},{"name":"Äpple"},{"name":"apa"},{"name":"Öl"},{"name":"ost"}]`)
	for order, want := range map[string]string{
		"": "apa ost Zebra Äpple Öl", "collate 'und'": "apa Äpple Öl ost Zebra", "collate 'sv' desc": "Öl Äpple Zebra ost apa",
		"desc collate 'und'": "Zebra ost Öl Äpple apa", "collate 'nb'": "apa ost Zebra Äpple Öl",
	} {
		if got := apitest.Names(runQuery(r, "/words", "order by name "+order)); got != want {
			t.Errorf("order %q is %q, want %q", order, got, want)
		}
	}
}

// at follows a path of object keys and array indexes, and returns the JSON of the value. The key
// "+" stands for metadata.expand.
func at(value any, path ...any) string {
	for _, step := range path {
		if i, isIndex := step.(int); isIndex {
			value = value.([]any)[i]
		} else if object, _ := value.(map[string]any); step == "+" {
			value = object["metadata"].(map[string]any)["expand"]
		} else {
			value = object[step.(string)]
		}
	}
	text, _ := json.Marshal(value)
	return string(text)
}

func TestExpandReturnsWhatTheCallerMayRead(t *testing.T) {
	app := resttest.NewModeledApp(apitest.NewRest(t), "tracker", strings.Replace(trackerConfig, `"projects": {`, `
		"tags": {"rules": {"read": "public = true"}},
		"comments": {"rules": {"read": "public = true", "create": "true"}, "stamp": {"author": "${user}"}, "hidden": ["score"]},
		"projects": {`, 1))
	ana, bo := app.SignUp("ana"), app.SignUp("bo")
	team := resttest.UUIDOf(ana.Rest, "POST", "/_teams", `{"name":"Acme"}`)
	joinTeam(app, team, bo, "member")
	project := resttest.UUIDOf(ana.Rest, "POST", "/projects", `{"team":%q,"name":"Website"}`, team)
	open, private := resttest.UUIDOf(app.Rest, "POST", "/tags", `{"name":"open","public":true}`), resttest.UUIDOf(app.Rest, "POST", "/tags", `{"name":"s3cr3t"}`)
	issue := resttest.UUIDOf(bo.Rest, "POST", "/issues", `{"team":%q,"project":%q,"title":"a","labels":[%q,7,%q,%[2]q],"main":%[3]q}`, team, project, private, open)
	app.OK("PUT", "/groups/"+team, `{"billingId":"s3cr3t"}`)
	app.OK("PUT", "/users/"+bo.ID, `{"phone":"s3cr3t","best":"`+open+`"}`)
	for _, text := range []string{"first", "second", "third"} {
		bo.OK("POST", "/comments", `{"issue":"`+issue+`","public":true,"text":"`+text+`"}`)
	}
	app.OK("POST", "/comments", `{"issue":"`+issue+`","text":"s3cr3t"}`)
	app.OK("PUT", "/comments?ql=select+*", `{"score":"s3cr3t"}`)
	for _, tag := range []string{open, private} {
		app.OK("POST", "/issues/"+issue+"/likes/tags/"+tag, "")
	}
	expand := url.QueryEscape("author.best@tags, project(select name).team, labels@tags, main@tags, assignee, comments:issue(order by created limit 2).author, " +
		"connections:likes, connecting:likes(select count(*)), notes:issue, project.issues:project(select count(*) where title != 'a.b,c)')")
	for _, path := range []string{"/issues?expand=", "/issues/" + issue + "?strict=true&expand="} {
		resp := ana.OK("GET", path+expand, "")
		if strings.Contains(resp.Body, "s3cr3t") || strings.Contains(resp.Body, "bo@") || resp.Header.Get("ETag") != "" {
			t.Errorf("response reveals too much: %v %s", resp.Header, resp.Body)
		}
		for want, paths := range map[string][][]any{
			`"bo"`:          {{"author", "name"}, {"comments:issue", "entities", 1, "+", "author", "name"}},
			"null":          {{"author", "+", "best@tags"}, {"author", "created"}, {"main@tags"}, {"assignee"}, {"project", "team"}},
			`"Acme"`:        {{"project", "+", "team", "name"}},
			`"open"`:        {{"labels@tags", 0, "name"}, {"connections:likes", "entities", 0, "name"}},
			`"second"`:      {{"comments:issue", "entities", 1, "text"}},
			"true":          {{"comments:issue", "more"}},
			"false":         {{"connections:likes", "more"}},
			"[]":            {{"notes:issue", "entities"}},
			`[{"count":0}]`: {{"connecting:likes", "rows"}},
			`[{"count":1}]`: {{"project", "+", "issues:project", "rows"}},
		} {
			for _, path := range paths {
				if got := at(resp.Entity(), append([]any{"+"}, path...)...); got != want {
					t.Errorf("%v is %s, want %s", path, got, want)
				}
			}
		}
	}
	if got := at(app.OK("GET", "/issues?expand=author", "").Entity(), "+", "author", "phone"); got != `"s3cr3t"` {
		t.Errorf("administrator sees the phone number %s", got)
	}
	for _, expand := range []string{"spamScore@tags", "users:best", "comments:score", "comments:issue(select sum(score))", "team(select billingId)", "comments:issue.score@tags"} {
		ana.Fails("GET", "/issues?ql=title='none'&expand="+url.QueryEscape(expand), "", 401, "unauthorized")
	}
	ana.Fails("GET", "/issues?ql=select+max(spamScore)", "", 401, "unauthorized")
	ana.Fails("GET", "/issues?ql=spamScore+in+()", "", 401, "unauthorized")
	for _, expand := range []string{"", "title", "a@roles", "author(name = 1)", "comments:issue(limit 101)", "project.team.a@tags.b@tags", "comments:issue(select count(*)).author", "team(select a),team(select b)"} {
		ana.Fails("GET", "/issues?ql=title='none'&expand="+url.QueryEscape(expand), "", 400, "illegal_argument")
	}
}

func TestInvalidQueriesDoNotRevealHiddenConnections(t *testing.T) {
	r := apitest.NewSharedRest(t)
	admin := r.As(r.Admin)
	admin.OK("PUT", "/docs/_settings", `{"hidden":["score"],"fields":["public"],"rules":{"read":"public = true"}}`)
	admin.OK("POST", "/notes", `{"name":"mine"}`)
	admin.OK("POST", "/notes/mine/likes/docs", `{"name":"private"}`)
	statuses := map[string]int{"created!='x'": 400, "score=1": 401, "select+max(score)": 401}
	for ql := range statuses {
		r.OK("GET", "/notes/mine/likes?ql="+ql, "")
	}
	admin.OK("PUT", "/docs/private", `{"public":true}`)
	for ql, want := range statuses {
		if resp := r.Request("GET", "/notes/mine/likes?ql="+ql, ""); resp.Status != want {
			t.Errorf("%s: got %d %s, want %d", ql, resp.Status, resp.Body, want)
		}
	}
}

func TestExpandEndsThePageAtItsLimits(t *testing.T) {
	if testing.Short() {
		t.Skip("expands references until responses reach their limits")
	}
	t.Parallel()
	apitest.Simulate(t, func(t *testing.T) {
		r := resttest.StartWith(t, apitest.Options{Simulated: true})
		large := resttest.UUIDOf(r, "POST", "/files", `{"text":%q}`, strings.Repeat("-", 1<<20))
		one := `{"file":"` + large + `"}`
		r.OK("POST", "/links", "["+strings.Repeat(one+",", 19)+one+"]")
		first := r.OK("GET", "/links?limit=1000&expand=file@files", "")
		rest := r.OK("GET", "/links?limit=1000&expand=file@files&cursor="+first.Cursor(), "")
		if len(first.Entities()) != 15 || len(rest.Entities()) != 5 {
			t.Errorf("pages have %d and %d entities, want 15 and 5", len(first.Entities()), len(rest.Entities()))
		}
		// An entity that refers to itself 100 times expands to a million entities in three steps.
		self := resttest.UUIDOf(r, "POST", "/nodes", `{"a":1}`)
		r.OK("PUT", "/nodes/"+self, `{"next":[`+strings.Repeat(`"`+self+`",`, 150)+`0]}`)
		r.Fails("GET", "/nodes?expand=next@nodes(select+a).next@nodes(select+a)", "", 400, "query_too_costly")
		if got := at(r.OK("GET", "/nodes?expand=next@nodes", "").Entity(), "+", "next@nodes"); strings.Count(got, `"uuid"`) != 100 {
			t.Errorf("array has %d expanded entities, want 100", strings.Count(got, `"uuid"`))
		}
	})
}

func TestWordIndexChangesOnlyTheCostOfContains(t *testing.T) {
	app := resttest.NewModeledApp(apitest.NewRest(t), "words", `{"version":1,"access":"owner","collections":{"notes":{"words":"none"}}}`)
	app.OK("POST", "/notes", "["+strings.Repeat(`{"title":"other words","body":{"text":"more words"}},`, 300)+`{"name":"a","title":"red fox","body":{"text":"blue whale"}}]`)
	for _, tc := range []struct{ words, shown, unindexed string }{
		{`"none"`, `"none"`, "title body.text"}, {`["Body"]`, `["Body"]`, "title"}, {`"all"`, "", ""}, {`[]`, `"none"`, "title body.text"}, {`null`, "", ""},
	} {
		settings := app.OK("PUT", "/notes/_settings", `{"words":`+tc.words+`}`).Body
		if strings.Contains(settings, `"words":`) != (tc.shown != "") || tc.shown != "" && !strings.Contains(settings, `"words":`+tc.shown) {
			t.Errorf("words %s: settings are %s", tc.words, settings)
		}
		for property, word := range map[string]string{"title": "fox", "body.text": "wha*"} {
			var resp apitest.Response
			waittest.Until(t, "the index is built", func() bool {
				resp = app.OK("GET", "/notes?explain=true&ql="+url.QueryEscape(property+" contains '"+word+"'"), "")
				if apitest.Names(resp) != "a" {
					t.Fatalf("words %s: got %s", tc.words, resp.Body)
				}
				return !strings.Contains(resp.Body, `"building":true`)
			})
			isAdvised, usesIndex := strings.Contains(resp.Body, `"words":["`+property+`"]`), strings.Contains(resp.Body, property+" words")
			if want := strings.Contains(tc.unindexed, property); isAdvised != want || usesIndex == want {
				t.Errorf("words %s: got %s", tc.words, resp.Body)
			}
		}
		app.CheckConsistency()
	}
	for _, words := range []string{`"title"`, `[""]`, `[1]`, `true`, `["*"]`, `["a.*"]`, `["a..b"]`, `["a","A"]`, `["a"],"fields":["ab"]`} {
		app.Fails("PUT", "/notes/_settings", `{"words":`+words+`}`, 400, "illegal_argument")
	}
	if resp := app.Request("PUT", "/notes/_settings", `{"words":"ALL"}`); !strings.Contains(resp.Body, `unknown value \"ALL\"`) {
		t.Errorf("words ALL: got %s", resp.Body)
	}
	app.OK("PUT", "/notes/_settings", `{"words":["A","c.d"],"fields":["a.b","c"]}`)
	app.OK("PUT", "/devices/_settings", `{"words":"none"}`)
}

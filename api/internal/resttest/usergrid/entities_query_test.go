package usergrid_test

import (
	"encoding/json"
	"fmt"
	"net/url"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
)

// books starts a server and loads the books from the query language examples.
func books(t *testing.T) *rest {
	r := newRest(t)
	if err := apitest.PutBooks(r.try); err != nil {
		t.Fatal(err)
	}
	return r
}

func (r *rest) try(method, path, body string) (apitest.Response, error) {
	return r.Do(method, r.App+path, r.Token, body)
}

func TestWorkedExamples(t *testing.T) {
	r := books(t)
	apitest.WorkedExamples(t, "../../../../query/testdata/examples", r.try)
}

// TestProjectionOverREST checks the projections in the query language examples.
func TestProjectionOverREST(t *testing.T) {
	r := books(t)
	a := r.Query("/books", "select title, author where year = 1984")
	if got, _ := json.Marshal(a.Fields["list"]); string(got) != `[["Neuromancer","Gibson"]]` || fmt.Sprint(a.Fields["count"]) != "1" {
		t.Errorf("list %s, count %v", got, a.Fields["count"])
	}
	const id = "0a060000-5e11-11e7-8000-0242ac110002"
	want := `"entities":[{"uuid":"` + id + `","type":"book","title":"Neuromancer","author":"Gibson","metadata":{"path":"/books/` + id + `"}}]`
	if !strings.Contains(a.Unversioned(), want) {
		t.Errorf("%s, want %s", a.Body, want)
	}
	a = r.Query("/books", "select {t: title, c: pub.city} where author = 'dickens'")
	if got, _ := json.Marshal(a.Fields["list"]); string(got) != `[{"c":"London","t":"A Tale of Two Cities"}]` {
		t.Errorf("list %s", got)
	}
	if a = r.Query("/books", "select isbn"); fmt.Sprint(a.Fields["count"]) != "1" || len(a.Entities()) != 10 {
		t.Errorf("count %v of %d entities", a.Fields["count"], len(a.Entities()))
	}
}

// TestQueryPagination pages through query results with every page size, and with writes between
// pages.
func TestQueryPagination(t *testing.T) {
	r := books(t)
	for _, ql := range []string{"", "order by price, title", "stock = true or year > 1970 order by year desc", "title contains 'cities'",
		"location within 10000000 of 37.7749,-122.4194", "order by tags desc", "not rating = 5"} {
		whole := apitest.Names(r.Query("/books", ql))
		for limit := 1; limit <= 11; limit++ {
			var got []string
			for cursor := ""; ; {
				a := r.OK("GET", fmt.Sprintf("/books?limit=%d&ql=%s&cursor=%s", limit, url.QueryEscape(ql), cursor), "")
				if n := apitest.Names(a); n != "" {
					got = append(got, n)
				}
				if cursor = a.Cursor(); cursor == "" {
					break
				}
				if len(a.Entities()) != limit {
					t.Fatalf("%q: a page of %d has %d and a cursor", ql, limit, len(a.Entities()))
				}
			}
			if joined := strings.Join(got, " "); joined != whole {
				t.Errorf("%q in pages of %d: %s, want %s", ql, limit, joined, whole)
			}
		}
	}
	first := r.OK("GET", "/books?limit=4", "")
	r.OK("POST", "/books", `{"name":"b11"}`)
	r.OK("DELETE", "/books/b6", "")
	second := r.OK("GET", "/books?limit=4&cursor="+first.Cursor(), "")
	third := r.OK("GET", "/books?limit=4&cursor="+second.Cursor(), "")
	if apitest.Names(first) != "b10 b9 b8 b7" || apitest.Names(second) != "b5 b4 b3 b2" || apitest.Names(third) != "b1" || third.Cursor() != "" {
		t.Errorf("%s, %s, %s", apitest.Names(first), apitest.Names(second), apitest.Names(third))
	}
}

// TestCursorsAreTiedToTheirQuery verifies that a cursor is valid only for the request that produced
// it.
func TestCursorsAreTiedToTheirQuery(t *testing.T) {
	r := books(t)
	r.OK("POST", "/items", `[{"name":"a"},{"name":"b"}]`)
	ql := "&ql=" + url.QueryEscape("year > 0 order by year")
	cursor := r.OK("GET", "/books?limit=2"+ql, "").Cursor()
	if got := apitest.Names(r.OK("GET", "/books?limit=3"+strings.ToUpper(ql[:4])[:0]+ql+"&cursor="+cursor, "")); got != "b7 b5 b2" {
		t.Errorf("the next page is %s", got)
	}
	for _, path := range []string{
		"/books?cursor=" + cursor, "/books?ql=year>0&cursor=" + cursor, "/items?x=1" + ql + "&cursor=" + cursor, "/books?filter=a=1" + ql + "&cursor=" + cursor,
		"/books?x=1" + ql + "&cursor=x", "/books?x=1" + ql + "&cursor=" + cursor[:len(cursor)-4], "/books?x=1" + ql + "&cursor=" + cursor + "AAAA",
		"/books?x=1" + ql + "&cursor=" + strings.Repeat("A", 5000), "/books/b1/likes?cursor=" + cursor,
		"/books?ql=" + url.QueryEscape("select * where direct b1") + "&cursor=" + cursor,
	} {
		r.Fails("GET", path, "", 400, "illegal_argument")
	}
}

// TestQueryParameters covers parameter aliases, precedence, filters, and the formats that older
// clients use.
func TestQueryParameters(t *testing.T) {
	r := books(t)
	for path, want := range map[string]string{
		"/books?q=year=1984":                                  "b6",
		"/books?query=year=1984":                              "b6",
		"/books?query=year=1&ql=year=1984&q=year=2":           "b6",
		"/books?ql=year=1984&ql=year=1978":                    "b6",
		"/books?q=*&limit=2":                                  "b10 b9",
		"/books?filter=year>1970&filter=stock=true":           "b5 b3",
		"/books?filter=year>1970&ql=price<11":                 "b6 b3 b2",
		"/books?reversed=false&limit=3":                       "b1 b2 b3",
		"/books?reversed=true&limit=2":                        "b10 b9",
		"/books?reversed=false&ql=stock=true":                 "b1 b3 b5 b7",
		"/books?reversed=false&ql=order+by+year+desc&limit=2": "b4 b3",
		"/books?start=0a030000-5e11-11e7-8000-0242ac110002":   "b3 b2 b1",
		"/books?start=nonsense&limit=1":                       "b10",
		"/books?ql=author%2520%253D%2520'dickens'":            "b1",
		"/books;ql=year=1984;limit=5":                         "b6",
		"/books/all?ql=year=1984":                             "b6",
		"/books/%7B%22ql%22%3A%22year%20%3D%201984%22%7D":     "b6",
		"/books?ql=author='o%5C'brien'":                       "b10",
		"/books?ql=title='50%25%20off'":                       "b10",
	} {
		if got := apitest.Names(r.OK("GET", path, "")); got != want {
			t.Errorf("GET %s: %s, want %s", path, got, want)
		}
	}
	r.Fails("GET", "/books?filter=order+by+x", "", 400, "query_parse")
	r.Fails("GET", "/books?filter="+url.QueryEscape("a = \"x\""), "", 400, "query_token")
	a := r.OK("GET", "/books?analyzeOnly=true&ql="+url.QueryEscape("a=1 or b=1 or c=1 or d=1 or e=1"), "")
	if !strings.Contains(a.Body, `"metadata":{"queryWarnings":[{"violation":"operand_count_exceeded","limit":8,"actual":9}]}`) || len(a.Entities()) != 0 {
		t.Errorf("analyzeOnly: %s", a.Body)
	}
	if a = r.OK("GET", "/books?explain=true&limit=0&ql=year=1984", ""); len(a.Entities()) != 0 || a.Fields["plan"] == nil {
		t.Errorf("explain: %s", a.Body)
	}
	if a = r.Query("/books", "location within 1000 of 37.7749, -122.4194"); !strings.Contains(a.Body, `"distance":457.`) {
		t.Errorf("no distance of 457 m: %s", a.Body)
	}
	direct := make([]string, 1001)
	for i := range direct {
		direct[i] = fmt.Sprintf("n%d", i)
	}
	r.Fails("POST", "/books?ql=x", `["a"]`, 400, "illegal_argument")
	if a := r.Request("GET", "/books?ql="+url.QueryEscape("select * where direct "+strings.Join(direct, ",")), ""); a.Status != 400 || a.Code() != "too_many_direct_entities" {
		t.Errorf("direct query for 1001 entities: got %d %.200s, want 400", a.Status, a.Body)
	}
}

// TestWritesByQuery verifies PUT and DELETE requests that select entities with a query.
func TestWritesByQuery(t *testing.T) {
	r := books(t)
	a := r.OK("PUT", "/books?limit=1&ql="+url.QueryEscape("year > 1970 order by year"), `{"seen":true,"price":null}`)
	if apitest.Names(a) != "b5 b2 b6 b3 b4" || strings.Contains(a.Body, `"price"`) || a.Fields["count"] != nil {
		t.Errorf("updated %s: %s", apitest.Names(a), a.Body)
	}
	if got := apitest.Names(r.Query("/books", "seen = true")); got != "b6 b5 b4 b3 b2" {
		t.Errorf("updated entities = %s, want b6 to b2", got)
	}
	r.Fails("PUT", "/books?ql=year=1", `{"a":1}`, 404, "service_resource_not_found")
	r.Fails("PUT", "/books?ql=year>1970", `{"name":"same"}`, 400, "illegal_argument")
	r.Fails("PUT", "/books?ql=year>1970", `[1]`, 400, "json_mapping")
	r.Fails("PUT", "/books?ql=year>1970", ``, 400, "json_parse")
	if got := apitest.Names(r.OK("PUT", "/books?ql=year=1998", `{"name":"renamed"}`)); got != "renamed" {
		t.Errorf("renamed %s", got)
	}
	r.Fails("PUT", "/books?ql=year=1984", `{"name":"RENAMED"}`, 400, "duplicate_unique_property_exists")
	if got := len(r.OK("PUT", "/books?ql=", `{"all":1}`).Entities()); got != 10 {
		t.Errorf("PUT with an empty query updated %d entities, want 10", got)
	}
	r.Fails("DELETE", "/books", "", 405, "unsupported_service_operation")
	if got := apitest.Names(r.OK("DELETE", "/books?limit=2&ql="+url.QueryEscape("all = 1 order by year"), "")); got != "b8 b1" {
		t.Errorf("deleted %s", got)
	}
	if got := len(r.OK("DELETE", "/books?ql=nosuch=1", "").Entities()); got != 0 {
		t.Errorf("deleted %d", got)
	}
	if got := len(r.OK("DELETE", "/books?limit=1000", "").Entities()); got != 8 {
		t.Errorf("deleted %d, want the other 8", got)
	}
	if a := r.OK("GET", "", ""); !strings.Contains(a.Body, `"books":{"title":"Books","count":0`) {
		t.Errorf("unexpected final state: %s", a.Body)
	}
}

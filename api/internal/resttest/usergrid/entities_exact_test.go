package usergrid_test

import (
	"net/url"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
)

func TestUnevaluableConditionsAreRejected(t *testing.T) {
	r := newSharedRest(t)
	r = r.as(r.Admin)
	author := r.OK("POST", "/authors", `{"name":"a","country":"NO"}`).Entity()["uuid"].(string)
	r.OK("PUT", "/books/_settings", `{"fields":["title","author"],"references":{"author":{"collection":"authors"},"editor":{"collection":"authors"}}}`)
	r.OK("POST", "/authors/a/wrote/books", `{"name":"b","title":"x","keep":true,"author":"`+author+`"}`)
	r.OK("POST", "/notifiers", `{"name":"web","provider":"noop"}`)
	r.OK("POST", "/users", `{"username":"ana"}`)
	rejected := func(method, path, body string) {
		t.Helper()
		r.Fails(method, path, body, 400, "illegal_argument")
	}
	for _, condition := range []string{
		"not created >= '2020-01-01'", "modified != true", "created not in (1, 'x')", "not created contains '2020'", "not uuid = 5",
		"not created.year = 2020", "not metadata.size > 0", "not author = 5", "author != true",
	} {
		q := strings.ReplaceAll(url.QueryEscape(condition), "+", "%20")
		for _, path := range []string{"/books?ql=", "/books?filter=", "/books;ql=", "/authors/a/wrote?ql=", "/authors/a/wrote/books?ql="} {
			rejected("PUT", path+q, `{"title":"lost"}`)
			rejected("DELETE", path+q, "")
		}
		rejected("POST", "/books;ql="+q+"/likes/authors/a", "")
		rejected("GET", "/books?strict=true&ql="+q, "")
		rejected("GET", "/books/_changes?strict=true&ql="+q, "")
		rejected("GET", "/books?ql=select+count(*)+where+"+q, "")
		wantLenientRead(r, "/books", condition)
	}
	// An ordinary GET treats keep as missing, so a write with the same query must not evaluate it.
	for _, q := range []string{"not+keep=true", "keep=true", "title='y'+or+not+(title='x'+and+keep=true)", "order+by+keep"} {
		rejected("PUT", "/books?ql="+q, `{"title":"lost"}`)
		rejected("DELETE", "/books?ql="+q, "")
		rejected("DELETE", "/authors/a/wrote?ql="+q, "")
	}
	rejected("DELETE", "/users?ql=not+activated='true'", "")
	rejected("POST", "/devices;ql=not%20created='x'/notifications", `{"payloads":{"web":"x"}}`)
	if !apitest.WithoutExtensions() {
		for condition, want := range map[string]string{"not author.country = 'NO'": "through a reference", "not created > '2020'": "cannot evaluate"} {
			a := r.Fails("POST", "/_batch", `{"operations":[{"method":"DELETE","path":"/books/b","if":"`+condition+`"}]}`, 400, "illegal_argument")
			if !strings.Contains(a.Body, want) {
				t.Errorf("batch with %s: %s", condition, a.Body)
			}
		}
	}
	r.OK("GET", "/books?ql=select+keep,count(*)+group+by+keep", "")
	if a := r.OK("DELETE", "/books?ql=title='x'+and+not+created=5", ""); len(a.Entities()) != 1 {
		t.Errorf("valid condition did not delete the book: %s", a.Body)
	}
}

func TestStrictRequestRejectsNegatedArrayPosition(t *testing.T) {
	r := newSharedRest(t)
	r.OK("POST", "/things", `[{"name":"array","o":[{"a":1}]},{"name":"object","o":{"0":{"a":1}}}]`)
	for _, condition := range []string{"not o.0.a = 1", "o.0.a != 1", "o.0 is null", "o.0.a not in (1)", "not (b = 1 or o.0.a = 1)"} {
		q := url.QueryEscape(condition)
		r.Fails("DELETE", "/things?strict=true&ql="+q, "", 400, "illegal_argument")
		r.Fails("DELETE", "/things?strict=true&filter="+q, "", 400, "illegal_argument")
		r.Fails("GET", "/things?strict=true&ql=select+count(*)+where+"+q, "", 400, "illegal_argument")
		wantLenientRead(r, "/things", condition)
	}
	for condition, want := range map[string]string{"o.0.a = 1 and not b = 1": "object", `not "o.0.a" = 1`: "array", "not o.a = 1": "object"} {
		if got := apitest.Names(r.OK("GET", "/things?strict=true&ql="+url.QueryEscape(condition), "")); got != want {
			t.Errorf("%s matches %q, want %q", condition, got, want)
		}
	}
}

func TestStrictWriteRejectsEmptyQuery(t *testing.T) {
	r := newSharedRest(t)
	r.OK("POST", "/owners", `{"name":"o"}`)
	r.OK("POST", "/owners/o/has/things", `{"name":"a"}`)
	for _, path := range []string{"/things?ql=&", "/things?q=%20&", "/things?filter=&limit=5&", "/things;ql=?", "/owners/o/has?ql=&", "/owners/o/has/things?ql=&"} {
		r.Fails("PUT", path+"strict=true", `{"x":1}`, 400, "illegal_argument")
		r.Fails("DELETE", path+"strict=true", "", 400, "illegal_argument")
	}
	for _, request := range [][2]string{{"GET", "ql=&strict=true"}, {"PUT", "ql="}, {"PUT", "ql=&filter=x=1&strict=true"}, {"DELETE", "ql=select+*&strict=true"}} {
		if got := apitest.Names(r.OK(request[0], "/things?"+request[1], map[string]string{"PUT": `{"x":1}`}[request[0]])); got != "a" {
			t.Errorf("%v selects %q, want all entities", request, got)
		}
	}
}

// wantLenientRead checks that a read accepts an unevaluable condition only in Usergrid's syntax, in
// which these conditions start with "not".
func wantLenientRead(r *rest, path, condition string) {
	r.Helper()
	path += "?ql=" + url.QueryEscape(condition)
	if strings.HasPrefix(condition, "not ") {
		r.OK("GET", path, "")
		return
	}
	r.Fails("GET", path, "", 400, "illegal_argument")
}

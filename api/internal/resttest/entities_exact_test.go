package resttest_test

import (
	"net/url"
	"strings"
	"testing"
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
		"not created.year = 2020", "not metadata.size > 0", "not Author.country = 'NO'", "author.country is null",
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
		r.OK("GET", "/books?ql="+q, "") // Usergrid clients rely on lenient reads.
	}
	// An ordinary GET treats keep as missing, so a write with the same query must not evaluate it.
	for _, q := range []string{"not+keep=true", "keep=true", "title='y'+or+not+(title='x'+and+keep=true)", "order+by+keep"} {
		rejected("PUT", "/books?ql="+q, `{"title":"lost"}`)
		rejected("DELETE", "/books?ql="+q, "")
		rejected("DELETE", "/authors/a/wrote?ql="+q, "")
	}
	rejected("DELETE", "/users?ql=not+activated='true'", "")
	rejected("GET", "/books?ql=select+author.country,count(*)+group+by+author.country", "")
	rejected("POST", "/devices;ql=not%20created='x'/notifications", `{"payloads":{"web":"x"}}`)
	for _, condition := range []string{"not author.country = 'NO'", "not created > '2020'"} {
		a := r.Fails("POST", "/_batch", `{"operations":[{"method":"DELETE","path":"/books/b","if":"`+condition+`"}]}`, 400, "illegal_argument")
		if !strings.Contains(a.Body, "cannot evaluate") {
			t.Errorf("batch with %s: %s", condition, a.Body)
		}
	}
	r.OK("GET", "/books?ql=select+keep,count(*)+group+by+keep", "")
	if a := r.OK("DELETE", "/books?ql=title='x'+and+not+created=5", ""); len(a.Entities()) != 1 {
		t.Errorf("valid condition did not delete the book: %s", a.Body)
	}
}

package usergrid_test

import (
	"net/url"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
)

func TestUnknownParameterRejectsBulkWrite(t *testing.T) {
	r := newSharedRest(t).admin()
	r.OK("POST", "/users", `{"username":"ana"}`)
	r.OK("POST", "/users/ana/likes/cats", `{"name":"tom"}`)
	r.OK("POST", "/users/ana/devices", `{"name":"phone"}`)
	r.OK("POST", "/users/ana/activities", `{"verb":"post"}`)
	object := url.PathEscape(`{"name":"x"}`)
	for _, path := range []string{
		"/cats?name=x&limit=1", "/cats?name=x", "/cats?ql=&name=x", "/cats?QL=name='x'&limit=1", "/cats/*?name=x", "/cats;limit=1?name=x",
		"/cats;limit=1;name=x", "/cats/" + object, "/cats?limit=1&analyzeOnly=true", "/notifications?name=x&limit=1",
		"/users/ana/likes?name=x&limit=1", "/users/ana/likes/cats/*?name=x", "/users/ana/likes/" + object,
		"/users/ana/devices?name=x&limit=1", "/users/ana/feed?name=x&limit=1", "/users/" + object + "/likes/cats/tom",
		"/cats?ql=&ql=name='x'", "/cats?ql=%20&q=name='x'", "/cats?ql=*&queryStatement=name='x'", "/cats;ql=?ql=name='x'",
		"/cats;filter=name='tom'?filter=name='x'", "/cats?client_id=42&limit=1", "/cats?force=x&limit=1", "/cats?limit=1;name=x",
		"/cats?ql=name='tom'&analyzeOnly=true", "/cats?ql=name='tom'&explain=true",
	} {
		r.Fails("PUT", path, `{"changed":true}`, 400, "illegal_argument")
		r.Fails("DELETE", path, "", 400, "illegal_argument")
	}
	if !apitest.WithoutExtensions() {
		for _, path := range []string{"/cats?name=x&limit=1", "/cats;limit=1", "/cats/*", "/cats"} {
			r.Fails("POST", "/_batch", `{"operations":[{"method":"DELETE","path":"`+path+`"}]}`, 400, "illegal_argument")
		}
	}
	for _, query := range []string{"ql=name='x'", "name=x", "updatedBefore=1"} {
		r.Fails("POST", "/cats/_clear?"+query, "", 400, "illegal_argument")
	}
	r.WantProps(r.OK("GET", "/users/ana/likes?name=x", "").Entity(), `{"name":"tom"}`)

	r.Fails("PUT", "/cats?ql=name='tom'&unknown=1", `{"n":1}`, 400, "illegal_argument")
	r.OK("PUT", "/cats;ql=name='tom'?q=name='tom'&query=", `{"n":1}`)
	r.OK("PUT", "/cats/tom?unknown=1", `{"n":2}`)
	if got := apitest.Names(r.OK("DELETE", "/cats?limit=1&reversed=false&_=1", "")); got != "tom" {
		t.Errorf("deleted %q, want tom", got)
	}
}

func TestQueryStatementIsAliasOfQL(t *testing.T) {
	r := newSharedRest(t)
	r.OK("POST", "/cats", `[{"name":"tom"},{"name":"kit"}]`)
	for _, request := range [][3]string{
		{"GET", "/cats?queryStatement=name='tom'"}, {"GET", "/cats;queryStatement=name='tom'"},
		{"PUT", "/cats?queryStatement=name='tom'", `{"n":1}`}, {"DELETE", "/cats?queryStatement=name='tom'&limit=1"},
	} {
		if got := apitest.Names(r.OK(request[0], request[1], request[2])); got != "tom" {
			t.Errorf("%v: got %q, want tom", request, got)
		}
	}
}

func TestWriteRejectsSplitCondition(t *testing.T) {
	r := newSharedRest(t).admin()
	r.OK("POST", "/users", `{"username":"ana"}`)
	r.OK("POST", "/users/ana/likes/cats", `{"name":"tom","a":"x","b":"2"}`)
	r.OK("POST", "/users/ana/devices", `{"name":"phone","a":"x"}`)
	r.OK("POST", "/notifiers", `{"name":"web","provider":"noop"}`)
	for _, query := range []string{
		"?ql=a='x'%20&&%20b='1'", "?ql=a='x'&&b=1", "?filter=a='x'&&b=1", "?q=a='x'&&limit=1", "?ql=a='x'&&", "?ql=a='x'+&+b=1", "?ql=a='x'&b='1'",
		"?ql=a='x'&b%3E1", "?ql=a='x'&amp;filter=b=1", "?ql=a='x'&ql=b='1'", ";ql=a='x'?ql=b='1'", ";ql=a='x';b='1'", "?ql=a='x';b='1'",
		"?ql=a='x'%20and%20b='1&2'", ";ql=a='x'%20and%20b='1?2'",
	} {
		for _, path := range []string{"/cats", "/cats/*", "/users/ana/likes", "/users/ana/likes/cats", "/users/ana/devices"} {
			for _, method := range []string{"PUT", "DELETE"} {
				if a := r.Request(method, path+query, `{"changed":true}`); a.Status != 400 {
					t.Errorf("%s %s%s returned %d", method, path, query, a.Status)
				}
			}
		}
	}
	r.Fails("POST", "/devices?ql=a='x'&&b=1", `{"payloads":{"web":"x"}}`, 400, "illegal_argument")
	r.Fails("POST", "/cats;ql=a='x';ql=b='1'/likes/users/ana", "", 400, "illegal_argument")

	r.WantProps(r.OK("GET", "/cats?ql=a='x'&&b=1", "").Entity(), `{"a":"x","b":"2","name":"tom"}`)
	r.OK("PUT", "/cats/tom?x=1&&y=2", `{"n":1}`)
	for _, query := range []string{"?ql=a='x'%20%26%26%20b='2'", ";ql=a='x'%20&&%20b='2'", "?&ql=a='x'&_=1&", "?ql="} {
		if got := apitest.Names(r.OK("PUT", "/cats"+query, `{"n":1}`)); got != "tom" {
			t.Errorf("%s updated %q, want tom", query, got)
		}
	}
}

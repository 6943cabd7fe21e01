package base_test

import (
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/requestlog"
	"github.com/trellisdb/trellis/api/internal/base/wire"
)

const uuid = "01a2b3c4-5e11-41e7-8000-0242ac110002"

func newRequest(tb testing.TB, target string) *wire.Request {
	tb.Helper()
	fh := new(fasthttp.RequestCtx)
	fh.Request.SetRequestURI(target)
	req, err := wire.NewRequest(tb.Context(), fh, &wire.Limits{Timeout: time.Minute})
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(req.Abandon)
	req.App = &wire.Application{OrganizationName: "acme", Name: "shop"}
	return req
}

func logRequest(l *requestlog.Log, req *wire.Request, status int, fromFunction bool) {
	var r requestlog.Record
	r.Start(req)
	r.Identify(req)
	l.Add(&r, status, wire.Failure{}, fromFunction)
}

func TestPathsAreRedacted(t *testing.T) {
	secret := auth.ClientSecret(auth.OwnerApplication, [auth.SecretEntropy]byte{})
	for _, test := range [][2]string{
		{"/", "/"},
		{"/o/a/items/" + uuid, "/o/a/items/" + uuid},
		{"/o/a/posts/a-long-name-that-consists-of-words", "/o/a/posts/a-long-name-that-consists-of-words"},
		{"/o/a/token?password=pw", "/o/a/token"},
		{"/o/a/token%3Fpassword%3Dpw", "/o/a/token…"},
		{"/o/a/token&password=p/w", "/o/a/token…"},
		{"/o/a/users;ql=pin='1234'/likes", "/o/a/users…"},
		{"http://lee:pw@example.org/o/a", "/o/a"},
		{"/o/a/users/" + secret + "/likes", "/o/a/users/…/likes"},
		{"/o/a/%5FFunctions/hook/pw", "/o/a/_Functions/hook/…"},
		{"/" + strings.Repeat("é", 200), "/" + strings.Repeat("é", 99) + "…"},
	} {
		l := new(requestlog.Log)
		logRequest(l, newRequest(t, test[0]), 200, false)
		if got := l.Search("n1", requestlog.Filter{Limit: 1})[0].Path; got != test[1] {
			t.Errorf("%s is stored as %s, want %s", test[0], got, test[1])
		}
	}
}

func TestFrequentOutcomesDoNotEvictRareOnes(t *testing.T) {
	l := new(requestlog.Log)
	flood := func(status int, fromFunction bool) {
		var wg sync.WaitGroup
		for range 3 {
			req := newRequest(t, "/flood")
			wg.Go(func() {
				for range requestlog.Capacity {
					logRequest(l, req, status, fromFunction)
				}
				l.Search("n1", requestlog.Filter{Limit: 1})
			})
		}
		wg.Wait()
	}
	want := func(words string, n int) {
		t.Helper()
		if got := len(l.Search("n1", requestlog.Filter{Words: words, Limit: 10 * requestlog.Capacity})); got != n {
			t.Errorf("%d entries match %q, want %d", got, words, n)
		}
	}
	logRequest(l, newRequest(t, "/rare"), 404, false)
	logRequest(l, newRequest(t, "/rare"), 503, false)
	flood(200, false)
	want("rare", 2)
	flood(401, false)
	flood(500, true)
	want("rare 503", 1)
	want("flood", 2*requestlog.Capacity)
}

func TestRecordingDoesNotAllocate(t *testing.T) {
	l, req := new(requestlog.Log), newRequest(t, "/acme/shop/items/"+uuid+"/"+strings.Repeat("X", 36))
	if n := testing.AllocsPerRun(100, func() { logRequest(l, req, 200, false) }); n != 0 {
		t.Errorf("recording a request allocates %v times", n)
	}
}

func BenchmarkRecord(b *testing.B) {
	l, req := new(requestlog.Log), newRequest(b, "/acme/shop/items/"+uuid)
	for b.Loop() {
		logRequest(l, req, 200, false)
	}
}

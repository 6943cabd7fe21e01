package requestlog

import (
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/trellisdb/trellis/api/internal/base/auth"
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

func add(l *Log, req *wire.Request, status int, fromFunction bool) {
	var r Record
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
		var r Record
		if r.Start(newRequest(t, test[0])); r.path.String() != test[1] {
			t.Errorf("%s is stored as %s, want %s", test[0], &r.path, test[1])
		}
	}
}

func TestFrequentOutcomesDoNotEvictRareOnes(t *testing.T) {
	l := new(Log)
	flood := func(status int, fromFunction bool) {
		var wg sync.WaitGroup
		for range 3 {
			req := newRequest(t, "/flood")
			wg.Go(func() {
				for range Capacity {
					add(l, req, status, fromFunction)
				}
				l.Search("n1", Filter{Limit: 1})
			})
		}
		wg.Wait()
	}
	want := func(words string, n int) {
		t.Helper()
		if got := len(l.Search("n1", Filter{Words: words, Limit: 10 * Capacity})); got != n {
			t.Errorf("%d entries match %q, want %d", got, words, n)
		}
	}
	add(l, newRequest(t, "/rare"), 404, false)
	add(l, newRequest(t, "/rare"), 503, false)
	flood(200, false)
	want("rare", 2)
	flood(401, false)
	flood(500, true)
	want("rare 503", 1)
	want("flood", 2*Capacity)
}

func TestRecordingDoesNotAllocate(t *testing.T) {
	l, req := new(Log), newRequest(t, "/acme/shop/items/"+uuid+"/"+strings.Repeat("X", 36))
	if n := testing.AllocsPerRun(100, func() { add(l, req, 200, false) }); n != 0 {
		t.Errorf("recording a request allocates %v times", n)
	}
}

func BenchmarkRecord(b *testing.B) {
	l, req := new(Log), newRequest(b, "/acme/shop/items/"+uuid)
	for b.Loop() {
		add(l, req, 200, false)
	}
}

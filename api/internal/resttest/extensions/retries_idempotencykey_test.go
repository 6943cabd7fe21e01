package extensions_test

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

// TestIdempotencyKeyCannotBeReused verifies that a request is rejected and has no effect if the
// same caller has already used its Idempotency-Key for a request that differs in any way.
func TestIdempotencyKeyCannotBeReused(t *testing.T) {
	apitest.RunOnNodeAndCluster(t, testIdempotencyKeyReuse)
}

func testIdempotencyKeyReuse(t *testing.T, r *apitest.Rest) {
	as := func(token, key, method, path, body string) (int, string) {
		status, _, text := r.Exchange(method, r.App+path, body, "Authorization", "Bearer "+token, "Idempotency-Key", key)
		return status, text
	}
	r.OK("POST", "/books", `[{"name":"a","n":1},{"name":"b","n":1},{"name":"c","n":1}]`)
	requests := [][3]string{
		{"POST", "/items", `{"a":1}`},
		{"POST", "/items", `{"a":2}`},
		{"POST", "/others", `{"a":1}`},
		{"PUT", "/items/x", `{"a":1}`},
		{"POST", "/items", `[{"a":1},{"a":2}]`},
		{"POST", "/items", `[{"a":1},{"a":3}]`},
		{"PUT", "/books?ql=n=1", `{"n":1}`},
		{"PUT", "/books?ql=n=1&limit=1", `{"n":1}`},
		{"DELETE", "/books?ql=n=1&limit=1", ""},
		{"POST", "/users", `{"username":"ann","password":"ann-secret"}`},
		{"POST", "/events", `{"timestamp":0,"counters":{"x":1}}`},
	}
	for i, first := range requests {
		key := "key " + strings.Join(first[:], " ")
		status, text := as(r.Admin, key, first[0], first[1], first[2])
		if status != 200 {
			t.Fatalf("%v: %d %s", first, status, text)
		}
		if again, other := as(r.Admin, key, first[0], first[1]+withToken(first[1]), first[2]); again != 200 || !slices.Equal(resttest.UUIDPattern.FindAllString(other, -1), resttest.UUIDPattern.FindAllString(text, -1)) {
			t.Errorf("%v again: %d %s\nfirst %s", first, again, other, text)
		}
		for k, other := range requests {
			if k == i {
				continue
			}
			if status, text := as(r.Admin, key, other[0], other[1], other[2]); status != 422 || !strings.Contains(text, `"error":"idempotency_key_reused"`) {
				t.Errorf("%v with the idempotency key of %v: got %d %s, want 422", other, first, status, text)
			}
		}
	}
	if n := apitest.Number(r.OK("GET", "/items", "").Fields["count"]); n != 7 {
		t.Errorf("%d items, want 7", n)
	}
	// Idempotency keys are scoped to the caller.
	ann := r.Login(r.App, "ann", "ann-secret")
	for _, token := range []string{ann, r.Admin} {
		if status, text := as(token, "mine", "POST", "/items", `{"by":"`+token[:9]+token[len(token)-9:]+`"}`); status != 200 {
			t.Errorf("two callers with the same idempotency key: got %d %s, want 200", status, text)
		}
	}
}

// TestInvalidIdempotencyKeysAreRejected verifies that empty and repeated Idempotency-Key headers
// are rejected rather than ignored, because a client that sends the header expects its write to
// happen only once.
func TestInvalidIdempotencyKeysAreRejected(t *testing.T) {
	r := apitest.NewSharedRest(t)
	for _, keys := range [][]string{{""}, {"a", "b"}, {strings.Repeat("a", 256)}} {
		req, err := http.NewRequest(http.MethodPost, r.URL+r.App+"/items", strings.NewReader(`{"a":1}`))
		if err != nil {
			t.Fatal(err)
		}
		req.Header = http.Header{"Authorization": {"Bearer " + r.Admin}, "Idempotency-Key": keys}
		a, err := r.Send(req)
		if err != nil || a.Status != 400 || a.Code() != "illegal_argument" {
			t.Errorf("%.20q: %d %s, %v", keys, a.Status, a.Body, err)
		}
	}
	if n := len(r.OK("GET", "/items", "").Entities()); n != 0 {
		t.Errorf("%d items were created", n)
	}
}

// TestGuestIdempotencyKeySurvivesAddressChange verifies that a guest that retries from a different
// IP address receives the original response.
func TestGuestIdempotencyKeySurvivesAddressChange(t *testing.T) {
	t.Parallel()
	s := resttest.StartBehindProxy(t)
	r := &apitest.Rest{T: t, Server: s}
	send := func(from, body string) string {
		status, _, text := r.Exchange("POST", "/acme/sandbox/items", body, "X-Forwarded-For", from, "Idempotency-Key", "k")
		if status != 200 {
			t.Fatalf("from %s: %d %s", from, status, text)
		}
		return fmt.Sprint(resttest.UUIDPattern.FindAllString(text, -1))
	}
	first := send("192.0.2.1", `{"a":1}`)
	if again := send("198.51.100.1", `{"a":1}`); again != first {
		t.Errorf("retry from another address returned %s, want %s", again, first)
	}
}

// withToken returns the text to append to path to start an access_token query parameter. The caller
// appends the token itself.
func withToken(path string) string {
	if strings.Contains(path, "?") {
		return "&access_token="
	}
	return "?access_token="
}

package usergrid_test

import (
	"fmt"
	"strings"
	"testing"
)

// TestLargePage requests more data than fits in one response.
func TestLargePage(t *testing.T) {
	if testing.Short() {
		t.Skip("writes nine entities of 2.4 MB")
	}
	r := newRest(t)
	body := strings.Repeat("x", 2_400_000)
	for i := range 9 {
		r.OK("POST", "/items", fmt.Sprintf(`{"n":%d,"a":"%s"}`, i, body))
	}
	first := r.OK("GET", "/items?limit=1000", "")
	if n := len(first.Entities()); n < 5 || n > 8 || first.Cursor() == "" {
		t.Fatalf("%d entities, cursor %q", n, first.Cursor())
	}
	rest := r.OK("GET", "/items?limit=1000&cursor="+first.Cursor(), "")
	if len(first.Entities())+len(rest.Entities()) != 9 || rest.Cursor() != "" {
		t.Errorf("%d and %d entities", len(first.Entities()), len(rest.Entities()))
	}
}

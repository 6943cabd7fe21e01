package usergrid_test

import (
	"fmt"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/testutil/testscale"
)

// TestConnectionsDoNotBypassPermissions verifies that access to one collection does not grant
// access to any other. It builds URL paths by joining up to three path fragments from the hops
// variable, and tries reads, queries, file downloads and writes on each path.
func TestConnectionsDoNotBypassPermissions(t *testing.T) {
	b := newTraversalFixture(t)
	steps := make([]string, len(hops))
	for i := range hops {
		steps[i] = strings.ReplaceAll(hops[i], "{bo}", b.boID)
	}
	part := testscale.Pick(200, 40)
	var short, long []string
	for i, first := range steps {
		short = append(short, "/things/x"+first)
		for j, second := range steps {
			if (i+j)%testscale.Pick(11, 1) != 0 { // By default, check only some of the combinations to keep the test fast.
				continue
			}
			short = append(short, "/things/x"+first+second)
			for k, third := range steps {
				if (i+j+k)%part == 0 {
					long = append(long, "/things/x"+first+second+third)
				}
			}
		}
	}
	paths := append(slices.Clip(short), long...)
	before := b.state()
	for _, path := range paths {
		b.try("GET", path, "")
	}
	for i, path := range short {
		if i%3 != 0 {
			continue
		}
		for _, query := range []string{"?ql=" + url.QueryEscape("select note where level = 7"), "?ql=" + "direct+s,bo," + b.boID, "?explain=true&limit=2&reversed=false"} {
			b.try("GET", path+query, "")
		}
		if status, _, body := b.ana.Exchange("GET", b.ana.App+path, "", "Accept", "application/octet-stream", "Authorization", "Bearer "+b.ana.Token); strings.Contains(body, "classified") {
			t.Errorf("the file of %s: %d %s", path, status, body)
		}
	}
	done := 0
	for i, path := range paths {
		for _, method := range []string{"POST", "PUT", "DELETE"} {
			body := `{"permission":"get:/x","stolen":true}`
			if method == "POST" {
				body = fmt.Sprintf(`{"name":"n%d","path":"p%d","username":"u%d","verb":"post","permission":"get:/x","stolen":true}`, i, i, i)
			}
			if b.try(method, path, "") == 200 || b.try(method, path, body) == 200 || i%5 == 0 && b.try(method, path+"?ql=", body) == 200 {
				if done++; method == "DELETE" {
					b.connect()
				}
			}
		}
	}
	if done < testscale.Pick(5, 20) {
		t.Errorf("insufficient coverage: only %d changes were allowed", done)
	}
	after := b.state()
	for _, line := range before {
		if !slices.Contains(after, line) {
			t.Errorf("missing from the final state: %s", line)
		}
	}
	for _, line := range after {
		if !slices.Contains(before, line) {
			t.Errorf("unexpected addition to the final state: %s", line)
		}
	}
}

package admin

import (
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/node"
)

func TestVerifyReportsDivergenceOnlyAtTheSameIndex(t *testing.T) {
	for want, replicas := range map[string][]node.ReplicaDigest{
		"do NOT agree":            {{Error: "down"}, {Applied: 1, Sum: "a"}, {Applied: 1, Sum: "b"}},
		"did not return its hash": {{Error: "down"}, {Applied: 1, Sum: "a"}, {Applied: 1, Sum: "a"}},
		"different log indexes":   {{Applied: 1, Sum: "a"}, {Applied: 2, Sum: "b"}},
	} {
		var out strings.Builder
		printVerification(&out, &server.Verification{Replicas: replicas})
		if !strings.Contains(out.String(), want) {
			t.Errorf("got %q, want %q", out.String(), want)
		}
	}
}

func TestStatusStartsWithTheVerdict(t *testing.T) {
	problems := []server.Problem{{Severity: "warning", Kind: "disk full", Text: "a\x1b", NextStep: "add space"}}
	for want, view := range map[string]server.ClusterView{
		"degraded: summary\n\nWARNING   disk full: a\\u001b\n          next step: add space\n": {Verdict: "degraded", Summary: "summary", Problems: problems},
	} {
		var out strings.Builder
		printSummary(&out, &view)
		if !strings.HasPrefix(out.String(), want) {
			t.Errorf("got %q, want the prefix %q", out.String(), want)
		}
	}
}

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

func TestStatusReportsLeaderlessPartitionsAsUnavailable(t *testing.T) {
	got := redundancy([]server.PartitionView{{Leader: "a"}, {}, {}})
	if want := "2 partitions are unavailable"; !strings.Contains(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestStatusListsBrokenLinks(t *testing.T) {
	var out strings.Builder
	printSummary(&out, &server.ClusterView{Unreachable: []server.BrokenLink{{From: "a", To: "b"}}})
	if want := "broken link: a cannot reach b\n"; !strings.Contains(out.String(), want) {
		t.Errorf("got %q, want %q", out.String(), want)
	}
}

func TestStatusReportsOutagesDiskFaultsAndZones(t *testing.T) {
	var out strings.Builder
	printSummary(&out, &server.ClusterView{CriticalZones: []string{"east"}, Nodes: []server.NodeView{
		{ID: "a", DownSince: 1, DiskFault: node.RolledBack}, {ID: "b", DiskFault: node.OtherCluster},
	}})
	for _, want := range []string{"outage: a ", "rolled-back disk: a ", "at the address of b;", `zones ["east"]`} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("got %q, want %q", out.String(), want)
		}
	}
}

func TestResolveWarnsBeforeRejectingAMajority(t *testing.T) {
	for _, majority := range []bool{false, true} {
		var out strings.Builder
		printResolution(&out, "3", "", []node.ReplicaDigest{{Sum: "a"}, {Sum: "b", Rejected: true}, {Sum: "c", Rejected: majority}}, false)
		if got := out.String(); strings.Contains(got, "cluster repair 3") != majority || !strings.Contains(got, "Nothing was changed") {
			t.Errorf("rejecting a majority is %v, but the output is %q", majority, got)
		}
	}
}

func TestStatusNamesSaturatedAndPendingPartitions(t *testing.T) {
	var out strings.Builder
	printSummary(&out, &server.ClusterView{Partitions: []server.PartitionView{
		{Partition: 1, Saturated: true, Utilization: 0.9, Heaviest: []server.ApplicationShare{{Application: "a/b", Share: 0.7}, {Application: "c/d", Share: 0.2}}},
		{Partition: 2, Pending: true},
	}})
	for _, want := range []string{"saturated: partition 1 is 90% utilized by a/b (70%), c/d (20%);", "pending: partition 2 "} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("got %q, want %q", out.String(), want)
		}
	}
}

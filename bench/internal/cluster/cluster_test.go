package cluster

import (
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/bench/internal/mesh"
)

// newScriptCluster creates a cluster that runs a shell script as its server binary.
func newScriptCluster(t *testing.T, nodes int, script string) *Cluster {
	t.Helper()
	dir := t.TempDir()
	binary := filepath.Join(dir, "server")
	if err := os.WriteFile(binary, []byte("#!/bin/sh\n"+script), 0o755); err != nil {
		t.Fatal(err)
	}
	c, err := New(t.Context(), Config{Nodes: nodes, Binary: binary, Dir: dir, Superuser: "root", Password: "pw", Secret: "a secret that only the tests know", Args: []string{"--extra"}, Ready: 100 * time.Millisecond})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	})
	return c
}

func TestNetworkFaultsNeedANetwork(t *testing.T) {
	c := newScriptCluster(t, 2, "")
	if err := c.SetLink(0, 1, mesh.Rule{Cut: true}); !errors.Is(err, ErrNoNetwork) {
		t.Errorf("error %v, want %v", err, ErrNoNetwork)
	}
	c.Heal()
}

func TestAddressesAreFree(t *testing.T) {
	addrs, err := freeAddrs(15)
	if err != nil {
		t.Fatal(err)
	}
	seen := make(map[string]bool)
	for _, a := range addrs {
		if seen[a] {
			t.Errorf("%s was returned twice", a)
		}
		seen[a] = true
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	if isFree(l.Addr().String()) {
		t.Errorf("%s is in use", l.Addr())
	}
}

func TestLeaderIsReadFromTheStatus(t *testing.T) {
	body := func(replicas ...string) []Replica {
		return parseReplicas([]byte(`{"status":{"uptime":1,"node":{"id":"n","partitions":[` + strings.Join(replicas, ",") + `]}}}`))
	}
	for _, tc := range []struct {
		name      string
		replicas  [][]Replica
		partition int
		want      int
		known     bool
	}{
		{"no replicas reported", [][]Replica{nil, parseReplicas([]byte(`{"status":{}}`)), parseReplicas([]byte(`<html>`))}, 1, 0, false},
		{"one leads", [][]Replica{body(`{"partition":1,"role":"follower"}`), body(`{"partition":1,"role":"leader"}`)}, 1, 1, true},
		{"newest term", [][]Replica{body(`{"partition":1,"role":"leader","term":3}`), body(`{"partition":1,"role":"leader","term":4}`), body(`{"partition":1,"role":"leader","term":2}`)}, 1, 1, true},
		{"another's leader", [][]Replica{body(`{"partition":2,"role":"leader"}`)}, 1, 0, false},
		{"leads most", [][]Replica{body(`{"partition":0,"role":"leader"}`), body(`{"partition":1,"role":"leader"}`, `{"partition":2,"role":"leader"}`)}, AnyPartition, 1, true},
	} {
		if got, known := FindLeader(tc.replicas, tc.partition); got != tc.want || known != tc.known {
			t.Errorf("%s: node %d, %t; want %d, %t", tc.name, got, known, tc.want, tc.known)
		}
	}
}

func TestBusiestPartitionGrewMost(t *testing.T) {
	before := [][]Replica{{{Partition: 0, Applied: 10}, {Partition: 1, Applied: 5}, {Partition: 2, Applied: 50}}}
	after := [][]Replica{
		{{Partition: 0, Applied: 90}, {Partition: 1, Applied: 24}, {Partition: 2, Applied: 52}},
		{{Partition: 1, Applied: 25}, {Partition: 3, Applied: 1}},
	}
	if p, known := BusiestPartition(before, after); p != 1 || !known {
		t.Errorf("partition %d, %t", p, known)
	}
	if _, known := BusiestPartition(after, after); known {
		t.Error("BusiestPartition reported a partition although none grew")
	}
}

package main

import (
	"encoding/json"
	"encoding/xml"
	"errors"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/uuid"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/fake"
	"github.com/trellisdb/trellis/bench/internal/report"
)

func TestScaleRecoversIDsAfterALostResponse(t *testing.T) {
	server, openErr := fake.Open("", fake.None)
	listener, listenErr := net.Listen("tcp", "127.0.0.1:0")
	if err := errors.Join(openErr, listenErr); err != nil {
		t.Fatal(err)
	}
	go server.Serve(listener)
	defer server.Close()
	items := newScaleItems(client.Target{Addr: listener.Addr().String(), Org: "org", App: "app", Token: "token"}, 1, 5)
	conn := client.NewConn(items.target.Addr, client.Timeout)
	defer conn.Close()
	lost, ids := make([]uuid.UUID, 2), make([]uuid.UUID, 5)
	if err := errors.Join(items.storeBatch(conn, 1, lost), items.storeBatch(conn, 0, ids)); err != nil {
		t.Fatal(err)
	}
	if !slices.Equal(ids[1:3], lost) || slices.Contains(ids, uuid.Nil) {
		t.Errorf("got IDs %v, want five that include %v", ids, lost)
	}
}

func TestScaleMeasuresTheSizeReachedAtTheTimeLimit(t *testing.T) {
	if testing.Short() {
		t.Skip("runs a workload against server processes")
	}
	file := filepath.Join(t.TempDir(), "scale")
	_, err := bench(t, fake.None, "scale", "--time-limit", "1ns", "--loaders", "2", "--connections", "2",
		"--duration", "50ms", "--warm-up", "0", "--settle", "20ms", "--json", file+".json", "--svg", file+".svg")
	// The fake server ignores filters, so any query that is sent fails validation.
	if err != nil && strings.Count(err.Error(), "query at") != strings.Count(err.Error(), "\n")+1 {
		t.Fatal(err)
	}
	var r report.Scale
	encoded, jsonErr := os.ReadFile(file + ".json")
	image, svgErr := os.ReadFile(file + ".svg")
	if err := errors.Join(jsonErr, svgErr, json.Unmarshal(encoded, &r), xml.Unmarshal(image, new(struct{}))); err != nil {
		t.Fatal(err)
	}
	if len(r.Stages) != 1 {
		t.Fatalf("got %d stages, want 1", len(r.Stages))
	}
	stage := r.Stages[0]
	if stage.Entities != 2*scaleBatchSize || stage.BackupBytes <= 0 || stage.RestartSeconds < 0 || stage.Settled == nil {
		t.Errorf("got %+v, want two batches, a backup, a restart and settled reads", stage)
	}
	if stage.Query.Attempts > 0 && err == nil {
		t.Error("the command accepted wrong query results")
	}
}

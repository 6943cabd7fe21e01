package main

import (
	"encoding/json"
	"encoding/xml"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/bench/internal/fake"
	"github.com/trellisdb/trellis/bench/internal/report"
)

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
	if stage.Entities != 2000 || stage.BackupBytes <= 0 || stage.RestartSeconds < 0 || stage.Settled == nil {
		t.Errorf("got %+v, want two batches of 1,000, a backup, a restart and settled reads", stage)
	}
	if stage.Query.Attempts > 0 && err == nil {
		t.Error("the command accepted wrong query results")
	}
}

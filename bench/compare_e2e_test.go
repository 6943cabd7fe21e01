//go:build e2e

package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/bench/internal/fake"
)

func TestCompareMeasuresBothBuilds(t *testing.T) {
	page := filepath.Join(t.TempDir(), "report.html")
	out, err := bench(t, fake.None, "compare", "--against", os.Args[0], "--rounds", "2", "--nodes", "3", "--connections", "1,3",
		"--workloads", "get-id,create", "--duration", "30ms", "--warm-up", "5ms", "--entities", "50", "--html", page)
	if err != nil {
		t.Fatal(err)
	}
	rows := 0
	for line := range strings.Lines(out) {
		if strings.HasPrefix(line, "| get-id |") || strings.HasPrefix(line, "| create |") {
			if rows++; !strings.HasSuffix(line, "| 2 | 0 |\n") {
				t.Errorf("want two pairs without errors: %s", line)
			}
		}
	}
	if rows != 4 {
		t.Errorf("%d rows, want 2 workloads at 2 numbers of connections:\n%s", rows, out)
	}
	if text, err := os.ReadFile(page); err != nil || !strings.Contains(string(text), "<td>get-id</td>") {
		t.Errorf("the page: %v\n%s", err, text)
	}
	if _, err := bench(t, fake.None, "compare"); err == nil || !strings.Contains(err.Error(), "--against") {
		t.Errorf("without another binary: %v", err)
	}
}

func TestRunMeasuresMixes(t *testing.T) {
	file := filepath.Join(t.TempDir(), "shop.yaml")
	if err := os.WriteFile(file, []byte("shopping:\n  mix: {get-id: 5, get-name: 1, list: 1, update: 2, create: 2}\n  bytes: 3000\n  keys: zipfian\nsteady:\n  mix: {get-id: 1}\n  rate: 100\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	out, err := bench(t, fake.None, "run", "--mixes", file, "--limits=false", "--connections", "2", "--operations", "100", "--warm-up", "5ms", "--entities", "50", "--page", "10")
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"| shopping | 2 |", "| steady (open, 100/s) | 2 |"} {
		if !strings.Contains(out, want) {
			t.Errorf("no row %s:\n%s", want, out)
		}
	}
	if strings.Contains(out, "wrong response") || strings.Contains(out, "| get-id |") {
		t.Errorf("report contains errors or workloads that were not requested:\n%s", out)
	}
}

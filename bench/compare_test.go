package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/bench/internal/fake"
)

func TestRunComparesTwoBuilds(t *testing.T) {
	page := filepath.Join(t.TempDir(), "report.html")
	out, err := bench(t, fake.None, "run", "--against", os.Args[0], "--rounds", "2", "--nodes", "3", "--connections", "1,3",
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
	if _, err := bench(t, fake.None, "run", "--against", os.Args[0], "--tls"); err == nil || !strings.Contains(err.Error(), "--against cannot") {
		t.Errorf("got error %v, want a rejection of --tls", err)
	}
}

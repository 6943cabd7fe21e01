package main

import (
	"strings"
	"testing"
)

// TestFeatureWorkloadsReturnCorrectResults builds the real server, because the fake one has none of
// the features. The command fails if any response is wrong.
func TestFeatureWorkloadsReturnCorrectResults(t *testing.T) {
	if testing.Short() {
		t.Skip("builds the server")
	}
	t.Chdir("..")
	var out strings.Builder
	c := root()
	c.SetOut(&out)
	c.SetArgs([]string{"features", "--data-dir", t.TempDir(), "--ready", "5m", "--entities", "1200", "--subscribers", "3",
		"--rounds", "1", "--connections", "2", "--operations", "10", "--duration", "0", "--warm-up", "0"})
	if err := c.ExecuteContext(t.Context()); err != nil {
		t.Fatal(err)
	}
	for _, name := range featureWorkloads {
		if !strings.Contains(out.String(), "| "+name+" | 2 |") {
			t.Errorf("report has no row for %s:\n%s", name, &out)
		}
	}
}

package main

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/storage/testscale"
)

// TestSlowListsAreCurrent verifies that each list of slow tests is in use, and that each of its
// lines names a test that "make slow" can run without a build tag.
func TestSlowListsAreCurrent(t *testing.T) {
	for _, p := range packages(t) {
		list, err := os.ReadFile(filepath.Join(p.dir, testscale.SlowList))
		if os.IsNotExist(err) {
			continue
		} else if err != nil {
			t.Fatal(err)
		}
		var sources []byte
		for _, name := range p.tests {
			source, err := os.ReadFile(filepath.Join(p.dir, name))
			if err != nil {
				t.Fatal(err)
			}
			sources = append(sources, source...)
		}
		if !bytes.Contains(sources, []byte("\ttestscale.OmitSlowTests()\n")) {
			t.Errorf("%s: TestMain must call testscale.OmitSlowTests", p.name)
		}
		for name := range strings.SplitSeq(strings.TrimSuffix(string(list), "\n"), "\n") {
			if !bytes.Contains(sources, []byte("\nfunc "+name+"(")) {
				t.Errorf("%s: %s names the unknown test %q", p.name, testscale.SlowList, name)
			}
		}
	}
}

package protocol

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/testutil/goldentest"
)

// TestFeaturesArePinned fails if a feature moves to another protocol or is deleted, either of which
// changes the replay of stored logs. Only add lines to the golden file.
func TestFeaturesArePinned(t *testing.T) {
	source, err := os.ReadFile("features.go")
	if err != nil {
		t.Fatal(err)
	}
	var list strings.Builder
	for _, match := range regexp.MustCompile(`(\w+) +Feature = (\d+)`).FindAllStringSubmatch(string(source), -1) {
		list.WriteString(match[2] + " " + match[1] + "\n")
	}
	goldentest.Compare(t, "features.golden", list.String())
}

// Stored data must open in every later release.
func TestOldestVersionsNeverIncrease(t *testing.T) {
	if Oldest != 13 || OldestState != 9 {
		t.Errorf("Oldest is %d and OldestState is %d, want 13 and 9", Oldest, OldestState)
	}
}

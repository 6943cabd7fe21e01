package raftfsm

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/testutil/goldentest"
	"github.com/trellisdb/trellis/raftfsm/internal/write"
)

const writeSequencePage = "../docs/reference/write-sequence.md"

// TestDocumentedWriters checks the table of writers, and generates it with -rewrite.
func TestDocumentedWriters(t *testing.T) {
	page, err := os.ReadFile(writeSequencePage)
	if err != nil {
		t.Fatal(err)
	}
	table := regexp.MustCompile(`(?s)<!-- writers -->\n.*?<!-- end -->`)
	if !table.Match(page) {
		t.Fatal("the page has no table of writers")
	}
	var rows strings.Builder
	rows.WriteString("<!-- writers -->\n")
	rows.WriteString("| Writer | Rules | Defaults | Hook | Schema | Sizes | References | Sequences | Unique keys | Taken name | Trigger | Restricted deletion |\n")
	rows.WriteString(strings.Repeat("| --- ", 12) + "|\n")
	for _, p := range write.Policies() {
		rows.WriteString("| " + strings.Join(describePolicy(p), " | ") + " |\n")
	}
	rows.WriteString("<!-- end -->")
	goldentest.CompareFile(t, writeSequencePage, table.ReplaceAllLiteralString(string(page), rows.String()))
}

func describePolicy(p write.Policy) []string {
	runs := map[bool]string{true: "yes", false: "no"}
	return []string{
		p.Name,
		runs[!p.SkipAuthorization],
		runs[p.Properties == write.Input],
		[]string{write.HookRequired: "yes", write.HookAlreadyRun: "has already run", write.HookSkipped: "no"}[p.Hook],
		runs[!p.SkipSchema],
		runs[!p.SkipSizes],
		runs[p.References != write.ReferencesSkipped],
		runs[!p.SkipSequences],
		runs[!p.SkipKeys],
		[]string{write.DuplicatesRejected: "rejected", write.DuplicatesRenamed: "renamed"}[p.Duplicates],
		[]string{write.TriggerQueued: "yes", write.TriggerForced: "forced", write.TriggerSkipped: "no"}[p.Trigger],
		[]string{write.DependentsChecked: "rejected", write.DependentsCascaded: "allowed", write.DependentsKept: "allowed, without a cascade"}[p.Dependents],
	}
}

// TestAllPoliciesAreListed protects the table of writers and the workloads, which use [Policies].
func TestAllPoliciesAreListed(t *testing.T) {
	source, err := os.ReadFile("internal/write/policy.go")
	if err != nil {
		t.Fatal(err)
	}
	declared := regexp.MustCompile(`(?m)^\t[A-Z]\w* = (Policy\{|managed\()`).FindAll(source, -1)
	if len(declared) != len(write.Policies()) {
		t.Errorf("policy.go declares %d policies, but Policies lists %d", len(declared), len(write.Policies()))
	}
}

// TestNoOtherPackageBypassesThePipeline searches the state machine for the code that encodes a
// record, declares a policy or creates a meter.
func TestNoOtherPackageBypassesThePipeline(t *testing.T) {
	forbidden := regexp.MustCompile(`entity\.AppendRecord\(|keys\.AppendEntity\(|entity\.SetEdgeFlag\(|write\.Policy\{|work\.(NewMeter\(|Meter\{|Controller\b|NoCeiling)|\.Uncounted\(`)
	allowed := map[string]string{
		"lookup": "keys.AppendEntity(", // It only reads.
		"usage":  "keys.AppendEntity(", // It only compares keys.
		"txn":    "work.Controller work.NoCeiling",
	}
	files, err := filepath.Glob("internal/*/*.go")
	if err != nil || len(files) == 0 {
		t.Fatalf("found no source files: %v", err)
	}
	for _, file := range files {
		pkg := filepath.Base(filepath.Dir(file))
		if pkg == "write" || strings.HasSuffix(file, "_test.go") {
			continue
		}
		source, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, match := range forbidden.FindAllString(string(source), -1) {
			if !strings.Contains(allowed[pkg], match) {
				t.Errorf("%s must not use %s", file, match)
			}
		}
	}
}

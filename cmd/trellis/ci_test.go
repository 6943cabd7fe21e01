package main

import (
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// TestMakefileSelectsExistingTests verifies that each test name or prefix in the Makefile matches a
// test. After a rename, a CI step would otherwise pass without running the test.
func TestMakefileSelectsExistingTests(t *testing.T) {
	t.Parallel()
	root := filepath.Join("..", "..")
	var declarations strings.Builder
	err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		if err == nil && (d.Name() == "node_modules" || d.Name() == ".git" && d.IsDir()) {
			return fs.SkipDir
		}
		if err != nil || !strings.HasSuffix(path, "_test.go") {
			return err
		}
		source, err := os.ReadFile(path)
		for line := range strings.Lines(string(source)) {
			if strings.HasPrefix(line, "func Test") {
				declarations.WriteString(line)
			}
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	makefile, err := os.ReadFile(filepath.Join(root, "Makefile"))
	if err != nil {
		t.Fatal(err)
	}
	names := regexp.MustCompile(`\bTest[A-Z]\w*`).FindAllString(string(makefile), -1)
	if len(names) == 0 {
		t.Error("found no test names in the Makefile")
	}
	for _, name := range names {
		if !strings.Contains(declarations.String(), "func "+name) {
			t.Errorf("the Makefile names %s, which matches no test", name)
		}
	}
}

func TestCISummarizesFailures(t *testing.T) {
	t.Parallel()
	const noise = "ok  \texample/passed\t0.1s\nlevel=ERROR msg=expected\n"
	for _, tc := range []struct{ name, before, want, after string }{
		{"subtest", noise, "--- FAIL: TestA (0.00s)\n    --- FAIL: TestA/b (0.00s)\n        a_test.go:7: got 1,\n            want 2\n", "FAIL\n" + noise},
		{"late error", noise, "--- FAIL: TestA (0.00s)\n" + strings.Repeat("    a_test.go:5: step\n", 50) + "    a_test.go:7: error\n", noise},
		{"timeout", noise, "panic: test timed out after 10m0s\n\trunning tests:\n\t\tTestA (10m0s)\nFAIL\texample/a\t600s\n", noise},
		{"race", noise, "WARNING: DATA RACE\nWrite at 0x1 by goroutine 7:\n", "==================\n" + noise},
		{"compiler", noise, "a/a.go:3:2: undefined: b\nFAIL\texample/a [build failed]\n", noise},
		{"node", "ok 1 - first\n", "not ok 2 - second\n  ---\n  error: 'got 1'\n", "  ...\nok 3 - third\n"},
		{"other", "early\n", strings.Repeat("late\n", 40), ""},
	} {
		cmd := exec.CommandContext(t.Context(), filepath.Join("..", "..", ".ci", "failures"))
		cmd.Stdin = strings.NewReader(tc.before + tc.want + tc.after)
		if got, err := cmd.CombinedOutput(); err != nil || string(got) != tc.want {
			t.Errorf("%s: got %q and error %v, want %q", tc.name, got, err, tc.want)
		}
	}
}

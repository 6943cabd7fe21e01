package main

import (
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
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

// goToolchain returns the toolchain that go.mod names.
func goToolchain(t *testing.T) string {
	_, rest, _ := strings.Cut(readRepositoryFile(t, "go.mod"), "\ntoolchain ")
	toolchain, _, _ := strings.Cut(rest, "\n")
	return toolchain
}

func TestImageUsesTheModuleToolchain(t *testing.T) {
	t.Parallel()
	want := " golang:" + strings.TrimPrefix(goToolchain(t), "go") + " "
	if !strings.Contains(readRepositoryFile(t, "Dockerfile"), want) {
		t.Errorf("the Dockerfile must build with%s", want)
	}
}

// TestMakeSelectsBuildSettings runs Make with a script in place of the go command.
func TestMakeSelectsBuildSettings(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("make"); err != nil {
		t.Skip("requires Make")
	}
	const script = `#!/bin/sh
[ -n "$FAKE_VERSION" ] || exit 127
case "$*" in
"env GOVERSION") echo "$FAKE_VERSION" ;;
"env GOFLAGS") echo "$GOFLAGS" ;;
test*) echo "$CGO_ENABLED,$GOFLAGS,$GOTOOLCHAIN,$*" ;;
build*) printf 'example/a\na.go:1:1: syntax error\n' >&2; exit 1 ;;
esac
`
	fake := filepath.Join(t.TempDir(), "go")
	syscall.ForkLock.RLock() // A child of another test would inherit the open file, and make it busy.
	err := os.WriteFile(fake, []byte(script), 0o700)
	syscall.ForkLock.RUnlock()
	if err != nil {
		t.Fatal(err)
	}
	const flags = "0,-p=1 '-toolexec=env GOGC=off GOMEMLIMIT=2GiB' -trimpath -gcflags=all=-dwarf=false " +
		"'-gcflags=github.com/trellisdb/trellis/api/internal/resttest/...=-N -l -dwarf=false',"
	for _, tc := range []struct {
		version, target, want string
		fails                 bool
	}{
		{"go1.27.3", "test", flags + "local,test -short -vet=off ./...", false},
		{"go1.28rc1", "test", flags + goToolchain(t) + ",", false},
		{"go1.30.0", "test", flags + goToolchain(t) + ",", false},
		{"", "test", "Trellis requires Go", true},
		{"go1.27.3", "trellis", "a.go:1:1: syntax error", true},
	} {
		cmd := exec.CommandContext(t.Context(), "make", "-C", filepath.Join("..", ".."), tc.target)
		cmd.Env = append(os.Environ(), "GO="+fake, "FAKE_VERSION="+tc.version, "GOFLAGS=-p=1", "GOTOOLCHAIN=local", "CGO_ENABLED=1", "MAKEFLAGS=")
		out, err := cmd.CombinedOutput()
		if (err != nil) != tc.fails || !strings.Contains(string(out), tc.want) {
			t.Errorf("make %s with Go %q: got %q and error %v, want %q", tc.target, tc.version, out, err, tc.want)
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

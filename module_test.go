package trellis_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// TestEmbeddingFromAnotherModule runs the package's examples in a module that imports Trellis.
func TestEmbeddingFromAnotherModule(t *testing.T) {
	if testing.Short() {
		t.Skip("links the server in another module")
	}
	root, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	read := func(name string) string {
		content, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		return string(content)
	}
	if strings.Contains(read("go.mod"), "=>") {
		t.Error("go.mod has a replace directive, which an importing module would ignore")
	}
	// Unlike a requirement, a workspace lets the build reuse the compiled packages of this module.
	goLine := regexp.MustCompile(`(?m)^go .*\n`).FindString(read("go.mod"))
	for name, content := range map[string]string{
		"go.mod":          "module example.test/app\n" + goLine,
		"go.work":         goLine + fmt.Sprintf("use .\nuse %q\n", root),
		"example_test.go": read("example_test.go"),
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	cmd := exec.CommandContext(t.Context(), "go", "test", "-v", "-vet=off", ".")
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), "--- PASS: ExampleStart") {
		t.Fatalf("go test: %v\n%s", err, out)
	}
}

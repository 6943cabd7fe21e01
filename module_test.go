package trellis_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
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
	// Copying the requirements and checksums makes the build independent of the network.
	for _, name := range []string{"go.mod", "go.sum", "example_test.go"} {
		content, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		if name == "go.mod" {
			const module = "github.com/trellisdb/trellis"
			_, requirements, _ := strings.Cut(string(content), "\n")
			content = fmt.Appendf(nil, "module example.test/app\n%s\nrequire %s v0.0.0\nreplace %[2]s => %q\n", requirements, module, root)
		}
		if err := os.WriteFile(filepath.Join(dir, name), content, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	cmd := exec.CommandContext(t.Context(), "go", "test", "-v", "-vet=off", ".")
	cmd.Dir, cmd.Env = dir, append(os.Environ(), "GOPROXY=off")
	if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), "--- PASS: ExampleStart") {
		t.Fatalf("go test: %v\n%s", err, out)
	}
}

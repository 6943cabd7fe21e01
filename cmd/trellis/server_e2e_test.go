//go:build e2e

package main

import (
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

// TestGeneratedPasswordIsStoredInFile verifies that an unconfigured node generates a superuser
// password, stores it only in a file, and prints sign-in instructions at every start. Configuring a
// password must delete the file.
func TestGeneratedPasswordIsStoredInFile(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	path := filepath.Join(dir, "superuser-password")
	for range 2 {
		p := launch(t, dir)
		var command string
		// The server accepts requests before it prints the banner.
		waittest.Until(t, "the server prints sign-in instructions", func() bool {
			_, rest, _ := strings.Cut(p.out.String(), "Sign in: ")
			command, _, _ = strings.Cut(rest, "\n")
			return command != ""
		}, p.out)
		if out, err := exec.Command("sh", "-c", command+" --silent --fail").CombinedOutput(); err != nil || !strings.Contains(string(out), "access_token") {
			t.Errorf("%s: %v\n%s", command, err, out)
		}
		password, err := os.ReadFile(path)
		if err != nil || modeOf(t, path) != 0o600 {
			t.Fatalf("password file: %v", err)
		}
		if strings.Contains(p.out.String(), strings.TrimSpace(string(password))) {
			t.Errorf("the password was printed:\n%s", p.out)
		}
		if err := p.stop(syscall.SIGTERM); err != nil {
			t.Fatalf("stop: %v\n%s", err, p.out)
		}
	}
	launch(t, dir, "TRELLIS_SUPERUSER_PASSWORD=another one")
	if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the obsolete password file was not deleted: %v", err)
	}
}

package app

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// writeTree creates a directory with the given files. Contents that start with "->" are the target
// of a symbolic link.
func writeTree(t *testing.T, files map[string]string) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "dist")
	for name, content := range files {
		name = filepath.Join(dir, name)
		err := os.MkdirAll(filepath.Dir(name), 0o700)
		if target, isLink := strings.CutPrefix(content, "->"); err == nil && isLink {
			err = os.Symlink(target, name)
		} else if err == nil {
			err = os.WriteFile(name, []byte(content), 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func TestSiteArchiveRejectsSecrets(t *testing.T) {
	t.Parallel()
	const begin = "-----BEGIN " + "PRIVATE KEY-----"
	for _, c := range []struct {
		want  string
		files map[string]string
	}{
		{"symbolic link must", map[string]string{"../secret": "x", "a": "->../secret"}},
		{"symbolic link must", map[string]string{"../outside/b": "x", "a": "->../outside"}},
		{"symbolic link must", map[string]string{".env": "x", "a": "->.env"}},
		{"symbolic link must", map[string]string{".git/b": "x", "a": "->.git"}},
		{"cycle", map[string]string{"a/b": "->../b", "b/a": "->../a"}},
		{"cycle", map[string]string{"a": "->."}},
		{"private key", map[string]string{"tls.pem": begin + "\nMIIE"}},
		{"private key", map[string]string{"account.json": `{"private_key": "` + begin + `\nMIIE"}`}},
		{"node_modules", map[string]string{"node_modules/a.js": "x", "package.json": "{}"}},
	} {
		if err := writeSiteArchive(io.Discard, writeTree(t, c.files), func(string) {}); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%v: got %v, want %q", c.files, err, c.want)
		}
	}
}

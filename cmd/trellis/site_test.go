package main

import (
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// writeSite creates a directory with the given files. Contents that start with "->" are the target
// of a symbolic link.
func writeSite(t *testing.T, files map[string]string) string {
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

func TestSiteCommands(t *testing.T) {
	url := startServer(t, t.TempDir(), "TRELLIS_SUPERUSER_PASSWORD="+clusterPassword, "TRELLIS_PARTITIONS=1")
	cli := func(want string, args ...string) {
		t.Helper()
		if args[0] != "hosts" {
			args = append(args, "--org", "acme", "--app", "sandbox")
		}
		out, err := runAsSuperuser(t, clusterPassword, append(args, "--url", url)...)
		if (err != nil) != strings.HasPrefix(want, "trellis:") || !regexp.MustCompile("(?s)"+want).MatchString(out) {
			t.Fatalf("trellis %q: %v; want %s, got:\n%s", args, err, want, out)
		}
	}
	send := func(method, host, path, body, want string) {
		t.Helper()
		req, err := http.NewRequestWithContext(t.Context(), method, url+path, strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		req.Host = host
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		if got, err := io.ReadAll(resp.Body); err != nil || !strings.Contains(string(got), want) {
			t.Fatalf("%s%s: got %q, %v; want %q", host, path, got, err, want)
		}
	}
	send("POST", "localhost", "/management/orgs", `{"organization":"acme","username":"dana","email":"dana@example.com","password":"s3same-open"}`, "acme")

	first := writeSite(t, map[string]string{"index.html": "first", "copy.html": "->index.html", ".env": "secret", ".git/config": "secret", ".well-known/security.txt": "contact",
		"node_modules/.pnpm/a/b.js": "module", "node_modules/a": "->.pnpm/a", "_redirects": "/copy /"})
	cli(`skipped hidden \.env.*skipped hidden \.git\n.*warning: _redirects:1: .*Release 1 .*http://sandbox\.acme\.localhost:\d+/`, "deploy", first, "--site")
	send("GET", "sandbox.acme.localhost", "/.env", "", "Not Found")
	send("GET", "sandbox.acme.localhost", "/.well-known/security.txt", "", "contact")
	send("GET", "sandbox.acme.localhost", "/copy.html", "", "first")
	send("GET", "sandbox.acme.localhost", "/node_modules/a/b.js", "", "module")
	cli("trellis: .*_headers:1: ", "deploy", writeSite(t, map[string]string{"_headers": "A: b"}), "--site")
	cli(`Approved app\.example\.org.*Release 2 `, "deploy", writeSite(t, map[string]string{"index.html": "second"}), "--site", "--host", "App.example.org")
	send("GET", "app.example.org", "/", "", "second")
	cli("Release 1 ", "site", "rollback")
	send("GET", "app.example.org", "/", "", "first")
	cli(`\n2 .*stored\s+1 .*active`, "site", "releases")
	cli("trellis: --host requires --site", "deploy", first, "--host", "app.example.org")
	cli("trellis: .*add --site", "deploy", first)
	cli("trellis: .*build the front end first", "deploy", first+"-missing", "--site")
	cli("Removed the site", "undeploy", "--site")
	send("GET", "sandbox.acme.localhost", "/", "", "No site is deployed")
	cli("Revoked app.example.org", "hosts", "revoke", "app.example.org")
	cli(`app\.example\.org +acme/sandbox +revoked`, "hosts", "list")
}

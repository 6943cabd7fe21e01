package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/cmd/internal/importer"
	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
	"github.com/trellisdb/trellis/internal/buildinfo"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/storage/transfer"
)

// buildConverterOnce builds trellis-import and create-pocketbase in binDir.
var buildConverterOnce = sync.OnceValue(func() error {
	const source = "../trellis-import"
	// Listing the source files makes the cached test results depend on them.
	if err := filepath.WalkDir(source, func(_ string, _ fs.DirEntry, err error) error { return err }); err != nil {
		return err
	}
	out, err := exec.Command("go", "build", "-buildvcs=false", "-ldflags=-w", "-o", binDir, source, source+"/testdata/create-pocketbase").CombinedOutput()
	if err != nil {
		return fmt.Errorf("build trellis-import: %w\n%s", err, out)
	}
	return nil
})

// buildConverter makes trellis-import available in binDir, or skips the test in short mode.
func buildConverter(t *testing.T) {
	t.Helper()
	if testing.Short() {
		t.Skip("builds trellis-import")
	}
	if err := buildConverterOnce(); err != nil {
		t.Fatal(err)
	}
}

// runWithConverter runs a command against s in a child process that has binDir in its PATH. It
// returns the command's output up to its final error message, and that message as an error.
func runWithConverter(t *testing.T, s *apitest.Server, args ...string) (string, error) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), binary, append(args, "--url", s.URL, "--superuser", apitest.SuperuserName)...)
	cmd.Env = append(os.Environ(), "TRELLIS_SUPERUSER_PASSWORD="+apitest.SuperuserPassword, "PATH="+binDir+string(os.PathListSeparator)+os.Getenv("PATH"))
	text, err := cmd.CombinedOutput()
	out := "\n" + string(text)
	if at := strings.LastIndex(out, "\ntrellis: "); err != nil && at >= 0 {
		return out[:at], errors.New(out[at+1:])
	}
	return out, err
}

func prependToPath(t *testing.T, dir string) {
	t.Helper()
	t.Setenv("PATH", dir+string(os.PathListSeparator)+os.Getenv("PATH"))
}

// createPocketBase creates a PocketBase data directory from a file of SQL statements.
func createPocketBase(t *testing.T, dir, statements string) {
	t.Helper()
	buildConverter(t)
	if out, err := exec.CommandContext(t.Context(), filepath.Join(binDir, "create-pocketbase"), dir, statements).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
}

// fakeConverter installs a shell script as trellis-import. The script runs in the returned
// directory, where the file "valid" contains a conversion of one locked entity.
func fakeConverter(t *testing.T, script string) (dir string) {
	t.Helper()
	var valid bytes.Buffer
	err := importer.Convert(t.Context(), &valid, "parse", func(s *importer.Spool) error {
		s.Restrict("notes", importer.Access{})
		s.Drop("a lost file", 1)
		e := &transfer.Entity{Collection: "notes", ID: importer.EntityID("parse", "Note", "1"), JSON: []byte(`{"text":"s3cret"}`)}
		return s.Add(importer.Location{File: "Note.json"}, &transfer.Line{Kind: transfer.KindEntity, Entity: e})
	})
	if err != nil {
		t.Fatal(err)
	}
	dir = t.TempDir()
	writeFiles(t, dir, map[string]string{"valid": valid.String(), "script": script})
	// Executing a file that was just written can fail with ETXTBSY while other tests start processes.
	launcher, err := filepath.Abs("testdata/fake-converter")
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(launcher, filepath.Join(dir, "trellis-import")); err != nil {
		t.Fatal(err)
	}
	prependToPath(t, dir)
	return dir
}

// importWithoutRequests returns the arguments of an import that must not send any request.
func importWithoutRequests(t *testing.T) []string {
	t.Helper()
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		t.Errorf("unexpected request: %s %s", r.Method, r.URL)
		w.WriteHeader(http.StatusBadRequest)
	}))
	t.Cleanup(s.Close)
	t.Setenv("TRELLIS_TOKEN", "token")
	return []string{"import", "--url", s.URL, "--org", "acme", "--app", "sandbox", "--from", "parse", "testdata"}
}

func TestImportSendsNothingIfConverterFails(t *testing.T) {
	for _, c := range []struct{ name, script, want string }{
		{"error", "echo no class files >&2; exit 1", "no class files"},
		{"error after complete output", "cat valid; exit 3", "exit status 3"},
		{"killed", "head -n 2 valid; kill -KILL $$", "signal: killed"},
		{"no output", "", "truncated"},
		{"no last line", "sed '$d' valid", "truncated"},
		{"missing line", "sed 2d valid", "corrupt"},
		{"output after the last line", "cat valid valid", "corrupt"},
		{"other program", "echo hello; exec sleep 3600", "not valid output"},
		{"other release", "sed 's/" + buildinfo.Version + "/0.0.1/' valid; exec sleep 3600", "same version"},
		{"credentials", `echo "token=[$TRELLIS_TOKEN]" >&2; exit 1`, "token=[]"},
	} {
		t.Run(c.name, func(t *testing.T) {
			fakeConverter(t, c.script)
			if out, err := execute(t, importWithoutRequests(t)...); err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("want an error with %q, got %v\n%s", c.want, err, out)
			}
		})
	}
}

func TestImportExplainsHowToInstallConverter(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	if out, err := execute(t, importWithoutRequests(t)...); err == nil || !strings.Contains(err.Error(), "go install ./cmd/trellis-import") {
		t.Errorf("%v\n%s", err, out)
	}
}

func TestCanceledImportStopsConverter(t *testing.T) {
	dir, temp := fakeConverter(t, `touch "$TMPDIR/data.db"; echo $$ >pid; exec sleep 3600`), t.TempDir()
	t.Setenv("TMPDIR", temp)
	root := newRoot()
	root.SetArgs(importWithoutRequests(t))
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- root.ExecuteContext(ctx) }()

	var pid int
	waittest.Until(t, "the converter runs", func() bool {
		text, _ := os.ReadFile(filepath.Join(dir, "pid")) // The file may not exist yet.
		pid, _ = strconv.Atoi(strings.TrimSpace(string(text)))
		return pid > 0
	})
	cancel()
	if err := <-done; !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want %v", err, context.Canceled)
	}
	if err := syscall.Kill(pid, 0); !errors.Is(err, syscall.ESRCH) {
		t.Errorf("the converter still exists: %v", err)
	}
	if left, err := os.ReadDir(temp); err != nil || len(left) > 0 {
		t.Errorf("temporary files remain: %v %v", left, err)
	}
}

// TestImportReadsSavedConversion verifies that the saved output of trellis-import is imported with
// its restrictions and its report, and that the server does not accept it without them.
func TestImportReadsSavedConversion(t *testing.T) {
	s := apitest.Start(t)
	t.Setenv("TRELLIS_TOKEN", s.Admin)
	w, file := &apitest.World{T: t, Server: s}, filepath.Join(fakeConverter(t, "exit 1"), "valid")
	notes := apitest.Call{Path: "/acme/sandbox/notes", Token: s.Admin}
	args := []string{"import", "--url", s.URL, "--org", "acme", "--app", "sandbox", file}

	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if a, err := s.Do("POST", "/management/orgs/acme/apps/sandbox/import", s.Admin, string(text)); err != nil || strings.Contains(a.Body, `"failed":0`) {
		t.Errorf("upload: %v %s", err, a.Body)
	}
	if out, err := execute(t, append(args, file)...); err == nil || !strings.Contains(err.Error(), "must be the only file") {
		t.Errorf("two files: %v\n%s", err, out)
	}
	if a := w.Request(notes); strings.Contains(a.Text, "s3cret") {
		t.Fatalf("data was imported without its restrictions: %s", a.Text)
	}

	out, err := execute(t, args...)
	if !errors.Is(err, client.ErrReported) || !strings.Contains(out, "rules of notes: administrators only") || !strings.Contains(out, "data not imported: a lost file") {
		t.Errorf("%v\n%s", err, out)
	}
	if a := w.OK(notes); !strings.Contains(a.Text, "s3cret") {
		t.Errorf("data is missing: %s", a.Text)
	}
}

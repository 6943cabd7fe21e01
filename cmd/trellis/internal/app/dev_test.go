package app

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/server"
)

// TestDevUsesPasswordFromEnvironment verifies that a development cluster uses the superuser
// password from the environment and does not write it to disk.
func TestDevUsesPasswordFromEnvironment(t *testing.T) {
	const configured = "correct horse"
	var out strings.Builder
	d := &devCluster{dataDir: t.TempDir(), out: &out}
	t.Setenv("TRELLIS_SUPERUSER_PASSWORD", configured)
	if password, passwordFile, err := d.password(); password != configured || passwordFile != "" || err != nil {
		t.Errorf("%q, %q, %v", password, passwordFile, err)
	}
	if files, err := os.ReadDir(d.dataDir); len(files) > 0 || err != nil {
		t.Errorf("%v, %v", files, err)
	}
	t.Setenv("TRELLIS_SUPERUSER_PASSWORD", "")
	generated, passwordFile, err := d.password()
	if text, readErr := os.ReadFile(passwordFile); err != nil || readErr != nil || generated == "" || strings.TrimSpace(string(text)) != generated {
		t.Errorf("%q in %s: %v, %v", generated, passwordFile, err, readErr)
	}
	if d.printReady(passwordFile); !strings.Contains(out.String(), passwordFile) {
		t.Errorf("unexpected output: %s", &out)
	}
}

// TestDevDividesMemory starts a node with a script that records its memory limit.
func TestDevDividesMemory(t *testing.T) {
	script := filepath.Join(t.TempDir(), "node")
	if err := os.WriteFile(script, []byte("#!/bin/sh\necho $GOMEMLIMIT > \"$0.limit\"\n"), 0o700); err != nil {
		t.Fatal(err)
	}
	d := &devCluster{nodes: 3}
	cmd, err := d.startNode(t.Context(), script, 0, "secret", "password")
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Wait(); err != nil {
		t.Fatal(err)
	}
	got, err := os.ReadFile(script + ".limit")
	if want := strconv.FormatInt(server.ProcessMemory().Bytes/3, 10); err != nil || strings.TrimSpace(string(got)) != want {
		t.Errorf("got GOMEMLIMIT %q, %v; want %s", got, err, want)
	}
}

// TestDevPassesFileSizeLimit starts a node with a script that records its settings.
func TestDevPassesFileSizeLimit(t *testing.T) {
	script := filepath.Join(t.TempDir(), "node")
	if err := os.WriteFile(script, []byte("#!/bin/sh\necho \"$* $TRELLIS_UPLOADS_MB\" > \"$0.settings\"\n"), 0o700); err != nil {
		t.Fatal(err)
	}
	d := &devCluster{nodes: 1, maxAssetMB: 4000}
	cmd, err := d.startNode(t.Context(), script, 0, "secret", "password")
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Wait(); err != nil {
		t.Fatal(err)
	}
	got, err := os.ReadFile(script + ".settings")
	if err != nil || !strings.HasSuffix(string(got), "--max-asset-mb 4000 8000\n") {
		t.Errorf("got settings %q, %v", got, err)
	}
}

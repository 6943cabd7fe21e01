package main

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
)

func TestClusterDebugWritesANewFile(t *testing.T) {
	t.Setenv("TRELLIS_SUPERUSER_NAME", apitest.SuperuserName)
	t.Setenv("TRELLIS_SUPERUSER_PASSWORD", apitest.SuperuserPassword)
	file := filepath.Join(t.TempDir(), "debug.tar.gz")
	args := []string{"cluster", "debug", "--url", apitest.Start(t).URL, "--out", file}
	if out, err := execute(t, args...); err != nil {
		t.Fatal(err, out)
	}
	if content, err := os.ReadFile(file); err != nil || !bytes.HasPrefix(content, []byte("\x1f\x8b")) {
		t.Errorf("got %.20q and error %v, want a gzip file", content, err)
	}
	if _, err := execute(t, args...); err == nil {
		t.Error("the command replaced an existing file")
	}
}

package main

import (
	"archive/zip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"

	"github.com/trellisdb/trellis/cmd/internal/importer"
	"github.com/trellisdb/trellis/cmd/internal/importer/importertest"
	"github.com/trellisdb/trellis/cmd/trellis/internal/usergrid"
)

// TestExportFormats reads the output of each Usergrid server and tool from testdata, and compares
// the converted lines with the expected output. Usergrid writes connections newest first, which is
// also the order in which the API lists them.
func TestExportFormats(t *testing.T) {
	datadriven.RunTest(t, "testdata/usergrid/forms", func(t *testing.T, d *datadriven.TestData) string {
		app := "shop"
		if d.HasArg("app") {
			d.ScanArgs(t, "app", &app)
		}
		path := filepath.Join("testdata/usergrid", d.Cmd)
		if d.HasArg("zipped") {
			path = zipDirectory(t, path)
		}
		return strings.ReplaceAll(importertest.Dump(t, path, func(files []importer.File, to *importer.Spool) error {
			return usergrid.Read(files, usergrid.Options{App: app}, to)
		}), filepath.Dir(path)+"/", "")
	})
}

// zipDirectory creates a zip archive of dir, like the archive that the Usergrid API returns.
func zipDirectory(t *testing.T, dir string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "export.zip")
	f, err := os.Create(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	z := zip.NewWriter(f)
	if err := z.AddFS(os.DirFS(dir)); err != nil {
		t.Fatal(err)
	}
	if err := z.Close(); err != nil {
		t.Fatal(err)
	}
	return path
}

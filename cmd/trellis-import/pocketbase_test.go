package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"

	"github.com/trellisdb/trellis/cmd/internal/importer"
	"github.com/trellisdb/trellis/cmd/internal/importer/importertest"
	"github.com/trellisdb/trellis/cmd/trellis-import/internal/pocketbase"
	"github.com/trellisdb/trellis/cmd/trellis-import/internal/pocketbasetest"
)

// TestDataDirectory builds PocketBase data directories from the files in testdata, and compares the
// converted lines with the expected output.
func TestDataDirectory(t *testing.T) {
	datadriven.RunTest(t, "testdata/pocketbase/records", func(t *testing.T, d *datadriven.TestData) string {
		statements := "data"
		if d.HasArg("of") {
			d.ScanArgs(t, "of", &statements)
		}
		dir := t.TempDir()
		if err := pocketbasetest.Create(dir, "testdata/pocketbase/"+statements+".sql"); err != nil {
			t.Fatal(err)
		}
		return strings.ReplaceAll(importertest.DumpConverted(t, dir, func(files []importer.File, to *importer.Spool) error {
			return pocketbase.Read(files, strings.TrimSpace(d.Input), to)
		}), dir, "pb_data")
	})
}

// TestSignUpRequiresPasswordSignIn verifies that sign-up is allowed only if PocketBase let a new
// user sign in with a password.
func TestSignUpRequiresPasswordSignIn(t *testing.T) {
	for options, allowed := range map[string]bool{
		`{"authRule":""}`: true, `{"authRule":"verified = true"}`: false, `{"authRule":null}`: false, `{"onlyVerified":true}`: false,
		`{"mfa":{"enabled":true}}`: false, `{"passwordAuth":{"enabled":false}}`: false, `{"allowEmailAuth":false}`: false,
	} {
		dir, statements := t.TempDir(), filepath.Join(t.TempDir(), "data.sql")
		err := os.WriteFile(statements, []byte(`PRAGMA synchronous = OFF; CREATE TABLE users (id); CREATE TABLE _collections (id, name, type, createRule, options, fields);
			INSERT INTO _collections VALUES ('u', 'users', 'auth', '', '`+options+`', '[]');`), 0o600)
		if err != nil {
			t.Fatal(err)
		}
		if err := pocketbasetest.Create(dir, statements); err != nil {
			t.Fatal(err)
		}
		got := importertest.DumpConverted(t, dir, func(files []importer.File, to *importer.Spool) error { return pocketbase.Read(files, "", to) })
		if strings.Contains(got, "create: true") != allowed || strings.Contains(got, "sign-up is disabled") == allowed {
			t.Errorf("%s:\n%s", options, got)
		}
	}
}

func TestAttributesContainTheOriginalFileName(t *testing.T) {
	dir := t.TempDir()
	if err := pocketbasetest.Create(dir, "testdata/pocketbase/data.sql"); err != nil {
		t.Fatal(err)
	}
	attributes := filepath.Join(dir, "storage/pbc_1125843985/postpostpost001/one_bfnfs21pyy.txt.attrs")
	for _, key := range []string{"original-filename", "original_filename"} {
		text := `{"user.content_type":"application/pdf","user.metadata":{"` + key + `":"Offer 2026.pdf"}}`
		if err := os.WriteFile(attributes, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		got := importertest.Dump(t, dir, func(files []importer.File, to *importer.Spool) error { return pocketbase.Read(files, "", to) })
		if want := `"metadata":{"content-type":"application/pdf","filename":"Offer 2026.pdf"}`; !strings.Contains(got, want) {
			t.Errorf("%s: the conversion lacks %s:\n%s", key, want, got)
		}
	}
}

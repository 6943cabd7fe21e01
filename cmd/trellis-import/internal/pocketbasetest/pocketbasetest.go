package importertest

import (
	"database/sql"
	"os"
	"path/filepath"
	"testing"

	_ "modernc.org/sqlite" // registers the SQLite driver
)

// PocketBase creates a PocketBase data directory in dir by running the SQL statements in the given
// file. It also creates an uploaded file for one of the records.
func PocketBase(t *testing.T, dir, statements string) {
	t.Helper()
	text, err := os.ReadFile(statements)
	if err != nil {
		t.Fatal(err)
	}
	record := filepath.Join(dir, "storage", "pbc_1125843985", "postpostpost001")
	if err := os.MkdirAll(record, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(record, "one_bfnfs21pyy.txt"), []byte("hello\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	db, err := sql.Open("sqlite", filepath.Join(dir, "data.db"))
	if err != nil {
		t.Fatal(err)
	}
	defer mustClose(t, db)
	if _, err := db.Exec(string(text)); err != nil {
		t.Fatal(err)
	}
}

// Package pocketbasetest creates PocketBase data directories for tests.
package pocketbasetest

import (
	"database/sql"
	"errors"
	"os"
	"path/filepath"

	_ "modernc.org/sqlite" // registers the SQLite driver
)

// Create creates a PocketBase data directory in dir by running the SQL statements in the given
// file. It also creates an uploaded file for one of the records.
func Create(dir, statements string) error {
	text, err := os.ReadFile(statements)
	if err != nil {
		return err
	}
	record := filepath.Join(dir, "storage", "pbc_1125843985", "postpostpost001")
	if err := os.MkdirAll(record, 0o700); err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(record, "one_bfnfs21pyy.txt"), []byte("hello\n"), 0o600); err != nil {
		return err
	}
	db, err := sql.Open("sqlite", filepath.Join(dir, "data.db"))
	if err != nil {
		return err
	}
	_, err = db.Exec(string(text))
	return errors.Join(err, db.Close())
}

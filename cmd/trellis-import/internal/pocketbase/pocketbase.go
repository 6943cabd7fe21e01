// Package pocketbase reads collections, records, files and accounts from a PocketBase data
// directory or backup archive.
//
// A relation is converted to a connection and to a property that holds the target entity's ID. A
// file is converted to an asset that is connected to the record's entity.
package pocketbase

import (
	"database/sql"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"

	_ "modernc.org/sqlite" // reads the database

	"github.com/trellisdb/trellis/cmd/internal/importer"
)

// Read converts a PocketBase database and its files and adds the result to a spool. The records of
// the auth collection usersCollection are imported as users. If usersCollection is empty, Read uses
// the only auth collection or the auth collection named "users".
func Read(files []importer.File, usersCollection string, to *importer.Spool) (err error) {
	database, err := findDatabase(files)
	if err != nil {
		return err
	}
	r := &reader{spool: to, files: map[string]importer.File{}, referrers: map[string]int{}}
	var wal *importer.File
	storage := filepath.Join(filepath.Dir(database.Name), "storage")
	for i, f := range files {
		if filepath.Clean(f.Name) == filepath.Clean(database.Name)+"-wal" {
			wal = &files[i]
		}
		// Uploaded files have paths of the form storage/COLLECTION/RECORD/FILE. If several storage
		// directories in the input contain the same file, prefer the one in the same directory as
		// the database file.
		if parts := strings.Split(filepath.ToSlash(f.Name), "/"); len(parts) > 3 && parts[len(parts)-4] == "storage" {
			key := strings.Join(parts[len(parts)-3:], "/")
			if _, seen := r.files[key]; !seen || filepath.Clean(f.Name) == filepath.Join(storage, key) {
				r.files[key] = f
			}
		} else if filepath.Dir(f.Name) != filepath.Dir(database.Name) {
			if f.IsArgument {
				to.Drop("file "+f.Name+", which is not part of the data directory", 1)
			} else if filepath.Base(f.Name) == "data.db" {
				to.Skip("database "+f.Name+", which is inside the data directory", 1)
			}
		}
	}
	if info, err := os.Stat(database.Name + "-wal"); wal == nil && err == nil && info.Size() > 0 {
		return fmt.Errorf("write-ahead log %s-wal is missing from the input; specify the whole data directory", database.Name)
	}
	r.databaseName = database.Name
	dir, err := os.MkdirTemp("", "trellis-import-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	// Work on temporary copies of the database and its write-ahead log, because opening the
	// database modifies both files. The log is needed because it may hold the only copy of the
	// latest transactions.
	file := filepath.Join(dir, "data.db")
	if err := extract(database, file); err != nil {
		return err
	}
	if wal != nil {
		if err := extract(wal, file+"-wal"); err != nil {
			return err
		}
	}
	r.db, err = sql.Open("sqlite", (&url.URL{Scheme: "file", Path: file}).String())
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.db.Close()) }()
	if err := r.read(usersCollection); err != nil {
		return fmt.Errorf("read %s: %w", database.Name, err)
	}
	return nil
}

// findDatabase returns the data.db file. It ignores files with that name in subdirectories of the
// data directory, because they are uploads or old copies.
func findDatabase(files []importer.File) (*importer.File, error) {
	var candidates []*importer.File
	for i := range files {
		if filepath.Base(files[i].Name) == "data.db" {
			candidates = append(candidates, &files[i])
		}
	}
	if len(candidates) == 0 {
		return nil, errors.New("data.db not found; specify the pb_data directory or a backup of it")
	}
	database := slices.MinFunc(candidates, func(a, b *importer.File) int { return len(a.Name) - len(b.Name) })
	for _, other := range candidates {
		rel, err := filepath.Rel(filepath.Dir(database.Name), other.Name)
		if other != database && (err != nil || !filepath.IsLocal(rel)) {
			return nil, fmt.Errorf("found more than one database: %s and %s", database.Name, other.Name)
		}
	}
	return database, nil
}

func extract(f *importer.File, to string) error {
	in, err := f.Open()
	if err != nil {
		return err
	}
	defer in.Close()
	out, err := os.Create(to)
	if err != nil {
		return err
	}
	_, err = io.Copy(out, in)
	return errors.Join(err, out.Close())
}

// reader holds the state that is shared across the collections of a database.
type reader struct {
	spool        *importer.Spool
	db           *sql.DB
	databaseName string                   // name of the database file, for error messages
	files        map[string]importer.File // uploaded files, keyed by COLLECTION/RECORD/FILE
	collections  []*collection
	referrers    map[string]int // number of references to each target collection
}

// forEachRow runs a query and calls fn for each row, which it passes as a map from column name to
// value.
func (r *reader) forEachRow(query string, fn func(row map[string]any) error, args ...any) (err error) {
	rows, err := r.db.Query(query, args...)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, rows.Close()) }()
	names, err := rows.Columns()
	if err != nil {
		return err
	}
	values := make([]any, len(names))
	to := make([]any, len(names))
	for i := range values {
		to[i] = &values[i]
	}
	for rows.Next() {
		if err := rows.Scan(to...); err != nil {
			return err
		}
		row := make(map[string]any, len(names))
		for i, name := range names {
			if b, ok := values[i].([]byte); ok {
				values[i] = string(b)
			}
			row[name] = values[i]
		}
		if err := fn(row); err != nil {
			return err
		}
	}
	return rows.Err()
}

// quoteIdentifier quotes name as an SQL identifier.
func quoteIdentifier(name string) string { return `"` + strings.ReplaceAll(name, `"`, `""`) + `"` }

func (r *reader) read(usersCollection string) error {
	// A corrupt table can appear to have fewer rows, without any error.
	var integrity string
	if err := r.db.QueryRow("PRAGMA quick_check(1)").Scan(&integrity); err != nil {
		return fmt.Errorf("not a valid SQLite database: %w", err)
	}
	if integrity != "ok" {
		return fmt.Errorf("database is corrupt: %s", integrity)
	}
	err := r.forEachRow(`SELECT * FROM _collections ORDER BY name`, func(row map[string]any) error {
		c, err := collectionOf(row)
		switch {
		case err != nil:
		case c.typ == "view":
			r.spool.Skip("view "+c.name+", which stores no data", 1)
		case !isInternal(c.name):
			r.collections = append(r.collections, c)
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("not a PocketBase database: %w", err)
	}
	if err := r.readOtherTables(); err != nil {
		return err
	}
	if err := r.chooseUsers(usersCollection); err != nil {
		return err
	}
	for _, c := range r.collections {
		c.target = "users"
		if !c.isUsers {
			if c.target, err = r.spool.NewCollection(c.name); err != nil {
				return err
			}
		}
	}
	for _, c := range r.collections {
		if err = r.readRecords(c); err == nil {
			err = r.restrict(c)
		}
		if err != nil {
			return fmt.Errorf("read collection %s: %w", c.name, err)
		}
	}
	return nil
}

// isInternal reports whether a table contains PocketBase's own state. All other tables contain
// application data, even if they belong to system collections.
func isInternal(table string) bool {
	table = strings.ToLower(table)
	return strings.HasPrefix(table, "sqlite_") || strings.HasPrefix(table, "_litestream_") || slices.Contains([]string{
		"_collections", "_migrations", "_params", "_admins", "_superusers", "_externalauths", "_authorigins", "_mfas", "_otps",
	}, table)
}

// readOtherTables accounts for the tables that do not belong to an imported collection.
func (r *reader) readOtherTables() error {
	var tables []string
	// The filter omits views, and virtual tables such as search indexes with their shadow tables.
	err := r.forEachRow(`SELECT name FROM pragma_table_list WHERE schema = 'main' AND type = 'table' ORDER BY name`, func(row map[string]any) error {
		name, _ := row["name"].(string)
		if !slices.ContainsFunc(r.collections, func(c *collection) bool { return strings.EqualFold(c.name, name) }) {
			tables = append(tables, name)
		}
		return nil
	})
	if err != nil {
		return err
	}
	for _, table := range tables {
		var rows int
		if err := r.db.QueryRow("SELECT count(*) FROM " + quoteIdentifier(table)).Scan(&rows); err != nil { // #nosec G202 -- the name is quoted
			return err
		}
		switch strings.ToLower(table) {
		case legacyUsers:
			r.collections = append(r.collections, legacyUsersCollection())
		case "_admins", "_superusers":
			r.spool.Skip("administrators, who must be invited to the organization", rows)
		case "_externalauths":
			r.spool.Drop("links between users and external identity providers", rows)
		default:
			if !isInternal(table) {
				r.spool.Drop("rows of table "+table+", which is not a collection", rows)
			}
		}
	}
	return nil
}

// chooseUsers selects the auth collection whose records are imported as users.
func (r *reader) chooseUsers(usersCollection string) error {
	var authCollections []string
	for _, c := range r.collections {
		if c.isAuth() {
			authCollections = append(authCollections, c.name)
		}
	}
	switch {
	case usersCollection != "":
		if !slices.Contains(authCollections, usersCollection) {
			return fmt.Errorf("%s is not an auth collection; --users must be one of: %s", usersCollection, strings.Join(authCollections, ", "))
		}
	case len(authCollections) == 1:
		usersCollection = authCollections[0]
	case slices.Contains(authCollections, "users"):
		usersCollection = "users"
	case len(authCollections) > 1:
		return fmt.Errorf("found several auth collections (%s); use --users to select the one to import as users", strings.Join(authCollections, ", "))
	}
	for _, c := range r.collections {
		c.isUsers = c.name == usersCollection
	}
	return nil
}

// Package main creates a PocketBase data directory for the tests of cmd/trellis, which do not link
// SQLite. Its arguments are the directory and a file of SQL statements.
package main

import (
	"log"
	"os"

	"github.com/trellisdb/trellis/cmd/trellis-import/internal/pocketbasetest"
)

func main() {
	if err := pocketbasetest.Create(os.Args[1], os.Args[2]); err != nil {
		log.Fatal(err)
	}
}

// Package main implements the trellis-import command, which converts data from PocketBase and Parse
// for "trellis import". It is a separate program so that the server does not link the SQLite and
// BSON libraries.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"runtime"
	"syscall"

	"github.com/spf13/pflag"

	"github.com/trellisdb/trellis/cmd/internal/importer"
	"github.com/trellisdb/trellis/cmd/trellis-import/internal/parse"
	"github.com/trellisdb/trellis/cmd/trellis-import/internal/pocketbase"
	"github.com/trellisdb/trellis/internal/buildinfo"
)

const help = `Convert data from PocketBase or Parse for Trellis, and write it to standard output.

"trellis import --from pocketbase" and "--from parse" run this program. Run it
yourself to inspect the result, or to convert the data on another machine:

  trellis-import --from pocketbase pb_data >blog.ndjson
  trellis import --org acme --app blog blog.ndjson

The output contains the entities, their files, the password hashes, the access
rules, and a report of the data that could not be converted. "trellis import"
prints that report, and must have the same version as this program.

Each FILE may be a plain file, a gzip file, a zip archive or a directory. See
docs/guides/migration.md for the data that is and is not converted.

Usage: trellis-import --from SYSTEM FILE… [flags]
`

func main() {
	// SIGPIPE must not end the process, because it has temporary files to delete.
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGPIPE)
	err := run(ctx, os.Args[1:], os.Stdout)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "trellis-import:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string, out io.Writer) error {
	flags := pflag.NewFlagSet("trellis-import", pflag.ContinueOnError)
	from := flags.String("from", "", "system that wrote the files: pocketbase or parse")
	users := flags.String("users", "", "PocketBase auth collection to import as users, if there are several")
	printHelp := flags.BoolP("help", "h", false, "print this text")
	printVersion := flags.BoolP("version", "v", false, "print the version")
	if err := flags.Parse(args); err != nil {
		return err
	}
	switch {
	case *printHelp:
		_, err := fmt.Fprint(out, help, flags.FlagUsages())
		return err
	case *printVersion && len(args) > 1:
		return errors.New("--version accepts no other arguments")
	case *printVersion:
		_, err := fmt.Fprintf(out, "trellis-import %s (commit %s, %s)\n", buildinfo.Version, buildinfo.Commit(), runtime.Version())
		return err
	case *from != "pocketbase" && *from != "parse":
		return fmt.Errorf("--from must be pocketbase or parse (got %q); see --help", *from)
	case *users != "" && *from != "pocketbase":
		return errors.New("--users requires --from pocketbase")
	case flags.NArg() == 0:
		return errors.New("missing FILE argument; see --help")
	}
	files, err := importer.Find(flags.Args())
	if err != nil {
		return err
	}
	err = importer.Convert(ctx, out, *from, func(spool *importer.Spool) error {
		if *from == "pocketbase" {
			return pocketbase.Read(files.List, *users, spool)
		}
		return parse.Read(files.List, spool)
	})
	return errors.Join(err, files.Close())
}

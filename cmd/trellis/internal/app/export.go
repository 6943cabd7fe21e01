package app

import (
	"bufio"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/cmd/trellis/internal/admin"
	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
	"github.com/trellisdb/trellis/node/backup"
	"github.com/trellisdb/trellis/storage/transfer"
)

func newExport() *cobra.Command {
	c := &transferClient{}
	cmd := &cobra.Command{
		Use:   "export",
		Short: "Export an application to a file",
		Long: `Export a point-in-time snapshot of an application to a JSON Lines file. The export
contains collections and their settings, entities and their files, connections,
memberships, roles, permissions, feeds and counters.

The output file appears under its final name only after it is complete and synced
to disk. It is compressed if its name ends in .gz. Use "trellis import" to load
an export into an application.

With --collection and --format, the command writes only the rows and columns
that --ql selects, for example for a spreadsheet.

If the objects of some files are missing from the object store, the command
lists those files, writes the export without them, and exits with status 1.

With --from, the command needs no running node and no credentials. It exports the
application from a backup file, or from a store as it was at the time --at, just
before the log entry --before, or by default at the end of the archive. Use
"trellis backup log" to find the entry.

` + admin.StoreHelp + "\n\n" + client.CredentialsHelp,
		Args: cobra.NoArgs,
	}
	c.addFlags(cmd)
	out := cmd.Flags().StringP("output", "o", "", "path of the export file, which must not exist, or - for standard output")
	var o server.ExportOptions
	cmd.Flags().StringVar(&o.Collection, "collection", "", "export only this collection")
	cmd.Flags().BoolVar(&o.Connections, "connections", false, "also export the connections and memberships from and to the collection (requires --collection)")
	cmd.Flags().BoolVar(&o.NoData, "without-data", false, "omit the files that were uploaded to entities")
	var rows rowExport
	rows.addFlags(cmd)
	past := admin.NewPastExport(cmd, &c.AppClient)
	_ = cmd.MarkFlagRequired("output") // cannot fail, because the flag is defined above
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		o.Credentials = c.credentials
		rows.inferFormat(*out)
		if err := rows.checkFlags(cmd, o.Collection); err != nil {
			return err
		}
		if o.Connections && o.Collection == "" {
			return errors.New("--connections requires --collection; an export of all collections always includes the connections")
		}
		fetch := func(w io.Writer) error {
			if rows.format != "" {
				return rows.fetch(cmd.Context(), c, o.Collection, w)
			}
			if past.Source() != "" {
				// Verify and summarize the export in the same way as one that a node sends.
				return past.Stream(cmd.Context(), o, cmd.ErrOrStderr(), func(r io.Reader) error {
					return c.copyExport(r, past.Source(), o, w, cmd.ErrOrStderr())
				})
			}
			return c.fetchExport(cmd.Context(), o, w, cmd.ErrOrStderr())
		}
		return writeExport(*out, cmd.OutOrStdout(), fetch)
	}
	return cmd
}

// errMissingFiles reports that an export is complete except for files whose objects do not exist.
var errMissingFiles = errors.New("the export is complete except for files that are missing from the object store")

// writeExport calls fetch to write an export to the file at path, or to stdout if path is "-". If
// fetch returns errMissingFiles, writeExport keeps the file and still returns that error.
func writeExport(path string, stdout io.Writer, fetch func(io.Writer) error) error {
	if path == "-" {
		return fetch(stdout)
	}
	var missing error
	write := func(w io.Writer) error {
		err := fetch(w)
		if errors.Is(err, errMissingFiles) {
			missing, err = err, nil
		}
		return err
	}
	if strings.HasSuffix(path, ".gz") {
		write = compressed(write)
	}
	if err := backup.WriteFile(path, write); err != nil {
		return err
	}
	return missing
}

// reportMissingFiles prints the files that an export lacks, and returns errMissingFiles if there
// are any.
func reportMissingFiles(stderr io.Writer, missing *transfer.MissingFiles) error {
	if missing == nil {
		return nil
	}
	for _, path := range missing.Entities {
		fmt.Fprintf(stderr, "missing file: %s\n", path)
	}
	return fmt.Errorf("%w: %d in total", errMissingFiles, missing.Count)
}

// compressed returns a function that calls write and compresses its output with gzip.
func compressed(write func(io.Writer) error) func(io.Writer) error {
	return func(w io.Writer) error {
		z := gzip.NewWriter(w)
		return errors.Join(write(z), z.Close())
	}
}

// fetchExport streams an export to w while verifying it, and prints a summary to stderr.
func (c *transferClient) fetchExport(ctx context.Context, o server.ExportOptions, w, stderr io.Writer) error {
	query := url.Values{"format": {"ndjson"}}
	if o.Credentials {
		query.Set("credentials", "true")
	}
	if o.NoData {
		query.Set("data", "false")
	}
	if o.Collection != "" {
		query.Set("collection", o.Collection)
	}
	if o.Connections {
		query.Set("connections", "true")
	}
	path := fmt.Sprintf("/%s/%s/export?%s", url.PathEscape(c.Org), url.PathEscape(c.App), query.Encode())
	resp, err := c.Send(ctx, http.MethodGet, path, nil) // no timeout, because an export can be arbitrarily large
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	return c.copyExport(resp.Body, c.URL, o, w, stderr)
}

// copyExport copies an export from r to w while verifying it, and prints a summary to stderr. The
// origin is the name of the export's source in error messages.
func (c *transferClient) copyExport(r io.Reader, origin string, o server.ExportOptions, w, stderr io.Writer) error {
	startTime := time.Now()
	buffered := bufio.NewWriterSize(w, 1<<20)
	counted := &client.CountingReader{Source: io.TeeReader(r, buffered)}
	header, end, err := transfer.Verify(counted)
	if err == nil {
		err = buffered.Flush()
	}
	if err != nil {
		return fmt.Errorf("export %s/%s from %s: %w", c.Org, c.App, origin, err)
	}
	if o.Connections && !header.Connections {
		return fmt.Errorf("%s does not support --connections; upgrade all nodes, or export the whole application", origin)
	}
	if o.Collection != "" && end.Collections == 0 {
		return fmt.Errorf("application %s/%s has no collection %q", c.Org, c.App, o.Collection)
	}
	_, err = fmt.Fprintf(stderr, "exported %s/%s: %s, %d entities, %d connections and memberships, %d file chunks, %d feed records, %d counter records, %s\n",
		c.Org, c.App, client.FormatCount(end.Collections, "collection"), end.Entities, end.Edges, end.Chunks, end.Feeds, end.Counters, counted.Throughput(startTime))
	return errors.Join(err, reportMissingFiles(stderr, end.Missing))
}

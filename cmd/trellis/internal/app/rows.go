package app

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

// This file exports the rows of one collection as CSV, a workbook or JSON.

// rejectFlags returns an error if any of the named flags is set. The reason follows the flag's name
// in the message.
func rejectFlags(cmd *cobra.Command, reason string, names ...string) error {
	for _, name := range names {
		if cmd.Flags().Changed(name) {
			return fmt.Errorf("--%s %s", name, reason)
		}
	}
	return nil
}

// rowExport holds the flags of an export of rows.
type rowExport struct{ format, query, decimal string }

func (e *rowExport) addFlags(cmd *cobra.Command) {
	cmd.Flags().StringVar(&e.format, "format", "", "csv, xlsx or json, to export only the rows of --collection (default: by the extension .csv or .xlsx)")
	cmd.Flags().StringVar(&e.query, "ql", "", "query that selects the rows and columns (requires --format)")
	cmd.Flags().StringVar(&e.decimal, "decimal", "", `"," for decimal commas and semicolons (requires --format csv)`)
}

// inferFormat selects CSV or a workbook if no format is set and the name of the output file
// indicates it.
func (e *rowExport) inferFormat(path string) {
	extension := strings.ToLower(filepath.Ext(strings.TrimSuffix(path, ".gz")))
	if extension == ".csv" || extension == ".xlsx" {
		e.format = cmp.Or(e.format, extension[1:])
	}
}

// checkFlags returns an error for flags that do not apply to the chosen kind of export.
func (e *rowExport) checkFlags(cmd *cobra.Command, collection string) error {
	switch {
	case e.format == "":
		return rejectFlags(cmd, "requires --format", "ql", "decimal")
	case !slices.Contains([]string{"csv", "xlsx", "json"}, e.format):
		return fmt.Errorf("--format must be csv, xlsx or json (got %q)", e.format)
	case collection == "":
		return errors.New("--format requires --collection, as does an output file named *.csv or *.xlsx")
	}
	return rejectFlags(cmd, "cannot be combined with --format or an output file named *.csv or *.xlsx", "connections", "credentials", "without-data", "from", "at", "before")
}

// fetch streams the rows of a collection to w.
func (e *rowExport) fetch(ctx context.Context, c *transferClient, collection string, w io.Writer) error {
	query := url.Values{"collection": {collection}, "format": {e.format}}
	if e.query != "" {
		query.Set("ql", e.query)
	}
	if e.decimal != "" {
		query.Set("decimal", e.decimal)
	}
	path := fmt.Sprintf("/%s/%s/export?%s", url.PathEscape(c.Org), url.PathEscape(c.App), query.Encode())
	resp, err := c.Send(ctx, http.MethodGet, path, nil)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if _, err := io.Copy(w, resp.Body); err != nil {
		return fmt.Errorf("export collection %s: %w", collection, err)
	}
	return nil
}

package app

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
	"github.com/trellisdb/trellis/internal/backoff"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/transfer"
)

// This file exports and imports the rows of one collection as CSV or JSON.

// jobPollInterval is the time between two requests for the status of an import job.
const jobPollInterval = 200 * time.Millisecond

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

// rowExport holds the flags of an export as CSV or JSON.
type rowExport struct{ format, query, decimal string }

func (e *rowExport) addFlags(cmd *cobra.Command) {
	cmd.Flags().StringVar(&e.format, "format", "", "csv or json, to export only the rows of --collection (default: csv if the name ends in .csv)")
	cmd.Flags().StringVar(&e.query, "ql", "", "query that selects the rows and columns (requires --format)")
	cmd.Flags().StringVar(&e.decimal, "decimal", "", `"," for decimal commas and semicolons (requires --format csv)`)
}

// inferFormat selects CSV if no format is set and the name of the output file indicates it.
func (e *rowExport) inferFormat(path string) {
	if strings.HasSuffix(strings.ToLower(strings.TrimSuffix(path, ".gz")), ".csv") {
		e.format = cmp.Or(e.format, "csv")
	}
}

// checkFlags returns an error for flags that do not apply to the chosen kind of export.
func (e *rowExport) checkFlags(cmd *cobra.Command, collection string) error {
	switch {
	case e.format == "":
		return rejectFlags(cmd, "requires --format", "ql", "decimal")
	case e.format != "csv" && e.format != "json":
		return fmt.Errorf("--format must be csv or json (got %q)", e.format)
	case collection == "":
		return errors.New("--format requires --collection, as does an output file named *.csv")
	}
	return rejectFlags(cmd, "cannot be combined with --format or an output file named *.csv", "connections", "credentials", "without-data", "from", "at", "before")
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

// rowImport is the request that creates an import job.
type rowImport struct {
	Collection string   `json:"collection"`
	Format     string   `json:"format"`
	FileName   string   `json:"fileName"`
	Size       int64    `json:"size"`
	Key        []string `json:"key,omitempty"`
	Encoding   string   `json:"encoding,omitempty"`
	Separator  string   `json:"separator,omitempty"`
	Decimal    string   `json:"decimal,omitempty"`
	Records    string   `json:"records,omitempty"`

	AllowRecreate bool `json:"allowRecreate,omitempty"`
	AllowStale    bool `json:"allowStale,omitempty"`
	AllowWidening bool `json:"allowWidening,omitempty"`
}

func (r *rowImport) addFlags(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.StringVar(&r.Collection, "collection", "", "import the rows of one CSV or JSON file into this collection")
	flags.StringSliceVar(&r.Key, "key", nil, "uuid, or the properties of a unique key, by which rows update entities (requires --collection)")
	flags.BoolVar(&r.AllowRecreate, "allow-recreate", false, "let a row that has a uuid create an entity, which restores a deleted one (requires --key)")
	flags.BoolVar(&r.AllowStale, "allow-stale", false, "let a row overwrite a change that is later than its column modified (requires --key)")
	flags.StringVar(&r.Format, "format", "", "csv or json (default: csv if the name ends in .csv, .tsv or .txt)")
	flags.StringVar(&r.Encoding, "encoding", "", "character encoding of a CSV file (default: detected)")
	flags.StringVar(&r.Separator, "separator", "", "field separator of a CSV file (default: detected)")
	flags.StringVar(&r.Decimal, "decimal", "", "decimal mark of a CSV file (default: detected)")
	flags.StringVar(&r.Records, "records", "", "path of the records in a JSON object, such as data.items or posts.*")
}

// checkFlags returns an error for input that does not apply to the chosen kind of import.
func (r *rowImport) checkFlags(cmd *cobra.Command, files []string) error {
	if len(r.Key) == 0 {
		if err := rejectFlags(cmd, "requires --key", "allow-recreate", "allow-stale"); err != nil {
			return err
		}
	}
	switch {
	case r.Collection == "":
		return rejectFlags(cmd, "requires --collection", "key", "format", "encoding", "separator", "decimal", "records")
	case len(files) != 1:
		return fmt.Errorf("--collection requires exactly one file (got %d)", len(files))
	case cmd.Flags().Changed("key") && len(r.Key) == 0:
		return errors.New("--key must not be empty")
	}
	return rejectFlags(cmd, "cannot be combined with --collection", "from", "users", "password-salt", "replace", "credentials")
}

// importJob is the status of an import job.
type importJob struct {
	UUID    string `json:"uuid"`
	State   string `json:"state"`
	Message string `json:"errorMessage"`
	File    struct {
		UUID     string   `json:"uuid"`
		Created  uint64   `json:"importedEntityCount"`
		Updated  uint64   `json:"updatedEntityCount"`
		Failed   uint64   `json:"failedLineCount"`
		Warnings []string `json:"warnings"`
	} `json:"file"`
}

// importRows uploads a file to a new import job, waits for the job, and prints its result.
func (im *importCommand) importRows(ctx context.Context, request rowImport, path string) error {
	f, err := os.Open(path) // #nosec G304 -- the user names the file
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	if !info.Mode().IsRegular() {
		return fmt.Errorf("%s must be a regular file", path)
	}
	request.FileName = filepath.Base(path)
	request.Size = info.Size()
	if slices.Contains([]string{".csv", ".tsv", ".txt"}, strings.ToLower(filepath.Ext(path))) {
		request.Format = cmp.Or(request.Format, "csv")
	}
	request.Format = cmp.Or(request.Format, "json")
	body, err := json.Marshal(request)
	if err != nil {
		return err
	}
	api := im.Client
	api.ContentType = "application/json"
	api.IdempotencyKey = entity.NewID().String()
	job, err := im.requestJob(ctx, &api, http.MethodPost, im.AppPath("/imports"), body)
	if err != nil {
		return err
	}
	jobPath := im.AppPath("/imports/" + url.PathEscape(job.UUID))
	if err := im.uploadFile(ctx, jobPath, f, request.Size); err != nil {
		return err
	}
	for {
		job, err = im.requestJob(ctx, &im.Client, http.MethodGet, jobPath, nil)
		if err != nil {
			return fmt.Errorf("the job %s continues on the server: %w", jobPath, err)
		}
		if job.State == "FINISHED" || job.State == "FAILED" {
			return im.reportJob(ctx, jobPath, path, &job)
		}
		backoff.Sleep(ctx, jobPollInterval) // The next request reports a cancellation.
	}
}

func (im *importCommand) requestJob(ctx context.Context, api *client.Client, method, path string, body []byte) (importJob, error) {
	var response struct {
		Entities [1]importJob `json:"entities"`
	}
	err := im.retry(ctx, api, method, path, body, client.WholeBody{Value: &response})
	return response.Entities[0], err
}

// uploadFile sends size bytes of a file to a job, in chunks.
func (im *importCommand) uploadFile(ctx context.Context, jobPath string, f io.Reader, size int64) error {
	api := im.Client
	api.ContentType = "application/octet-stream"
	buffer := make([]byte, maxBatchBytes)
	for offset := int64(0); offset < size; offset += maxBatchBytes {
		chunk := buffer[:min(maxBatchBytes, size-offset)]
		if _, err := io.ReadFull(f, chunk); err != nil {
			return fmt.Errorf("read file at offset %d: %w", offset, err)
		}
		if _, err := im.requestJob(ctx, &api, http.MethodPut, fmt.Sprint(jobPath, "/data?offset=", offset), chunk); err != nil {
			return err
		}
	}
	return nil
}

// reportJob prints the result of a job that has ended. It returns an error if anything has failed.
func (im *importCommand) reportJob(ctx context.Context, jobPath, name string, job *importJob) error {
	var failed struct {
		Entities []transfer.LineError `json:"entities"`
	}
	path := jobPath + "/files/" + url.PathEscape(job.File.UUID) + "/errors"
	if err := im.retry(ctx, &im.Client, http.MethodGet, path, nil, client.WholeBody{Value: &failed}); err != nil {
		return err
	}
	for _, warning := range job.File.Warnings {
		im.printf("note: %s", client.EscapeLine(warning))
	}
	for _, line := range failed.Entities {
		im.printf("error: %s:%d: %s", name, line.Line, client.EscapeLine(line.Description))
	}
	im.printf("%d created, %d updated, %d failed", job.File.Created, job.File.Updated, job.File.Failed)
	switch {
	case job.State == "FAILED":
		return errors.New(client.EscapeLine(job.Message))
	case job.File.Failed > 0:
		return client.ErrReported
	}
	return nil
}

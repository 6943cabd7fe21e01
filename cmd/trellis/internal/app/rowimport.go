package app

import (
	"cmp"
	"context"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
	"github.com/trellisdb/trellis/internal/backoff"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/transfer"
)

// jobPollInterval is the maximum time between two requests for the status of an import job.
const jobPollInterval = 200 * time.Millisecond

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
	Sheet      string   `json:"sheet,omitempty"`
	Quoting    string   `json:"quoting,omitempty"`
	DateOrder  string   `json:"dateOrder,omitempty"`
	TimeZone   string   `json:"timeZone,omitempty"`
	HeaderLine *uint64  `json:"headerLine,omitempty"`
	LastLine   uint64   `json:"lastLine,omitempty"`

	Columns   map[string]*string         `json:"columns,omitempty"`
	Constants map[string]json.RawMessage `json:"constants,omitempty"`
	DryRun    bool                       `json:"dryRun,omitempty"`

	AllowRecreate bool `json:"allowRecreate,omitempty"`
	AllowStale    bool `json:"allowStale,omitempty"`
	AllowWidening bool `json:"allowWidening,omitempty"`

	// These flags are converted by applyFlags.
	renames, skips, constants []string
	headerLine                uint64
}

func (r *rowImport) addFlags(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.StringVar(&r.Collection, "collection", "", "import the rows of one CSV, .xlsx or JSON file into this collection")
	flags.StringSliceVar(&r.Key, "key", nil, "uuid, or the properties of a unique key, by which rows update entities (requires --collection)")
	flags.BoolVar(&r.AllowRecreate, "allow-recreate", false, "let a row that has a uuid create an entity, which restores a deleted one (requires --key)")
	flags.BoolVar(&r.AllowStale, "allow-stale", false, "let a row overwrite a change that is later than its column modified (requires --key)")
	flags.StringVar(&r.Format, "format", "", "csv, xlsx or json (default: by the extension)")
	flags.StringVar(&r.Encoding, "encoding", "", "encoding of a file that is not Unicode, such as windows-1252 or shift_jis")
	flags.StringVar(&r.Separator, "separator", "", "field separator of a CSV file (default: detected)")
	flags.StringVar(&r.Decimal, "decimal", "", "decimal mark of a CSV file (default: detected)")
	flags.StringVar(&r.Records, "records", "", "path of the records in a JSON object, such as data.items or posts.*")
	flags.StringVar(&r.Sheet, "sheet", "", "name of the sheet, if a workbook has several")
	flags.StringVar(&r.Quoting, "quoting", "", "strict if quoted cells may contain lines that look like rows, or none if quotation marks are text")
	flags.StringVar(&r.DateOrder, "date-order", "", "dmy, mdy or ymd (default: detected for each column)")
	flags.StringVar(&r.TimeZone, "time-zone", "", "zone of the times that have no offset, such as Europe/Berlin")
	flags.Uint64Var(&r.headerLine, "header-line", 0, "line of the header, or 0 if there is none (default: detected)")
	flags.Uint64Var(&r.LastLine, "last-line", 0, "last line to import")
	flags.StringArrayVar(&r.renames, "column", nil, "rename a column or declare its type: OLD=NEW, OLD=NEW:TYPE or NAME:TYPE; may be repeated")
	flags.StringArrayVar(&r.skips, "skip", nil, "column to omit; may be repeated")
	flags.StringArrayVar(&r.constants, "set", nil, "give every row a property: NAME=VALUE, where VALUE is JSON or text; may be repeated")
	flags.BoolVar(&r.DryRun, "dry-run", false, "show the columns, the first rows and any questions, but store nothing")
}

// applyFlags sets the fields of the request that differ from their flags.
func (r *rowImport) applyFlags(cmd *cobra.Command) error {
	if cmd.Flags().Changed("header-line") {
		r.HeaderLine = &r.headerLine
	}
	if r.Separator == `\t` || r.Separator == "tab" {
		r.Separator = "\t"
	}
	r.Columns = map[string]*string{}
	for _, rename := range r.renames {
		i := strings.LastIndexByte(rename, '=')
		if i < 0 {
			i = strings.LastIndexByte(rename, ':')
		}
		if i <= 0 {
			return fmt.Errorf("--column must be OLD=NEW, OLD=NEW:TYPE or NAME:TYPE (got %q)", rename)
		}
		r.Columns[rename[:i]] = new(strings.TrimPrefix(rename[i:], "="))
	}
	for _, name := range r.skips {
		r.Columns[name] = nil
	}
	if len(r.Columns) < len(r.renames)+len(r.skips) {
		return errors.New("--column and --skip must name each column once")
	}
	r.Constants = map[string]json.RawMessage{}
	for _, constant := range r.constants {
		name, value, ok := strings.Cut(constant, "=")
		if !ok || name == "" {
			return fmt.Errorf("--set must be NAME=VALUE (got %q)", constant)
		}
		r.Constants[name] = json.RawMessage(value)
		if !json.Valid([]byte(value)) {
			r.Constants[name] = encodeValue(value)
		}
	}
	return nil
}

// formatsByExtension lists the files that are not JSON.
var formatsByExtension = map[string]string{
	".csv": "csv", ".tsv": "csv", ".tab": "csv", ".txt": "csv", ".xlsx": "xlsx", ".xlsm": "xlsx",
	".xls": "csv", ".ods": "csv", // The server explains how to convert them, unless they are text.
}

// checkFlags returns an error for input that does not apply to the chosen kind of import.
func (r *rowImport) checkFlags(cmd *cobra.Command, files []string) error {
	if len(r.Key) == 0 {
		if err := rejectFlags(cmd, "requires --key", "allow-recreate", "allow-stale"); err != nil {
			return err
		}
	}
	switch {
	case r.Collection == "" && formatsByExtension[strings.ToLower(filepath.Ext(files[0]))] != "" && !cmd.Flags().Changed("from"):
		return fmt.Errorf("%s is a table, so --collection must name the collection for its rows", files[0])
	case r.Collection == "":
		return rejectFlags(cmd, "requires --collection", "key", "format", "encoding", "separator", "decimal", "records",
			"sheet", "quoting", "date-order", "time-zone", "header-line", "last-line", "column", "skip", "set", "dry-run")
	case len(files) != 1:
		return fmt.Errorf("--collection requires exactly one file (got %d)", len(files))
	case cmd.Flags().Changed("key") && len(r.Key) == 0:
		return errors.New("--key must not be empty")
	}
	return rejectFlags(cmd, "cannot be combined with --collection", "from", "users", "password-salt", "replace", "credentials")
}

// importJob is the status of an import job.
type importJob struct {
	UUID    string         `json:"uuid"`
	State   string         `json:"state"`
	Message string         `json:"errorMessage"`
	Done    uint64         `json:"done"` // in bytes
	DryRun  bool           `json:"dryRun"`
	Preview *importPreview `json:"preview"`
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
	if info.Size() == 0 {
		return fmt.Errorf("%s is empty", path)
	}
	request.FileName = filepath.Base(path)
	request.Size = info.Size()
	request.Format = cmp.Or(request.Format, formatsByExtension[strings.ToLower(filepath.Ext(path))], "json")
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
	defer im.progress.Clear()
	if err := im.uploadFile(ctx, jobPath, f, request.Size); err != nil {
		return err
	}
	im.progress.StartBytes(im.stderr, "importing", request.Size)
	if request.DryRun {
		im.progress.StartBytes(im.stderr, "checking", request.Size)
	}
	for attempt := 0; ; attempt++ {
		job, err = im.requestJob(ctx, &im.Client, http.MethodGet, jobPath, nil)
		if err != nil {
			return fmt.Errorf("the job %s continues on the server: %w", jobPath, err)
		}
		if job.State == "FINISHED" || job.State == "FAILED" {
			return im.reportJob(ctx, jobPath, path, &job)
		}
		im.progress.Add(max(job.Done, im.progress.Done) - im.progress.Done)
		// The next request reports a cancellation.
		backoff.Sleep(ctx, backoff.Delay(jobPollInterval/16, jobPollInterval, attempt))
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
	im.progress.StartBytes(im.stderr, "uploading", size)
	for offset := int64(0); offset < size; offset += maxBatchBytes {
		chunk := buffer[:min(maxBatchBytes, size-offset)]
		if _, err := io.ReadFull(f, chunk); err != nil {
			return fmt.Errorf("read file at offset %d: %w", offset, err)
		}
		if _, err := im.requestJob(ctx, &api, http.MethodPut, fmt.Sprint(jobPath, "/data?offset=", offset), chunk); err != nil {
			return err
		}
		im.progress.Add(uint64(len(chunk)))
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
	im.progress.Clear()
	if job.Preview != nil {
		if err := job.Preview.print(im.stdout); err != nil {
			return err
		}
	}
	for _, warning := range job.File.Warnings {
		im.printf("note: %s", client.EscapeLine(warning))
	}
	for _, line := range failed.Entities {
		im.printf("error: %s:%d: %s", name, line.Line, client.EscapeLine(line.Description))
	}
	if unlisted := job.File.Failed - uint64(len(failed.Entities)); unlisted > 0 {
		im.printf("error: %d more rows failed", unlisted)
	}
	switch {
	case job.Preview != nil && len(job.Preview.Questions) > 0:
		for _, question := range job.Preview.Questions {
			im.printf("question: %s", client.EscapeLine(question.Message))
		}
		im.printf("dry run: the import needs answers; nothing was stored")
		return client.ErrReported
	case job.Preview != nil:
		im.printf("dry run: %d valid, %d failed; nothing was stored, and schemas, keys, hooks and later changes were not checked", job.Preview.Valid, job.File.Failed)
	case !job.DryRun:
		im.printf("%d created, %d updated, %d failed", job.File.Created, job.File.Updated, job.File.Failed)
	}
	if job.State == "FAILED" {
		for message := range strings.SplitSeq(job.Message, "\n") {
			im.printf("error: %s", client.EscapeLine(message))
		}
	}
	if job.State == "FAILED" || job.File.Failed > 0 {
		return client.ErrReported
	}
	return nil
}

// importPreview is the result of a dry run.
type importPreview struct {
	Questions []struct {
		Message string `json:"message"`
	} `json:"questions"`
	Columns []struct {
		Header    string `json:"header"`
		Name      string `json:"name"`
		Type      string `json:"type"`
		IsSkipped bool   `json:"skipped"`
	} `json:"columns"`
	Rows []struct {
		Line   uint64         `json:"line"`
		Entity jsontext.Value `json:"entity"`
	} `json:"rows"`
	Valid uint64 `json:"validRowCount"`
}

func (p *importPreview) print(out io.Writer) error {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	if len(p.Columns) > 0 {
		fmt.Fprintln(w, "COLUMN\tPROPERTY\tTYPE")
	}
	for _, c := range p.Columns {
		if c.IsSkipped {
			c.Name, c.Type = "-", "skipped"
		}
		fmt.Fprintf(w, "%s\t%s\t%s\n", client.EscapeLine(c.Header), client.EscapeLine(c.Name), c.Type)
	}
	if len(p.Rows) > 0 {
		fmt.Fprintln(w, "\nLINE\tENTITY")
	}
	for _, row := range p.Rows {
		if err := row.Entity.Format(jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true)); err != nil { // This removes unnecessary escapes.
			return fmt.Errorf("format line %d: %w", row.Line, err)
		}
		fmt.Fprintf(w, "%d\t%s\n", row.Line, client.EscapeLine(string(row.Entity)))
	}
	return w.Flush()
}

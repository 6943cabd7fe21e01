package app

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/trellisdb/trellis/cmd/internal/importer"
	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
	"github.com/trellisdb/trellis/cmd/trellis/internal/usergrid"
	"github.com/trellisdb/trellis/internal/backoff"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/transfer"
)

func newImport() *cobra.Command {
	im := &importCommand{}
	cmd := &cobra.Command{
		Use:   "import FILE…",
		Short: "Import files into an application",
		Long: `Import files written by "trellis export" into an existing application. Entities
keep their IDs and timestamps.

An unused collection is restored: it gets its exported settings, and its entities
are stored even if they violate them. Users cannot access it until the import has
finished. With --replace, all exported collections are restored, and permissions
and memberships also return to their exported state.

Any other collection keeps its settings, and the command names those that differ.
Its existing entities, files and counters are left unchanged, and each new entity
must satisfy its schema, unique keys and references.

If the application's own export, or a second import from the same source, would
restore deleted users, permissions, memberships or team roles, the command lists
and skips them, unless --yes or --replace is set.

The import fails if the export and a collection have passed through different
migrations, unless it restores the collection while it is empty.

Activities that are already in a feed are never removed. A line that cannot be
imported, for example because of a duplicate name, is reported and does not stop
the import. To resume an interrupted import, run the same command again.

Each FILE may be a plain file, a gzip file, a zip archive or a directory. All
files in a directory are imported, but zip archives in it are not extracted.

With --collection, FILE is a CSV, .xlsx or JSON file whose rows become new
entities. If it is ambiguous, the command stores nothing, and names the flag that
it needs. --dry-run shows how the file would be read.

With --key, a row instead updates the entity that has its key, and an empty cell
removes its property. A row fails if it would restore a deleted entity or overwrite
a later change, unless --allow-recreate or --allow-stale is set.

Use --from to import from another system:

  usergrid     exports written by Apache Usergrid servers or tools
  pocketbase   a PocketBase data directory or backup
  parse        Parse classes from the dashboard, REST API, mongoexport or mongodump

The last two require the program trellis-import of the same version, next to
trellis or in PATH. To import a file that you wrote with that program, omit --from.

See docs/guides/migration.md for the data that is and is not imported. Before it sends
any data, the command sets row-level rules that grant no more access than the
source system did. If that would change the settings of a collection that already
has entities or settings, it stops without changing anything, unless --replace is
set. Unique keys and references are deployed after the data. The command exits
with status 1 if any data could not be imported.

` + client.CredentialsHelp,
		Args: cobra.MinimumNArgs(1),
	}
	im.addFlags(cmd)
	cmd.Flags().StringVar(&im.from, "from", "trellis", "system that wrote the files: trellis, usergrid, pocketbase or parse")
	cmd.Flags().StringVar(&im.users, "users", "", "PocketBase auth collection to import as users, if there are several (requires --from pocketbase)")
	cmd.Flags().StringVar(&im.salt, "password-salt", "", "password salt of the Usergrid application, if one was configured (requires --from usergrid)")
	cmd.Flags().BoolVar(&im.replace, "replace", false, "overwrite existing entities, and the settings of their collections, with the imported versions")
	cmd.Flags().BoolVar(&im.yes, "yes", false, "restore removed or open access, and trust the protected properties of accounts")
	var rows rowImport
	rows.addFlags(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		im.stderr = cmd.ErrOrStderr()
		if err := rows.checkFlags(cmd, args); err != nil {
			return err
		}
		if rows.Collection != "" {
			if err := rows.applyFlags(cmd); err != nil {
				return err
			}
			im.stdout = cmd.OutOrStdout()
			rows.AllowWidening = im.yes
			return im.importRows(cmd.Context(), rows, args[0])
		}
		return im.run(cmd.Context(), args)
	}
	return cmd
}

// Limits on the size of an import request.
const (
	maxBatchBytes = 1 << 20
	maxBatchLines = 1000 // A response lists at most this many failed lines.
)

// importCommand implements "trellis import". It sends the input lines to a node in batches.
type importCommand struct {
	transferClient
	from    string
	replace bool
	yes     bool   // whether removed access is restored
	salt    string // Usergrid password salt
	users   string // PocketBase collection to import as users
	stdout  io.Writer
	stderr  io.Writer

	guarding    bool // whether the current batch contains settings and roles
	unprotected bool // whether a setting or one of the roles guest and default was rejected

	lastMigration string // value from the first response; later requests fail after a migration
	// deferred holds the entities of the current pass whose reference targets were missing. It is nil
	// if such entities count as failed.
	deferred     map[importer.Location]bool
	sendingAhead bool // whether sendMemberships is running

	part     transfer.Part
	header   []byte   // first line of the current export; each request repeats it, so that it is restored
	headers  [][]byte // first lines of all exports
	warned   map[string]bool
	batch    lineBatch
	total    transfer.Result
	progress client.Progress
}

// lineSource provides the lines to import.
type lineSource interface {
	// Parts returns the parts of the import, in order.
	Parts() []transfer.Part
	// Count returns the number of lines in one part of the import.
	Count(part transfer.Part) uint64
	// Guards calls put for each line that controls access to the other lines, such as settings.
	Guards(put importer.LineFunc) error
	// Lines calls put for each other line in the given part of the import, in the order in which
	// the lines must be imported.
	Lines(part transfer.Part, put importer.LineFunc) error
}

func (im *importCommand) run(ctx context.Context, args []string) (err error) {
	switch {
	case !slices.Contains([]string{"trellis", "usergrid", "pocketbase", "parse"}, im.from):
		return fmt.Errorf("--from must be trellis, usergrid, pocketbase or parse (got %q)", im.from)
	case im.users != "" && im.from != "pocketbase":
		return errors.New("--users requires --from pocketbase")
	case im.salt != "" && im.from != "usergrid":
		return errors.New("--password-salt requires --from usergrid")
	}
	files, err := importer.Find(args)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, files.Close()) }()
	isConversion := im.from == "trellis" && slices.ContainsFunc(files.List, importer.IsConversion)
	if isConversion && len(files.List) > 1 {
		return errors.New("the output of trellis-import must be the only file of an import")
	}
	if im.from == "trellis" && !isConversion {
		// Verify all files before sending any data, so that a corrupt file is not partially
		// imported.
		e, err := readExports(files.List)
		if err != nil {
			return err
		}
		for _, h := range e.headers {
			if h.Only != "" {
				im.printf("note: the export of %s contains no roles, so the permissions of the target application apply", h.Only)
			}
			if h.NoData {
				im.printf("skipped: uploaded files, because the export was created with --without-data")
			}
			if h.Credentials && !im.credentials {
				im.printf("skipped: %s", passwordsNeedFlag)
			}
		}
		if err = im.send(ctx, e); err != nil && !errors.Is(err, client.ErrReported) && !hasStatus(err, http.StatusNotFound) {
			im.printf("note: if the import has started to restore collections, they stay locked for users until it has been repeated successfully")
		}
		return err
	}
	spool, err := importer.NewSpool()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, spool.Close()) }()
	im.progress.Start(im.stderr, 0)
	spool.OnProgress = func(lines uint64) error {
		im.progress.Add(lines)
		return ctx.Err()
	}
	switch {
	case isConversion:
		err = im.loadConversion(files.List[0], spool)
	case im.from == "usergrid":
		err = usergrid.Read(files.List, usergrid.Options{App: im.App, Salt: im.salt}, spool)
	default:
		err = im.convert(ctx, args, spool)
	}
	im.progress.Clear()
	if err != nil {
		return err
	}
	if err := im.restrict(ctx, spool); err != nil {
		return fmt.Errorf("no data was imported: %w", err)
	}
	im.total.Failed = uint64(len(spool.Rejections()))
	err = im.send(ctx, spool)
	if err != nil && !errors.Is(err, client.ErrReported) {
		return err
	}
	for _, r := range spool.Restrictions() {
		if failed := im.deployConstraints(ctx, r); failed != nil {
			im.printf("error: %s; its data was imported, but its new unique keys and references are not enforced", failed)
			err = client.ErrReported
		}
		if r.Rules.NamesGroups() {
			if failed := im.putSettings(ctx, r); failed != nil {
				im.printf("error: %s; it remains locked", failed)
				err = client.ErrReported
			}
		}
	}
	if !im.report(spool) {
		return client.ErrReported
	}
	return err
}

// report prints what the conversion changed or omitted, and reports whether it kept all data.
func (im *importCommand) report(spool *importer.Spool) bool {
	for _, note := range spool.Notes() {
		im.printf("note: %s", note)
	}
	if !im.credentials {
		spool.Skip(passwordsNeedFlag, spool.Passwords())
	}
	for _, what := range spool.Skipped() {
		im.printf("skipped: %s", what)
	}
	for _, r := range spool.Rejections() {
		im.printf("error: %s: %s", r.Location, r.Err)
	}
	for _, what := range spool.Dropped() {
		im.printf("error: data not imported: %s", what)
	}
	return len(spool.Rejections())+len(spool.Dropped()) == 0
}

const passwordsNeedFlag = "passwords, which require --credentials and superuser access"

// restrict protects the collections that are about to be imported. It must succeed before any data
// is sent, so that the data is not exposed while the import runs or after it is interrupted.
func (im *importCommand) restrict(ctx context.Context, spool *importer.Spool) error {
	if !im.replace {
		if err := im.checkExisting(ctx, spool); err != nil {
			return err
		}
	}
	if im.from == "parse" {
		if err := im.noteExistingRoles(ctx, spool); err != nil {
			return err
		}
	}
	if reason := spool.OwnerModeReason(); reason != "" {
		path := fmt.Sprintf("/management/orgs/%s/apps/%s/access", url.PathEscape(im.Org), url.PathEscape(im.App))
		var access struct {
			Open []string `json:"open"`
		}
		if err := im.requestJSON(ctx, http.MethodGet, path, nil, &access); err != nil {
			return fmt.Errorf("read the application's access mode: %w", err)
		}
		if len(access.Open) > 0 {
			if err := im.requestJSON(ctx, http.MethodPut, path, []byte(`{"access":"owner"}`), nil); err != nil {
				return fmt.Errorf("cannot change the application's access mode to owner: %w", err)
			}
			im.printf("changed the application's access mode to owner, because %s", reason)
		}
	}
	for _, collection := range spool.RepeatedNames {
		if err := im.allowRepeatedNames(ctx, collection); err != nil {
			return err
		}
	}
	for _, r := range spool.Restrictions() {
		im.printf("%s", r)
		if r.Rules.NamesGroups() {
			r.Rules = importer.Locked() // The groups do not exist yet.
		}
		if err := im.putSettings(ctx, r); err != nil {
			return err
		}
	}
	return nil
}

// requestJSON sends an idempotent request with a JSON body.
func (im *importCommand) requestJSON(ctx context.Context, method, path string, body []byte, got any) error {
	api := im.Client
	api.ContentType = "application/json"
	return im.retry(ctx, &api, method, path, body, got)
}

// send imports all lines from the source and prints a summary. It returns client.ErrReported if any
// line failed.
func (im *importCommand) send(ctx context.Context, from lineSource) error {
	var total uint64
	for _, part := range from.Parts() {
		total += from.Count(part)
	}
	im.progress.Start(im.stderr, total)
	defer im.progress.Clear()
	put := func(at importer.Location, line []byte) error { return im.put(ctx, at, line) }
	im.warned = map[string]bool{}
	im.part, im.guarding = transfer.Entities, true
	err := from.Guards(put)
	if err == nil {
		err = im.flush(ctx)
	}
	if err != nil {
		return err
	}
	if im.unprotected {
		return errors.New("no data was imported, because the settings or roles that protect it could not be imported")
	}
	im.guarding = false
	for _, im.part = range from.Parts() {
		if err := im.sendPart(ctx, from); err != nil {
			return err
		}
	}
	if err := im.sendTrailers(ctx); err != nil {
		return err
	}
	verb, skipped := "imported", "already existed"
	if im.replace {
		verb, skipped = "imported or replaced", "unchanged"
	}
	im.printf("%s %d entities (%d %s), %d connections and memberships, %d files (%d already existed), "+
		"%d feed activities and %d counter records; %d lines failed",
		verb, im.total.Imported, im.total.Existing, skipped, im.total.Linked, im.total.Attached, im.total.AlreadyAttached, im.total.Listed, im.total.Counted, im.total.Failed)
	if im.total.Failed > 0 {
		return client.ErrReported
	}
	return nil
}

// trailer ends the input from one source. The server does not verify its counts.
const trailer = `{"kind":"end","entities":0}` + "\n"

// sendTrailers informs the server that the import has finished, so that a later one from the same
// source does not restore removed access. It follows all files, because they may share a source.
func (im *importCommand) sendTrailers(ctx context.Context) error {
	headers := im.headers
	if len(headers) == 0 {
		headers = [][]byte{nil} // Data from other systems has no header.
	}
	im.part = transfer.Edges
	for _, header := range headers {
		im.header = header
		im.progress.Total++
		if err := im.put(ctx, importer.Location{}, []byte(trailer)); err != nil {
			return err
		}
		if err := im.flush(ctx); err != nil {
			return err
		}
	}
	return nil
}

// maxReferencePasses limits how often the input is read for the entities with missing targets.
const maxReferencePasses = 20

// sendPart sends the lines of the current part. It sends the entities whose reference targets were
// missing again for as long as that imports any of them, and then once more to report the rest.
func (im *importCommand) sendPart(ctx context.Context, from lineSource) error {
	var pending map[importer.Location]bool // nil selects all lines
	im.deferred = map[importer.Location]bool{}
	sentMemberships := false
	for pass := 1; ; pass++ {
		err := from.Lines(im.part, func(at importer.Location, line []byte) error {
			if pending != nil && !pending[at] && !im.isHeader(at) {
				return ctx.Err()
			}
			return im.put(ctx, at, line)
		})
		if err != nil {
			return err
		}
		if err := im.flush(ctx); err != nil {
			return err
		}
		if len(im.deferred) == 0 {
			return nil
		}
		stalled := len(im.deferred) == len(pending)
		if stalled && !sentMemberships {
			if err := im.sendMemberships(ctx, from); err != nil {
				return err
			}
			stalled, sentMemberships = false, true
		}
		pending = im.deferred
		im.deferred = map[importer.Location]bool{}
		im.progress.Total += uint64(len(pending))
		if stalled || pass+1 == maxReferencePasses {
			im.deferred = nil
		}
	}
}

// sendMemberships sends the memberships ahead of their part, because references with memberOf need
// them. Their part sends them again, and then counts them and reports their errors.
func (im *importCommand) sendMemberships(ctx context.Context, from lineSource) error {
	im.part, im.sendingAhead = transfer.Edges, true
	defer func() { im.part, im.sendingAhead = transfer.Entities, false }()
	err := from.Lines(im.part, func(at importer.Location, line []byte) error {
		if !im.isHeader(at) && !bytes.HasPrefix(line, []byte(`{"kind":"membership"`)) {
			return ctx.Err()
		}
		im.progress.Total++
		return im.put(ctx, at, line)
	})
	if err != nil {
		return err
	}
	return im.flush(ctx)
}

// isHeader reports whether a line is the header of an export.
func (im *importCommand) isHeader(at importer.Location) bool {
	return im.from == "trellis" && at.Line == 1
}

func (im *importCommand) printf(format string, args ...any) {
	im.progress.Clear()
	fmt.Fprintf(im.stderr, format+"\n", args...)
}

// lineBatch holds the lines of one import request.
type lineBatch struct {
	body      bytes.Buffer
	locations []importer.Location // source location of each line
}

// put appends a line to the current batch, and sends the batch when it is full.
func (im *importCommand) put(ctx context.Context, at importer.Location, line []byte) error {
	if im.isHeader(at) {
		im.header = bytes.Clone(line)
		if im.guarding { // This pass reads each file once.
			im.headers = append(im.headers, im.header)
		}
		return im.flush(ctx)
	}
	p := &im.batch
	if len(p.locations) == 0 && im.header != nil {
		p.add(importer.Location{File: at.File, Line: 1}, im.header)
	}
	im.progress.Add(1)
	p.add(at, line)
	if p.body.Len() >= maxBatchBytes || len(p.locations) >= maxBatchLines {
		return im.flush(ctx)
	}
	return nil
}

func (p *lineBatch) add(at importer.Location, line []byte) {
	p.locations = append(p.locations, at)
	if bytes.IndexByte(line, '\n') == len(line)-1 {
		p.body.Write(line)
	} else {
		// Compact the JSON onto one line. If the JSON is invalid, replace its newlines with spaces
		// and send it anyway, so that the server reports the error.
		if err := json.Compact(&p.body, line); err != nil {
			p.body.Write(bytes.ReplaceAll(line, []byte("\n"), []byte(" ")))
		}
		p.body.WriteByte('\n')
	}
}

// flush sends the current batch and prints the errors that the server reports for its lines.
func (im *importCommand) flush(ctx context.Context) error {
	p := &im.batch
	if len(p.locations) == 0 {
		return nil
	}
	query := url.Values{"part": {string(im.part)}}
	if im.part == transfer.Rules { // The server runs this pass at the end of each request for edges.
		query.Set("part", string(transfer.Edges))
	}
	if im.replace {
		query.Set("replace", "true")
	}
	if im.yes {
		query.Set("allowWidening", "true")
	}
	if im.credentials {
		query.Set("credentials", "true")
	}
	if im.lastMigration != "" {
		query.Set("lastMigration", im.lastMigration)
	}
	path := fmt.Sprintf("/management/orgs/%s/apps/%s/import?%s", url.PathEscape(im.Org), url.PathEscape(im.App), query.Encode())
	var response importResponse
	if err := im.post(ctx, path, p.body.Bytes(), &response); err != nil {
		return err
	}
	im.lastMigration = response.LastMigration.String()
	got := response.Result
	if im.sendingAhead {
		got = transfer.Result{Warnings: got.Warnings}
	}
	im.deferMissingTargets(&got)
	im.total.Add(&got, 0)
	for _, warning := range got.Warnings {
		if !im.warned[warning] {
			im.warned[warning] = true
			im.printf("note: %s", warning)
		}
	}
	for _, e := range got.Errors {
		at := ""
		if e.Line > 0 && e.Line <= uint64(len(p.locations)) {
			at = p.locations[e.Line-1].String() + ": "
		}
		im.printf("%s%s: %s", at, e.Error, e.Description)
	}
	if listed := uint64(len(got.Errors)); got.Failed > listed {
		im.printf("%d more lines failed between %s and %s", got.Failed-listed, p.locations[0], p.locations[len(p.locations)-1])
	}
	if im.guarding && got.Failed > 0 && !onlyCustomRolesFailed(p.body.Bytes(), &got) {
		im.unprotected = true
	}
	p.body.Reset()
	p.locations = p.locations[:0]
	return nil
}

// importResponse is the response to a batch.
type importResponse struct {
	transfer.Result
	LastMigration json.Number `json:"lastMigration"`
}

// deferMissingTargets moves the invalid references of the current batch from got to im.deferred.
func (im *importCommand) deferMissingTargets(got *transfer.Result) {
	locations := im.batch.locations
	got.Errors = slices.DeleteFunc(got.Errors, func(e transfer.LineError) bool {
		inBatch := e.Line > 0 && e.Line <= uint64(len(locations))
		if im.deferred == nil || e.Error != string(fault.InvalidReference) || !inBatch {
			return false
		}
		im.deferred[locations[e.Line-1]] = true
		got.Failed--
		return true
	})
}

// onlyCustomRolesFailed reports whether every failed line of a batch is a role other than guest and
// default. The absence of such a role exposes no data.
func onlyCustomRolesFailed(batch []byte, got *transfer.Result) bool {
	harmless := uint64(0)
	for r := transfer.NewExcerptReader(bytes.NewReader(batch)); !r.Broken(); {
		line, err := r.Next()
		if err != nil {
			continue
		}
		isCustomRole := importer.IsRole(line) && importer.DefaultRole(line) == ""
		if isCustomRole && slices.ContainsFunc(got.Errors, func(e transfer.LineError) bool { return e.Line == line.Number }) {
			harmless++
		}
	}
	return harmless == got.Failed
}

// Timeouts and backoff delays for import requests.
const (
	// batchTimeout is the timeout for one import request. It is long because a request that
	// contains the last chunk of a large file may trigger an upload to an object store.
	batchTimeout  = 5 * time.Minute
	minRetryDelay = 200 * time.Millisecond
	maxRetryDelay = 10 * time.Second
	retryTimeout  = 10 * time.Minute
)

// isRetryable reports whether a failed request may succeed when retried. That is the case after a
// network error or an HTTP status that indicates a temporary failure.
func isRetryable(err error) bool {
	var r *client.RequestError
	return !errors.As(err, &r) || slices.Contains([]int{
		http.StatusServiceUnavailable, http.StatusTooManyRequests, http.StatusBadGateway, http.StatusGatewayTimeout,
	}, r.Status)
}

// post sends a batch, retrying until the server accepts or permanently rejects it. Importing a
// batch is idempotent.
func (im *importCommand) post(ctx context.Context, path string, body []byte, got *importResponse) error {
	return im.retry(ctx, &im.Client, http.MethodPost, path, body, got)
}

// retry sends an idempotent request until it succeeds or fails permanently.
func (im *importCommand) retry(ctx context.Context, api *client.Client, method, path string, body []byte, got any) error {
	deadline := time.Now().Add(retryTimeout)
	for n := 0; ; n++ {
		err := api.DoWithTimeout(ctx, batchTimeout, method, path, bytes.NewReader(body), got)
		if err == nil {
			return nil
		}
		if !isRetryable(err) || ctx.Err() != nil || time.Now().After(deadline) {
			return err
		}
		if n == 0 {
			im.printf("%v; retrying for up to %s", err, retryTimeout)
		}
		if !backoff.Sleep(ctx, backoff.Delay(minRetryDelay, maxRetryDelay, n)) {
			return ctx.Err()
		}
	}
}

// exportFiles is a lineSource for files written by "trellis export".
type exportFiles struct {
	files   []importer.File
	headers []*transfer.Header
	counts  map[transfer.Part]uint64
	// collections holds the headers and collection lines, so that the last pass need not read the
	// files again.
	collections []locatedLine
}

type locatedLine struct {
	at   importer.Location
	line []byte
}

// readExports verifies the files and counts their lines. It returns an error if a file is corrupt,
// truncated or not a Trellis export.
func readExports(files []importer.File) (*exportFiles, error) {
	e := &exportFiles{files: files, counts: map[transfer.Part]uint64{}}
	for _, f := range files {
		in, err := f.Open()
		if err != nil {
			return nil, err
		}
		header, seen, err := transfer.Verify(in)
		if err := errors.Join(err, in.Close()); err != nil {
			return nil, fmt.Errorf("verify %s: %w", f.Name, err)
		}
		if header == nil {
			return nil, fmt.Errorf("verify %s: not a Trellis export; use --from to specify the source system, or --collection to import a CSV, .xlsx or JSON file", f.Name)
		}
		e.headers = append(e.headers, header)
		e.counts[transfer.Entities] += seen.Collections + seen.Entities
		e.counts[transfer.Rules] += seen.Collections
		e.counts[transfer.Edges] += seen.Edges + seen.Chunks + seen.Feeds + seen.Counters
	}
	return e, nil
}

// Parts implements lineSource.
func (e *exportFiles) Parts() []transfer.Part {
	return []transfer.Part{transfer.Entities, transfer.Edges, transfer.Rules}
}

// Count implements lineSource.
func (e *exportFiles) Count(part transfer.Part) uint64 { return e.counts[part] }

// isGuard reports whether a line controls access to the data in other lines.
func isGuard(l *transfer.Line) bool {
	return l.Kind == transfer.KindApplication || l.Kind == transfer.KindCollection || importer.IsRole(l)
}

// Guards implements lineSource.
func (e *exportFiles) Guards(put importer.LineFunc) error {
	var repeats bool // whether the last pass needs the current line
	var expectsApplication, lacksApplication bool
	return e.each(func(l *transfer.Line) bool {
		repeats = l.Kind == transfer.KindHeader || l.In(transfer.Rules)
		lacksApplication = expectsApplication && l.Kind == transfer.KindCollection
		expectsApplication = l.Kind == transfer.KindHeader && l.Header.Only == ""
		return isGuard(l)
	}, func(at importer.Location, line []byte) error {
		if lacksApplication {
			if err := put(at, []byte(transfer.ImpliedApplication)); err != nil {
				return err
			}
		}
		if repeats {
			e.collections = append(e.collections, locatedLine{at, bytes.Clone(line)})
		}
		return put(at, line)
	})
}

// Lines implements lineSource.
func (e *exportFiles) Lines(part transfer.Part, put importer.LineFunc) error {
	if part == transfer.Rules {
		for _, c := range e.collections {
			if err := put(c.at, c.line); err != nil {
				return err
			}
		}
		return nil
	}
	return e.each(func(l *transfer.Line) bool { return l.In(part) && !isGuard(l) }, put)
}

// each calls put for the header of each file, and for each line that matches.
func (e *exportFiles) each(matches func(*transfer.Line) bool, put importer.LineFunc) error {
	for _, f := range e.files {
		if err := eachLine(f, matches, put); err != nil {
			return fmt.Errorf("import %s: %w", f.Name, err)
		}
	}
	return nil
}

func eachLine(f importer.File, matches func(*transfer.Line) bool, put importer.LineFunc) error {
	in, err := f.Open()
	if err != nil {
		return err
	}
	defer in.Close()
	for r := transfer.NewReader(in); ; {
		line, err := r.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if !matches(line) && line.Kind != transfer.KindHeader {
			continue
		}
		if err := put(importer.Location{File: f.Name, Line: r.Position().Number}, r.Raw()); err != nil {
			return err
		}
	}
}

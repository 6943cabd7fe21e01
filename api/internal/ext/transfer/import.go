package transfer

import (
	"bytes"
	"context"
	"slices"
	"strconv"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/transfer"
)

// maxLines is the maximum number of lines in one request. maxErrors is the maximum number of errors
// listed in the response; further errors are only counted.
const (
	maxLines  = 10_000
	maxErrors = 1000
)

// decodedGrowth is the maximum ratio of the memory for decoded values to the size of their JSON.
const decodedGrowth = 40

// Import imports the lines in the request body, which is one chunk of a file that the client sends
// in several requests. It is safe to resend a chunk. Only a chunk that starts with the header of an
// export can be restored. Import accepts these query parameters:
//
//   - part: "entities" or "edges". Lines that belong to the other part, and empty objects, are
//     skipped. The part "edges" ends with the pass [transfer.Rules].
//   - replace: if "true", entities in the file replace existing entities, and its settings replace
//     those of collections that are in use.
//   - allowWidening: if "true", the import restores removed access even without replace. Otherwise,
//     those lines fail if they are from the application's own export, or if an earlier import from
//     their source has sent its trailer in the part "edges". It also confirms the access mode
//     "open" of an export, and the missing rules of an exported collection.
//   - lastMigration: the value from the import's first response. The request fails if its entities
//     belong to a collection that has been migrated since.
func (h *Handlers) Import(c *route.Call) (*wire.Response, error) {
	req, app := c.Req, &c.App.Application
	credentials, err := includeCredentials(c)
	if err != nil {
		return nil, err
	}
	body, err := req.Body()
	if err != nil {
		return nil, err
	}
	im := &lineImport{handlers: h, req: req, app: App{Number: app.Number, ID: app.ID}, sum: transfer.Result{Errors: []transfer.LineError{}}}
	allowWidening, err := req.BoolQuery("allowWidening")
	if err != nil {
		return nil, err
	}
	im.options = options{
		part: transfer.Part(req.Query("part")), replace: req.Query("replace") == "true", credentials: credentials, now: req.Time().UnixMilli(),
		budget: req, allowWidening: allowWidening,
	}
	if im.options.renames, err = cluster.Renames(req.Context(), h.cluster, app.Number); err != nil {
		return nil, err
	}
	h.installCallbacks(req.Context(), im.app, &im.options)
	if im.options.part != transfer.Entities && im.options.part != transfer.Edges {
		return nil, fault.New(fault.IllegalArgument, "parameter \"part\" must be entities or edges (got %.40q)", im.options.part)
	}
	if bytes.Count(body, []byte("\n")) > maxLines {
		return nil, fault.New(fault.IllegalArgument, "request must contain at most %d lines", maxLines)
	}
	if err := req.Reserve(min(decodedGrowth*len(body), workingBytes)); err != nil {
		return nil, err
	}
	if err := h.dir.SeedRoles(req.Context(), app.Application, app.Number); err != nil {
		return nil, err
	}
	if err := im.readLastMigration(); err != nil {
		return nil, err
	}
	if im.options.part == transfer.Entities {
		// Check before any collection is locked, because no retry could unlock it.
		start := readPreamble(body)
		if start.header != nil && start.undeclared&im.options.renames != 0 {
			return nil, errUndeclaredRename()
		}
		if err := im.checkCollections(body); err != nil {
			return nil, err
		}
		if err := im.compareMigrations(start); err != nil {
			return nil, err
		}
		if err := im.implyApplication(start, body); err != nil {
			return nil, err
		}
	}
	if err := im.runPass(body); err != nil {
		return nil, err
	}
	if err := im.options.adoptMigrations(); err != nil {
		return nil, err
	}
	if im.options.part == transfer.Edges {
		im.options.part = transfer.Rules
		if err := im.runPass(body); err != nil {
			return nil, err
		}
	}
	if im.changedSettings {
		err = cluster.Read(req.Context(), h.cluster, app.Number, func(v *storage.View) error {
			warnings, err := unresolvedWarnings(v, app.Number)
			im.sum.Add(&transfer.Result{Warnings: warnings}, maxErrors)
			return err
		})
		if err != nil {
			return nil, err
		}
	}
	return wire.Management("import").Field("status", "ok").Field("data", importSummary{im.sum, *im.options.lastMigration}), nil
}

// readLastMigration sets im.options.lastMigration from the request, or to the current value.
func (im *lineImport) readLastMigration() error {
	text := im.req.Query("lastMigration")
	if text == "" {
		latest, err := im.handlers.lastMigration(im.req.Context(), im.app.Number)
		im.options.lastMigration = &latest
		return err
	}
	latest, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		return fault.New(fault.IllegalArgument, "parameter \"lastMigration\" must be an integer (got %.40q)", text)
	}
	im.options.lastMigration = &latest
	return nil
}

// runPass imports the lines of the current part.
func (im *lineImport) runPass(body []byte) error {
	p := &planner{reader: transfer.NewExcerptReader(bytes.NewReader(body)), options: &im.options}
	for {
		// Acquire and immediately release a slot in the CPU queue, so that the import yields to
		// other requests. Do not hold the slot while building the batch, which may block on reads.
		if err := im.req.Compute(min(len(body), batchBytes), func() error { return nil }); err != nil {
			return err
		}
		b, err := p.next()
		if err != nil {
			return err
		}
		if err := im.options.reviewRegainedAccess(b); err != nil {
			return err
		}
		if err := im.options.reviewTrustedValues(b); err != nil {
			return err
		}
		if err := im.options.recordStart(b); err != nil {
			return err
		}
		if err := im.run(b); err != nil {
			return err
		}
		for _, line := range b.lines {
			im.warn(b.itemWarnings[line])
		}
		if b.end && p.sawTrailer && im.options.part == transfer.Edges {
			return im.options.recordFinish()
		}
		if b.end {
			return nil
		}
	}
}

// lineImport holds the state of an import of the lines in one request body.
type lineImport struct {
	handlers *Handlers
	req      *wire.Request
	app      App
	options  options
	sum      transfer.Result

	changedSettings bool
}

func (im *lineImport) fail(line uint64, code fault.Code, message string) {
	im.sum.Fail(transfer.LineError{Line: line, Error: string(code), Description: message}, maxErrors)
}

// run applies a batch and adds its results to the import's totals.
func (im *lineImport) run(b *batch) error {
	for i := range b.rejected {
		im.fail(b.rejected[i].Line, b.rejected[i].Code, b.rejected[i].Message)
	}
	im.sum.Add(&transfer.Result{AlreadyAttached: b.hadData, Warnings: b.warnings}, maxErrors)
	switch op := b.op.(type) {
	case nil:
		return nil
	case *transfer.Data:
		return im.runData(op, b.lines[0])
	case *command.ImportEntities:
		return im.runEntities(op, b)
	case *command.Configure:
		im.changedSettings = true
		_, err := im.handlers.do(im.req.Context(), im.app.Number, *op)
		if op.IfRevision != nil && fault.Is(err, fault.PreconditionFailed) {
			return fault.New(fault.Overloaded, "settings of the application were changed during the import; retry the request")
		}
		return err
	case *settings:
		im.changedSettings = true
		for _, settingsOp := range *op {
			if _, err := im.handlers.do(im.req.Context(), im.app.Number, settingsOp); err != nil {
				return err
			}
		}
		return nil
	}
	out, err := im.handlers.do(im.req.Context(), im.app.Number, b.operation())
	if err != nil {
		return err
	}
	for _, e := range out.Errors {
		im.fail(b.lines[e.Index], e.Code, e.Message)
		delete(b.itemWarnings, b.lines[e.Index])
	}
	done := uint64(out.Handled)
	switch b.op.(type) {
	case *command.ImportEdges:
		im.sum.Linked += done
	case *command.ImportFeeds:
		im.sum.Listed += done
	case *command.ImportCounters:
		im.sum.Counted += done
		if !im.options.replace && out.Handled+len(out.Errors) < len(b.lines) {
			im.warn([]string{"some counter records were skipped, because those counters already have values for the same time or have been reset"})
		}
	}
	return nil
}

// runEntities applies a batch of entities. An entity whose reference is invalid is tried again for
// as long as others are imported, because its target may be among them.
func (im *lineImport) runEntities(op *command.ImportEntities, b *batch) error {
	var skipped []string
	check := func(v *storage.View) (err error) {
		skipped, err = im.options.skippedFunctions(v, op.Rules.Collection)
		if err != nil {
			return err
		}
		return im.options.checkMigrations(v, op.Rules.Collection)
	}
	for {
		// The last check detects a migration that has overtaken the preceding command.
		if err := im.options.target.read(check); err != nil {
			return err
		}
		if len(op.Items) == 0 {
			return nil
		}
		out, err := im.handlers.do(im.req.Context(), im.app.Number, *op)
		if err != nil {
			return err
		}
		var blocked []command.ImportItem
		for _, e := range out.Errors {
			item := op.Items[e.Index]
			if e.Code == fault.InvalidReference && out.Handled > 0 {
				blocked = append(blocked, item)
				continue
			}
			im.fail(item.Line, e.Code, e.Message)
			delete(b.itemWarnings, item.Line)
		}
		im.sum.Imported += uint64(out.Handled)
		im.sum.Existing += uint64(len(op.Items) - len(out.Errors) - out.Handled)
		op.Items = blocked
		switch {
		case out.Handled == 0:
		case op.Restore:
			if err := im.options.target.recheck(op.Rules.Collection); err != nil {
				return err
			}
		default:
			im.warn(skipped)
		}
	}
}

// warn adds the warnings that the response does not have yet.
func (im *lineImport) warn(warnings []string) {
	for _, warning := range warnings {
		if len(im.sum.Warnings) < maxErrors && !slices.Contains(im.sum.Warnings, warning) {
			im.sum.Warnings = append(im.sum.Warnings, warning)
		}
	}
}

// objectUploadTimeout is the time limit for writing a file to the object store during an import
// request.
const objectUploadTimeout = 10 * time.Minute

// runData imports one chunk of an attached file. Writing to the object store may take longer than
// the normal request timeout.
func (im *lineImport) runData(d *transfer.Data, line uint64) error {
	uploadCtx, cancel := context.WithTimeout(im.req.StreamContext(), objectUploadTimeout)
	defer cancel()
	op, err := im.handlers.importChunk(im.req.Context(), uploadCtx, im.app, d, &im.options)
	if d.Last() && im.handlers.data.Remote() {
		im.req.ResetDeadline()
		// The context of the callbacks may have expired. Only the other part of an import replaces one.
		im.handlers.installCallbacks(im.req.Context(), im.app, &im.options)
	}
	var out command.Outcome
	if err == nil && op != nil {
		out, err = im.handlers.do(im.req.Context(), im.app.Number, *op)
	}
	if f, isLineErr := asLineError(err); isLineErr {
		im.fail(line, f.Code, f.Message)
		return nil
	}
	for _, e := range out.Errors {
		im.fail(line, e.Code, e.Message)
	}
	if d.Last() {
		im.sum.Attached += uint64(out.Handled)
	}
	return err
}

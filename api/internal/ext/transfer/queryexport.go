package transfer

import (
	"context"
	"io"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/projection"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/ext/transfer/export"
	"github.com/trellisdb/trellis/api/internal/ext/transfer/rows"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// exportPageSize is the maximum number of entities read per page. A page is also limited to
// batchBytes.
const exportPageSize = 1000

// ExportQuery responds with a consistent snapshot of the entities in a collection that match the
// request's query. Related data, such as files and connections, is not included.
func (h *Handlers) ExportQuery(req *wire.Request, app *wire.Application, collection string, format rows.Format) (*wire.Response, error) {
	dialect := rows.Dialect{Encoding: req.Query("encoding"), Separator: req.Query("separator"), Decimal: req.Query("decimal")}
	layout, err := exportLayout(format, dialect)
	if err != nil {
		return nil, err
	}
	return h.streamResponse(req, app, func(view *storage.View) (exportFile, error) {
		f, err := h.newResultSet(view, app.Number, collection, (&entities.Params{URLQuery: req}).Text())
		if err != nil {
			return exportFile{}, err
		}
		f.request.Owner = app
		w := f.newWriter(format, layout)
		// Read the first page before streaming starts, so that a failure can still be reported with
		// an HTTP error status.
		nextCursor, err := f.page(req.Context(), "", w.Survey)
		return exportFile{f.request.From.Name + format.Extension(), format.MediaType(), func(ctx context.Context, out io.Writer) error {
			if format != rows.JSON && nextCursor != "" {
				w = f.newWriter(format, layout)
				if err := f.each(ctx, w.Survey); err != nil {
					return err
				}
			}
			line := w.AppendHead(nil)
			if _, err := out.Write(line); err != nil {
				return err
			}
			err := f.each(ctx, func(e *entity.Entity) (err error) {
				if line, err = w.Append(line[:0], e); err == nil {
					_, err = out.Write(line)
				}
				return err
			})
			if err == nil {
				_, err = out.Write(w.AppendTail(nil))
			}
			return err
		}}, err
	})
}

// resultSet iterates over the entities that match a query in a view. Unless the query specifies an
// order, the oldest entities come first, so that importing them reproduces the default order.
type resultSet struct {
	engine  *query.Engine
	view    *storage.View
	request query.Request

	labels     []string               // names of the selected columns
	projection *projection.Projection // nil if the query selects whole entities
	joins      []joinedColumn
}

// maxSelectedBytes is the maximum size of the selected values of one entity. It exceeds the size of
// an entity, because columns can overlap.
const maxSelectedBytes = workingBytes / 2

func (h *Handlers) newResultSet(view *storage.View, app entity.AppID, collection, text string) (*resultSet, error) {
	renames, err := view.Renames(app)
	if err != nil {
		return nil, err
	}
	typ, err := schema.Lookup(collection, renames)
	if err != nil {
		return nil, err
	}
	q, err := entities.ParseStrictQuery(text)
	if err != nil {
		return nil, err
	}
	columns, err := labeledColumns(q)
	if err != nil {
		return nil, err
	}
	if q.Direct != nil {
		return nil, fault.New(fault.IllegalArgument, "export queries must not list entities by name")
	}
	if q.Limit != "" {
		return nil, fault.New(fault.IllegalArgument, "export queries must not have a limit, because an export contains all matching entities; use a condition instead")
	}
	if q.HasNear() {
		return nil, fault.New(fault.IllegalArgument, "export queries must not use near, because every page would repeat the search")
	}
	// Sort a location query by creation time. Sorting by distance, which is the default, would
	// require searching outward from the center again for every page.
	if len(q.Order) == 0 && len(q.Circles()) > 0 {
		q.Order = []ql.SortKey{{Property: "created"}}
	}
	id, _, err := storage.ReadCollectionID(view, app, typ.Collection)
	f := &resultSet{engine: h.engine, view: view, request: query.Request{
		App: app, From: entities.SourceOf(id, typ), For: query.Unrestricted, Query: q, OldestFirst: true,
		Limit: exportPageSize, Inner: entities.AnyInnerSource,
	}}
	if err != nil {
		return nil, err
	}
	if err := f.findJoins(columns); err != nil {
		return nil, err
	}
	f.project(columns)
	return f, nil
}

// labeledColumns returns the columns that a query selects. A column without a label gets its path.
func labeledColumns(q *ql.Query) ([]ql.Column, error) {
	if len(q.Columns) > rows.MaxColumns {
		return nil, fault.New(fault.IllegalArgument, "export queries must select at most %d columns", rows.MaxColumns)
	}
	columns := slices.Clone(q.Columns)
	seen := map[string]bool{}
	for i := range columns {
		c := &columns[i]
		if !q.Labeled {
			c.Label = c.Property
		}
		folded := casefold.String(c.Label)
		if seen[folded] {
			return nil, fault.New(fault.IllegalArgument, "export has two columns named %.100q; remove or rename one of them", c.Label)
		}
		seen[folded] = true
	}
	return columns, nil
}

// project reduces each entity to an object with the given columns, unless there are none. It also
// sets the maximum size of a page.
func (f *resultSet) project(columns []ql.Column) {
	f.projection = projection.Of(&ql.Query{Columns: columns, Labeled: true})
	// Columns can repeat a property, so limit a page by the size of its result.
	copies := map[string]int{} // number of columns within each top-level property
	maxCopies, labelBytes := 1, len(f.joins)*maxJoinedBytes
	for _, c := range columns {
		f.labels = append(f.labels, c.Label)
		labelBytes += len(c.Label)
		root, _, _ := strings.Cut(casefold.String(c.Property), ".")
		copies[root]++
		maxCopies = max(maxCopies, copies[root])
	}
	f.request.HasCapacity = func(entities, bytes int) bool { return maxCopies*bytes+entities*labelBytes <= batchBytes }
}

// newWriter returns a writer for the entities of f.
func (f *resultSet) newWriter(format rows.Format, layout rows.Layout) *rows.Writer {
	w := rows.NewWriter(format, f.request.From.Type, layout)
	if f.projection != nil {
		w.Select(f.labels)
	}
	return w
}

// reduce returns an entity with only the selected columns.
func (f *resultSet) reduce(e *entity.Entity) (*entity.Entity, error) {
	if f.projection == nil {
		return e, nil
	}
	e, err := f.join(e)
	if err != nil {
		return nil, err
	}
	defer f.projection.Reset(f.projection.Mark())
	object, err := f.projection.ReduceStored(e, f.request.From.Type, func(size int) error {
		if size > 2*maxSelectedBytes { // The projection holds two copies.
			return fault.New(fault.EntityTooLarge, "selected columns of entity %s exceed %d bytes; select fewer columns", e.ID, maxSelectedBytes)
		}
		return nil
	})
	return &entity.Entity{ID: e.ID, JSON: object}, err
}

// page calls visit for each entity on one page. It returns the cursor of the next page, or "" after
// the last page.
func (f *resultSet) page(ctx context.Context, cursor string, visit func(*entity.Entity) error) (string, error) {
	request := f.request
	request.Cursor = cursor
	page, err := f.engine.Run(ctx, f.view, &request)
	if err != nil {
		return "", err
	}
	for i := range page.Rows {
		if err := f.visitReduced(&page.Rows[i].Entity, visit); err != nil {
			return "", err
		}
	}
	return page.Cursor, nil
}

// each calls visit for every entity, which is valid only until visit returns.
func (f *resultSet) each(ctx context.Context, visit func(*entity.Entity) error) (err error) {
	// The pages of a query copy their entities, so scan a whole collection directly.
	r := &f.request
	if r.Query.Where == nil && len(r.Query.Order) == 0 && r.From.ID != 0 {
		return export.EachEntity(f.view, r.App, r.From.ID, func(e *entity.Entity) error {
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
			return f.visitReduced(e, visit)
		})
	}
	for cursor := ""; ctx.Err() == nil; {
		cursor, err = f.page(ctx, cursor, visit)
		if err != nil {
			return err
		}
		if cursor == "" {
			return nil
		}
	}
	return context.Cause(ctx)
}

// visitReduced calls visit with the selected columns of an entity.
func (f *resultSet) visitReduced(e *entity.Entity, visit func(*entity.Entity) error) error {
	e, err := f.reduce(e)
	if err != nil {
		return err
	}
	return visit(e)
}

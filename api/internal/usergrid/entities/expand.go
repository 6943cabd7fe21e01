package entities

import (
	"cmp"
	"slices"
	"strconv"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/visible"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// This file implements the parameter expand. Each step returns what its equivalent GET request
// would return to the caller, and nothing if that request would fail with 401 or 404.

// Limits on the expansions of one page.
const (
	maxExpandedEntities = 10_000
	// maxTruncatedTotal is the size of a result after which expanded entities keep no properties.
	maxTruncatedTotal = wholeBytes + 4<<20
	// maxListBytes is the size of the entities that a step's query loads at a time.
	maxListBytes = 4 << 20
	// maxReusedBytes is the size of the largest encoding that is kept. Few larger ones fit in a page.
	maxReusedBytes  = 64 << 10
	cacheEntryBytes = 128 // memory of a cache entry without its JSON
	// expandedCopies is the number of copies of an expanded entity that exist while its row is
	// encoded: the stored entity, and the encodings of two adjacent levels.
	expandedCopies = 3
	lookupKeys     = 2 // number of keys that a lookup by UUID examines
)

// HasStoredForm reports whether the entities of a collection are returned as they are stored. The
// representation of the others depends on the time or on the caller, so they support neither live
// queries nor expand.
func HasStoredForm(typ *schema.Type) bool {
	return typ.Supported && !slices.Contains([]string{"roles", "events", "notifications", "notifiers", "receipts"}, typ.BuiltInName())
}

// expander loads and encodes the related entities of one response.
type expander struct {
	call *Call
	view *storage.View
	root *PageWriter // writer of the page itself

	set        *ReadSet             // may be nil
	recorded   map[recordedKey]bool // collections and lookups in set
	unreadable []string             // collections whose lookups are not recorded

	entities, bytes int  // totals for the page
	rowBytes        int  // size of the expansions that are not yet part of the response
	keys            int  // number of keys examined, excluding those that depend on hidden entities
	restrictedKeys  int  // number of the other keys examined
	full            bool // whether the page has reached a limit

	// targets holds the visible parts of loaded targets, up to about wholeBytes. A nil entry means
	// that the target is missing or hidden.
	targets map[recordedKey]*expandTarget
	// encodings spares a step from loading, projecting and expanding the same target again.
	encodings map[encodingKey]expandEncoding

	targetBytes, encodingBytes int // memory of the two maps
	held                       int // size of the entities and pages that the running steps hold
}

// expandTarget is a related entity that the caller may read.
type expandTarget struct {
	row     query.Row // has no JSON
	visible visible.Entity
}

type encodingKey struct {
	step *expandStep
	recordedKey
}

// expandEncoding is a target with its own expansions, and what it adds to the totals of a page.
type expandEncoding struct {
	text                  []byte
	entities, bytes, used int
	capacity              int // result of [expander.capacity] for which the text was built
}

// prepareExpansions makes the writer add the related entities that a read names.
func (s *PageWriter) prepareExpansions(r *Read) (err error) {
	if r.Request.Query.Aggregate != nil {
		return errExpand("must not be combined with an aggregate")
	}
	if s.steps, err = parseExpand(r.Expand); err != nil {
		return err
	}
	s.expander = &expander{call: s.call, view: s.view, root: s, set: r.Set, keys: r.Request.Spent}
	s.expander.targets = map[recordedKey]*expandTarget{}
	s.expander.encodings = map[encodingKey]expandEncoding{}
	if r.Response != nil {
		s.truncator = &Truncator{}
	}
	if r.Set != nil {
		s.expander.recorded = map[recordedKey]bool{}
	}
	return s.expander.check(s.steps, r.Type)
}

// check validates steps against the settings, so that an error does not depend on the data. The
// type of the source entities is nil if it is unknown.
func (x *expander) check(steps []*expandStep, source *schema.Type) error {
	for _, step := range steps {
		if step.kind == connectionStep && x.set != nil {
			return errExpand("step %.100q must not follow connections in a live query or a mutation", step.name)
		}
		var target *schema.Type
		if step.kind != connectionStep && (source != nil || step.kind != declaredStep) {
			var err error
			if target, err = x.targetOf(step, source); err != nil {
				return err
			}
			if target == nil {
				return errExpand("%.100q is not a reference of collection %s; write property@collection for the entities that a property names, "+
					"collection:property for those that point here, or step(select property) for some of their properties", step.name, source.Collection)
			}
			if err := x.checkTarget(step, target); err != nil {
				return err
			}
		}
		if err := x.check(step.children, target); err != nil {
			return err
		}
	}
	return nil
}

// checkTarget rejects a step that names a hidden property of its target collection, or that has a
// subquery or a path that the caller cannot use.
func (x *expander) checkTarget(step *expandStep, target *schema.Type) error {
	if step.kind == reverseStep && step.text != "" {
		from, err := x.call.Source(x.view, target)
		if err != nil {
			return err
		}
		_, _, err = x.call.dependencies(x.view, x.set, from, step.queryFor(entity.ID{}))
		if err != nil {
			return err
		}
	}
	settings, _, err := storage.SettingsByName(x.view, x.call.Req.App.Number, target.Collection)
	if err != nil {
		return err
	}
	if step.kind == reverseStep {
		return x.call.Viewer().CheckQuery(step.queryFor(entity.ID{}), &settings, target)
	}
	settings.Model.HasPublic = false                                     // Selecting a private property of a profile omits it.
	_, resolveErr := model.ResolveQuery(step.query, &settings, nil, nil) // A select list needs no other settings.
	if err := x.call.Viewer().CheckQuery(step.query, &settings, target); err != nil {
		return err
	}
	return resolveErr
}

// targetOf returns the type of the entities that a step reaches from entities of the source type.
// It returns nil for a declaredStep whose property is not a reference. The step must not be a
// connectionStep.
func (x *expander) targetOf(step *expandStep, source *schema.Type) (*schema.Type, error) {
	name := step.collection
	if step.kind <= explicitStep && source != nil {
		if _, known := step.targets[source.Collection]; !known {
			if err := x.readTarget(step, source); err != nil {
				return nil, err
			}
		}
		name = step.targets[source.Collection]
		if name == "" {
			return nil, nil
		}
	}
	typ, err := x.call.TypeNamed(name)
	if err != nil {
		return typ, err
	}
	if !HasStoredForm(typ) {
		return typ, errExpand("collection %s cannot be expanded%s", typ.Collection, typ.RenameHint())
	}
	return typ, x.recordCollection(typ)
}

// readTarget checks that the caller can read a step's property, and stores its target collection in
// step.targets.
func (x *expander) readTarget(step *expandStep, source *schema.Type) error {
	settings, _, err := storage.SettingsByName(x.view, x.call.Req.App.Number, source.Collection)
	if err != nil {
		return err
	}
	if x.set != nil {
		x.set.addSettings(source.Collection)
	}
	settings.Model.HasPublic = false // A step from a private property of a profile finds nothing.
	if err := x.call.Viewer().Mask(&settings).Check(step.property); err != nil {
		return err
	}
	if step.targets == nil {
		step.targets = map[string]string{}
	}
	step.targets[source.Collection] = cmp.Or(step.collection, model.TargetOf(&settings, step.property))
	return nil
}

// count adds the keys that a query has examined to the request's total.
func (x *expander) count(page *query.Page) {
	known := x.call.examined(page)
	x.keys += known
	x.restrictedKeys += page.Examined - known
}

// startRow accounts for an entity of the page itself, whose expansions follow.
func (x *expander) startRow(size int) {
	x.rowBytes = 0
	if x.root.collected != nil {
		x.bytes = x.root.collected.size
		return
	}
	// A response can end early, so only the expansions of a single row must be bounded.
	if x.capacity() < command.MaxEntity { // Some encodings may be truncated.
		clear(x.encodings)
		x.encodingBytes = 0
	}
	x.bytes += size
	x.root.truncator.used = 0
}

// capacity returns the maximum size of the properties of the next expanded entity.
func (x *expander) capacity() int {
	t := x.root.truncator
	if t.used > maxTruncatedTotal {
		return 0
	}
	return t.capacity()
}

// take adds entities and bytes to the page. If they do not fit, it returns an error and marks the
// page as full.
func (x *expander) take(entities, bytes int) error {
	if max(x.entities+entities, len(x.recorded)) > maxExpandedEntities || x.bytes+bytes > MaxResultBytes {
		unit := "entity"
		if x.root.collected != nil { // The page cannot end early.
			unit = "result"
		}
		x.full = true
		return fault.New(fault.QueryTooCostly, "expansions of one %s must have at most %d entities and %d bytes", unit, maxExpandedEntities, MaxResultBytes)
	}
	x.entities += entities
	x.bytes += bytes
	x.rowBytes += bytes
	return x.reserve(0)
}

// reserve reserves the expander's memory and n more bytes, or marks the page as full.
func (x *expander) reserve(n int) error {
	err := x.root.reserve(expandedCopies*x.rowBytes + dependencyBytes*len(x.recorded) + x.targetBytes + x.encodingBytes + x.held + n)
	x.full = err != nil
	return err
}

// lookUp accounts for one lookup or query, whether or not it finds anything.
func (x *expander) lookUp() error {
	const lookupBytes = 1 << 10 // the cost of a lookup, as a number of processed bytes
	x.keys += lookupKeys
	if x.keys > x.call.QueryEngine().MaxKeys() {
		return fault.New(fault.QueryTooCostly, "expansions would examine too many keys; request fewer entities")
	}
	contextErr := x.call.Req.Context().Err()
	computeErr := x.call.Req.Compute(lookupBytes, func() error { return nil })
	return cmp.Or(contextErr, computeErr)
}

// expand returns the JSON object with the expansions of a row, whose entity must already be masked.
func (x *expander) expand(steps []*expandStep, typ *schema.Type, row *query.Row) (text []byte, err error) {
	const overhead = 32 // size of an empty result
	for i, step := range steps {
		if err := x.take(0, len(step.name)+overhead); err != nil {
			return nil, err
		}
		if step.writer == nil {
			step.writer = x.call.NewPageWriter(x.view, &query.Request{Query: step.query}, nil, collectionPath)
			step.writer.expander = x
			step.writer.steps = step.children
			step.writer.collected = x.root.collected
			step.writer.truncator = x.root.truncator
		}
		text = append(jsontext.AppendString(append(text, "{,"[min(i, 1)]), step.name), ':')
		if step.kind <= explicitStep {
			text, err = x.appendTargets(text, step, typ, &row.Entity)
		} else {
			text, err = x.appendList(text, step, typ, row)
		}
		if err != nil {
			return nil, err
		}
	}
	return append(text, '}'), nil
}

// appendTargets appends the entity that a property refers to, or an array if it holds an array.
func (x *expander) appendTargets(dst []byte, step *expandStep, source *schema.Type, e *entity.Entity) ([]byte, error) {
	typ, err := x.targetOf(step, source)
	if err != nil {
		return append(dst, "null"...), err
	}
	if typ == nil {
		return append(dst, "null"...), nil
	}
	var values [][]byte
	if err := x.call.Req.Compute(len(e.JSON), func() (err error) { values, err = index.Values(nil, e.JSON, step.property); return err }); err != nil {
		return nil, err
	}
	if step.property == "uuid" { // The property is not stored in the JSON.
		values[0] = model.Quote(e.ID.String())
	}
	if jsontext.First(values[0]) != '[' {
		dst, found, err := x.appendTarget(dst, step, typ, values[0])
		if !found {
			dst = append(dst, "null"...)
		}
		return dst, err
	}
	dst = append(dst, '[')
	start, n := len(dst), 0
	for element := range jsontext.Elements(values[0]) {
		var found bool
		if dst, found, err = x.appendTarget(dst, step, typ, element); found {
			dst = append(dst, ',')
		}
		n++
		if n == maxExpandLimit || err != nil {
			break
		}
	}
	return append(dst[:max(start, len(dst)-1)], ']'), err
}

// appendTarget appends the entity of the given type that a JSON value refers to, if the value is a
// UUID and the caller may read that entity.
func (x *expander) appendTarget(dst []byte, step *expandStep, typ *schema.Type, value []byte) (_ []byte, found bool, err error) {
	id, ok := index.Target(value)
	if !ok || id.IsZero() {
		return dst, false, nil
	}
	if err := x.lookUp(); err != nil {
		return dst, false, err
	}
	key := encodingKey{step, recordedKey{typ.Collection, id}}
	t := x.root.truncator
	capacity := x.capacity()
	known, ok := x.encodings[key]
	if ok && (known.used <= capacity || known.capacity == capacity) {
		t.used += known.used
		err = x.take(known.entities, known.bytes)
		for i := 0; i < known.entities && err == nil; i++ {
			err = x.root.collected.count(0, len(known.text)/known.entities)
		}
		return append(dst, known.text...), true, err
	}
	target, err := x.load(step, typ, id)
	if err != nil || target == nil {
		countErr := x.root.collected.count(0, 0)
		return dst, false, cmp.Or(err, countErr)
	}
	entities := x.entities
	bytes := x.bytes
	used := t.used
	text, err := x.appendRow(dst, step, target)
	if err != nil {
		return dst, false, err
	}
	if added := text[len(dst):]; len(added) <= maxReusedBytes {
		x.encodings[key] = expandEncoding{slices.Clone(added), x.entities - entities, x.bytes - bytes, t.used - used, capacity}
		x.encodingBytes += cacheEntryBytes + len(added) - len(known.text)
	}
	return text, true, nil
}

// load returns the target of a reference, or nil if it is missing or hidden from the caller.
func (x *expander) load(step *expandStep, typ *schema.Type, id entity.ID) (*expandTarget, error) {
	key := recordedKey{typ.Collection, id}
	target, known := x.targets[key]
	if known {
		return target, nil
	}
	e, col, exists, err := x.call.locate(x.view.Transient(), typ, &command.Target{ID: id}, x.call.Viewer())
	if err != nil {
		return nil, err
	}
	if exists { // A hidden entity also takes time to load.
		if err = x.call.Req.Compute(len(e.JSON), func() error { return nil }); err != nil {
			return nil, err
		}
	}
	if !slices.Contains(x.unreadable, typ.Collection) && x.isUnrecorded(typ, id) {
		x.set.addLookup(typ.Collection, id, &e)
	}
	if exists {
		orphan, err := x.call.IsHiddenOrphan(x.view, &e)
		if err != nil {
			return nil, err
		}
		if !orphan {
			target, err = step.filter(query.Row{Collection: col, Entity: e, Distance: query.NoDistance}, (*visible.Filter).Referenced)
			if err != nil {
				return nil, err
			}
		}
	}
	size := cacheEntryBytes
	if target != nil {
		size = 4*cacheEntryBytes + len(target.visible.Content().JSON)
	}
	if target == nil || x.targetBytes+size <= wholeBytes {
		x.targets[key] = target
		x.targetBytes += size
	}
	return target, nil
}

// filter returns the visible part of a row, or nil if the check hides it. The limits must not
// depend on the size of hidden properties.
func (s *expandStep) filter(row query.Row, check Check) (*expandTarget, error) {
	e, _, err := s.writer.filterRow(&row, check)
	if err != nil {
		return nil, err
	}
	if e.IsZero() {
		return nil, nil
	}
	row.Entity.JSON = nil
	return &expandTarget{row, e}, nil
}

// appendRow appends a related entity with its own expansions.
func (x *expander) appendRow(dst []byte, step *expandStep, target *expandTarget) ([]byte, error) {
	w, e := step.writer, target.visible
	size := len(e.Content().JSON)
	x.held += size
	defer func() { x.held -= size }()
	shape, err := w.shape(target.row.Collection)
	if err != nil {
		return nil, err
	}
	var d wire.Details
	if w.project != nil {
		mark := w.project.Mark()
		err = w.reduce(&e, shape.Type, &d, x.reserve)
		w.project.Reset(mark)
		if err != nil {
			return nil, err
		}
	}
	if err := w.fit(target.row.Collection, &e, &d, x.capacity()); err != nil {
		return nil, err
	}
	estimate := shape.Size(e.Content(), &d)
	if err := x.take(1, estimate); err != nil {
		return nil, err
	}
	if _, err := w.describe(&d, shape.typ, &target.row, &target.visible); err != nil {
		return nil, err
	}
	if err := x.take(0, shape.Size(e.Content(), &d)-len(d.Expand)-estimate); err != nil {
		return nil, err
	}
	return wire.AppendEntity(dst, &e, shape.Shape, &d), nil
}

// appendList appends the result of a reverseStep or a connectionStep.
func (x *expander) appendList(dst []byte, step *expandStep, source *schema.Type, row *query.Row) ([]byte, error) {
	held := x.held
	defer func() { x.held = held }()
	// The last entity only shows that there are more.
	rest := query.Request{App: x.call.Req.App.Number, Query: step.query, Limit: step.limit + 1, MaxGroups: MaxGroups}
	rest.HasCapacity = func(entities, bytes int) bool {
		if bytes > maxListBytes && entities > 1 {
			return false
		}
		x.held = held + bytes
		return x.reserve(0) == nil
	}
	list, found := dst, 0
	list = append(list, `{"entities":[`...)
	for more := true; more; {
		if err := x.lookUp(); err != nil {
			return nil, err
		}
		queryReq := rest
		queryReq.Spent = x.keys
		queryReq.SpentRestricted = x.restrictedKeys
		page, err := x.runList(step, source, row, &queryReq)
		if err != nil {
			return nil, err
		}
		if found+len(page.Rows) == 0 {
			if err = x.root.collected.count(0, 0); err != nil {
				return nil, err
			}
		}
		x.count(page)
		if step.query.Aggregate != nil {
			return x.appendAggregate(dst, page.Aggregation, step.limit)
		}
		list, err = x.appendRows(list, step, page.Rows[:min(len(page.Rows), step.limit-found)])
		if err != nil {
			return nil, err
		}
		found, more = found+len(page.Rows), continueAfter(&rest, page)
	}
	return append(strconv.AppendBool(append(list, `],"more":`...), found > step.limit), '}'), nil
}

// appendRows appends the entities that a step has listed to an unfinished array.
func (x *expander) appendRows(dst []byte, step *expandStep, rows []query.Row) ([]byte, error) {
	for i := range rows {
		target, err := step.filter(rows[i], readListed)
		if target != nil {
			if dst[len(dst)-1] != '[' {
				dst = append(dst, ',')
			}
			dst, err = x.appendRow(dst, step, target)
		}
		if err != nil {
			return nil, err
		}
	}
	return dst, nil
}

// readListed is the [Check] for the rows from [expander.runList], which has checked the permission
// for the path of the step's equivalent request.
func readListed(f *visible.Filter, row *query.Row) (visible.Entity, error) {
	f.SetPathGrant(grantSelected)
	return f.Read(row)
}

// runList runs the query of a step. If the caller lacks the permission, it runs the query on an
// empty collection.
func (x *expander) runList(step *expandStep, source *schema.Type, row *query.Row, queryReq *query.Request) (*query.Page, error) {
	if step.kind == connectionStep {
		segments := []string{source.Collection, row.Entity.ID.String(), step.collection, step.property}
		get := x.call.derive(source, x.call.Req.As(x.call.Req.Principal, x.call.Req.Access, "GET", segments), segments, nil)
		if permitted, err := get.Permitted(auth.Get); err != nil {
			return nil, err
		} else if permitted {
			return x.call.handlers.parts.Connections.Connected(get, x.view, row, queryReq)
		}
		return x.call.Run(x.view, queryReq)
	}
	typ, err := x.targetOf(step, nil)
	if err != nil {
		return nil, err
	}
	queryReq.Query = step.queryFor(row.Entity.ID)
	if x.call.Req.Access.Everything() || x.call.Reader().MayList(typ) {
		queryReq.From, err = x.call.Source(x.view, typ)
		if err != nil {
			return nil, err
		}
		if queryReq.Cursor == "" {
			if err := x.recordList(step, queryReq.From, row.Entity.ID); err != nil {
				return nil, err
			}
		}
	}
	if err := x.call.Req.Access.Err(); err != nil {
		return nil, err
	}
	if err := x.call.ForType(typ).ApplyFilter(queryReq); err != nil {
		return nil, err
	}
	return x.call.Run(x.view, queryReq)
}

func (x *expander) appendAggregate(dst []byte, a *query.Aggregation, limit int) ([]byte, error) {
	estimate := a.RowsSize(limit)
	x.held += a.Size() // The caller restores it.
	if err := x.take(0, estimate); err != nil {
		return nil, err
	}
	rows, more, err := x.call.aggregateRows(a, limit)
	if err == nil {
		err = x.take(0, len(rows)-estimate)
	}
	b := jsontext.BuildObject(dst)
	b.Name("rows").Raw(rows)
	if more {
		b.Name("more").Bool(true)
	}
	return b.Finish(), err
}

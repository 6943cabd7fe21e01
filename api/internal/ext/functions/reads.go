package functions

import (
	"cmp"
	"context"
	"fmt"

	"github.com/trellisdb/trellis/api/internal/ext/functions/sandbox"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/readset"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// maxQueryText is the maximum length of a query, and of its expansions, in bytes.
const maxQueryText = 64 << 10

// readOps are the host operations that read data.
var readOps = map[string]hostOp{"read": onCollection("", (*transaction).read), "property": opProperty}

// opProperty returns an array with a property of a truncated entity, or an empty array. With All,
// it returns the result of [listProperties].
func opProperty(_ context.Context, r *run, payload string) (string, error) {
	var in struct {
		Truncated int
		Name      string
		All       bool
	}
	if decode([]byte(payload), &in) != nil {
		return "", sandbox.ErrMisuse
	}
	memory := readMemory{guest: r.guest}
	defer memory.release()
	properties, err := r.tx.truncator.Properties(in.Truncated, memory.reserve)
	var value []byte
	if in.All {
		value = listProperties(properties)
	} else if m, found := jsontext.Find(properties, casefold.String(in.Name)); found && m.IsExactly(in.Name) {
		value = m.Value
	}
	countErr := r.tx.countBytes(len(value))
	result := "[" + string(value) + "]"
	guestErr := r.guest.Check()
	return result, cmp.Or(err, countErr, guestErr)
}

// listProperties returns a comma-separated array for each member of an object, with its name and,
// unless it is large, its value.
func listProperties(object []byte) (list []byte) {
	const maxValueBytes = 256
	for m := range jsontext.Members(object) {
		if list != nil {
			list = append(list, ',')
		}
		list = append(append(list, '['), m.Key...)
		if len(m.Value) <= maxValueBytes {
			list = append(append(list, ','), m.Value...)
		}
		list = append(list, ']')
	}
	return list
}

// readMemory charges a run for the peak memory of one read.
type readMemory struct {
	guest   *sandbox.Run
	charged int
	err     error // first denial
}

func (m *readMemory) reserve(size int) error {
	const step = 8 << 10
	if m.err == nil && size > m.charged {
		m.err = m.guest.Charge(int64(size + step - m.charged))
		if m.err == nil {
			m.charged = size + step
		}
	}
	return m.err
}

func (m *readMemory) release() { m.guest.Release(int64(m.charged)) }

// read returns one entity or null if the request is for a single entity. Otherwise it returns a
// page of a collection or of an entity's connections, with the fields of a REST response.
func (tx *transaction) read(_ context.Context, c *collection, in *request) ([]byte, error) {
	if n := max(len(in.QL), len(in.Expand)); n > maxQueryText {
		return nil, invalid("a query must be at most %d bytes long (got %d)", maxQueryText, n)
	}
	if in.Source == "entity" {
		return tx.readEntity(c, in)
	}
	req, err := tx.buildQuery(in)
	if err != nil {
		return nil, err
	}
	isRecorded := tx.isMutation() || tx.run.watched != nil
	if isRecorded && req.Query.IsApproximate() {
		return nil, query.ErrApproximate()
	}
	call := tx.data.Call(c.Type, "GET")
	read := entities.Read{Request: req}
	if in.Source == "connections" {
		read.Run = func() (*query.Page, error) { return tx.runConnected(call, c, in, req) }
	} else {
		read.Type = c.Type
		if req.From, err = call.Source(tx.view, c.Type); err != nil {
			return nil, err
		}
		if err := tx.addPending(c, req); err != nil {
			return nil, err
		}
		if err := call.ApplyFilter(req); err != nil {
			return nil, err
		}
	}
	tx.queries++
	if tx.queries > command.MaxQueries {
		return nil, errQueryLimit()
	}
	result, err := tx.fetch(call, &read, in.Expand)
	if err != nil {
		return nil, err
	}
	if in.Source != "connections" {
		if err := tx.respellResults(c, req.Query, &result); err != nil {
			return nil, err
		}
	}
	// A "direct" query has no cursor, so a limit clause can shorten it, but a page size cannot.
	if req.Query.Limit != "" {
		result.Entities = result.Entities[:min(len(result.Entities), req.Limit)]
	}
	for i, e := range result.Entities {
		result.Entities[i].JSON = withNumbers(e.JSON, c.unnumbered[e.ID])
	}
	return encodePage(&result), nil
}

// addPending makes a query on a collection see the transaction's writes to it. The entities are
// numbered as the commit will number them unless another write precedes it.
func (tx *transaction) addPending(c *collection, req *query.Request) error {
	if len(c.versions) == 0 || req.Query.Direct != nil {
		return tx.checkUnwritten(c.Collection)
	}
	counters, _, err := storage.ReadCounters(tx.view, tx.app, req.From.ID)
	if err != nil {
		return err
	}
	pending := &req.Pending
	pending.Replaced = c.replaced
	for _, v := range c.versions {
		if v.deleted {
			continue
		}
		// The sum of an increment can decide whether the entity matches.
		if err := tx.record(v.unread...); err != nil {
			return err
		}
		e := v.Entity
		e.Seq = cmp.Or(e.Seq, counters.NextSeq+v.firstWrite)
		e.Rev = counters.NextSeq + v.lastWrite
		pending.Entities = append(pending.Entities, e)
		if c.unnumbered[v.ID] != nil && pending.Unassigned == nil {
			for _, sequence := range c.settings.Model.Sequences {
				pending.Unassigned = append(pending.Unassigned, sequence.Property)
			}
		}
	}
	return nil
}

func errQueryLimit() error {
	return exceeded("a function can run at most %d queries", command.MaxQueries)
}

// readEntity returns an entity as the transaction's own writes have left it.
func (tx *transaction) readEntity(c *collection, in *request) ([]byte, error) {
	v, reads, err := tx.resolve(c, in.ID)
	if err == nil {
		err = tx.record(reads...)
	}
	if err != nil || v == nil {
		countErr := tx.countRead(0)
		return nil, cmp.Or(err, countErr)
	}
	if in.Expand == "" && tx.truncator.Admit(v.JSON) {
		tx.extendCPU(len(v.JSON))
		return c.render(v), tx.countRead(len(v.JSON))
	}
	id, _, err := storage.ReadCollectionID(tx.view, tx.app, c.Collection)
	if err != nil {
		return nil, err
	}
	read := entities.ReadOf(c.Type, &query.Row{Collection: id, Entity: v.Entity})
	result, err := tx.fetch(tx.data.Call(c.Type, "GET"), &read, in.Expand)
	if err != nil {
		return nil, err
	}
	return withNumbers(result.Entities[0].JSON, c.unnumbered[v.ID]), nil
}

// buildQuery returns the query and the paging options of a request.
func (tx *transaction) buildQuery(in *request) (*query.Request, error) {
	text, err := tx.run.integers.RestoreInQuery(cmp.Or(in.QL, "select *"))
	if err != nil {
		return nil, err
	}
	q, err := ql.ParseStrict(text)
	if err != nil {
		return nil, err
	}
	if in.Offset < 0 || in.Offset > entities.MaxOffset {
		return nil, invalid("offset must be an integer from 0 to %d (got %d); use a cursor to read further", entities.MaxOffset, in.Offset)
	}
	most, limit := maxEntities, maxEntities-tx.entitiesRead+1 // One more shows that the results exceed the limit.
	if q.Aggregate != nil {
		most, limit = entities.MaxLimit, entities.MaxLimit
	}
	if q.Limit != "" {
		n, err := entities.StrictLimit([]string{q.Limit}, most)
		if err != nil {
			return nil, err
		}
		limit = min(limit, n)
	}
	return &query.Request{
		App: tx.app, Query: q, Limit: min(limit, cmp.Or(in.Limit, limit)), Cursor: in.Cursor, Offset: in.Offset, Total: in.Total, MaxGroups: entities.MaxGroups,
	}, nil
}

// fetch runs a read within the function's limits, and records its dependencies. It never returns
// fewer results than exist within the limit of the query.
func (tx *transaction) fetch(call *entities.Call, read *entities.Read, expand string) (entities.Result, error) {
	memory := readMemory{guest: tx.run.guest}
	defer memory.release()
	read.Reserve = memory.reserve
	read.Truncator = &tx.truncator
	read.Bare = true
	read.Complete = true
	read.Request.Spent = tx.keysExamined
	read.Count = func(loaded, returned int) error {
		tx.extendCPU(max(loaded, returned))
		if expand == "" && loaded <= returned { // The read limits bound the work.
			return tx.countRead(returned)
		}
		countErr := tx.countRead(returned)
		guestErr := tx.run.guest.Check()
		return cmp.Or(countErr, guestErr)
	}
	if expand != "" {
		read.Expand = []string{expand}
	}
	if tx.isMutation() || tx.run.watched != nil {
		read.Set = &entities.ReadSet{}
	}
	result, err := call.Fetch(tx.view, read)
	if fault.Is(err, fault.QueryTooCostly) {
		err = exceeded("%s", fault.ClientError(err).Message)
	}
	if err = cmp.Or(memory.err, err); err != nil && fault.ClientError(err) == nil {
		return result, err
	}
	tx.keysExamined += result.Examined
	if tx.keysExamined > maxKeys {
		return result, exceeded("the queries of a function can examine at most %d keys; use a more selective query or an index", maxKeys)
	}
	// An error that the function can catch is also an observation.
	recordErr := tx.recordSet(read.Set, call.Type.Collection)
	return result, cmp.Or(recordErr, err)
}

// recordSet records the dependencies of a read from the named collection. The set may be nil. It
// returns a client error if the read has missed a write of the transaction.
func (tx *transaction) recordSet(set *entities.ReadSet, source string) error {
	if set == nil {
		return nil
	}
	if !tx.isMutation() {
		return tx.watch(set.Entries...)
	}
	var missed error
	for i := range set.Entries {
		d := &set.Entries[i]
		isSourceSettings := d.Kind == command.ReadSettings && d.Collection == source
		if missed == nil && !d.SeesPending && !isSourceSettings {
			missed = tx.checkUnwritten(d.Collection)
		}
		read := command.Read{Kind: d.Kind, Collection: d.Collection, Target: d.Target, ID: d.ID, Rev: d.Rev}
		var err error
		if d.Kind == command.ReadSettings {
			read, err = readset.Settings(tx.view, tx.app, d.Collection)
		} else if d.Kind != command.ReadEntity {
			read, err = readset.Query(tx.view, tx.app, d.Kind, d.Collection, d.Condition())
		}
		recordErr := tx.record(read)
		if err := cmp.Or(err, recordErr); err != nil {
			return err
		}
	}
	return missed
}

func (tx *transaction) checkUnwritten(collection string) error {
	if tx.written[writtenKey{command.ReadQuery, collection}] {
		return invalid("a subquery, an expansion or a direct query cannot read collection %s after writing to it; read first, or use get", collection)
	}
	return nil
}

// runConnected runs a query on the connections of an entity, and records its reads.
func (tx *transaction) runConnected(call *entities.Call, c *collection, in *request, req *query.Request) (*query.Page, error) {
	switch {
	case tx.run.watched != nil:
		return nil, invalid("a live function cannot list connections; use references instead")
	case len(tx.commit.Ops) > 0:
		return nil, invalid("cannot list connections after a write; read first")
	case tx.isMutation() && (!entities.IsFirstPage(req) || req.Query.Where != nil || req.Query.Order != nil):
		return nil, invalid("a mutation cannot count, filter or skip connections; use first, take or all")
	}
	verb := casefold.String(in.Verb)
	edges := &query.Edges{Direction: keys.Outbound}
	if m := call.Kind.Membership(verb); m != nil && m.Verb == entity.VerbGroups {
		verb, edges.Direction = m.Verb, m.Direction
	} else if !tx.data.IsCustomVerb(c.Type, verb) {
		return nil, invalid("%.100q is not a valid connection verb in a function", in.Verb)
	}
	source, err := tx.require(c, in.ID)
	if err != nil {
		return nil, err
	}
	from, err := call.Source(tx.view, c.Type)
	if err != nil {
		return nil, err
	}
	edges.Near = entity.End{Collection: from.ID, Seq: source.Seq}
	read, err := readset.Connected(tx.view, tx.app, c.Collection, edges.Near, edges.Direction, verb)
	recordErr := tx.record(read)
	if err := cmp.Or(err, recordErr); err != nil {
		return nil, err
	}
	id, known, failed := storage.VerbID(tx.view, tx.app, verb)
	if known {
		edges.Verbs = []entity.VerbID{id}
	}
	edges.Collection = func(id entity.CollectionID) (query.Collection, bool) {
		typ, err := call.TypeOf(tx.view, id)
		failed = cmp.Or(failed, err)
		if err != nil || typ == nil {
			return query.Collection{}, false
		}
		return entities.SourceOf(id, typ), true
	}
	req.Edges = edges
	page, err := call.Run(tx.view, req)
	for i := 0; err == nil && tx.isMutation() && i < len(page.Rows); i++ {
		target, _ := edges.Collection(page.Rows[i].Collection)
		err = tx.record(readset.Listed(target.Name, &page.Rows[i].Entity))
	}
	return page, cmp.Or(failed, err)
}

// encodePage returns the fields of a REST response that the SDK reads from a page.
func encodePage(r *entities.Result) []byte {
	if r.Rows != nil {
		return fmt.Appendf(nil, `{"rows":%s,"more":%t}`, r.Rows, r.More)
	}
	size := 64 + len(r.Cursor)
	for _, e := range r.Entities {
		size += len(e.JSON) + 1
	}
	text := append(make([]byte, 0, size), `{"entities":[`...)
	for i, e := range r.Entities {
		if i > 0 {
			text = append(text, ',')
		}
		text = append(text, e.JSON...)
	}
	text = append(text, ']')
	if r.Cursor != "" {
		text = jsontext.AppendString(append(text, `,"cursor":`...), r.Cursor)
	}
	if r.Total != nil {
		text = fmt.Appendf(text, `,"total":%d`, *r.Total)
	}
	return append(text, '}')
}

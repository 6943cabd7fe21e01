package changes

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/projection"
	"github.com/trellisdb/trellis/api/internal/base/visible"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// source is a collection whose journal is scanned for changes, together with all compiled queries
// ([query.Scope]) on that collection.
type source struct {
	id           entity.CollectionID
	shape        wire.Shape
	scopes       []*query.Scope
	scopeIndexes []int32      // index of each scope in the slice passed to groupScopes
	circles      []*ql.Within // result of [query.Scope.Circle] for each scope
	network      *query.ScopeMatcher
	// restricted is the compiled query used to check whether the collection's read rule hides an
	// entity from the subscriber. It is nil if the source serves several subscribers, or if the
	// read rule does not apply to its only subscriber.
	restricted *query.Scope
}

// groupScopes groups compiled queries by collection and returns one source per collection. It omits
// collections that do not exist. Each query is identified by its index in the given slice. The CPU
// time and memory later used to match entities against the queries are charged to w.
func groupScopes(scopes []*query.Scope, w *worker) (list []*source) {
	known := map[entity.CollectionID]*source{}
	for i, s := range scopes {
		if s == nil || s.From.ID == 0 {
			continue
		}
		from := known[s.From.ID]
		if from == nil {
			from = &source{id: s.From.ID, shape: wire.Shape{Type: s.From.Type, Path: "/" + s.From.Name}}
			known[s.From.ID], list = from, append(list, from)
		}
		from.scopes, from.scopeIndexes = append(from.scopes, s), append(from.scopeIndexes, int32(i))
		from.circles = append(from.circles, s.Circle())
	}
	for _, from := range list {
		from.network = query.NewScopeMatcher(from.scopes, w)
		if !w.shared && from.scopes[0].Restricted() {
			from.restricted = from.scopes[0]
		}
	}
	return list
}

// matchScopes returns the sorted indexes in s.scopes of the scopes that contain e. The result is
// valid until the next call.
func (s *source) matchScopes(e *entity.Entity) ([]int32, error) {
	found, err := s.network.Match(e)
	confirmed := found[:0]
	for _, at := range found {
		if ok, err := s.scopes[at].Confirm(e); err != nil {
			return nil, err
		} else if ok {
			confirmed = append(confirmed, at)
		}
	}
	return confirmed, err
}

// match returns the sorted indexes of the compiled queries that match e.
func (s *source) match(e *entity.Entity) ([]int32, error) {
	found, err := s.matchScopes(e)
	if err != nil {
		return nil, err
	}
	if len(found) == 0 {
		return nil, nil
	}
	list := make([]int32, len(found))
	for i, at := range found {
		list[i] = s.scopeIndexes[at]
	}
	return list, nil
}

// batchLimit is an upper bound on the number and total size of the changes that one journal scan
// reads or one message contains.
type batchLimit struct{ changes, bytes int }

// changedEntity is an entity that has changed, together with the queries whose results the change
// affects.
type changedEntity struct {
	id  entity.ID
	in  []int32 // indexes of the queries that match the entity's current version
	out []int32 // sorted indexes of the queries that matched a former version but do not match the current one
	// encoded holds the JSON that each query of the list "in" receives. Queries whose subscribers
	// see the same properties share one encoding.
	encoded []*encodedEntity
	largest int // size of the largest encoding, in bytes
	memory  int // memory used by the distinct encodings, in bytes
}

// encodedEntity is an entity as it appears in a message.
type encodedEntity struct {
	id       entity.ID
	encoded  []byte // JSON encoding of the visible part; nil for a removal
	distance string // value of metadata.distance if encoded lacks it; usually empty
}

// distribute calls add for each query whose result loses or receives the entity.
func (c *changedEntity) distribute(add func(e *encodedEntity, set bool, on int)) {
	removal := &encodedEntity{id: c.id}
	for _, on := range c.out {
		add(removal, false, int(on))
	}
	for i, on := range c.in {
		add(c.encoded[i], true, int(on))
	}
}

// scanResult contains the changes made by a range of log entries.
type scanResult struct {
	list          []*changedEntity // changed entities, in log order
	last          keys.Change      // last change included in the result; meaningful only if truncated is true
	truncated     bool             // true if the scan stopped at a limit and more changes remain
	completeIndex uint64           // last log index whose changes are all included; meaningful only if truncated is true
	changes       int
}

// journalReader iterates over the records of one journal.
type journalReader struct {
	from     *source
	iterator *storage.Iterator // nil while the reader is suspended or closed
	at       keys.Change
	more     bool // whether the journal has an unread record; if so, that record's position is in journalReader.at
}

// open creates the iterator and positions it at the first record whose key is greater than or equal
// to lower.
func (r *journalReader) open(v *storage.View, app entity.AppID, lower []byte) (err error) {
	_, upper := keys.ChangeRange(v.Partition(), app, r.from.id)
	if r.iterator, err = v.Scan(lower, upper); err != nil {
		return err
	}
	return r.updatePosition(r.iterator.First())
}

func (r *journalReader) advance(v *storage.View, app entity.AppID) error {
	if r.iterator == nil {
		return r.open(v, app, append(keys.AppendChange(nil, v.Partition(), app, r.from.id, r.at), 0))
	}
	return r.updatePosition(r.iterator.Next())
}

func (r *journalReader) updatePosition(ok bool) error {
	r.more = ok
	if !ok {
		return r.iterator.Err()
	}
	_, at, valid := keys.DecodeChange(r.iterator.Key())
	if !valid {
		return fault.New(fault.Corrupt, "invalid journal key %x", r.iterator.Key())
	}
	r.at = at
	return nil
}

// suspend closes the iterator to free the memory of its current record while other journals are
// read. It leaves the iterator open if the record is small.
func (r *journalReader) suspend() error {
	if r.more && len(r.iterator.Value()) <= freeBytes {
		return nil
	}
	return r.close()
}

func (r *journalReader) close() error {
	it := r.iterator
	if it == nil {
		return nil
	}
	r.iterator = nil
	return it.Close()
}

// scanJournals reads the changes that the view contains after the given log position. For each
// change, it matches the queries against both the entity's current version and its version before
// the change.
//
// The result is truncated when it reaches the size limit or the given number of records, or when
// the worker has exhausted its work or memory budget. If the first record cannot be processed
// within these limits, scanJournals returns errNoMemory or errTooLarge.
//
// When the scan is for a single subscriber, entity versions hidden by the read rule do not count
// toward any limit. If they did, a client could infer information about them from where its message
// ends.
func scanJournals(w *worker, v *storage.View, app entity.AppID, after keys.Change, sources []*source, batchLimit batchLimit, records int) (g scanResult, err error) {
	journals := make([]*journalReader, 0, len(sources))
	defer func() {
		for _, r := range journals {
			err = errors.Join(err, r.close())
		}
	}()
	for _, from := range sources {
		r := &journalReader{from: from}
		journals = append(journals, r)
		if err := r.open(v, app, append(keys.AppendChange(nil, v.Partition(), app, from.id, after), 0)); err != nil {
			return g, err
		}
		size := recordBytes
		if r.more {
			size += len(r.iterator.Value())
		}
		if err := errors.Join(r.suspend(), w.skip(size)); err != nil {
			return g, err
		}
	}
	w.read = 0 // Earlier work does not count toward maxReadBytes.
	b := &batch{scanResult: &g, worker: w, view: v, app: app, limit: batchLimit, known: map[entityKey]*changedEntity{}}
	var current *journalReader
	skipUntil := w.skipDeadline()
	for done := 0; ; {
		var next *journalReader // journal with the oldest unread change
		for _, r := range journals {
			if r.more && (next == nil || r.at.Before(next.at)) {
				next = r
			}
		}
		if next == nil {
			return g, nil
		}
		if current != nil && current != next {
			if err := current.suspend(); err != nil {
				return g, err
			}
		}
		current = next
		if skipped, err := b.skipHidden(next); err != nil {
			return g, err
		} else if skipped {
			if time.Now().After(skipUntil) {
				g.truncated = true
				g.completeIndex = g.last.Index - 1
				return g, nil
			}
			continue
		}
		added := false
		if done < records && (done == 0 || !w.exhausted()) {
			added, err = b.add(next)
			isTooBig := errors.Is(err, errNoMemory) || errors.Is(err, errTooLarge)
			if err != nil && (done == 0 || !isTooBig) {
				return g, err
			}
		}
		if !added {
			g.truncated = true
			g.completeIndex = next.at.Index - 1
			return g, nil
		}
		done++
		if err := next.advance(v, app); err != nil {
			return g, err
		}
	}
}

// entityKey identifies an entity within an application.
type entityKey struct {
	collection entity.CollectionID
	seq        entity.Seq
}

// batch accumulates the result of scanJournals.
type batch struct {
	*scanResult
	worker *worker
	view   *storage.View
	app    entity.AppID
	limit  batchLimit
	known  map[entityKey]*changedEntity

	bytes    int // total size of the entities in the encoded message, in bytes
	retained int // memory used by the changes collected so far, in bytes
}

// record returns the journal's current record, which is valid until the reader advances. If the
// read rule hides the entity's previous version from the subscriber, that version is removed from
// the record, and the integer result is its size in bytes.
func (b *batch) record(journal *journalReader) (r entity.JournalEntry, hidden int, err error) {
	if journal.iterator == nil {
		if err := journal.open(b.view, b.app, keys.AppendChange(nil, b.view.Partition(), b.app, journal.from.id, journal.at)); err != nil {
			return r, 0, err
		}
	}
	r, err = entity.DecodeJournalEntry(journal.iterator.Value())
	if err != nil {
		return r, 0, err
	}
	if journal.from.restricted == nil || len(r.Former) == 0 {
		return r, 0, nil
	}
	former, err := entity.DecodeRecord(r.Former)
	if err != nil {
		return r, 0, fmt.Errorf("decode previous entity version in journal of collection %d: %w", journal.from.id, err)
	}
	hides, err := journal.from.restricted.Hides(&former)
	if err != nil {
		return r, 0, err
	}
	if !hides {
		return r, 0, nil
	}
	hidden, r.Former = len(r.Former), nil
	return r, hidden, journal.suspend() // Closing the iterator frees the memory that holds the entity's previous version.
}

// skipHidden skips the journal's current record if the viewer can read neither the former nor the
// current version of its entity. It reports whether it skipped the record.
func (b *batch) skipHidden(journal *journalReader) (bool, error) {
	if journal.from.restricted == nil {
		return false, nil
	}
	r, hidden, err := b.record(journal)
	if err != nil {
		return false, err
	}
	if len(r.Former) > 0 {
		return false, nil
	}
	e, found, err := storage.ReadEntity(b.view, b.app, journal.from.id, r.Seq)
	if err != nil {
		return false, err
	}
	if found {
		hides, err := journal.from.restricted.Hides(&e)
		if err != nil {
			return false, err
		}
		if !hides {
			return false, nil
		}
		hidden += len(e.JSON)
	}
	b.last = journal.at
	if err := journal.advance(b.view, b.app); err != nil {
		return false, err
	}
	return true, errors.Join(journal.suspend(), b.worker.skip(recordBytes+hidden))
}

// add adds the journal's current record to the result. If the record exceeds a limit or an error
// occurs, add returns false and leaves the result unchanged.
func (b *batch) add(journal *journalReader) (bool, error) {
	r, hidden, err := b.record(journal)
	if err != nil {
		return false, err
	}
	if hidden > 0 {
		if err := b.worker.skip(hidden); err != nil {
			return false, err
		}
	}
	if err := b.worker.count(recordBytes + len(r.Former)); err != nil {
		return false, err
	}
	key := entityKey{journal.from.id, r.Seq}
	c := b.known[key]
	retained := b.retained
	adds := 0
	size := 0
	isNew := c == nil
	if isNew {
		if c, err = b.matchCurrent(journal.from, r.Seq); err != nil {
			return false, err
		}
		retained += c.memory + 2*changeBytes
		adds = len(c.in)
		size = c.largest * max(1, min(len(c.in), maxQueries))
	}
	if !b.worker.shared && size > maxMessage {
		return false, errTooLarge
	}
	left, err := journal.from.matchFormer(c, r.Former)
	if err != nil {
		return false, err
	}
	adds += len(left)
	if b.changes > 0 && (b.changes+adds > b.limit.changes || b.bytes+size > b.limit.bytes) {
		return false, nil
	}
	retained += adds * changeBytes
	// size of the encoded message; zero if streams share the message, because each reserves its own
	// memory for it
	encoded := 0
	if !b.worker.shared {
		encoded = b.bytes + size + (b.changes+adds)*changeBytes
	}
	b.worker.inUse = retained
	if err := b.worker.Scratch(encoded); err != nil {
		return false, err
	}
	if isNew {
		b.known[key], b.list = c, append(b.list, c)
	}
	if len(left) > 0 {
		c.out = append(c.out, left...)
		slices.Sort(c.out)
	}
	b.changes += adds
	b.bytes += size
	b.retained = retained
	b.last = journal.at
	return true, nil
}

// matchCurrent finds the queries that match the current version of an entity.
func (b *batch) matchCurrent(from *source, seq entity.Seq) (*changedEntity, error) {
	c := &changedEntity{}
	e, found, err := storage.ReadEntity(b.view, b.app, from.id, seq)
	if err != nil || !found {
		return c, err
	}
	row := &query.Row{Collection: from.id, Entity: e}
	if from.restricted != nil {
		if ok, err := from.restricted.Admit(row); err != nil {
			return nil, err
		} else if !ok {
			return c, b.worker.skip(len(e.JSON))
		}
	}
	if err := b.worker.count(len(e.JSON)); err != nil {
		return nil, err
	}
	c.id = e.ID
	return c, from.encodeMatches(b.worker, c, row)
}

// encodeMatches adds the queries that match a row to c, and encodes the row once for each mask and
// selection of properties.
func (s *source) encodeMatches(w *worker, c *changedEntity, row *query.Row) error {
	found, err := s.matchScopes(&row.Entity)
	if err != nil {
		return err
	}
	c.in, c.encoded = make([]int32, len(found)), make([]*encodedEntity, len(found))
	byMask := map[[2]string]*encodedEntity{}
	for i, at := range found {
		key := [2]string{s.scopes[at].Mask().Shared(c.id).Key(), s.scopes[at].SelectionKey}
		e := byMask[key]
		if e == nil {
			if e, err = encodeEntity(w, s.scopes[at], row, &s.shape); err != nil {
				return err
			}
			byMask[key] = e
			c.largest = max(c.largest, len(e.encoded))
			c.memory += cap(e.encoded)
		}
		if circle := s.circles[at]; circle != nil {
			if e, err = e.withDistance(circle, row.Entity.JSON); err == nil {
				err = w.spend(len(row.Entity.JSON))
			}
			c.memory += 2 * changeBytes
			if err != nil {
				return err
			}
		}
		c.in[i], c.encoded[i] = s.scopeIndexes[at], e
	}
	return nil
}

// encodeEntity encodes the visible part of a row that a scope has selected.
func encodeEntity(w *worker, s *query.Scope, row *query.Row, shape *wire.Shape) (*encodedEntity, error) {
	e, err := visible.InScope(s, row)
	if err != nil {
		return nil, err
	}
	if e.IsZero() {
		return nil, fmt.Errorf("live query selected a hidden entity of collection %d", row.Collection)
	}
	size := len(e.Content().JSON)
	var details *wire.Details
	if s.Selection != nil { // Each subscriber can select other properties, so every encoding is charged.
		selected, err := projection.Of(s.Selection).Reduce(&e, shape.Type, func(n int) error { return w.Scratch(query.EntityCopies*size + n) })
		if err == nil {
			w.inUse += len(selected) + entityOverhead(shape)
			err = w.spend(size + compileCost(len(s.SelectionKey)))
		}
		if err != nil {
			return nil, err
		}
		details = &wire.Details{Properties: selected}
		size = len(selected)
	}
	buffer := make([]byte, 0, size+entityOverhead(shape))
	return &encodedEntity{id: row.Entity.ID, encoded: wire.AppendEntity(buffer, &e, shape, details)}, nil
}

// matchFormer returns the indexes of the queries that match a former version of an entity, omitting
// those already listed in c.in or c.out.
func (s *source) matchFormer(c *changedEntity, record []byte) ([]int32, error) {
	if len(record) == 0 {
		return nil, nil
	}
	former, err := entity.DecodeRecord(record)
	if err != nil {
		return nil, fmt.Errorf("decode previous entity version in journal of collection %d: %w", s.id, err)
	}
	c.id = former.ID
	had, err := s.match(&former)
	return slices.DeleteFunc(had, func(root int32) bool {
		_, in := slices.BinarySearch(c.in, root)
		_, out := slices.BinarySearch(c.out, root)
		return in || out
	}), err
}

// changeSet holds the changes of one message. Removals are encoded first, so that an entity that
// was deleted and recreated ends up in the client's result.
type changeSet struct {
	removals, sets []item
	bytes          int   // approximate encoded size, in bytes
	resets         []int // queries whose results the client must discard first
}

// item is a single change in a message.
type item struct {
	entity     *encodedEntity
	queryIndex int  // index of the query that the change belongs to; negative if changes are not labeled with their query
	position   int  // one-based position in a window; zero for other queries
	rows       bool // true if entity.encoded holds the members of an aggregate's change instead of an entity
}

// add records a change to a query result. The boolean argument is true if the entity was added to
// the result or updated, and false if it was removed.
func (p *changeSet) add(c *encodedEntity, set bool, on int) {
	const overhead = 64 // bytes of JSON syntax per change, including a UUID
	if set {
		p.sets = append(p.sets, item{entity: c, queryIndex: on})
		p.bytes += len(c.encoded)
	} else {
		p.removals = append(p.removals, item{entity: c, queryIndex: on})
	}
	p.bytes += overhead
}

// reset records that the client must discard the result of a query.
func (p *changeSet) reset(on int) {
	p.resets = append(p.resets, on)
	p.bytes += changeBytes
}

func (p *changeSet) count() int { return len(p.resets) + len(p.removals) + len(p.sets) }

// split divides the change set into parts that each fit within messageLimit.
func (p *changeSet) split() []*changeSet {
	last := &changeSet{}
	parts := []*changeSet{last}
	add := func(it item, set bool) {
		if n := last.count(); n == messageLimit.changes || (n > 0 && last.bytes+len(it.entity.encoded) > messageLimit.bytes) {
			last = &changeSet{}
			parts = append(parts, last)
		}
		last.add(it.entity, set, it.queryIndex)
	}
	for _, it := range p.removals {
		add(it, false)
	}
	for _, it := range p.sets {
		add(it, true)
	}
	return parts
}

// appendTo appends the changes to b as comma-separated JSON objects.
func (p *changeSet) appendTo(b []byte) []byte {
	openItem := func(it *item) {
		if last := b[len(b)-1]; last == '}' {
			b = append(b, ',')
		}
		b = append(b, '{')
		if it.queryIndex >= 0 {
			b = fmt.Appendf(b, `"on":%d,`, it.queryIndex)
		}
	}
	for _, on := range p.resets {
		openItem(&item{queryIndex: on})
		b = append(b, `"reset":true}`...)
	}
	for i := range p.removals {
		openItem(&p.removals[i])
		b = append(p.removals[i].entity.id.AppendText(append(b, `"out":"`...)), `"}`...)
	}
	for i := range p.sets {
		openItem(&p.sets[i])
		if !p.sets[i].rows {
			b = append(b, `"set":`...)
		}
		b = p.sets[i].entity.appendTo(b)
		if p.sets[i].position > 0 {
			b = fmt.Appendf(b, `,"index":%d`, p.sets[i].position-1)
		}
		b = append(b, '}')
	}
	return b
}

package functions

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/readset"
	"github.com/trellisdb/trellis/raftfsm/revision"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/record"
)

// Limits on one attempt.
const (
	maxEntities  = 2000
	maxReadBytes = entities.MaxResultBytes
	maxKeys      = 1_000_000
	maxName      = 4 << 10 // length of a name or a verb in a request
)

// transaction holds the reads and the buffered writes of one attempt of a query or a mutation.
type transaction struct {
	run  *run
	app  entity.AppID
	view *storage.View
	data entities.Direct

	truncator   entities.Truncator
	bytesLoaded int // size of the arguments, and of the entities before projection and truncation

	hooks *hookRunner // nil until a write needs a hook

	skippedAdds int // number of increments of missing entities

	numbers []counterChange // in the order of the writes

	commit      command.Commit
	size        int             // upper bound on the encoded size of commit
	decoded     int             // memory of the settings, versions and increments, beyond size
	recorded    map[string]bool // lookups and settings in the read set
	collections map[string]*collection
	// written holds the names of the written collections, the descriptions of the written entities
	// and the written verbs.
	written map[writtenKey]bool

	entitiesRead, bytesRead, queries, keysExamined int
	conditions                                     int // number of recorded reads that count toward [command.MaxQueries]
}

type writtenKey struct {
	kind command.ReadKind
	name string
}

// collection is the state of one collection in a transaction.
type collection struct {
	*schema.Type
	settings  *entity.Settings // nil until it is needed
	writer    *revision.Writer // nil until the first write
	versions  []*version
	replaced  []entity.Seq // stored entities that the transaction has updated or deleted
	orphan    string       // name or UUID that resolve has last found to identify a hidden orphan
	revisions entity.Seq   // number of buffered creates and updates
	// unnumbered maps each new entity that gets sequence numbers at commit to their indexes in
	// transaction.numbers, by property.
	unnumbered map[entity.ID]map[string]int
}

// version is an entity as the transaction's own writes have left it.
type version struct {
	entity.Entity
	deleted bool
	// firstWrite and lastWrite are the values of collection.revisions at the entity's first and last
	// write. A new entity has no Seq.
	firstWrite, lastWrite entity.Seq
	// unread holds the reads from which an increment computed this version. The commit validates
	// them only if the function later reads the entity.
	unread []command.Read
}

// footprint returns the memory of a written version and its operation, in bytes.
func (v *version) footprint() int { return 2 * len(v.JSON) }

// rawJSON is like json.RawMessage, but does not reuse its buffer if a member is repeated. A short
// value could otherwise retain the memory of a long one.
type rawJSON []byte

// UnmarshalJSON implements json.Unmarshaler.
func (r *rawJSON) UnmarshalJSON(text []byte) error {
	*r = append(rawJSON(nil), text...)
	return nil
}

// request holds the arguments of the host operations on data.
type request struct {
	Collection, ID, QL     string
	Source                 string // for a read: "entity", "connections", or empty for the collection
	Limit                  int    // 0 means all results
	Offset                 int
	Cursor, Expand         string
	Total                  bool `json:",string"`
	Body                   rawJSON
	Bodies                 []rawJSON
	Verb, ToCollection, To string
	User, Role             string
	Created                *int64  // for an upsert: the property "created", which Body omits
	IsCopy                 bool    // for an upsert: whether the properties are those of a stored entity
	System                 rawJSON // for an update or upsert: the system properties of a copy, which Body omits
}

// parsingCost estimates the memory for parsing the request's bodies, one at a time.
func (in *request) parsingCost() int64 {
	cost := wire.MembersCost(in.Body)
	for _, body := range in.Bodies {
		cost = max(cost, wire.MembersCost(body))
	}
	return int64(cost)
}

func newTransaction(r *run, v *storage.View, data entities.Direct) (*transaction, error) {
	index, err := storage.AppIndex(v, r.app.Number)
	// A cascade may already have deleted the entity, such as a ban, that the function checks.
	if err == nil && r.hidesOrphans() {
		err = data.HideOrphans()
	}
	return &transaction{
		run: r, app: r.app.Number, view: v, data: data, size: 1024,
		// A function that writes could store an incomplete copy.
		truncator: entities.Truncator{ForScript: true, Disabled: r.function.Kind != entity.FunctionQuery},
		commit:    command.Commit{Deployment: r.deployment.number, Index: index, Cause: r.caller.Cause},
		recorded:  map[string]bool{}, collections: map[string]*collection{}, written: map[writtenKey]bool{},
	}, err
}

// hidesOrphans reports whether the run must not see the entities that a cascade has yet to delete.
func (r *run) hidesOrphans() bool {
	return (!r.caller.Admin || r.caller.action) && r.function.Kind != entity.FunctionAfter
}

func parseRequest(payload string) (*request, error) {
	var in request
	if len(payload) > maxCommand {
		return nil, exceeded("a single operation must be at most %d bytes long (got %d)", maxCommand, len(payload))
	}
	if err := decode([]byte(payload), &in); err != nil {
		return nil, invalid("invalid arguments: %.200s", err.Error())
	}
	if in.Limit < 0 || max(len(in.Collection), len(in.ID), len(in.Verb), len(in.ToCollection), len(in.To), len(in.User), len(in.Role)) > maxName {
		return nil, invalid("names must be at most %d bytes long, and limits must not be negative", maxName)
	}
	return &in, nil
}

// onCollection returns a host operation that decodes its request and resolves the collection. If
// fixed is not empty, it names the collection. A nil result means null.
func onCollection(fixed string, op func(*transaction, context.Context, *collection, *request) ([]byte, error)) hostOp {
	return func(ctx context.Context, r *run, payload string) (string, error) {
		in, err := parseRequest(payload)
		if err != nil {
			return "", err
		}
		c, err := r.tx.collection(cmp.Or(fixed, in.Collection))
		if err != nil {
			return "", err
		}
		parsing := in.parsingCost()
		if err := r.guest.Charge(parsing); err != nil {
			return "", err
		}
		defer r.guest.Release(parsing)
		result, err := op(r.tx, ctx, c, in)
		if rejected, ok := errors.AsType[*hookRejection](err); ok {
			return thrownResponse(rejected.reason, rejected.message, rejected.property), r.guest.Check()
		}
		if f := fault.ClientError(err); f != nil && f.Property != "" && !errors.As(err, new(callError)) {
			return thrownResponse("", f.Message, f.Property), r.guest.Check()
		}
		text := cmp.Or(string(result), "null")
		guestErr := r.guest.Check()
		return text, cmp.Or(guestErr, err)
	}
}

func (tx *transaction) collection(name string) (*collection, error) {
	typ, err := tx.data.Type(name)
	if err != nil {
		return nil, err
	}
	c := tx.collections[typ.Collection]
	if c == nil {
		c = &collection{Type: typ}
		tx.collections[typ.Collection] = c
	}
	return c, nil
}

// grow accounts for n more bytes in the command.
func (tx *transaction) grow(n int) error {
	tx.size += n
	if tx.size > maxCommand-command.MaxResult {
		return exceeded("the reads and writes of a mutation must fit in a command of %d bytes", maxCommand)
	}
	return nil
}

func (tx *transaction) isMutation() bool { return !isReadOnly(tx.run.function) }

func isReadOnly(f *entity.Function) bool { return f.Kind == entity.FunctionQuery || isMigration(f) }

// countRecorded applies the limits to one more entry of a read set that has n entries.
func (tx *transaction) countRecorded(kind command.ReadKind, n int) error {
	if kind != command.ReadEntity && kind != command.ReadSettings && kind != command.ReadCounter {
		tx.conditions++
		if tx.conditions > command.MaxQueries {
			return errQueryLimit()
		}
	}
	if n == command.MaxReads {
		return exceeded("a mutation can make at most %d reads", command.MaxReads)
	}
	return nil
}

// record adds reads to the read set of a mutation or of a live function.
func (tx *transaction) record(reads ...command.Read) error {
	if !tx.isMutation() && tx.run.watched == nil {
		return nil
	}
	for i := range reads {
		read := &reads[i]
		size := 64 + len(read.Collection) + len(read.Verb) + len(read.Condition)
		if read.Kind == command.ReadEntity || read.Kind == command.ReadSettings { // The latter has no target.
			key := read.Collection + "/" + read.Target.ID.String()
			for _, a := range read.Target.Aliases {
				key += "/" + a.Property + strconv.Quote(a.Value)
			}
			if tx.recorded[key] {
				continue
			}
			tx.recorded[key], size = true, size+len(key)
		}
		if !tx.isMutation() {
			if err := tx.watch(entities.Dependency{Kind: read.Kind, Collection: read.Collection, Target: read.Target, ID: read.ID, Rev: read.Rev}); err != nil {
				return err
			}
			continue
		}
		countErr := tx.countRecorded(read.Kind, len(tx.commit.Reads))
		sizeErr := tx.grow(size)
		if err := cmp.Or(countErr, sizeErr); err != nil {
			return err
		}
		tx.commit.Reads = append(tx.commit.Reads, *read)
	}
	return nil
}

// countRead applies the read limits to one entity, or to a lookup that found nothing.
func (tx *transaction) countRead(size int) error {
	tx.entitiesRead++
	return tx.countBytes(size)
}

// extendCPU adds the [inputCPU] for an entity or arguments of the given size to the run's limit.
func (tx *transaction) extendCPU(size int) {
	tx.bytesLoaded += size
	tx.run.guest.SetCPULimit(tx.run.runtime.cpu + inputCPU(tx.bytesLoaded))
}

// countBytes applies the read limits to JSON that enters JavaScript.
func (tx *transaction) countBytes(size int) error {
	tx.bytesRead += size
	if tx.entitiesRead > maxEntities || tx.bytesRead > maxReadBytes {
		return exceeded("a function can read at most %d entities and %d bytes; use take(), or select fewer properties", maxEntities, maxReadBytes)
	}
	return nil
}

// settingsOf returns a collection's settings, which must be unchanged at commit.
func (tx *transaction) settingsOf(c *collection) (*entity.Settings, error) {
	if c.settings != nil {
		return c.settings, nil
	}
	s, _, err := storage.SettingsByName(tx.view, tx.app, c.Collection)
	if err != nil {
		return nil, err
	}
	read, err := readset.Settings(tx.view, tx.app, c.Collection)
	if err != nil {
		return nil, err
	}
	c.settings = &s
	const copies = 4 // allows for decoding and for the compiled model
	tx.decoded += copies * len(record.Append(nil, &s))
	return c.settings, tx.record(read)
}

// resolve returns the entity that a name or a UUID identifies after the transaction's own writes,
// or nil. It also returns the reads on which the result depends, but does not record them.
func (tx *transaction) resolve(c *collection, name string) (found *version, reads []command.Read, err error) {
	call := tx.data.Call(c.Type, "GET", name)
	target, err := call.Target(name)
	if err != nil { // No entity can have this name.
		return nil, nil, nil //nolint:nilerr // See above.
	}
	if len(c.versions) > 0 && target.ID.IsZero() {
		if _, err := tx.settingsOf(c); err != nil {
			return nil, nil, err
		}
	}
	for _, v := range c.versions {
		if v.ID == target.ID && v.deleted {
			return nil, nil, nil
		}
		named := func(a command.Alias) bool { return entities.HasAlias(c.settings, a, v.JSON) }
		if v.ID == target.ID || (!v.deleted && slices.ContainsFunc(target.Aliases, named)) {
			return v, v.unread, nil
		}
	}
	e, exists, err := call.Find(tx.view, &target)
	if err != nil || !exists {
		return nil, []command.Read{readset.Get(c.Collection, target, nil)}, err
	}
	reads = []command.Read{readset.Get(c.Collection, target, &e)}
	if slices.ContainsFunc(c.versions, func(v *version) bool { return v.ID == e.ID }) {
		return nil, reads, nil // The transaction has renamed or deleted the entity.
	}
	orphan, err := call.IsHiddenOrphan(tx.view, &e)
	if err != nil {
		c.orphan = name
		return nil, reads, err
	}
	if orphan {
		c.orphan = name
		return nil, reads, nil
	}
	return &version{Entity: e}, reads, nil
}

// checkCreatable rejects an upsert of a name that resolve has just reported as missing, if the
// commit would update a hidden orphan instead.
func (c *collection) checkCreatable(name string) error {
	if c.orphan == name && name != "" {
		return fault.New(fault.Conflict, "a cascade is still deleting entity %.100q of collection %s; retry later", name, c.Collection)
	}
	return nil
}

// lookup is like resolve, but records the reads and applies the read limits.
func (tx *transaction) lookup(c *collection, name string) (*version, error) {
	v, reads, err := tx.resolve(c, name)
	if err != nil {
		return nil, err
	}
	size := 0
	if v != nil {
		size = len(v.JSON)
	}
	countErr := tx.countRead(size)
	recordErr := tx.record(reads...)
	return v, cmp.Or(countErr, recordErr)
}

// require is like lookup, but returns an error if the entity does not exist.
func (tx *transaction) require(c *collection, name string) (*version, error) {
	v, err := tx.lookup(c, name)
	if err != nil {
		return v, err
	}
	if v == nil {
		return v, errNotFound(c, name)
	}
	return v, nil
}

func errNotFound(c *collection, name string) error {
	return fault.New(fault.EntityNotFound, "Entity %.200q not found in collection %s", name, c.Collection)
}

// rewritten returns the reads whose subject the transaction also writes. Two transactions that have
// such a read in common cannot both commit.
func (tx *transaction) rewritten() (reads []*command.Read) {
	for i := range tx.commit.Reads {
		read := &tx.commit.Reads[i]
		if tx.written[subjectOf(read)] {
			reads = append(reads, read)
		}
	}
	return reads
}

// subjectOf returns the key of the writes that can invalidate a read.
func subjectOf(read *command.Read) writtenKey {
	key := writtenKey{read.Kind, read.Collection}
	if read.Kind == command.ReadEdges {
		key.name = read.Verb
	} else if read.Kind == command.ReadEntity && !read.ID.IsZero() {
		key.name = read.ID.String()
	} else if read.Kind == command.ReadEntity || read.Kind == command.ReadMatches || read.Kind == command.ReadCounter {
		key.kind = command.ReadQuery // Any write to the collection may create a match.
	}
	return key
}

// render returns an entity for the guest.
func (c *collection) render(v *version) []byte {
	return withNumbers(wire.AppendSystem(nil, &v.Entity, c.Name), c.unnumbered[v.ID])
}

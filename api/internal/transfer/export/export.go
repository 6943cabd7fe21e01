// Package export writes the contents of an application in the format defined by storage/transfer.
// It reads from a single view, so the output is a consistent snapshot.
//
// Collections are written in name order, and entities and edges in creation order, so an import
// reproduces the default sort orders. To bound memory use, edges are sorted in batches, with one
// scan of all edges per batch.
//
// An entity's attached file follows the entity, one chunk per line. Activity feeds and counters
// follow the edges.
//
// An export omits tokens, PINs and client secrets, which another cluster could not decrypt. It also
// omits system counters, jobs and tasks.
package export

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"math"
	"slices"
	"strconv"

	"github.com/trellisdb/trellis/api/internal/functions/history"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/raftfsm/account/stored"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
	"github.com/trellisdb/trellis/storage/transfer"
)

// Options configures an export.
type Options struct {
	App         entity.AppID
	Header      transfer.Header
	Only        string // if not empty, export only the collection with this case-folded name
	Connections bool   // true to include the edges from and to the collection Only
	Credentials bool   // true to include password hashes
	NoData      bool   // true to omit the files attached to entities
	// Settings returns the application's settings. If it is nil, no settings are exported.
	Settings func(context.Context) (transfer.Application, error)
	// Objects opens blobs in the object store. If it is nil, the export fails when it encounters
	// such a blob.
	Objects Objects
	// EdgeBatchSize is the number of edges that are sorted in memory at a time. Zero means 100,000,
	// which takes about 5 MB.
	EdgeBatchSize int
}

// Checkpoint records the progress of an export that spans several files. Tasks store it as JSON.
type Checkpoint struct {
	Started    bool   `json:"begun,omitempty"`
	Collection string `json:"collection,omitempty"` // collection of the last entity written
	// Seq is the sequence number of the last entity written, or zero if all entities of Collection
	// have been written.
	Seq   entity.Seq `json:"seq,omitempty"`
	Edges bool       `json:"edges,omitempty"` // true once all entities have been written
	Edge  entity.Seq `json:"edge,omitempty"`  // sequence number of the last edge written
	Parts int        `json:"parts,omitempty"` // number of completed sections after the entities
	// Blob and Chunk record the progress through an attached file that is only partially written.
	// Blob is the file's blob ID, and Chunk is the number of chunks written so far.
	Blob  entity.ID `json:"blob,omitzero"`
	Chunk uint64    `json:"piece,omitempty"`
	// The following fields record progress within the feeds or counters section of the export. Key
	// is the last storage key written. Owners is the collection whose feeds are being written, and
	// Counter is the counter being written. Cleared is true once that counter's values have been
	// written and only the records of its resets remain.
	Key     []byte `json:"key,omitempty"`
	Owners  string `json:"owners,omitempty"`
	Counter string `json:"counter,omitempty"`
	Cleared bool   `json:"cleared,omitempty"`
	// Migrations is the number of migrations that the first file lists.
	Migrations int `json:"migrations,omitempty"`
	// NextCollection exceeds the IDs of the collections that the first file lists. It is zero if an
	// earlier release wrote the checkpoint.
	NextCollection entity.CollectionID `json:"nextCollection,omitempty"`
}

// Check returns a CollectionNotFound error if o selects a collection that does not exist, because
// a misspelled name would otherwise produce an empty export. Built-in collections always exist.
func (o *Options) Check(v *storage.View) error {
	if o.Only == "" {
		return nil
	}
	if typ, err := schema.Of(o.Only); err != nil || typ.Default {
		return err
	}
	c, exists, err := storage.ReadCollection(v, o.App, o.Only)
	if err == nil && (!exists || c.Dropped) {
		err = fault.New(fault.CollectionNotFound, "application has no collection %q", o.Only)
	}
	return err
}

// Write writes a complete export to w as a single file. It stops at the first read or write error.
func Write(ctx context.Context, v *storage.View, o Options, w *transfer.Writer) error {
	_, _, err := WriteNext(ctx, v, o, Checkpoint{}, w, math.MaxInt64)
	return err
}

// WriteNext writes one file of a multi-file export. It resumes from a checkpoint and stops when the
// file has reached approximately maxBytes. It returns the checkpoint for the next file and reports
// whether the export is complete.
func WriteNext(ctx context.Context, v *storage.View, o Options, at Checkpoint, w *transfer.Writer, maxBytes int64) (next Checkpoint, done bool, err error) {
	if err := o.Check(v); err != nil {
		return at, false, err
	}
	e := &exporter{ctx: ctx, view: v, Options: o, w: w, at: at, maxBytes: maxBytes}
	if e.EdgeBatchSize == 0 {
		e.EdgeBatchSize = 100_000
	}
	o.Header.Only, o.Header.Credentials, o.Header.NoData, o.Header.Connections = o.Only, o.Credentials, o.NoData, o.Connections
	if modeled, err := usesModel(v, o.App); err != nil {
		return at, false, err
	} else if modeled {
		o.Header.Version = transfer.Version
	}
	w.Header(o.Header)
	err = e.application()
	if done = err == nil; !done && !errors.Is(err, errFull) {
		return e.at, false, err
	}
	w.End()
	return e.at, done, w.Err()
}

// maxSettingsExcess is the number of bytes by which the collection settings may exceed the size
// limit of a file. They are all in the first file, which the caller holds in memory.
const maxSettingsExcess = 16 << 20

// errFull indicates that the current file has reached its size limit.
var errFull = errors.New("export file reached its size limit")

type exporter struct {
	Options
	ctx      context.Context
	view     *storage.View
	w        *transfer.Writer
	names    map[entity.CollectionID]string // unquoted, because escapes can take six times the memory
	onlyID   entity.CollectionID            // ID of the collection Only, if it exists
	at       Checkpoint
	maxBytes int64  // size limit of the current file, in bytes
	scanned  int    // number of keys scanned
	chunkBuf []byte // reusable buffer for one chunk of an attached file
}

func (e *exporter) quotedName(c entity.CollectionID) []byte { return transfer.MustMarshal(e.names[c]) }

// application writes all lines between the header and the trailer.
func (e *exporter) application() error {
	collections, err := storage.Collections(e.view, e.App)
	if err != nil {
		return err
	}
	e.names = make(map[entity.CollectionID]string, len(collections))
	for i := range collections {
		e.names[collections[i].ID] = collections[i].Name
	}
	if collections, err = e.withoutDropping(collections); err != nil {
		return err
	}
	if e.Only != "" {
		collections = slices.DeleteFunc(collections, func(c storage.Collection) bool { return c.Name != e.Only })
		if len(collections) > 0 {
			e.onlyID = collections[0].ID
		}
	}
	if !e.at.Started && e.Only == "" {
		defaults, _, err := tables.CollectionDefaults.In(e.App).Get(e.view)
		if err != nil {
			return err
		}
		var line transfer.Application
		if e.Settings != nil {
			if line, err = e.Settings(e.ctx); err != nil {
				return err
			}
		}
		if line.Access = transfer.AccessOpen; !defaults.IsZero() {
			line.Access = transfer.AccessOwner
		}
		if err := e.addAppModel(&line); err != nil {
			return err
		}
		if line.Migrations, err = history.Export(e.view, e.App); err != nil {
			return err
		}
		e.w.Application(line)
		e.at.Migrations = len(line.Migrations)
	}
	if err := e.checkMigrations(); err != nil {
		return err
	}
	for i := range collections {
		if e.at.Started {
			break
		}
		if err := e.collection(&collections[i]); err != nil {
			return err
		}
		if e.w.Bytes()-maxSettingsExcess > e.maxBytes {
			return fault.New(fault.IllegalArgument, "collection settings exceed %d bytes; use a streamed export instead", e.maxBytes+maxSettingsExcess)
		}
	}
	collections = e.withoutNew(collections)
	e.at.Started = true
	for i := range collections {
		c := &collections[i]
		if e.at.Edges || c.Name < e.at.Collection || c.Name == e.at.Collection && e.at.Seq == 0 {
			continue
		}
		if err := e.entities(c); err != nil {
			return err
		}
		e.at.Collection, e.at.Seq = c.Name, 0
	}
	if e.at.Edges = true; e.Only != "" && !e.Connections {
		return e.sequences()
	}
	for i, write := range e.sections() {
		if i < e.at.Parts {
			continue
		}
		if err := write(); err != nil {
			return err
		}
		e.at.Parts, e.at.Key = i+1, nil
	}
	return nil
}

// withoutNew removes the collections that were created after the first file, because their
// entities would be exported without their rules.
func (e *exporter) withoutNew(collections []storage.Collection) []storage.Collection {
	if !e.at.Started {
		e.at.NextCollection = 1
		for id := range e.names {
			e.at.NextCollection = max(e.at.NextCollection, id+1)
		}
	}
	next := e.at.NextCollection
	return slices.DeleteFunc(collections, func(c storage.Collection) bool { return next != 0 && c.ID >= next })
}

// checkMigrations fails if a migration that the first file does not list may have changed the
// remaining entities, because an imported copy would migrate them again.
func (e *exporter) checkMigrations() error {
	if !e.at.Started || e.Only != "" || e.at.Edges {
		return nil
	}
	list, err := history.Export(e.view, e.App)
	if err == nil && len(list) != e.at.Migrations {
		return fault.New(fault.PreconditionFailed, "a migration started during the export; export again after it has finished")
	}
	return err
}

// sections returns the functions that write the sections after the entities. The team roles belong
// to the memberships between users and groups, so they are exported with those edges.
func (e *exporter) sections() []func() error {
	if e.Only != "" {
		return []func() error{e.edges, e.teams, e.roles, e.sequences}
	}
	return []func() error{e.edges, e.feeds, e.counters, e.teams, e.roles, e.sequences, e.cascades}
}

// omits reports whether the export leaves out the relationships between a and b, because it is
// limited to a collection that contains neither.
func (e *exporter) omits(a, b entity.End) bool {
	return e.Only != "" && a.Collection != e.onlyID && b.Collection != e.onlyID
}

// checkLimits returns errFull if the current file has reached its size limit, or another error if
// the export must be aborted.
func (e *exporter) checkLimits() error {
	err := e.interrupted()
	if err == nil {
		err = e.w.Err()
	}
	if err == nil && e.w.Bytes() >= e.maxBytes {
		err = errFull
	}
	return err
}

// interrupted returns an error if the context has been canceled. It checks the context only on
// every 256th call.
func (e *exporter) interrupted() error {
	if e.scanned++; e.scanned%256 == 0 && e.ctx.Err() != nil {
		return context.Cause(e.ctx)
	}
	return nil
}

// scan calls visit for each key in [lower, upper) and its value. visit must not retain either
// slice.
func (e *exporter) scan(lower, upper []byte, visit func(key, value []byte) error) error {
	return e.view.Each(lower, upper, func(key, value []byte) error {
		if err := e.interrupted(); err != nil {
			return err
		}
		return visit(key, value)
	})
}

// resumeKey returns the key at which to resume a scan, which is just after the last key written. If
// no key has been written, it returns lower.
func (e *exporter) resumeKey(lower []byte) []byte {
	if len(e.at.Key) == 0 {
		return lower
	}
	key := append(bytes.Clone(e.at.Key), 0)
	copy(key, lower[:4]) // The application may have moved to another partition since the checkpoint.
	return key
}

// corrupt returns a Corrupt error for a malformed key or value.
func (e *exporter) corrupt(what string, key []byte) error {
	return fault.New(fault.Corrupt, "corrupt %s at key %x in partition %d", what, key, e.view.Partition())
}

func (e *exporter) collection(c *storage.Collection) error {
	line := transfer.Collection{Name: c.Name, Entities: c.Count}
	s, err := storage.ReadSettings(e.view, e.App, c.ID)
	if err != nil {
		return err
	}
	line.Settings = Settings(&s)
	e.w.Collection(line)
	return e.w.Err()
}

// Settings returns the exported form of a collection's settings, or nil if it has none.
func Settings(s *entity.Settings) *transfer.Settings {
	if !s.Declared && !s.HasRules() && s.Schema == "" && !needsModel(s) { // Clearing the settings resets only Declared.
		return nil
	}
	exported := transfer.SettingsOf(s)
	if needsModel(s) {
		exported.Model = transfer.MustMarshal(schema.FormatModel(&s.Model))
	}
	return exported
}

// entities writes the entities of a collection, oldest first. It iterates backward because the
// storage keys sort newest first.
func (e *exporter) entities(c *storage.Collection) (err error) {
	lower, upper := keys.EntityRange(e.view.Partition(), e.App, c.ID)
	if c.Name == e.at.Collection {
		if err := e.resumeData(c); err != nil {
			return err
		}
		upper = keys.AppendEntity(nil, e.view.Partition(), e.App, c.ID, e.at.Seq)
	}
	var grants *storage.Iterator // nil unless the collection's entities can have permissions and credentials
	if typ := schema.Default(c.Name); typ != nil && typ.Grantee != schema.NoGrantee {
		if grants, err = e.view.Scan(nil, nil); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, grants.Close()) }()
	}
	it, err := e.view.Scan(lower, upper)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	for ok := it.Last(); ok; ok = it.Prev() {
		if err := e.checkLimits(); err != nil {
			return err
		}
		if err := e.entity(c, it, grants); err != nil {
			return err
		}
	}
	return it.Err()
}

// entity writes an entity and its attached file.
func (e *exporter) entity(c *storage.Collection, it, grants *storage.Iterator) error {
	one, err := entity.DecodeRecord(it.Value())
	if err != nil {
		return e.corrupt("entity", it.Key())
	}
	var permissions []string
	var credentials []transfer.Credential
	if grants != nil {
		if permissions, err = e.permissions(grants, one.ID); err != nil {
			return err
		}
		if credentials, err = e.credentials(one.ID); err != nil {
			return err
		}
	}
	e.w.Entity(e.quotedName(c.ID), &one, permissions, credentials)
	e.at.Collection, e.at.Seq = c.Name, one.Seq
	if one.Blob.IsZero() || e.NoData {
		return nil
	}
	return e.data(c.ID, &one)
}

// permissions returns the permissions granted directly to owner.
func (e *exporter) permissions(it *storage.Iterator, owner entity.ID) (list []string, err error) {
	grants := tables.Grants.In(e.App).Of(owner)
	it.SetBounds(grants.Range(e.view.Partition()))
	for ok := it.First(); ok; ok = it.Next() {
		text, _, err := tables.Decode(grants, it.Key(), nil)
		if err != nil {
			return nil, err
		}
		list = append(list, text)
	}
	return list, it.Err()
}

// credentials returns the stored email addresses of owner and, if password hashes are exported, the
// password hash and the type of the second factor.
func (e *exporter) credentials(owner entity.ID) ([]transfer.Credential, error) {
	var list []transfer.Credential
	for _, kind := range []struct {
		stored byte
		name   string
	}{
		{entity.CredentialPassword, transfer.Password},
		{entity.CredentialUnverifiedEmail, transfer.UnverifiedEmail},
		{entity.CredentialVerifiedEmail, transfer.VerifiedEmail},
		{stored.OriginKind, transfer.Origin},
	} {
		if kind.name == transfer.Password && !e.Credentials {
			continue
		}
		c, _, err := tables.Credentials.In(e.App).Of(owner).Get(e.view, kind.stored)
		if err != nil {
			return nil, err
		}
		switch address, retired := bytes.CutPrefix(c.Value, []byte(stored.RetiredPrefix)); {
		case len(c.Value) == 0:
		case kind.name == transfer.Origin:
			list = append(list, transfer.Credential{Kind: kind.name, Value: strconv.Itoa(int(c.Value[0]))})
		case kind.name == transfer.UnverifiedEmail && retired:
			list = append(list, transfer.Credential{Kind: transfer.RetiredEmail, Value: string(address)})
		default:
			list = append(list, transfer.Credential{Kind: kind.name, Value: string(c.Value)})
		}
	}
	// Markers are always exported, because an imported user would have more rights without them.
	for _, marker := range [][2]string{{transfer.MarkerAnonymous, entity.AnonymousRecord(owner)}, {transfer.MarkerManualLinks, entity.ManualLinksRecord(owner)}} {
		if _, found, err := tables.Records.In(e.App).Get(e.view, marker[1]); err != nil {
			return nil, err
		} else if found {
			list = append(list, transfer.Credential{Kind: transfer.Marker, Value: marker[0]})
		}
	}
	if !e.Credentials {
		return list, nil
	}
	links, err := storage.IdentityLinks(e.view, e.App, owner)
	if err != nil {
		return nil, err
	}
	for i := range links {
		text, err := json.Marshal(&links[i])
		if err != nil {
			return nil, err
		}
		list = append(list, transfer.Credential{Kind: transfer.Link, Value: string(text)})
	}
	enrolled, err := storage.HasSecondFactor(e.view, e.App, owner)
	if enrolled {
		list = append(list, transfer.Credential{Kind: transfer.SecondFactor, Value: "totp"})
	}
	return list, err
}

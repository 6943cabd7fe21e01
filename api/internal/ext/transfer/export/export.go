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
	"slices"
	"strconv"

	"github.com/trellisdb/trellis/api/internal/ext/functions/history"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/account/stored"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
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

// Check returns a CollectionNotFound error if o selects a collection that does not exist, because
// a misspelled name would otherwise produce an empty export. Built-in collections always exist.
func (o *Options) Check(v *storage.View) error {
	if o.Only == "" {
		return nil
	}
	typ, err := schema.Of(o.Only)
	if err != nil {
		return err
	}
	if typ.Default {
		return nil
	}
	c, exists, err := storage.ReadCollection(v, o.App, o.Only)
	if err != nil {
		return err
	}
	if !exists || c.Dropped {
		return fault.New(fault.CollectionNotFound, "application has no collection %q", o.Only)
	}
	return nil
}

// Write writes a complete export to w. It stops at the first read or write error.
func Write(ctx context.Context, v *storage.View, o Options, w *transfer.Writer) error {
	if err := o.Check(v); err != nil {
		return err
	}
	e := &exporter{ctx: ctx, view: v, Options: o, writer: w}
	if e.EdgeBatchSize == 0 {
		e.EdgeBatchSize = 100_000
	}
	o.Header.Only = o.Only
	o.Header.Credentials = o.Credentials
	o.Header.NoData = o.NoData
	o.Header.Connections = o.Connections
	modeled, err := usesModel(v, o.App)
	if err != nil {
		return err
	}
	if modeled {
		o.Header.Version = transfer.Version
	}
	o.Header.Migrations, err = history.Export(v, o.App, o.Only)
	if err != nil {
		return err
	}
	w.Header(o.Header)
	if err := e.application(o.Header.Migrations); err != nil {
		return err
	}
	w.End()
	return w.Err()
}

type exporter struct {
	Options
	ctx      context.Context
	view     *storage.View
	writer   *transfer.Writer
	names    map[entity.CollectionID]string // unquoted, because escapes can take six times the memory
	onlyID   entity.CollectionID            // ID of the collection Only, if it exists
	scanned  int                            // number of keys scanned
	chunkBuf []byte                         // reusable buffer for one chunk of an attached file
}

func (e *exporter) quotedName(c entity.CollectionID) []byte { return transfer.MustMarshal(e.names[c]) }

// application writes all lines between the header and the trailer.
func (e *exporter) application(migrations []transfer.Migration) error {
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
	if e.Only == "" {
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
		line.Access = transfer.AccessOpen
		if !defaults.IsZero() {
			line.Access = transfer.AccessOwner
		}
		if err := e.addAppModel(&line); err != nil {
			return err
		}
		line.Migrations = migrations // The format documents them here too.
		e.writer.Application(line)
	}
	for i := range collections {
		if err := e.collection(&collections[i]); err != nil {
			return err
		}
	}
	for i := range collections {
		if err := e.entities(&collections[i]); err != nil {
			return err
		}
	}
	if e.Only != "" && !e.Connections {
		return e.sequences()
	}
	for _, write := range e.sections() {
		if err := write(); err != nil {
			return err
		}
	}
	return nil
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

// checkAborted returns an error if the context has been canceled or a write has failed.
func (e *exporter) checkAborted() error {
	if err := e.interrupted(); err != nil {
		return err
	}
	return e.writer.Err()
}

// interrupted returns an error if the context has been canceled. It checks the context only on
// every 256th call.
func (e *exporter) interrupted() error {
	e.scanned++
	if e.scanned%256 == 0 && e.ctx.Err() != nil {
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
	line.Settings = Settings(c.Name, &s)
	if entity.HasAllowList(c.Name) && c.Count == 0 && s.Modeled && line.Settings == nil { // Only a former access mode has created it.
		return nil
	}
	e.writer.Collection(line)
	return e.writer.Err()
}

// Settings returns the exported form of a collection's settings, or nil if it has none.
func Settings(collection string, s *entity.Settings) *transfer.Settings {
	// Clearing the settings resets only Declared.
	isConfigured := s.Declared || s.HasRules() || s.Schema != ""
	if !isConfigured && !needsModel(s) {
		return nil
	}
	exported := transfer.SettingsOf(s)
	if needsModel(s) {
		exported.Model = transfer.MustMarshal(schema.FormatModel(collection, &s.Model))
	}
	return exported
}

// entities writes the entities of a collection, oldest first.
func (e *exporter) entities(c *storage.Collection) (err error) {
	var grants *storage.Iterator // nil unless the collection's entities can have permissions and credentials
	if typ := schema.Default(c.Name); typ != nil && typ.Grantee != schema.NoGrantee {
		if grants, err = e.view.Scan(nil, nil); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, grants.Close()) }()
	}
	return EachEntity(e.view, e.App, c.ID, func(record *entity.Entity) error {
		if err := e.checkAborted(); err != nil {
			return err
		}
		return e.entity(c, record, grants)
	})
}

// EachEntity calls visit for each entity of a collection, oldest first, and stops at the first
// error. The entity and its JSON are valid only until visit returns.
func EachEntity(v *storage.View, app entity.AppID, c entity.CollectionID, visit func(*entity.Entity) error) (err error) {
	id, err := v.StorageOf(app, c)
	if err != nil {
		return err
	}
	// A reverse scan copies an entity before it is charged, so reserve the maximum size first.
	if err := v.Streaming().Keep(command.MaxEntity); err != nil {
		return err
	}
	it, err := v.Scan(keys.EntityRange(v.Partition(), app, id))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	var record entity.Entity
	for ok := it.Last(); ok; ok = it.Prev() { // The keys sort newest first.
		if record, err = entity.DecodeRecord(it.Value()); err != nil {
			return fault.New(fault.Corrupt, "corrupt entity at key %x in partition %d", it.Key(), v.Partition())
		}
		if err := visit(&record); err != nil {
			return err
		}
	}
	return it.Err()
}

// entity writes an entity and its attached file.
func (e *exporter) entity(c *storage.Collection, record *entity.Entity, grants *storage.Iterator) (err error) {
	var permissions []string
	var credentials []transfer.Credential
	if grants != nil {
		if permissions, err = e.permissions(grants, record.ID); err != nil {
			return err
		}
		if credentials, err = e.credentials(record.ID); err != nil {
			return err
		}
	}
	e.writer.Entity(e.quotedName(c.ID), record, permissions, credentials)
	if record.Blob.IsZero() || e.NoData {
		return nil
	}
	return e.data(c, record)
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

// credentials returns the stored email addresses, the markers and the type of the second factor of
// owner. If password hashes are exported, it also returns the hash and the linked identities.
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
	enrolled, err := storage.HasSecondFactor(e.view, e.App, owner)
	if err != nil {
		return nil, err
	}
	if enrolled {
		list = append(list, transfer.Credential{Kind: transfer.SecondFactor, Value: "totp"})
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
	return list, nil
}

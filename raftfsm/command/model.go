package command

import (
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/record"
)

// MaxConfigured is the maximum number of collections that one [Configure] changes or drops.
const MaxConfigured = 1000

// Configure atomically changes the settings of an application and of its collections. It only
// stores settings and records the tasks that build indexes or drop collections.
//
// It is rejected with IllegalArgument if the resulting settings are invalid or inconsistent, and
// with Conflict if a changed collection is being dropped or a dropped collection is still
// referenced. A rejection of an operation in Before also rejects the whole command.
type Configure struct {
	// IfRevision, if not nil, rejects the command with PreconditionFailed unless it equals the
	// application's [entity.AppModel.Revision]. In a [SubmitDeployment], it must equal the sum of that
	// revision and tables.RoleRevision.
	IfRevision *uint64
	// DryRun rejects the command with PreconditionFailed if it would otherwise succeed.
	DryRun bool
	// Before holds operations that run first, such as the creation of the groups that new rules
	// refer to. Only SeedRoles, CreateEntities, DeleteEntities and NoteJob are allowed.
	Before []Op

	// The following fields change the application's [entity.AppModel]. Nil and false keep the
	// current value.
	NameKeys   bool
	AutoCreate *bool
	Teams      *entity.TeamSettings

	Collections []CollectionChange
	Drop        []string // data collections to drop; those that do not exist are skipped

	// Restore specifies that the settings come from an export. They are not checked against team
	// roles or other collections, which may not have been restored yet, and may make the names of
	// existing entities unique. A false NameKeys is stored if Teams is not nil. A collection whose
	// PutSettings.By is empty counts as having no declared settings.
	Restore bool
}

// CollectionChange changes the settings of one collection, and creates it if necessary.
type CollectionChange struct {
	Settings PutSettings
	Model    entity.Model
	Changed  ModelFields // the fields of Model to store; the others keep their current values

	// The following fields need protocol 14; see [entity.Settings.Times].

	// ConvertTimes makes a [SubmitDeployment] convert the stored entities if the schema declares
	// further times. Otherwise, only an empty collection starts to convert those times.
	ConvertTimes bool
	// ExportedTimes lists the converted paths of the schema, if [Configure.Restore] is set.
	ExportedTimes []string
}

// hasTimes reports whether the change uses a field that concerns times.
func (c *CollectionChange) hasTimes() bool { return c.ConvertTimes || len(c.ExportedTimes) > 0 }

// In returns the rules of a built-in collection with the name that it has after the given renames.
func (r Rules) In(renames entity.Renames) Rules {
	r.Collection = renames.NameOf(r.Collection)
	return r
}

// ModelFields is a set of fields of an [entity.Model].
type ModelFields uint32

// The fields of an [entity.Model].
const (
	ModelReadOnly ModelFields = 1 << iota
	ModelImmutable
	ModelHidden
	ModelPublic
	ModelDefaults
	ModelUniqueName
	ModelKeys
	ModelReferences
	ModelSequences
	ModelSearch
	ModelThumbnails
	ModelGuestBytes
	ModelEntityBytes
	ModelVectors
	ModelWords
	ModelGuestRead
	ModelWritable
	ModelChoices

	AllModelFields = ModelChoices<<1 - 1
	// laterFields are those that protocol 14 lacks.
	laterFields = ModelGuestRead | ModelWritable | ModelChoices
)

// ApplyTo copies the changed fields of the model to m.
func (c *CollectionChange) ApplyTo(m *entity.Model) {
	m.Renamed = m.Renamed || c.Model.Renamed
	for _, f := range []struct {
		field ModelFields
		copy  func()
	}{
		{ModelReadOnly, func() { m.ReadOnly = c.Model.ReadOnly }},
		{ModelImmutable, func() { m.Immutable = c.Model.Immutable }},
		{ModelHidden, func() { m.Hidden = c.Model.Hidden }},
		{ModelPublic, func() { m.Public, m.HasPublic = c.Model.Public, c.Model.HasPublic }},
		{ModelDefaults, func() { m.Defaults = c.Model.Defaults }},
		{ModelUniqueName, func() { m.OrdinaryName = c.Model.OrdinaryName }},
		{ModelKeys, func() { m.Keys, m.ExactKeys = c.Model.Keys, c.Model.ExactKeys }},
		{ModelReferences, func() { m.References = c.Model.References }},
		{ModelSequences, func() { m.Sequences = c.Model.Sequences }},
		{ModelSearch, func() { m.Search = c.Model.Search }},
		{ModelThumbnails, func() { m.Thumbnails = c.Model.Thumbnails }},
		{ModelGuestBytes, func() { m.GuestBytes = c.Model.GuestBytes }},
		{ModelEntityBytes, func() { m.EntityBytes = c.Model.EntityBytes }},
		{ModelVectors, func() { m.Vectors, m.Dimensions = c.Model.Vectors, c.Model.Dimensions }},
		{ModelWords, func() { m.Words = c.Model.Words }},
		{ModelGuestRead, func() { m.GuestRead = c.Model.GuestRead }},
		{ModelWritable, func() { m.Writable, m.HasWritable = c.Model.Writable, c.Model.HasWritable }},
		{ModelChoices, func() { m.Choices = c.Model.Choices }},
	} {
		if c.Changed&f.field != 0 {
			f.copy()
		}
	}
}

func (o Configure) kind() Kind {
	if o.Restore {
		return KindRestoreSettings
	}
	return KindConfigure
}

// minProtocol returns the oldest protocol version that has all fields that the changes use, or 0 if
// every version has them.
func (o Configure) minProtocol() (version protocol.Feature) {
	for i := range o.Collections {
		change := &o.Collections[i]
		if change.hasTimes() {
			version = max(version, protocol.ConvertedTimes)
		}
		if change.Model.Dimensions != nil {
			version = max(version, protocol.VectorDimensions)
		}
		if change.Model.GuestRead || toggleLaterFields(change.Changed)&ModelGuestRead != 0 {
			version = max(version, protocol.GuestRead)
		}
		hasList := change.Model.HasWritable || len(change.Model.Choices) > 0
		if hasList || toggleLaterFields(change.Changed)&(ModelWritable|ModelChoices) != 0 {
			version = max(version, protocol.WritableLists)
		}
	}
	return version
}

func (o Configure) fields(c *codec) Op {
	c.Flags(&o.DryRun, &o.NameKeys)
	if revision := record.Optional(&c.Codec, &o.IfRevision); revision != nil {
		c.Uvarint(revision)
	}
	for i := range record.List(&c.Codec, &o.Before, 2) {
		c.nestedOp(&o.Before[i], func(k Kind) bool {
			return k == KindSeedRoles || k == KindCreateEntities || k == KindDeleteEntities || k == KindNoteJob
		})
	}
	if autoCreate := record.Optional(&c.Codec, &o.AutoCreate); autoCreate != nil {
		c.Bool(autoCreate)
	}
	if teams := record.Optional(&c.Codec, &o.Teams); teams != nil {
		teams.Fields(&c.Codec)
	}
	for i := range record.List(&c.Codec, &o.Collections, 32) {
		change := &o.Collections[i]
		if settings := change.Settings.fields(c); c.Reading() {
			change.Settings = settings.(PutSettings)
		}
		change.Model.Fields(&c.Codec)
		c.changedFields(change)
	}
	c.TextList(&o.Drop)
	c.Check(len(o.Before) <= MaxThen && len(o.Collections)+len(o.Drop) <= MaxConfigured)
	return o
}

// timesFollow is the bit of the encoded [CollectionChange.Changed] that announces the fields that
// concern times.
const timesFollow ModelFields = 1 << 31

// toggleLaterFields converts a set of fields to or from its encoded form. In that form, the bits of
// [laterFields] are inverted if all other bits are set, so that [AllModelFields] has the same
// encoding in every protocol.
func toggleLaterFields(fields ModelFields) ModelFields {
	if fields|laterFields == AllModelFields {
		return fields ^ laterFields
	}
	return fields
}

// changedFields encodes or decodes the fields of a change that follow its model.
func (c *codec) changedFields(change *CollectionChange) {
	bits := toggleLaterFields(change.Changed & AllModelFields)
	if change.hasTimes() {
		bits |= timesFollow
	}
	c.Uvarint32((*uint32)(&bits))
	c.Check(bits&^timesFollow <= AllModelFields)
	if c.Reading() {
		change.Changed = toggleLaterFields(bits & AllModelFields)
	}
	if bits&timesFollow != 0 {
		c.Bool(&change.ConvertTimes)
		c.TextList(&change.ExportedTimes)
		c.Check(change.hasTimes())
	}
}

// FinishDrop removes the settings of a collection that is being dropped. It is the last step of an
// [entity.TaskDropCollection] task. It is rejected with Conflict if the collection still has
// entities, and has no effect on any other collection.
type FinishDrop struct{ Collection string }

func (FinishDrop) kind() Kind { return KindFinishDrop }

func (o FinishDrop) fields(c *codec) Op {
	c.Text(&o.Collection)
	return o
}

// Cascade deletes or clears the dependents of deleted entities. Each step of an
// [entity.TaskCascade] task applies it. It stops without an error when it reaches its work limit,
// and skips dependents that no longer refer to the deleted entity.
type Cascade struct{ Parts []CascadePart }

// CascadePart lists dependents of one entry in the cascade queue. If Seqs is empty, the deleted
// entity has no more dependents, and the entry is removed.
type CascadePart struct {
	Collection entity.CollectionID // collection of the deleted entity
	Deleted    entity.ID
	Referrer   entity.Referrer
	Seqs       []entity.Seq // dependents in Referrer.Collection, newest first
}

func (Cascade) kind() Kind { return KindCascade }

func (o Cascade) fields(c *codec) Op {
	for i := range record.List(&c.Codec, &o.Parts, 20) {
		p := &o.Parts[i]
		c.Uvarint32((*uint32)(&p.Collection), &p.Referrer.Number)
		c.Fixed(p.Deleted[:])
		c.Text(&p.Referrer.Collection)
		c.seqs(&p.Seqs)
	}
	return o
}

// ImportModel restores teams, team roles, sequence counters and cascades, each independently.
// Outcome.Handled is the number of restored items, and Outcome.Errors reports the others. The
// results are also recorded in the job identified by Note. The command is rejected with
// IllegalArgument if it has more than [MaxMany] items.
type ImportModel struct {
	Items []ModelItem
	Note  JobNote
}

// ModelItem is an item of an [ImportModel]. If Collection is empty, it marks the group Target as a
// team and, unless User is zero, gives that user a role in it. If Property is empty, it resumes
// the cascade of the deleted Target. Otherwise it raises a sequence's counter to at least Value.
type ModelItem struct {
	Target               entity.ID // the team, the deleted entity, or the entity that the counter belongs to
	User                 entity.ID
	Role                 string
	Collection, Property string
	Value                uint64
	Line                 uint64 // line number in the imported file, for error messages
}

func (ImportModel) kind() Kind { return KindImportModel }

func (o ImportModel) fields(c *codec) Op {
	o.Note.fields(c)
	for i := range record.List(&c.Codec, &o.Items, 37) {
		item := &o.Items[i]
		c.Fixed(item.Target[:], item.User[:])
		c.Text(&item.Role, &item.Collection, &item.Property)
		c.Uvarint(&item.Value, &item.Line)
	}
	return o
}

func (o ImportModel) items() int           { return len(o.Items) }
func (o ImportModel) only(from, to int) Op { o.Items = o.Items[from:to]; return o }

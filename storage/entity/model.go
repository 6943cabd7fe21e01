package entity

import (
	"encoding/binary"
	"math"
	"slices"

	"github.com/trellisdb/trellis/storage/record"
)

// Model holds the data modeling settings of a collection: property protection, unique keys,
// references and sequence numbers. Property names keep the spelling that the administrator used and
// are compared case-insensitively. The zero value declares nothing. Package query/model validates
// and evaluates a Model.
type Model struct {
	ReadOnly  []string // properties that users cannot set, change or remove
	Immutable []string // properties that users can set only when they create an entity
	Hidden    []string // properties that users can neither read nor write

	// Public lists the properties that form a user's profile. It applies only if HasPublic is set.
	Public    []string
	HasPublic bool

	// Writable lists the properties of users or groups that users can write, in addition to the
	// built-in profile, Immutable and Choices. It applies only if HasWritable is set, and can consist
	// of [AllProperties]. It and Choices need protocol 17.
	Writable    []string
	HasWritable bool
	Choices     []string // properties that rules may read although users can write them

	Defaults     string      // compact JSON object with the default values of new entities, or empty
	OrdinaryName bool        // whether the "name" property may repeat within the collection
	Keys         [][]string  // unique keys, each a list of properties
	ExactKeys    [][]string  // unique keys that compare strings unchanged
	References   []Reference // sorted by property name
	Sequences    []Sequence  // sorted by property name
	Search       []string    // property paths that have a search index
	Vectors      []string    // property paths that have a vector index
	Thumbnails   []string    // allowed thumbnail sizes; see [ParseThumbnailSize]

	// Dimensions holds the required number of dimensions for each of Vectors, or 0 if any number is
	// valid. It is nil if all elements would be 0, and otherwise needs protocol 14.
	Dimensions []uint32

	Words WordIndex

	// GuestBytes limits the size of a user or device that a guest writes, including its file. If it
	// is 0, the limit is [DefaultGuestBytes] in the access mode "owner", and otherwise there is none.
	GuestBytes uint64
	// EntityBytes limits the JSON of an entity that a user or guest writes. If it is 0, the limit is
	// [DefaultEntityBytes] in the access mode "owner".
	EntityBytes uint64

	// GuestRead gives guests and users the permission to read the collection, in addition to those of
	// their roles. It needs [GuestReadProtocol].
	GuestRead bool

	// Renamed reports whether the application's [Renames] affect the collection. In a change of the
	// settings, it declares that rename.
	Renamed bool
}

// AllProperties is the element of [Model.Writable] that lets users write any property.
const AllProperties = "*"

// LimitsWrites reports whether users can write only the properties that the model lists.
func (m *Model) LimitsWrites() bool {
	return m.HasWritable && !slices.Contains(m.Writable, AllProperties)
}

// HasAllowList reports whether a collection supports [Model.Writable] and [Model.Choices].
func HasAllowList(collection string) bool { return collection == "users" || collection == "groups" }

// MaxGuestRead is the maximum number of an application's collections that have [Model.GuestRead].
const MaxGuestRead = 100

// DimensionsAt returns the required number of dimensions for element i of Vectors, or 0.
func (m *Model) DimensionsAt(i int) int {
	if m.Dimensions == nil {
		return 0
	}
	return int(m.Dimensions[i])
}

// WordIndex selects the indexed strings whose words also have index entries, which only "contains"
// reads. The zero value selects all of them.
type WordIndex struct {
	Limited bool
	Paths   []string // if Limited is set, the selected paths, including their nested properties
}

// Includes reports whether a path is selected. The path and w.Paths must be case-folded.
func (w *WordIndex) Includes(path string) bool { return !w.Limited || containsPath(w.Paths, path) }

// Defaults of [Model.GuestBytes] and [Model.EntityBytes]. They are part of the replication
// protocol.
const (
	DefaultGuestBytes  = 16 << 10
	DefaultEntityBytes = 256 << 10
)

// HasGuestLimit reports whether [Model.GuestBytes] applies to a collection.
func HasGuestLimit(collection string) bool { return collection == "users" || collection == "devices" }

// Limits on a [Model]. They are not configurable, because all replicas must apply commands
// identically.
const (
	MaxProtected     = 64      // maximum number of names in each protection list
	MaxDefaults      = 4 << 10 // maximum size of the default values, in bytes
	MaxKeys          = 8
	MaxKeyProperties = 4
	MaxReferences    = 8
	MaxMatch         = 2  // maximum number of matched properties per reference
	MaxReferrers     = 64 // maximum number of references to one collection
	MaxSequences     = 2
	MaxVectors       = 4
	MaxWordPaths     = 64
	MaxLookups       = 16 // maximum number of lookups that rules need in one collection
)

// Reference declares that a property is either absent or the UUID of an entity in a collection.
type Reference struct {
	Property   string
	Collection string // canonical name of the target's collection
	OnDelete   DeleteAction
	Match      []string // properties that must be present and equal in the entity and its target
	// MemberOf names a reference to a group of which the target user must be a member. It may be
	// empty.
	MemberOf string
	List     bool // whether the property is instead an array of such UUIDs
}

// DeleteAction specifies what happens to an entity when the target of its reference is deleted.
type DeleteAction byte

// Delete actions.
const (
	Restrict DeleteAction = iota // the target cannot be deleted
	Cascade                      // the entity is deleted
	Clear                        // the property, or the element of a list, is removed from the entity
)

// DeleteActionNames holds the names of the delete actions in the REST API.
var DeleteActionNames = [...]string{Restrict: "restrict", Cascade: "cascade", Clear: "clear"}

// Sequence declares that the server assigns consecutive numbers to a property of new entities.
type Sequence struct {
	Property string
	// Per names a reference. Each of its targets has a separate counter. If Per is empty, the
	// collection has a single counter.
	Per string
}

// Referrer identifies a reference that targets the collection in whose settings it is stored.
type Referrer struct {
	Collection string // collection that declares the reference
	Number     uint32 // number of the reference's [Constraint]
}

// Constraint is the part of an index plan that supports a unique key, a reference, a sequence, a
// search or a subquery. A constraint is fully built once no entity uses a plan that lacks it.
type Constraint struct {
	Number uint32 // shares its numbering with the collection's composite indexes
	Kind   ConstraintKind
	// Properties holds case-folded names: the properties of a key, the property of a reference, or
	// the property of a sequence followed by its Per property, if any. A lookup has the column of a
	// subquery, followed by the properties that the subquery's condition fixes.
	Properties []string
	Target     string // collection that a reference targets
	List       bool   // see [Reference.List]
	Exact      bool   // whether a key is one of [Model.ExactKeys]
	// NameKey marks the key on "owner" and "name" that resolves names in paths. Unlike other keys,
	// it also covers entities without an owner.
	NameKey bool
	// AllScripts marks a search index that has the current words
	// (docs/design/indexes.md#search-terms). Release 0.2 created indexes without the mark, which
	// are deleted when such data is opened.
	AllScripts bool
	// Symbols marks a search index that also has the terms that result from symbols, such as "c++" and
	// "wifi" for "Wi-Fi". It needs protocol 14.
	Symbols bool
	// ListsExempt marks a key whose index also lists the entities that are exempt from it because they
	// have an array or an object in one of its properties. It needs protocol 14.
	ListsExempt bool
	// AwaitsListing specifies that the rules that need ListsExempt fail until the reindex has listed
	// all exempt entities. It is set if a new rule has caused that reindex. An upgrade does not set
	// it, because the stored rules must remain available.
	AwaitsListing bool
	NeededBy      []string // collections whose rules probe a lookup
}

// ConstraintKind identifies the declaration that a [Constraint] supports.
type ConstraintKind byte

// Constraint kinds.
const (
	KeyConstraint ConstraintKind = 1 + iota
	ReferenceConstraint
	SequenceConstraint
	SearchConstraint // the search index of one property
	LookupConstraint // a non-unique index for the subqueries of rules; see [Constraint.NeededBy]
	VectorConstraint // the vector index of one property
)

// Same reports whether two constraints are equal apart from Number, AllScripts, Symbols,
// ListsExempt, AwaitsListing and NeededBy.
func (k *Constraint) Same(o *Constraint) bool {
	return k.Kind == o.Kind && k.Target == o.Target && k.NameKey == o.NameKey && k.List == o.List && k.Exact == o.Exact && slices.Equal(k.Properties, o.Properties)
}

// Constraint returns the plan's constraint with the given number, or nil if there is none.
func (p *IndexPlan) Constraint(number uint32) *Constraint {
	for i := range p.Constraints {
		if p.Constraints[i].Number == number {
			return &p.Constraints[i]
		}
	}
	return nil
}

// NameKey returns the plan's key on "owner" and "name", or nil if names are not unique per owner.
func (p *IndexPlan) NameKey() *Constraint {
	for i := range p.Constraints {
		if p.Constraints[i].NameKey {
			return &p.Constraints[i]
		}
	}
	return nil
}

// VectorIndex returns the plan's vector index for a case-folded path, or nil if there is none.
func (p *IndexPlan) VectorIndex(path string) *Constraint {
	for i := range p.Constraints {
		if k := &p.Constraints[i]; k.Kind == VectorConstraint && k.Properties[0] == path {
			return k
		}
	}
	return nil
}

// Building reports whether some entities are not yet covered by the constraint with the given
// number.
func (s *Settings) Building(number uint32) bool {
	for i := range s.Older {
		if s.Older[i].Constraint(number) == nil {
			return true
		}
	}
	return false
}

// IsListingExempt reports whether a key has [Constraint.AwaitsListing], and some entities have yet
// to be reindexed with [Constraint.ListsExempt].
func (s *Settings) IsListingExempt(key *Constraint) bool {
	return key.AwaitsListing && slices.ContainsFunc(s.Older, func(p IndexPlan) bool {
		older := p.Constraint(key.Number)
		return older == nil || !older.ListsExempt
	})
}

// IgnoresSymbols reports whether the property at a case-folded path has a search index in which
// some entities lack the terms of [Constraint.Symbols].
func (s *Settings) IgnoresSymbols(path string) bool {
	for _, k := range s.Plan.Constraints {
		if k.Kind == SearchConstraint && k.Properties[0] == path {
			return !k.Symbols || slices.ContainsFunc(s.Older, func(p IndexPlan) bool {
				older := p.Constraint(k.Number)
				return older != nil && !older.Symbols
			})
		}
	}
	return false
}

// HasOldSearch reports whether the plan has a search index without [Constraint.AllScripts].
func (p *IndexPlan) HasOldSearch() bool {
	return slices.ContainsFunc(p.Constraints, func(k Constraint) bool { return k.Kind == SearchConstraint && !k.AllScripts })
}

// HasOldSearch reports whether [IndexPlan.HasOldSearch] is true for any plan in use.
func (s *Settings) HasOldSearch() bool {
	return s.Plan.HasOldSearch() || slices.ContainsFunc(s.Older, func(p IndexPlan) bool { return p.HasOldSearch() })
}

// LacksSymbols reports whether the plan has a search index without [Constraint.Symbols].
func (p *IndexPlan) LacksSymbols() bool {
	return slices.ContainsFunc(p.Constraints, func(k Constraint) bool { return k.Kind == SearchConstraint && !k.Symbols })
}

// LacksSearch reports whether the model declares search indexes that the plan lacks, because they
// were from release 0.2 and have been deleted.
func (s *Settings) LacksSearch() bool {
	isSearch := func(k Constraint) bool { return k.Kind == SearchConstraint }
	return len(s.Model.Search) > 0 && !slices.ContainsFunc(s.Plan.Constraints, isSearch)
}

// TaskUpgradeRules is the kind of the periodic task that resolves the subqueries of rules again if
// they were saved under protocol 12.
const TaskUpgradeRules = "upgrade-rules"

// TaskUpgradeSearch is the kind of the periodic task that rebuilds outdated search indexes.
const TaskUpgradeSearch = "upgrade-search"

// UseNameKey makes names unique per owner instead of per collection. It must be called only on the
// initial settings of an empty collection.
func (s *Settings) UseNameKey() {
	key := []string{"owner", "name"}
	s.Composites++
	s.Modeled = true
	s.Model.OrdinaryName = true
	s.Model.Keys = [][]string{key}
	s.Plan.OrdinaryName, s.Plan.MarksRepeats = true, true
	s.Plan.Constraints = []Constraint{{Number: s.Composites, Kind: KeyConstraint, Properties: key, NameKey: true}}
}

// IsZero reports whether the model declares nothing.
func (m *Model) IsZero() bool {
	return len(m.ReadOnly)+len(m.Immutable)+len(m.Hidden)+len(m.AllKeys())+len(m.References)+len(m.Sequences)+len(m.Search)+len(m.Vectors)+len(m.Thumbnails) == 0 &&
		!m.HasPublic && !m.OrdinaryName && m.Defaults == "" && m.GuestBytes == 0 && m.EntityBytes == 0 && !m.Renamed && !m.Words.Limited &&
		!m.GuestRead && !m.HasWritable && len(m.Choices) == 0
}

// AllKeys returns Keys followed by ExactKeys. The caller must not modify the result.
func (m *Model) AllKeys() [][]string { return append(slices.Clip(m.Keys), m.ExactKeys...) }

// HasLists reports whether the model has a list of references.
func (m *Model) HasLists() bool {
	return slices.ContainsFunc(m.References, func(r Reference) bool { return r.List })
}

// HasAction reports whether the model has a reference with the given delete action.
func (m *Model) HasAction(action DeleteAction) bool {
	return slices.ContainsFunc(m.References, func(r Reference) bool { return r.OnDelete == action })
}

// Fields encodes or decodes the model: a flags byte (HasPublic, OrdinaryName, the presence of each
// optional part, and Renamed); the string lists ReadOnly, Immutable, Hidden, Public and Search;
// Defaults; the lists of keys, references and sequences; and the optional parts.
func (m *Model) Fields(c *record.Codec) {
	hasThumbnails := len(m.Thumbnails) > 0
	hasGuestBytes := m.GuestBytes > 0
	hasLists := m.HasLists()
	hasExactKeys := len(m.ExactKeys) > 0
	hasTail := m.hasTail()
	c.Flags(&m.HasPublic, &m.OrdinaryName, &hasThumbnails, &hasGuestBytes, &hasLists, &hasExactKeys, &m.Renamed, &hasTail)
	c.TextList(&m.ReadOnly, &m.Immutable, &m.Hidden, &m.Public, &m.Search)
	c.Text(&m.Defaults)
	for i := range record.List(c, &m.Keys, 1) {
		c.TextList(&m.Keys[i])
	}
	for i := range record.List(c, &m.References, 5) {
		r := &m.References[i]
		c.Text(&r.Property, &r.Collection, &r.MemberOf)
		c.Byte((*byte)(&r.OnDelete))
		c.Check(r.OnDelete <= Clear)
		c.TextList(&r.Match)
		if hasLists {
			c.Bool(&r.List)
		}
	}
	c.Check(hasLists == m.HasLists())
	for i := range record.List(c, &m.Sequences, 2) {
		c.Text(&m.Sequences[i].Property, &m.Sequences[i].Per)
	}
	if hasThumbnails {
		c.TextList(&m.Thumbnails)
		c.Check(len(m.Thumbnails) > 0)
	}
	if hasGuestBytes {
		c.Uvarint(&m.GuestBytes)
		c.Check(m.GuestBytes > 0)
	}
	if hasExactKeys {
		for i := range record.List(c, &m.ExactKeys, 1) {
			c.TextList(&m.ExactKeys[i])
		}
		c.Check(len(m.ExactKeys) > 0)
	}
	if hasTail {
		c.Uvarint(&m.EntityBytes)
		c.TextList(&m.Vectors, &m.Words.Paths)
		hasDimensions := m.Dimensions != nil
		hasChoices := len(m.Choices) > 0
		c.Flags(&m.Words.Limited, &hasDimensions, &m.GuestRead, &m.HasWritable, &hasChoices)
		if hasDimensions {
			m.dimensionFields(c)
		}
		if m.HasWritable {
			c.TextList(&m.Writable)
		}
		if hasChoices {
			c.TextList(&m.Choices)
			c.Check(len(m.Choices) > 0)
		}
		c.Check(m.hasTail())
	}
}

// dimensionFields encodes or decodes Dimensions as a list of uvarints.
func (m *Model) dimensionFields(c *record.Codec) {
	isDeclared := false
	for i := range record.List(c, &m.Dimensions, 1) {
		c.Uvarint32(&m.Dimensions[i])
		n := m.Dimensions[i]
		c.Check(n == 0 || (n >= MinDimensions && n <= MaxDimensions))
		isDeclared = isDeclared || n != 0
	}
	c.Check(isDeclared && len(m.Dimensions) == len(m.Vectors))
}

// hasTail reports whether the encoding has the last optional part.
func (m *Model) hasTail() bool {
	return m.EntityBytes > 0 || len(m.Vectors) > 0 || m.Words.Limited || m.GuestRead || m.HasWritable || len(m.Choices) > 0
}

// modelFields encodes or decodes the optional model section of the settings: a flags byte (Modeled,
// Dropping, the presence of Times), the model, Unvalidated, Referrers and, if present, Times.
func (s *Settings) modelFields(c *record.Codec) {
	hasTimes := len(s.Times) > 0
	c.Flags(&s.Modeled, &s.Dropping, &hasTimes)
	s.Model.Fields(c)
	c.TextList(&s.Unvalidated)
	for i := range record.List(c, &s.Referrers, 2) {
		c.Text(&s.Referrers[i].Collection)
		c.Uvarint32(&s.Referrers[i].Number)
	}
	if hasTimes {
		c.TextList(&s.Times)
		c.Check(len(s.Times) > 0)
	}
	c.Check(s.hasModelFields())
}

func (s *Settings) hasModelFields() bool {
	return s.Modeled || s.Dropping || len(s.Referrers)+len(s.Times) > 0
}

// fields encodes or decodes a constraint: Number, Kind (1 byte), a flags byte (NameKey,
// AllScripts, List, Exact, ListsExempt, AwaitsListing, Symbols), Properties, Target and, for a
// lookup, NeededBy.
func (k *Constraint) fields(c *record.Codec) {
	c.Uvarint32(&k.Number)
	c.Byte((*byte)(&k.Kind))
	c.Flags(&k.NameKey, &k.AllScripts, &k.List, &k.Exact, &k.ListsExempt, &k.AwaitsListing, &k.Symbols)
	c.TextList(&k.Properties)
	c.Text(&k.Target)
	if k.Kind == LookupConstraint {
		c.TextList(&k.NeededBy)
	}
	c.Check(k.Kind >= KeyConstraint && k.Kind <= VectorConstraint && len(k.Properties) > 0)
}

// IsBuiltIn reports whether a canonical name refers to a built-in collection in an application
// without [Renames]. All other collections are data collections. The result affects the outcome of
// commands, so adding a name requires a new protocol version.
func IsBuiltIn(collection string) bool {
	switch collection {
	case "activities", "assets", "counters", "devices", "events", "folders", "groups", "notifications", "notifiers", "queues", "receipts", "roles", "users":
		return true
	}
	return false
}

// MaxUserCollections is the number of collections above which each user can create only a few more
// in an application that has [AppModel.NameKeys] set.
const MaxUserCollections = 200

// These constants limit an application's collections. They are part of the replication protocol.
const (
	// MaxCollectionListBytes is the size of the list of collections beyond which only built-in
	// collections can be created.
	MaxCollectionListBytes = 8_000_000
	// ListedCollectionBytes is the size of a collection in that list, excluding its name.
	ListedCollectionBytes = 64
)

// AppModel holds the application-wide data modeling settings and statistics. The zero value
// describes an application that has never used them.
type AppModel struct {
	Revision uint64 // number of configuration commands applied so far
	// NameKeys specifies that, while the access mode is "owner", new data collections start with
	// [Settings.UseNameKey] and [MaxUserCollections] applies.
	NameKeys     bool
	NoAutoCreate bool // whether users are forbidden to create collections
	Teams        TeamSettings
	Renames      Renames
	HasTeams     bool   // whether a team has ever been created
	Dropped      uint64 // number of dropped collections that have not been created again
	Queued       uint64 // number of deleted entities whose dependents are being deleted or cleared

	// Invitations counts the team invitations sent during InvitationHour, which is a number of hours
	// since the Unix epoch.
	Invitations    uint64
	InvitationHour int64

	GuestRead []string // sorted names of the collections that have [Model.GuestRead]
}

// Fields encodes or decodes the record: a version byte; a flags byte (NameKeys, NoAutoCreate,
// HasTeams, the presence of Renames and of GuestRead); Revision, Dropped, Queued and Invitations as
// uvarints; InvitationHour (varint); the team settings; Renames (a byte); and GuestRead.
func (a *AppModel) Fields(c *record.Codec) {
	c.Version(1)
	hasRenames := a.Renames != 0
	hasGuestRead := len(a.GuestRead) > 0
	c.Flags(&a.NameKeys, &a.NoAutoCreate, &a.HasTeams, &hasRenames, &hasGuestRead)
	c.Uvarint(&a.Revision, &a.Dropped, &a.Queued, &a.Invitations)
	c.Varint(&a.InvitationHour)
	a.Teams.Fields(c)
	if hasRenames {
		c.Byte((*byte)(&a.Renames))
		c.Check(a.Renames != 0)
	}
	if hasGuestRead {
		c.TextList(&a.GuestRead)
		c.Check(len(a.GuestRead) > 0)
	}
}

// CascadeTask returns the ID of the task that processes an application's cascade queue.
func CascadeTask(app AppID) ID {
	return HashID([]byte(TaskCascade), binary.BigEndian.AppendUint32(nil, uint32(app)))
}

// CascadePosition is the value of an entry in the cascade queue. It identifies the dependent that
// was processed last, so that the next scan need not skip over the deleted index entries again.
type CascadePosition struct {
	Referrer Referrer
	Seq      Seq
	Depth    uint32 // [Cause.Depth] of the deletion; zero before protocol 13
}

// Fields encodes or decodes the position: a version byte, the depth in version 2, the collection,
// the constraint number and the sequence number.
func (p *CascadePosition) Fields(c *record.Codec) {
	version := byte(1)
	if p.Depth > 0 {
		version = 2
	}
	c.Byte(&version)
	if version == 2 {
		c.Uvarint32(&p.Depth)
	}
	c.Check(version == 1 || (version == 2 && p.Depth > 0))
	c.Text(&p.Referrer.Collection)
	c.Uvarint32(&p.Referrer.Number)
	c.Uvarint((*uint64)(&p.Seq))
}

// Counter is a record that holds a single number, such as the last value of a sequence.
type Counter uint64

// Fields encodes or decodes the counter: a version byte and a uvarint.
func (n *Counter) Fields(c *record.Codec) {
	c.Version(1)
	c.Uvarint((*uint64)(n))
}

// Decode decodes b into r. It returns a Corrupt error if b is malformed.
func Decode(b []byte, r record.Record) error {
	c := record.Reader(b)
	r.Fields(&c)
	if !c.Done() {
		return errCorrupt("record")
	}
	return nil
}

// TimesWithheld is a value for [Entity.Created] that is never stored. It marks an entity whose
// creation and modification times must be omitted from a response.
const TimesWithheld = math.MinInt64

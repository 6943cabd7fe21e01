// Package model validates and evaluates the data modeling settings of a collection: property
// protection, defaults, unique keys, references and sequences (see [entity.Model]).
//
// The state machine uses it to check writes, and the read path uses a [Mask] to remove properties
// from responses. The package is deterministic and performs no I/O. Its results are part of the
// replication protocol.
package model

import (
	"bytes"
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// Costs in work units. They are part of the replication protocol; see package work.
const (
	priceMember     work.Units = 200 // cost of looking up one property in the protection settings
	priceNameByte   work.Units = 30  // cost per byte of decoding and case-folding a property name
	priceFoldByte   work.Units = 15  // cost per byte of case-folding a name in the settings
	priceMaskName   work.Units = 3   // cost of comparing a property name with one name of a mask
	priceCopyByte   work.Units = 1
	priceDecodeByte work.Units = 150 // cost per byte of comparing two values that are encoded differently
)

// protection is the strictest restriction on the writes of users to a property.
type protection byte

const (
	unprotected protection = iota
	immutable
	readOnly
	hidden
)

// Model is the compiled form of a collection's data modeling settings. It is immutable.
type Model struct {
	References []Reference
	Sequences  []Sequence

	protected map[string]protection // by case-folded name
	// writable holds the case-folded names that users can write, unless they are protected. It is nil
	// if users can write all names.
	writable   map[string]bool
	collection string // set only with writable
	stamped    []string
	public     []string
	defaults   []byte
}

// Reference is an [entity.Reference] with case-folded property names.
type Reference struct {
	entity.Reference
	Name   string // property name as the administrator spelled it
	Number uint32 // number of the reference's constraint
}

// Sequence is an [entity.Sequence] with case-folded property names.
type Sequence struct {
	entity.Sequence
	Name   string // property name as the administrator spelled it
	Number uint32 // number of the sequence's constraint
}

// Compile returns the compiled model of a collection. The constraints in the current index plan
// must match the model; see [Constraints].
func Compile(s *entity.Settings) *Model {
	m := &Model{protected: map[string]protection{}, stamped: s.Plan.Stamped, public: s.Model.Public, defaults: []byte(s.Model.Defaults)}
	// A default that cannot be converted fails each creation that uses it.
	if converted, err := ConvertTimes(nil, s.Times, m.defaults); err == nil {
		m.defaults = converted
	}
	protect := func(level protection, names ...string) {
		for _, name := range names {
			name = casefold.String(name)
			m.protected[name] = max(m.protected[name], level)
		}
	}
	protect(immutable, s.Model.Immutable...)
	protect(readOnly, s.Model.ReadOnly...)
	protect(hidden, s.Model.Hidden...)
	numberOf := func(c entity.Constraint) uint32 {
		if i := slices.IndexFunc(s.Plan.Constraints, func(o entity.Constraint) bool { return c.Same(&o) }); i >= 0 {
			return s.Plan.Constraints[i].Number
		}
		return 0
	}
	for _, r := range s.Model.References {
		compiled := Reference{Reference: r, Name: r.Property, Number: numberOf(referenceConstraint(&r))}
		compiled.Property = casefold.String(r.Property)
		compiled.MemberOf = casefold.String(r.MemberOf)
		compiled.Match = foldAll(r.Match)
		m.References = append(m.References, compiled)
	}
	for _, q := range s.Model.Sequences {
		protect(readOnly, q.Property)
		folded := entity.Sequence{Property: casefold.String(q.Property), Per: casefold.String(q.Per)}
		m.Sequences = append(m.Sequences, Sequence{Sequence: folded, Name: q.Property, Number: numberOf(sequenceConstraint(&q))})
	}
	return m
}

// CompileFor is like [Compile], but the result also enforces the collection's allow list.
func CompileFor(collection string, s *entity.Settings) *Model {
	m := Compile(s)
	if !s.Model.LimitsWrites() {
		return m
	}
	m.collection = collection
	m.writable = map[string]bool{}
	for _, name := range slices.Concat(s.Model.Writable, s.Model.Choices, s.Model.Immutable) {
		m.writable[casefold.String(name)] = true
	}
	return m
}

// WithoutAllowList returns a model that protects only the properties that its settings name.
func (m *Model) WithoutAllowList() *Model {
	unlimited := *m
	unlimited.writable = nil
	return &unlimited
}

// isUnlisted reports whether the allow list lacks a case-folded, top-level property.
func (m *Model) isUnlisted(name string) bool {
	return m.writable != nil && !m.writable[name] && !isBuiltInWritable(m.collection, name)
}

// protectionOf returns the protection of a case-folded, top-level property.
func (m *Model) protectionOf(name string) protection {
	if m.isUnlisted(name) {
		return max(m.protected[name], readOnly)
	}
	return m.protected[name]
}

// Reference returns the reference whose constraint has the given number, or nil if there is none.
func (m *Model) Reference(number uint32) *Reference {
	for i := range m.References {
		if m.References[i].Number == number {
			return &m.References[i]
		}
	}
	return nil
}

// referenceOn returns the reference in the property with the given case-folded name, or nil.
func (m *Model) referenceOn(property string) *Reference {
	for i := range m.References {
		if m.References[i].Property == property {
			return &m.References[i]
		}
	}
	return nil
}

func foldAll(names []string) (folded []string) {
	for _, name := range names {
		folded = append(folded, casefold.String(name))
	}
	return folded
}

// FoldCost returns the cost of case-folding lists of property names.
func FoldCost(lists ...[]string) (cost work.Units) {
	for _, names := range lists {
		for _, name := range names {
			cost += work.Of(len(name), priceFoldByte)
		}
	}
	return cost
}

// NamesCost returns the cost of case-folding each property name that a model lists once.
func NamesCost(m *entity.Model) work.Units {
	cost := FoldCost(m.ReadOnly, m.Immutable, m.Hidden, m.Public, m.Writable, m.Choices, m.Search, m.Vectors, m.Words.Paths) + FoldCost(m.AllKeys()...)
	for _, r := range m.References {
		cost += FoldCost([]string{r.Property, r.MemberOf}, r.Match)
	}
	for _, q := range m.Sequences {
		cost += FoldCost([]string{q.Property, q.Per})
	}
	return cost
}

// Constraints returns the constraints that an index plan needs for a model. They are not numbered.
func Constraints(m *entity.Model) (list []entity.Constraint) {
	for i, key := range m.AllKeys() {
		c := entity.Constraint{Kind: entity.KeyConstraint, Properties: foldAll(key), Exact: i >= len(m.Keys)}
		slices.SortFunc(c.Properties, func(a, b string) int { return strings.Compare(b, a) }) // "owner" precedes "name"
		c.NameKey = m.OrdinaryName && !c.Exact && slices.Equal(c.Properties, []string{"owner", "name"})
		list = append(list, c)
	}
	for i := range m.References {
		list = append(list, referenceConstraint(&m.References[i]))
	}
	for i := range m.Sequences {
		list = append(list, sequenceConstraint(&m.Sequences[i]))
	}
	for _, path := range m.Search {
		list = append(list, entity.Constraint{Kind: entity.SearchConstraint, Properties: []string{casefold.String(path)}})
	}
	for _, path := range m.Vectors {
		list = append(list, entity.Constraint{Kind: entity.VectorConstraint, Properties: []string{casefold.String(path)}})
	}
	return list
}

// PlannedWords returns the [entity.IndexPlan.Words] for a model.
func PlannedWords(m *entity.Model) entity.WordIndex {
	paths := foldAll(m.Words.Paths)
	slices.Sort(paths)
	return entity.WordIndex{Limited: m.Words.Limited, Paths: slices.Compact(paths)}
}

// AddsConstraint reports whether entities that satisfy the keys, references and sequences of before
// can violate those of after. Neither needs numbered constraints.
func AddsConstraint(before, after *entity.Settings) bool {
	former := Constraints(&before.Model)
	for _, k := range Constraints(&after.Model) {
		isIndex := k.Kind == entity.SearchConstraint || k.Kind == entity.VectorConstraint
		if !isIndex && !slices.ContainsFunc(former, func(o entity.Constraint) bool { return k.Same(&o) }) {
			return true
		}
	}
	references := Compile(before)
	return slices.ContainsFunc(Compile(after).References, func(r Reference) bool {
		matched := references.referenceOn(r.Property).Match
		return slices.ContainsFunc(r.Match, func(name string) bool { return !slices.Contains(matched, name) })
	})
}

func referenceConstraint(r *entity.Reference) entity.Constraint {
	return entity.Constraint{Kind: entity.ReferenceConstraint, Properties: []string{casefold.String(r.Property)}, Target: r.Collection, List: r.List}
}

func sequenceConstraint(s *entity.Sequence) entity.Constraint {
	c := entity.Constraint{Kind: entity.SequenceConstraint, Properties: []string{casefold.String(s.Property)}}
	if s.Per != "" {
		c.Properties = append(c.Properties, casefold.String(s.Per))
	}
	return c
}

// KeyName returns the properties of a unique key as the administrator declared them, for use in
// messages. The key must be an element of s.Plan.Constraints.
func KeyName(meter *work.Meter, s *entity.Settings, key *entity.Constraint) string {
	meter.Add(FoldCost(s.Model.AllKeys()...))
	for i, c := range Constraints(&entity.Model{Keys: s.Model.Keys, ExactKeys: s.Model.ExactKeys, OrdinaryName: s.Model.OrdinaryName}) {
		if c.Same(key) {
			return strings.Join(s.Model.AllKeys()[i], ", ")
		}
	}
	return strings.Join(key.Properties, ", ")
}

// topLevel returns the top-level property that a case-folded path starts with. A member named
// "plan.tier" counts as part of "plan", because queries cannot distinguish it from a nested member.
func topLevel(path string) string {
	name, _, _ := strings.Cut(path, ".")
	return name
}

func memberCost(m jsontext.Member) work.Units {
	return m.Cost().Scan + priceMember + work.Of(len(m.Key), priceNameByte) + work.Of(len(m.Value), priceCopyByte)
}

func errProtected(name string) error {
	return fault.Replicated(fault.Unauthorized, "property %.100q is protected and cannot be set or changed by users", name).WithProperty(name)
}

// errProtected returns the error for a user's write of a member.
func (m *Model) errProtected(member jsontext.Member) error {
	name := member.Name()
	if m.protected[topLevel(member.Folded())] != unprotected {
		return errProtected(name)
	}
	const format = "users cannot set or change property %.100q, because the setting writable of collection %s does not list it"
	return fault.Replicated(fault.Unauthorized, format, name, m.collection).WithProperty(name)
}

// CheckCreate returns an Unauthorized error if a user may not create an entity with the given
// properties. It returns the object without the read-only properties that repeat their default
// value. Like all functions that take a meter, it returns [work.ErrExceeded] if the meter reaches
// its limit.
func (m *Model) CheckCreate(meter *work.Meter, object []byte) ([]byte, error) {
	return m.check(meter, object, m.defaults, readOnly, nil, false)
}

// CheckPatch returns an Unauthorized error if a user may not apply a patch to an entity with the
// stored properties. It returns the patch without the protected properties that repeat their stored
// value. The mask, which may be nil, specifies which properties the user cannot read.
func (m *Model) CheckPatch(meter *work.Meter, stored, patch []byte, mask *Mask) ([]byte, error) {
	return m.check(meter, patch, stored, immutable, mask, false)
}

// IsProtected reports whether users cannot change a top-level property. name must be case-folded.
func (m *Model) IsProtected(name string) bool { return m.protectionOf(name) != unprotected }

// CheckUpgrade is like [Model.CheckPatch] for the upgrade of an anonymous user. The patch may set
// an immutable property that has no value yet or is part of the account's state.
func (m *Model) CheckUpgrade(meter *work.Meter, stored, patch []byte) ([]byte, error) {
	return m.check(meter, patch, stored, immutable, nil, true)
}

// check verifies that each member of object that is protected at the given level or above has the
// same value as in current, and returns object without those members.
func (m *Model) check(meter *work.Meter, object, current []byte, level protection, mask *Mask, upgrade bool) ([]byte, error) {
	if len(m.protected) == 0 && m.writable == nil {
		return object, nil
	}
	return filter(meter, object, func(member jsontext.Member, name string) (bool, error) {
		switch p := m.protectionOf(topLevel(name)); {
		case p < level:
			return true, nil
		case p == hidden || mask.Hides(name):
			return false, m.errProtected(member)
		case level == readOnly && slices.Contains(m.stamped, name):
			return true, nil // The stamp verifies the value.
		}
		values, err := index.Values(meter, current, name)
		if err != nil {
			return false, err
		}
		upgradesImmutable := upgrade && m.protected[name] == immutable
		if upgradesImmutable && (values[0] == nil || IsAccountState(name)) {
			return true, nil
		}
		same, err := Equal(meter, values[0], member.Value)
		if err != nil {
			return false, err
		}
		if !same {
			return false, m.errProtected(member)
		}
		return false, nil
	})
}

// Equal reports whether two JSON values are equivalent. A nil value, null and the empty string all
// represent a missing value. The order of object members is irrelevant.
func Equal(meter *work.Meter, a, b []byte) (bool, error) {
	missingA, missingB := a == nil || jsontext.IsEmpty(a), b == nil || jsontext.IsEmpty(b)
	if missingA || missingB || bytes.Equal(a, b) {
		return missingA == missingB, nil
	}
	if !meter.Charge(work.Of(len(a)+len(b), priceDecodeByte)) {
		return false, work.ErrExceeded
	}
	if a[0] != '{' && a[0] != '[' {
		return rule.EqualValues(a, b), nil
	}
	return EqualJSON(a, b), nil
}

// EqualJSON reports whether two JSON values are equal, apart from the order of object members and
// the notation of numbers and strings. It does not round 64-bit integers.
func EqualJSON(a, b []byte) bool {
	decode := func(text []byte, value *any) bool {
		decoder := json.NewDecoder(bytes.NewReader(text))
		decoder.UseNumber()
		return decoder.Decode(value) == nil
	}
	var x, y any
	return bytes.Equal(a, b) || (decode(a, &x) && decode(b, &y) && equalDecoded(x, y))
}

func equalDecoded(a, b any) bool {
	switch x := a.(type) {
	case map[string]any:
		y, ok := b.(map[string]any)
		return ok && maps.EqualFunc(x, y, equalDecoded)
	case []any:
		y, ok := b.([]any)
		return ok && slices.EqualFunc(x, y, equalDecoded)
	case json.Number:
		y, ok := b.(json.Number)
		return ok && (x == y || rule.EqualValues([]byte(x), []byte(y)))
	}
	return a == b
}

// HasAmbiguousInteger reports whether a JSON value contains a number for which
// [entity.IsAmbiguousInteger] is true.
func HasAmbiguousInteger(value []byte) bool {
	for at, digits := range jsontext.Numbers(value) {
		start := at
		if at > 0 && value[at-1] == '-' {
			start--
		}
		if entity.IsAmbiguousInteger(string(value[start : at+len(digits)])) {
			return true
		}
	}
	return false
}

// filter returns a compact JSON object with the members of object for which keep returns true. The
// callback receives each member and its case-folded name. If all members are kept, filter returns
// object itself.
func filter(meter *work.Meter, object []byte, keep func(m jsontext.Member, name string) (bool, error)) ([]byte, error) {
	kept := jsontext.BuildObject(make([]byte, 0, len(object)+1))
	removed := false
	for m := range jsontext.Members(object) {
		if !meter.Charge(memberCost(m)) {
			return nil, work.ErrExceeded
		}
		ok, err := keep(m, m.Folded())
		if err != nil {
			return nil, err
		}
		removed = removed || !ok
		if ok {
			kept.Key(m.Key).Raw(m.Value)
		}
	}
	if !removed {
		return object, nil
	}
	return kept.Finish(), nil
}

// With returns a copy of a compact JSON object with an additional property.
func With(object []byte, name string, value []byte) []byte {
	b := jsontext.Extend(object)
	b.Key(Quote(name)).Raw(value)
	return b.Finish()
}

// Quote encodes a string as JSON.
func Quote(text string) []byte {
	quoted, err := json.Marshal(text)
	if err != nil { // Encoding a string cannot fail.
		panic(err)
	}
	return quoted
}

// WithDefaults returns a compact JSON object extended by the default values that it lacks.
func (m *Model) WithDefaults(meter *work.Meter, object []byte) ([]byte, error) {
	if len(m.defaults) == 0 {
		return object, nil
	}
	present := map[string]bool{}
	for member := range jsontext.Members(object) {
		if !meter.Charge(memberCost(member)) {
			return nil, work.ErrExceeded
		}
		present[member.Folded()] = true
	}
	extended := jsontext.Extend(object)
	for member := range jsontext.Members(m.defaults) {
		meter.Add(memberCost(member))
		if !present[member.Folded()] {
			extended.Key(member.Key).Raw(member.Value)
		}
	}
	return extended.Finish(), nil
}

// ForSchema returns the part of an entity's properties that is validated against the collection's
// schema.
func ForSchema(meter *work.Meter, s *entity.Settings, object []byte) ([]byte, error) {
	if len(s.Unvalidated) == 0 {
		return object, nil
	}
	meter.Add(FoldCost(s.Model.Hidden))
	hidden := foldAll(s.Model.Hidden)
	return filter(meter, object, func(_ jsontext.Member, name string) (bool, error) {
		// Users can write a name such as "owner.x", so only a hidden property covers the paths below it.
		top := topLevel(name)
		_, found := slices.BinarySearch(s.Unvalidated, top)
		return !found || (top != name && !slices.Contains(hidden, top)), nil
	})
}

// NameKey returns the key through which a name in a path resolves in a collection whose names are
// not unique, and the hash to look up. For a user, the name refers to the user's own entity. For an
// administrator, it refers to the entity that has no owner. NameKey returns a
// ServiceResourceNotFound error if names do not resolve for the caller.
func NameKey(s *entity.Settings, name string, isAdmin bool, user entity.ID) (*entity.Constraint, keys.KeyHash, error) {
	at := slices.IndexFunc(s.Plan.Constraints, func(c entity.Constraint) bool { return c.NameKey })
	owner, _ := jsontext.FindText([]byte(s.Stamp), "owner")
	resolvesForCaller := isAdmin || (!user.IsZero() && casefold.Equal(owner, "${user}"))
	if at < 0 || !resolvesForCaller {
		return nil, keys.KeyHash{}, fault.Replicated(fault.ServiceResourceNotFound, "entities of this collection must be addressed by UUID, because its setting uniqueName is false")
	}
	object := With([]byte("{}"), "name", Quote(name))
	if !isAdmin {
		object = With(object, "owner", Quote(user.String()))
	}
	hash, _, err := index.KeyOf(nil, &s.Plan.Constraints[at], object)
	return &s.Plan.Constraints[at], hash, err
}

// MaxNumber is the largest sequence number. Every JSON client represents it exactly.
const MaxNumber = 1 << 53

// ParseNumber returns the sequence number in a JSON value. It returns false unless the value is an
// integer from 1 to [MaxNumber].
func ParseNumber(value []byte) (uint64, bool) {
	if len(value) == 0 || len(value) > 32 || value[0] == '"' {
		return 0, false
	}
	number, ok := entity.ParseNumber(string(value))
	n, isInt := number.Int()
	return uint64(n), ok && isInt && n >= 1 && n <= MaxNumber
}

// TargetOf returns the collection that a case-folded property refers to: the target of a reference,
// or users if the property is stamped with the calling user. It returns "" for any other property.
func TargetOf(s *entity.Settings, property string) string {
	for _, r := range s.Model.References {
		if casefold.Equal(r.Property, property) {
			return r.Collection
		}
	}
	if value, _ := jsontext.FindText([]byte(s.Stamp), property); casefold.Equal(value, "${user}") {
		return users
	}
	return ""
}

// FollowedReference returns the reference that a case-folded property path starts with, such as
// "author" in "author.country", or "" if the path does not continue past a reference.
func FollowedReference(s *entity.Settings, path string) string {
	if root := topLevel(path); root != path && TargetOf(s, root) != "" {
		return root
	}
	return ""
}

// IsSingleID reports whether a case-folded property can hold nothing but one UUID.
func IsSingleID(s *entity.Settings, property string) bool {
	return property == "uuid" || slices.ContainsFunc(s.Model.References, func(r entity.Reference) bool { return !r.List && casefold.Equal(r.Property, property) })
}

// IsList reports whether a case-folded property is a list of references.
func IsList(s *entity.Settings, property string) bool {
	return slices.ContainsFunc(s.Model.References, func(r entity.Reference) bool { return r.List && casefold.Equal(r.Property, property) })
}

// ExpectedValue describes the value of a reference, for a message that continues with "of an
// entity".
func ExpectedValue(r *entity.Reference) string {
	if r.List {
		return "an array in which each element is the UUID"
	}
	return "the UUID"
}

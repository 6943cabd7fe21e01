package schema

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"maps"
	"net/url"
	"reflect"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// Model is the JSON form of a collection's data modeling settings.
type Model struct {
	BuiltIn    *bool                `json:"builtIn,omitempty" doc:"false permanently makes activities, assets, events, folders, notifications or receipts a data collection, and moves the built-in one to the same name with a leading underscore"`
	GuestRead  bool                 `json:"guestRead,omitempty" nullable:"true" doc:"whether guests may read the entities that the read rule allows"`
	ReadOnly   []string             `json:"readOnly,omitempty" nullable:"true" doc:"properties that users cannot write"`
	Immutable  []string             `json:"immutable,omitempty" nullable:"true" doc:"properties that users cannot change"`
	Hidden     []string             `json:"hidden,omitempty" nullable:"true" doc:"properties that users cannot read"`
	Public     *[]string            `json:"public,omitempty" nullable:"true" doc:"properties of a user that other users can read"`
	Writable   *[]string            `json:"writable,omitempty" nullable:"true" doc:"custom properties of users or groups that users can write, or *"`
	Choices    []string             `json:"choices,omitempty" nullable:"true" doc:"properties of users or groups that users can write, and that rules may read nevertheless"`
	Defaults   json.RawMessage      `json:"defaults,omitempty" doc:"default values, by property"`
	UniqueName *bool                `json:"uniqueName,omitempty" nullable:"true" doc:"whether names must be unique"`
	Unique     []UniqueKey          `json:"unique,omitempty" nullable:"true" doc:"properties of each unique key"`
	References map[string]Reference `json:"references,omitempty" nullable:"true"`
	Sequences  map[string]Sequence  `json:"sequences,omitempty" nullable:"true"`
	Search     []string             `json:"search,omitempty" nullable:"true" doc:"properties for full-text search"`
	Vectors    []Vector             `json:"vectors,omitempty" nullable:"true" doc:"properties that have an index for near, and their dimensions"`
	Words      *Words               `json:"words,omitempty" nullable:"true" doc:"properties that have an index for contains: all (the default), none or a list"`
	Thumbnails []string             `json:"thumbnails,omitempty" nullable:"true" doc:"allowed thumbnail sizes"`
	GuestBytes *uint64              `json:"guestBytes,omitempty" nullable:"true" doc:"maximum size of a user or device that a guest writes, including its file"`

	EntityBytes *uint64 `json:"entityBytes,omitempty" nullable:"true" doc:"maximum size of an entity that a user or guest writes, excluding its file"`
}

// UniqueKey is the JSON form of a unique key: an object, or only its properties if it is not exact.
type UniqueKey struct {
	Properties []string `json:"properties"`
	Exact      bool     `json:"exact,omitempty" doc:"whether strings that differ in case or surrounding whitespace are distinct"`
}

// keyOptions is the long form of a [UniqueKey].
type keyOptions UniqueKey

// Alternatives returns a value of each JSON form, for the OpenAPI description.
func (UniqueKey) Alternatives() []any { return []any{[]string{}, keyOptions{}} }

// MarshalJSON implements [json.Marshaler].
func (k UniqueKey) MarshalJSON() ([]byte, error) {
	if k.Exact {
		return json.Marshal(keyOptions(k))
	}
	return json.Marshal(k.Properties)
}

// UnmarshalJSON implements [json.Unmarshaler].
func (k *UniqueKey) UnmarshalJSON(text []byte) error {
	if jsontext.First(text) == '{' {
		return DecodeStrictly(text, (*keyOptions)(k))
	}
	return json.Unmarshal(text, &k.Properties)
}

// Words is the JSON form of an [entity.WordIndex]: "all", "none" or a list of paths.
type Words entity.WordIndex

// Alternatives returns a value of each JSON form, for the OpenAPI description.
func (Words) Alternatives() []any { return []any{"", []string{}} }

// MarshalJSON implements [json.Marshaler].
func (w Words) MarshalJSON() ([]byte, error) {
	switch {
	case !w.Limited:
		return json.Marshal("all")
	case len(w.Paths) == 0:
		return json.Marshal("none")
	}
	return json.Marshal(w.Paths)
}

// UnmarshalJSON implements [json.Unmarshaler].
func (w *Words) UnmarshalJSON(text []byte) error {
	var mode string
	if json.Unmarshal(text, &mode) == nil {
		if mode != "all" && mode != "none" {
			return fault.New(fault.IllegalArgument, "unknown value %.100q", mode)
		}
		*w = Words{Limited: mode == "none"}
		return nil
	}
	if jsontext.First(text) != '[' {
		return fault.New(fault.IllegalArgument, "value has the wrong type")
	}
	w.Limited = true
	return json.Unmarshal(text, &w.Paths)
}

// Reference is the JSON form of an [entity.Reference].
type Reference struct {
	Collection string   `json:"collection"`
	OnDelete   string   `json:"onDelete,omitempty"`
	Match      []string `json:"match,omitempty"`
	MemberOf   string   `json:"memberOf,omitempty"`
	List       bool     `json:"list,omitempty" doc:"whether the property is an array of UUIDs"`
}

// Sequence is the JSON form of an [entity.Sequence].
type Sequence struct {
	Per string `json:"per,omitempty"`
}

// FormatModel returns the JSON form of a model. It omits the settings that have their default
// values.
func FormatModel(collection string, m *entity.Model) Model {
	f := Model{ReadOnly: m.ReadOnly, Immutable: m.Immutable, Hidden: m.Hidden, Defaults: json.RawMessage(m.Defaults), Search: m.Search, Vectors: formatVectors(m), Thumbnails: m.Thumbnails}
	for i, properties := range m.AllKeys() {
		f.Unique = append(f.Unique, UniqueKey{properties, i >= len(m.Keys)})
	}
	f.GuestRead = m.GuestRead
	if m.Renamed {
		f.BuiltIn = new(m.IsBuiltIn(collection))
	}
	if m.HasPublic {
		public := append([]string{}, m.Public...)
		f.Public = &public
	}
	if m.HasWritable {
		f.Writable = new(append([]string{}, m.Writable...))
	}
	f.Choices = m.Choices
	if m.Words.Limited {
		f.Words = new(Words(m.Words))
	}
	if m.GuestBytes > 0 {
		f.GuestBytes = new(m.GuestBytes)
	}
	if m.EntityBytes > 0 {
		f.EntityBytes = new(m.EntityBytes)
	}
	if m.OrdinaryName {
		f.UniqueName = new(bool)
	}
	f.References = map[string]Reference{}
	f.Sequences = map[string]Sequence{}
	for _, r := range m.References {
		f.References[r.Property] = Reference{r.Collection, entity.DeleteActionNames[r.OnDelete], r.Match, r.MemberOf, r.List}
	}
	for _, s := range m.Sequences {
		f.Sequences[s.Property] = Sequence{s.Per}
	}
	return f
}

// modelSetting describes one data modeling setting.
type modelSetting struct {
	name  string
	field command.ModelFields
	shape string // describes the expected JSON value in error messages
	value func(*Model) any
}

const nameList = "an array of property names"

var modelSettings = []modelSetting{
	{"builtIn", 0, "true or false", func(m *Model) any { return &m.BuiltIn }},
	{"guestRead", command.ModelGuestRead, "true or false", func(m *Model) any { return &m.GuestRead }},
	{"readOnly", command.ModelReadOnly, nameList, func(m *Model) any { return &m.ReadOnly }},
	{"immutable", command.ModelImmutable, nameList, func(m *Model) any { return &m.Immutable }},
	{"hidden", command.ModelHidden, nameList, func(m *Model) any { return &m.Hidden }},
	{"public", command.ModelPublic, nameList, func(m *Model) any { return &m.Public }},
	{"writable", command.ModelWritable, nameList, func(m *Model) any { return &m.Writable }},
	{"choices", command.ModelChoices, nameList, func(m *Model) any { return &m.Choices }},
	{"defaults", command.ModelDefaults, "an object", func(m *Model) any { return &m.Defaults }},
	{"uniqueName", command.ModelUniqueName, "true or false", func(m *Model) any { return &m.UniqueName }},
	{"unique", command.ModelKeys, "an array of arrays of property names, or of objects with properties and exact", func(m *Model) any { return &m.Unique }},
	{"references", command.ModelReferences, "an object that maps properties to objects with collection, list, onDelete, match and memberOf", func(m *Model) any { return &m.References }},
	{"sequences", command.ModelSequences, "an object that maps properties to objects with an optional per", func(m *Model) any { return &m.Sequences }},
	{"search", command.ModelSearch, nameList, func(m *Model) any { return &m.Search }},
	{"vectors", command.ModelVectors, nameList + ", or of objects with property and dimensions", func(m *Model) any { return &m.Vectors }},
	{"words", command.ModelWords, `"all", "none" or ` + nameList, func(m *Model) any { return &m.Words }},
	{"thumbnails", command.ModelThumbnails, `an array of sizes such as "100x100"`, func(m *Model) any { return &m.Thumbnails }},
	{"guestBytes", command.ModelGuestBytes, "a positive integer", func(m *Model) any { return &m.GuestBytes }},
	{"entityBytes", command.ModelEntityBytes, "a positive integer", func(m *Model) any { return &m.EntityBytes }},
}

// maxModelSetting is the maximum size of the JSON of one data modeling setting, in bytes.
const maxModelSetting = 64 << 10

// ParseModel parses the data modeling settings in a JSON object and ignores its other members. It
// also returns the set of settings that the object contains; null resets a setting. It returns an
// IllegalArgument or PropertyTypeConversion error for a malformed setting. The state machine checks
// whether the settings are consistent.
func (t *Type) ParseModel(text []byte) (m entity.Model, changed command.ModelFields, err error) {
	var f Model
	for member := range jsontext.Members(text) {
		at := slices.IndexFunc(modelSettings, func(s modelSetting) bool { return strings.EqualFold(s.name, member.Name()) })
		if at < 0 {
			continue
		}
		s := &modelSettings[at]
		if len(member.Value) > maxModelSetting {
			return m, 0, fault.New(fault.IllegalArgument, "setting %s must be at most %d bytes long", s.name, maxModelSetting)
		}
		if changed&s.field != 0 {
			return m, 0, fault.New(fault.IllegalArgument, "duplicate setting %s", s.name)
		}
		if err := DecodeStrictly(member.Value, s.value(&f)); err != nil {
			return m, 0, fault.New(fault.IllegalArgument, "setting %s must be %s: %s", s.name, s.shape, fault.ClientError(err).Message)
		}
		changed |= s.field
	}
	m = entity.Model{ReadOnly: f.ReadOnly, Immutable: f.Immutable, Hidden: f.Hidden, Search: f.Search, Thumbnails: f.Thumbnails, OrdinaryName: f.UniqueName != nil && !*f.UniqueName}
	m.Vectors, m.Dimensions = parseVectors(f.Vectors)
	m.GuestRead = f.GuestRead
	m.Renamed = t.IsRenamed()
	if f.BuiltIn != nil && *f.BuiltIn != t.Default {
		return m, 0, fault.New(fault.IllegalArgument, "setting builtIn of collection %s must be %t; "+
			"it can be changed only once, and only for activities, assets, events, folders, notifications and receipts", t.Collection, t.Default)
	}
	for _, key := range f.Unique {
		if key.Exact {
			m.ExactKeys = append(m.ExactKeys, key.Properties)
		} else {
			m.Keys = append(m.Keys, key.Properties)
		}
	}
	if f.Words != nil {
		m.Words = entity.WordIndex(*f.Words)
	}
	if f.GuestBytes != nil {
		m.GuestBytes = *f.GuestBytes
		if m.GuestBytes == 0 || m.GuestBytes > entity.MaxQuota {
			return m, 0, fault.New(fault.IllegalArgument, "setting guestBytes must be between 1 and %d, or null for the default", int64(entity.MaxQuota))
		}
	}
	if f.EntityBytes != nil {
		m.EntityBytes = *f.EntityBytes
		if m.EntityBytes == 0 || m.EntityBytes > command.MaxEntity {
			return m, 0, fault.New(fault.IllegalArgument, "setting entityBytes must be between 1 and %d, or null for the default", command.MaxEntity)
		}
	}
	m.HasWritable = f.Writable != nil
	if m.HasWritable {
		m.Writable = *f.Writable
	}
	m.Choices = f.Choices
	m.HasPublic = f.Public != nil
	if m.HasPublic {
		m.Public = *f.Public
	}
	for _, property := range slices.Sorted(maps.Keys(f.Sequences)) {
		m.Sequences = append(m.Sequences, entity.Sequence{Property: property, Per: f.Sequences[property].Per})
	}
	if m.Defaults, err = t.parseDefaults(f.Defaults); err == nil {
		m.References, err = parseReferences(f.References)
	}
	return m, changed, err
}

// DecodeStrictly decodes valid JSON into value. It returns an IllegalArgument error if the JSON has
// an unknown key, a value of the wrong type, or a duplicate key in its top two levels.
func DecodeStrictly(text []byte, value any) error {
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.DisallowUnknownFields()
	err := decoder.Decode(value)
	if err == nil {
		return checkDistinctKeys(text, 2)
	}
	if fault.Is(err, fault.IllegalArgument) { // The error comes from a nested call.
		return err
	}
	if name, unknown := strings.CutPrefix(err.Error(), "json: unknown field "); unknown {
		return fault.New(fault.IllegalArgument, "unknown key %.100s", name)
	}
	mismatch, ok := errors.AsType[*json.UnmarshalTypeError](err)
	switch {
	case !ok:
		return fault.New(fault.IllegalArgument, "value has the wrong type")
	case mismatch.Field == "":
		return fault.New(fault.IllegalArgument, "value must be %s (got %.20s)", jsonTypeOf(mismatch.Type), mismatch.Value)
	}
	return fault.New(fault.IllegalArgument, "value of %.100q must be %s (got %.20s)", mismatch.Field, jsonTypeOf(mismatch.Type), mismatch.Value)
}

// checkDistinctKeys rejects duplicate keys in the given number of levels of nested objects, because
// decoding would keep only the last value.
func checkDistinctKeys(text []byte, levels int) error {
	if levels == 0 || jsontext.First(text) != '{' {
		return nil
	}
	seen := map[string]bool{}
	for m := range jsontext.Members(text) {
		name := m.Name()
		if seen[name] {
			return fault.New(fault.IllegalArgument, "duplicate key %.100q", name)
		}
		seen[name] = true
		if err := checkDistinctKeys(m.Value, levels-1); err != nil {
			return err
		}
	}
	return nil
}

// jsonTypeOf describes the JSON values that can be decoded into a type.
func jsonTypeOf(t reflect.Type) string {
	switch t.Kind() {
	case reflect.Bool:
		return "true or false"
	case reflect.String:
		return "a string"
	case reflect.Slice:
		return "an array"
	case reflect.Map, reflect.Struct:
		return "an object"
	}
	return "an integer"
}

// parseDefaults returns the stored form of a collection's default values.
func (t *Type) parseDefaults(text json.RawMessage) (string, error) {
	if len(text) == 0 || string(text) == "null" {
		return "", nil
	}
	var compact bytes.Buffer
	if text[0] != '{' || json.Compact(&compact, text) != nil {
		return "", fault.New(fault.IllegalArgument, "setting defaults must be an object")
	}
	if jsontext.IsTooDeep(text) {
		return "", fault.New(fault.IllegalArgument, "setting defaults must not be nested more than %d levels deep", jsontext.MaxDepth)
	}
	var members [][]byte
	for m := range jsontext.Members(compact.Bytes()) {
		value, err := Convert(m.Name(), t.Class(m.Name()), m.Value)
		if err != nil {
			return "", err
		}
		members = append(members, slices.Concat(m.Key, []byte(":"), value))
	}
	if len(members) == 0 {
		return "", nil
	}
	return "{" + string(bytes.Join(members, []byte(","))) + "}", nil
}

func parseReferences(declared map[string]Reference) (list []entity.Reference, err error) {
	for _, property := range slices.Sorted(maps.Keys(declared)) {
		r := declared[property]
		action := slices.Index(entity.DeleteActionNames[:], cmp.Or(r.OnDelete, "restrict"))
		if action < 0 {
			return nil, fault.New(fault.IllegalArgument, "onDelete of reference %.100q must be restrict, cascade or clear (got %.40q)", property, r.OnDelete)
		}
		target, err := Of(r.Collection)
		if err != nil || (!target.Default && !IsData(r.Collection, 0)) {
			return nil, fault.New(fault.IllegalArgument, "reference %.100q must name a valid collection (got %.100q)", property, r.Collection)
		}
		list = append(list, entity.Reference{Property: property, Collection: target.Collection, OnDelete: entity.DeleteAction(action), Match: r.Match, MemberOf: r.MemberOf, List: r.List})
	}
	return list, nil
}

// Teams is the JSON form of an application's [entity.TeamSettings].
type Teams struct {
	Roles         []string `json:"roles,omitempty"`
	InvitationURL string   `json:"invitationUrl,omitempty"`
}

// FormatTeams returns the JSON form of team settings, or nil if teams are disabled.
func FormatTeams(t *entity.TeamSettings) *Teams {
	if !t.Enabled() {
		return nil
	}
	return &Teams{t.Roles, t.InvitationURL}
}

// Settings returns the stored form of the team settings. The roles are sorted and always include
// admin and member. A nil receiver disables teams. Settings returns an IllegalArgument error if the
// invitation URL is invalid.
func (t *Teams) Settings() (entity.TeamSettings, error) {
	if t == nil {
		return entity.TeamSettings{}, nil
	}
	if t.InvitationURL != "" && !isInvitationURL(t.InvitationURL) {
		return entity.TeamSettings{}, fault.New(fault.IllegalArgument, "invitationUrl must be an http or https URL without a fragment (got %.100q)", t.InvitationURL)
	}
	roles := slices.Concat(t.Roles, []string{entity.TeamAdmin, entity.TeamMember})
	slices.Sort(roles)
	return entity.TeamSettings{Roles: slices.Compact(roles), InvitationURL: t.InvitationURL}, nil
}

// isInvitationURL reports whether text is an http or https URL without a fragment or spaces.
func isInvitationURL(text string) bool {
	u, err := url.Parse(text)
	if err != nil {
		return false
	}
	isHTTP := u.Scheme == "https" || u.Scheme == "http"
	return isHTTP && u.Host != "" && !strings.ContainsAny(text, "# ")
}

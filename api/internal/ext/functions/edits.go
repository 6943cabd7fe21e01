package functions

import (
	"bytes"
	"encoding/json"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/document"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// maxEdits is the maximum number of properties that a declarative migration names in one option.
const maxEdits = 100

// edits holds the changes of a declarative migration. They all refer to the entity as it was before
// the migration, so two renames can swap values.
type edits struct {
	Rename map[string]string          `json:"rename,omitempty"` // new names by old name
	Remove []string                   `json:"remove,omitempty"`
	Set    map[string]json.RawMessage `json:"set,omitempty"`
}

// parseEdits validates the options of a migration, and returns its [edits] as JSON, or "" if it has
// a handler.
func (s *Service) parseEdits(collection string, renames entity.Renames, e *export) (string, error) {
	options := maps.Clone(e.Options)
	delete(options, "collection")
	if !e.Declarative {
		if len(options) > 0 {
			return "", invalid("a migration must have either a handler or the options rename, remove and set, not both; declare two migrations")
		}
		return "", nil
	}
	var in edits
	text, err := json.Marshal(options)
	if err != nil || json.Unmarshal(text, &in) != nil {
		return "", invalid("rename must map names to names, remove must be an array of names, and set must be an object")
	}
	if n := max(len(in.Rename), len(in.Remove), len(in.Set)); n == 0 || n > maxEdits {
		return "", invalid("a migration without a handler must rename, remove or set 1 to %d properties", maxEdits)
	}
	typ, err := s.parts.Data.Type(collection, renames)
	if err != nil {
		return "", err
	}
	written := slices.Concat(slices.Sorted(maps.Values(in.Rename)), in.Remove, slices.Sorted(maps.Keys(in.Set)))
	for _, names := range [][]string{slices.Sorted(maps.Keys(in.Rename)), written} {
		for i, name := range names {
			switch {
			case name == "" || strings.Contains(name, "."):
				return "", invalid("%.100q must be the name of a top-level property; use a handler for nested properties", name)
			case schema.DroppedOnUpdate(name) || typ.Secret(name):
				return "", invalid("property %.100q is set by the server and must not be changed", name)
			case casefold.Contains(names[:i], name):
				return "", invalid("property %.100q must be changed only once", name)
			}
		}
	}
	return string(text), nil
}

// written returns the properties to which the edits give a value.
func (e *edits) written() []string {
	return slices.AppendSeq(slices.Collect(maps.Values(e.Rename)), maps.Keys(e.Set))
}

// ConflictSuffix is appended to the new name of a rename to keep the value that the rename
// displaces. A number follows if that name is also taken.
const ConflictSuffix = "_conflict"

// patchFor returns the patch that applies the edits to an entity's properties.
//
// A value that already has the new name of a rename stays if the entity lacks the old name, unless
// the new name is in protected, because a user may have chosen the value in advance. Otherwise, the
// value moves to a name with [ConflictSuffix], so that it is neither lost nor blocks the rename.
func (e *edits) patchFor(properties []byte, protected []string) []byte {
	var patch jsontext.Builder
	renamed := slices.Sorted(maps.Keys(e.Rename))
	written := e.written()
	for _, name := range slices.Concat(renamed, e.Remove) {
		if !casefold.Contains(written, name) {
			patch.Name(name).Null()
		}
	}
	var displaced []jsontext.Member
	for _, name := range renamed {
		to := e.Rename[name]
		old, found := jsontext.Find(properties, name)
		occupant, occupied := jsontext.Find(properties, to)
		occupied = occupied && !casefold.Contains(renamed, to)
		if occupied && !found && !casefold.Contains(protected, to) {
			continue
		}
		if occupied && !bytes.Equal(occupant.Value, old.Value) {
			displaced = append(displaced, occupant)
		}
		if found {
			patch.Name(to).Raw(old.Value)
		} else {
			patch.Name(to).Null()
		}
	}
	for _, name := range slices.Sorted(maps.Keys(e.Set)) {
		patch.Name(name).Raw(e.Set[name])
	}
	if len(displaced) > 0 {
		setAside(&patch, displaced, properties, slices.Concat(renamed, e.Remove, written))
	}
	return patch.Finish()
}

// setAside adds the displaced values to a patch, under names that neither properties nor reserved
// has.
func setAside(patch *jsontext.Builder, displaced []jsontext.Member, properties []byte, reserved []string) {
	taken := map[string]bool{}
	for m := range jsontext.Members(properties) {
		taken[m.Folded()] = true
	}
	for _, name := range reserved {
		taken[casefold.String(name)] = true
	}
	for _, m := range displaced {
		name := m.Name() + ConflictSuffix
		for n := 2; taken[casefold.String(name)]; n++ {
			name = m.Name() + ConflictSuffix + strconv.Itoa(n)
		}
		patch.Name(name).Raw(m.Value)
	}
}

// applyPatch normalizes a patch like a plain write, and applies it to e.JSON. Unlike a write, it
// stores each changed property with the patch's spelling.
func applyPatch(typ *schema.Type, e *entity.Entity, patch []byte) error {
	doc, err := document.Normalize(typ, patch, document.ForCreate, e.Modified)
	if err == nil {
		err = doc.CheckNames(typ)
	}
	if err == nil {
		patch, err = doc.JSON(document.ForUpdate)
	}
	if err != nil {
		return err
	}
	changes := map[string]jsontext.Member{}
	for m := range jsontext.Members(patch) {
		changes[m.Folded()] = m
	}
	result := jsontext.BuildObject(make([]byte, 0, len(e.JSON)+len(patch)))
	add := func(stored jsontext.Member) {
		name := stored.Folded()
		m, changed := changes[name]
		delete(changes, name)
		if !changed {
			result.Key(stored.Key).Raw(stored.Value)
		} else if !jsontext.IsEmpty(m.Value) {
			result.Key(m.Key).Raw(m.Value)
		}
	}
	for m := range jsontext.Members(e.JSON) {
		add(m)
	}
	for m := range jsontext.Members(patch) {
		if _, isNew := changes[m.Folded()]; isNew {
			add(m)
		}
	}
	e.JSON = result.Finish()
	if len(e.JSON) > command.MaxEntity {
		return invalid("the result must be at most %d bytes long (got %d)", command.MaxEntity, len(e.JSON))
	}
	return nil
}

// DeclaredChain holds the declarative migrations of one collection, in order.
type DeclaredChain struct {
	list       []edits
	hasHandler bool
}

// NewDeclaredChain returns the chain of a collection. It omits the migrations that have a handler.
func NewDeclaredChain(migrations []entity.Function, collection string) (*DeclaredChain, error) {
	chain := new(DeclaredChain)
	for i := range migrations {
		f := &migrations[i]
		if f.Collection != collection {
			continue
		}
		if f.Args == "" {
			chain.hasHandler = true
			continue
		}
		var e edits
		if err := json.Unmarshal([]byte(f.Args), &e); err != nil {
			return nil, fault.Wrap(err, fault.Corrupt, "decode declarative migration")
		}
		chain.list = append(chain.list, e)
	}
	return chain, nil
}

// IsComplete reports whether the chain has all migrations of its collection.
func (c *DeclaredChain) IsComplete() bool { return !c.hasHandler }

// Apply replaces e.JSON with the result of the chain. Before each migration, it calls charge with
// the number of bytes to process, and stops if that fails.
func (c *DeclaredChain) Apply(typ *schema.Type, e *entity.Entity, charge func(size int) error) error {
	for i := range c.list {
		edits := &c.list[i]
		if err := charge(len(e.JSON) * (1 + len(edits.Rename))); err != nil {
			return err
		}
		patch := edits.patchFor(e.JSON, nil)
		if err := charge(len(patch)); err != nil {
			return err
		}
		if err := applyPatch(typ, e, patch); err != nil {
			return err
		}
	}
	return nil
}

// FinalName returns the case-folded name that the value of a top-level property has after the
// chain, or "" if the chain removes or overwrites the value.
func (c *DeclaredChain) FinalName(name string) string {
	for i := range c.list {
		name = c.list[i].nextName(name)
	}
	return casefold.String(name)
}

// IntermediateNames returns the case-folded new names of the renames whose values later migrations
// move to one of the final names, which must be case-folded.
func (c *DeclaredChain) IntermediateNames(final []string) []string {
	var names []string
	sources := final // names after migration i whose values reach a final name
	for i := len(c.list) - 1; i >= 0; i-- {
		e := &c.list[i]
		candidates := slices.Clone(sources)
		for _, from := range slices.Sorted(maps.Keys(e.Rename)) {
			if to := casefold.String(e.Rename[from]); slices.Contains(sources, to) {
				names = append(names, to)
				candidates = append(candidates, casefold.String(from))
			}
		}
		sources = slices.DeleteFunc(candidates, func(name string) bool { return !casefold.Contains(sources, e.nextName(name)) })
	}
	return names
}

func (e *edits) nextName(name string) string {
	for from, to := range e.Rename {
		if casefold.Equal(from, name) {
			return to
		}
	}
	if casefold.Contains(e.Remove, name) || casefold.Contains(slices.Collect(maps.Keys(e.Set)), name) {
		return ""
	}
	return name
}

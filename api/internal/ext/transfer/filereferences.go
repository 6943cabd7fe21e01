package transfer

import (
	"bytes"
	"context"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/ext/transfer/rows"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// referenceRows lets the rows of one step of an import name the targets of their references. A
// value that is not a UUID is the target's name, or the value of another unique key. An object, or
// a column such as "supplier.code", gives the target's properties.
type referenceRows struct {
	step       *importStep
	references []entity.Reference
	found      map[string][]byte // quoted UUIDs by collection and condition
}

// newReferenceRows returns nil if the collection has no references.
func (s *importStep) newReferenceRows() (*referenceRows, error) {
	settings, _, err := storage.SettingsByName(s.file.view, s.file.app, s.typ.Collection)
	if len(settings.Model.References) == 0 {
		return nil, err
	}
	return &referenceRows{step: s, references: settings.Model.References, found: map[string][]byte{}}, err
}

// find returns the reference that a name or path starts with, or nil.
func (rr *referenceRows) find(path string) *entity.Reference {
	if rr == nil {
		return nil
	}
	root, _, _ := strings.Cut(path, ".")
	i := slices.IndexFunc(rr.references, func(r entity.Reference) bool { return casefold.Equal(r.Property, root) })
	if i < 0 {
		return nil
	}
	return &rr.references[i]
}

func isObject(row []byte) bool { return wire.CheckJSON(row) == nil && jsontext.First(row) == '{' }

// resolved returns a row in which each reference holds UUIDs. If hasPending is true, earlier rows
// have not been stored yet, and it returns errFull if one of them may be a missing target.
func (rr *referenceRows) resolved(ctx context.Context, row []byte, hasPending bool) ([]byte, error) {
	if rr == nil || !isObject(row) {
		return row, nil
	}
	if err := checkRowSize(row); err != nil {
		return nil, err
	}
	result := jsontext.BuildObject(nil)
	values := map[*entity.Reference][]jsontext.Member{}
	for m := range jsontext.Members(row) {
		if r := rr.find(m.Name()); r != nil {
			values[r] = append(values[r], m)
		} else {
			result.Key(m.Key).Raw(m.Value)
		}
	}
	for i := range rr.references {
		r := &rr.references[i]
		if values[r] == nil {
			continue
		}
		value, err := referenceValue(r, values[r])
		if err != nil {
			return nil, err
		}
		ids, err := rr.resolve(ctx, r, value, row)
		mayBePending := fault.Is(err, fault.InvalidReference) && r.Collection == rr.step.Collection
		switch {
		case mayBePending && rr.step.DryRun:
			ids = value
		case mayBePending && hasPending:
			return nil, errFull
		case err != nil:
			return nil, err
		}
		result.Name(r.Property).Raw(ids)
	}
	return result.Finish(), nil
}

// referenceValue combines the members of a row that start with a reference.
func referenceValue(r *entity.Reference, members []jsontext.Member) ([]byte, error) {
	properties := jsontext.BuildObject(nil)
	for _, m := range members {
		_, path, isPath := strings.Cut(m.Name(), ".")
		switch {
		case !isPath && len(members) == 1:
			return m.Value, nil
		case !isPath:
			return nil, fault.New(fault.IllegalArgument, "several columns set the reference %.100q; skip all but one of them", r.Property)
		case !jsontext.IsEmpty(m.Value):
			properties.Name(path).Raw(m.Value)
		}
	}
	if properties.IsEmpty() {
		return []byte("null"), nil
	}
	return properties.Finish(), nil
}

// resolve returns the UUID or the list of UUIDs for the value of a reference in a row.
func (rr *referenceRows) resolve(ctx context.Context, r *entity.Reference, value, row []byte) ([]byte, error) {
	if !r.List || jsontext.IsEmpty(value) {
		return rr.resolveOne(ctx, r, value, row)
	}
	targets := [][]byte{value}
	if value[0] == '[' {
		targets = slices.Collect(jsontext.Elements(value))
	} else if value[0] == '{' { // An export writes a column such as "tags.name" as an array.
		if members := slices.Collect(jsontext.Members(value)); len(members) == 1 && members[0].Value[0] == '[' {
			targets = nil
			for element := range jsontext.Elements(members[0].Value) {
				targets = append(targets, jsontext.ObjectOf(jsontext.Member{Key: members[0].Key, Value: element}))
			}
		}
	}
	if len(targets) > maxNamedTargets { // The write rejects or accepts the list as it is.
		return value, nil
	}
	ids := jsontext.BuildArray(nil)
	for _, target := range targets {
		id, err := rr.resolveOne(ctx, r, target, row)
		if err != nil {
			return nil, err
		}
		ids.Raw(id)
	}
	return ids.Finish(), nil
}

// maxNamedTargets limits the elements of a list, and the properties of a target, that are looked
// up.
const maxNamedTargets = 100

func (rr *referenceRows) resolveOne(ctx context.Context, r *entity.Reference, value, row []byte) ([]byte, error) {
	text, _ := jsontext.Value(value).Text()
	if _, isID := entity.ParseID(text); isID || jsontext.IsEmpty(value) {
		return value, nil
	}
	var scope []jsontext.Member
	for _, property := range r.Match {
		if m, ok := jsontext.Find(row, casefold.String(property)); ok && rr.isLiteral(m) {
			scope = append(scope, m)
		}
	}
	alternatives, err := rr.alternatives(r, value)
	if err != nil {
		return nil, err
	}
	var found []byte
	for _, properties := range alternatives {
		for _, asNumbers := range []bool{false, true} {
			id, err := rr.lookUp(ctx, r, conditionOf(slices.Concat(properties, scope), asNumbers))
			switch {
			// A query fails if it compares a declared property with a value of another type.
			case err != nil && !fault.Is(err, fault.IllegalArgument):
				return nil, err
			case id == nil:
			case found != nil && !bytes.Equal(id, found):
				return nil, errSeveralTargets(r, string(value))
			default:
				found = id
			}
		}
	}
	if found == nil {
		return nil, fault.New(fault.InvalidReference, "property %.100q: no entity of %s matches %.100s; "+
			"correct the value, or import its target first", r.Property, r.Collection, value)
	}
	return found, nil
}

func errSeveralTargets(r *entity.Reference, value string) error {
	return fault.New(fault.InvalidReference, "property %.100q: several entities of %s match %.200s; "+
		"use a UUID, or name a unique key in the header, as in %.100q", r.Property, r.Collection, value, r.Property+".code")
}

// isLiteral reports whether a member of a row holds its final value.
func (rr *referenceRows) isLiteral(m jsontext.Member) bool {
	text, _ := m.Text()
	_, isID := entity.ParseID(text)
	return isID || rr.find(m.Name()) == nil
}

// alternatives returns the sets of properties that the value of a reference can stand for.
func (rr *referenceRows) alternatives(r *entity.Reference, value []byte) (list [][]jsontext.Member, err error) {
	if value[0] == '{' {
		if members := slices.Collect(jsontext.Members(value)); len(members) > 0 && len(members) <= maxNamedTargets {
			list = append(list, members)
		}
		return list, nil
	}
	names := map[string][]string{"users": {"username", "email"}, "groups": {"path"}}[r.Collection]
	if names == nil {
		names = []string{"name"}
	}
	settings, _, err := storage.SettingsByName(rr.step.file.view, rr.step.file.app, r.Collection)
	for _, key := range settings.Model.Keys {
		if len(key) == 1 {
			names = append(names, key[0])
		}
	}
	for _, name := range names {
		list = append(list, []jsontext.Member{{Key: model.Quote(name), Value: value}})
	}
	return list, err
}

// conditionOf returns the query for the entities that have the given values, or "" if there can be
// none. If asNumbers is true, the strings that contain only digits stand for numbers.
func conditionOf(properties []jsontext.Member, asNumbers bool) string {
	var tests []string
	hasNumber := false
	for _, m := range properties {
		text, isString := m.Text()
		text = strings.TrimSpace(text)
		switch {
		case rows.TypeOf(m.Value)&^rows.Structured == 0:
			return ""
		case !isString:
			tests = append(tests, string(m.Key)+" = "+string(m.Value))
		case asNumbers && text != "" && strings.Trim(text, "0123456789") == "":
			tests = append(tests, string(m.Key)+" = "+text)
			hasNumber = true
		default: // Unlike "=", "in" has no wildcards.
			tests = append(tests, ql.Format(&ql.In{Property: m.Folded(), Values: []entity.Value{{Class: entity.StringClass, String: text}}}))
		}
	}
	if asNumbers && !hasNumber {
		return ""
	}
	return "where " + strings.Join(tests, " and ")
}

// lookUp returns the quoted UUID of the only target that satisfies a condition, or nil if there is
// none.
func (rr *referenceRows) lookUp(ctx context.Context, r *entity.Reference, condition string) ([]byte, error) {
	cacheKey := r.Collection + " " + condition
	if id, isCached := rr.found[cacheKey]; isCached || condition == "" {
		return id, nil
	}
	set, err := rr.step.h.newResultSet(rr.step.file.view, rr.step.file.app, r.Collection, condition)
	if err != nil {
		return nil, err
	}
	set.request.Limit = 2
	var id []byte
	err = set.each(ctx, func(e *entity.Entity) error {
		if id != nil {
			return errSeveralTargets(r, strings.TrimPrefix(condition, "where "))
		}
		id = model.Quote(e.ID.String())
		return nil
	})
	if err != nil {
		return nil, err
	}
	rr.found[cacheKey] = id
	return id, nil
}

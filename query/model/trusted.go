package model

import (
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// isBuiltInProperty reports whether sign-up, sign-in or the server can set a case-folded property
// of a user.
func isBuiltInProperty(name string) bool {
	return name == "name" || name == "picture" || isReserved(users, "hidden", name, &entity.Model{})
}

// IsTrusted reports whether a case-folded property of an account is a custom one that users cannot
// write, given the model of the users collection.
func IsTrusted(m *entity.Model, name string) bool {
	return !isBuiltInProperty(name) && isReadOnly(users, m, name)
}

// IsCallerProperty is like [IsTrusted], but reports whether rules may use ${user.PROPERTY}.
func IsCallerProperty(m *entity.Model, name string) bool {
	return IsTrusted(m, name) || (!isBuiltInProperty(name) && casefold.Contains(m.Choices, name))
}

// CheckTrusted returns an IllegalArgument error unless [IsCallerProperty] is true for each name.
func CheckTrusted(names []string, lookup SettingsLookup) error {
	for _, name := range names {
		s, err := lookup(users)
		switch {
		case err != nil:
			return err
		case isBuiltInProperty(name):
			return illegal("${user.%.100s} must not be a built-in property; use ${user}, or a custom property that is readOnly or hidden in collection users", name)
		case s != nil && IsCallerProperty(&s.Model, name):
		case s != nil && s.Model.LimitsWrites():
			return illegal("${user.%.100s} must not be writable in collection users, because users could then choose their own access; list it in the setting choices if they should", name)
		default:
			return illegal("${user.%.100s} must be readOnly or hidden in collection users, because users could otherwise choose their own access", name)
		}
	}
	return nil
}

// LoadCallerValues adds the properties that a rule needs to c.Values. A property is unknown unless
// it is trusted, because an import or a restore can store a rule without that protection.
func LoadCallerValues(src *rule.Source, c *rule.Caller, r *rule.Rule) error {
	missing := slices.DeleteFunc(r.CallerProperties(), func(name string) bool {
		_, loaded := c.Values[name]
		return loaded
	})
	if len(missing) == 0 || c.User.IsZero() {
		return nil
	}
	id, s, err := src.Collection(users)
	if err != nil {
		return err
	}
	if s == nil || rule.IsLocked(s) {
		return nil
	}
	account, found, err := storage.ReadEntityByID(src.Reader, src.App, id, c.User)
	if !found {
		return err
	}
	values := make(map[string]entity.Value, len(c.Values)+len(missing)) // Copies of c share its map.
	maps.Copy(values, c.Values)
	for _, name := range missing {
		if !src.Meter.Charge(FoldCost(s.Model.ReadOnly, s.Model.Hidden) + allowListCost(&s.Model)) {
			return work.ErrExceeded
		}
		values[name] = entity.Value{}
		if IsCallerProperty(&s.Model, name) {
			values[name], err = scalarOf(src.Meter, account.JSON, name)
		}
		if err != nil {
			return err
		}
	}
	c.Values = values
	return nil
}

// DefaultCallerValues returns the [rule.Caller.Values] of a user who has only the default values in
// the given model of the users collection.
func DefaultCallerValues(m *entity.Model) map[string]entity.Value {
	values := map[string]entity.Value{}
	for member := range jsontext.Members([]byte(m.Defaults)) {
		name := member.Folded()
		if IsCallerProperty(m, name) {
			values[name], _ = scalarOf(nil, jsontext.ObjectOf(member), name) // Only a meter makes it fail.
		}
	}
	return values
}

// scalarOf returns the value of a case-folded top-level property. It returns the zero value if the
// property is not a string, a number or a boolean, or is stored with several spellings.
func scalarOf(meter *work.Meter, object []byte, name string) (entity.Value, error) {
	var found []jsontext.Member
	for m := range jsontext.Members(object) {
		cost := m.Cost()
		if !meter.Charge(cost.Scan + cost.Compare) {
			return entity.Value{}, work.ErrExceeded
		}
		if m.Is(name) && !jsontext.IsEmpty(m.Value) {
			found = append(found, m)
		}
	}
	if len(found) != 1 || found[0].Value[0] == '[' || found[0].Value[0] == '{' {
		return entity.Value{}, nil
	}
	var last lastScalar
	err := index.FlattenPaths(jsontext.ObjectOf(found[0]), []string{name}, &last, meter)
	if !errors.Is(err, work.ErrExceeded) { // Halting at a malformed value would stop every replica.
		err = nil
	}
	return last.value, err
}

// lastScalar is an [index.Visitor] that keeps the last scalar.
type lastScalar struct{ value entity.Value }

// Scalar implements [index.Visitor].
func (l *lastScalar) Scalar(_ []byte, v *entity.Value) {
	l.value = *v
	l.value.String = strings.Clone(v.String)
}

// Point implements [index.Visitor].
func (*lastScalar) Point([]byte, float64, float64) {}

// CallerPaths returns the case-folded properties of users that the rules of a collection use as
// ${user.PROPERTY}. [RulePaths] omits them, because they restrict no write.
func CallerPaths(collection string, s *entity.Settings) (list []RulePath) {
	p := RulePath{Collection: users, RuleCollection: collection}
	for _, row := range s.Rules {
		r, err := rule.Decode(row.Tree)
		if err == nil { // An empty tree does not decode.
			for _, name := range r.WithoutInherited().CallerProperties() {
				p.Path = name
				list = append(list, p)
			}
		}
		p.Rule++
	}
	return list
}

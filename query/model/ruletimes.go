package model

import (
	"slices"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/isotime"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/cond"
	"github.com/trellisdb/trellis/storage/entity"
)

// CheckRuleTimes returns an IllegalArgument error if next has a time with an offset at a path that
// one of the collection's rules compares with ${now}, which can match only times in UTC. It accepts
// a top-level property that is the same in former, which may be nil.
func (p *Paths) CheckRuleTimes(meter *work.Meter, former, next []byte) error {
	for i := range p.timed {
		r := &p.timed[i]
		path := casefold.String(r.Path)
		found, err := HasOffset(meter, next, path)
		if err != nil {
			return err
		}
		if !found {
			continue
		}
		name := topLevel(path)
		written, err := index.Values(meter, next, name)
		if err != nil {
			return err
		}
		violation := fault.ClientError(invalid(`%.100s: time must be in UTC, because %s compares it with ${now}; `+
			`send a time such as 2027-02-01T08:00:00.000Z, or declare "format": "date-time" in the schema`, r.Path, r.source())).WithProperty(r.Path)
		if written[0] == nil { // The path has dots in a top-level name.
			return violation
		}
		if err := unlessUnchanged(meter, violation, name, written[0], former, nil); err != nil {
			return err
		}
	}
	return nil
}

// HasOffset reports whether an entity has a time at a case-folded path that ${now} does not match.
// The meter may be nil.
func HasOffset(meter *work.Meter, object []byte, path string) (bool, error) {
	return index.AnyOnPath(meter, object, path, func(value []byte, rest string) bool {
		if rest != "" || jsontext.First(value) != '"' {
			return false
		}
		meter.Add(priceTime + work.Of(len(value), priceFoldByte))
		return needsConversion(jsontext.Unquote(value))
	})
}

// MayHoldTimes reports whether a collection's schema allows a time of RFC 3339 at a case-folded
// path.
func (c SchemaCache) MayHoldTimes(s *entity.Settings, path string) bool {
	if systemClasses[path] != 0 {
		return false
	}
	n := c.declared(s.Schema, path)
	return n.isTime || n.allowsText || !n.allowsScalar
}

// A TimedPath is a case-folded path of a collection that a rule compares with ${now}.
type TimedPath struct{ Collection, Path string }

// TimedPaths returns the distinct paths that the rules of a collection compare with ${now},
// including those of other collections. The arguments are those of [RulePaths].
func TimedPaths(collection string, s *entity.Settings, lookup SettingsLookup) (list []TimedPath) {
	for _, p := range RulePaths(collection, s, lookup) {
		timed := TimedPath{p.Collection, casefold.String(p.Path)}
		if p.timed && !slices.Contains(list, timed) {
			list = append(list, timed)
		}
	}
	return list
}

// needsConversion reports whether text is a time of RFC 3339 in a form that ${now} does not match.
func needsConversion(text string) bool {
	_, isTime := isotime.ParseRFC3339(text)
	return isTime && !cond.HasUTCForm(casefold.String(text))
}

// addTimed makes [Paths.CheckRuleTimes] check a path, unless it is among the converted times.
func (p *Paths) addTimed(r RulePath, times []string) {
	isListed := slices.ContainsFunc(p.timed, func(o RulePath) bool { return casefold.Equal(o.Path, r.Path) })
	if !isListed && !HasTime(times, casefold.String(r.Path)) {
		p.timed = append(p.timed, r)
	}
}

package rule

import (
	"slices"
	"strings"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// An entity with an array or an object in a unique key is exempt from it, so the key does not find
// it. Only a restore or release 0.3 can have stored one. This file keeps such an entity from
// granting access through a subquery that misses it.

// checkKey is the part of [Source.CheckReady] for a subquery that has a key or a lookup.
func (src *Source) checkKey(s *Subquery, settings *entity.Settings) error {
	key, err := ReadyKey(s.Subquery, settings)
	if err != nil {
		return err
	}
	if !key.ListsExempt || !needsEveryEntity(s.Subquery) {
		return nil
	}
	if settings.IsListingExempt(key) {
		return fault.New(fault.Conflict, "rule needs the unique key [%.200s] of collection %.100s, which is being reindexed; retry later", strings.Join(s.Key, ", "), s.Collection)
	}
	if !src.RejectsExempt {
		return nil
	}
	c, _, err := src.Collection(s.Collection)
	if err != nil {
		return err
	}
	lower, upper, err := src.exemptRange(c, key)
	if err != nil {
		return err
	}
	return src.Reader.While(lower, upper, func(_, _ []byte) (bool, error) {
		return false, fault.New(fault.Conflict, "rule needs the unique key [%.200s] of collection %.100s, in which an entity has an array or an object; "+
			"an administrator must repair the entities that the collection's settings list as invalid", strings.Join(s.Key, ", "), s.Collection)
	})
}

// exemptRange returns the range of the storage keys that list the entities exempt from a key.
func (src *Source) exemptRange(c entity.CollectionID, key *entity.Constraint) (lower, upper []byte, err error) {
	id, err := src.Reader.StorageOf(src.App, c)
	lower, upper = keys.ConstraintRange(src.Reader.Partition(), src.App, id, key.Number, index.ExemptValue())
	return lower, upper, err
}

// probeExempt completes a probe whose key has found nothing. It returns [ErrProbeLimit] if the
// subquery of a rule matches an exempt entity, so that the result is unknown and grants no access.
func (src *Source) probeExempt(s *ql.Subquery, value entity.ID, accept func(*entity.Entity) (bool, error)) error {
	if !s.Stored || !needsEveryEntity(s) {
		return nil
	}
	if src.RejectsExempt || slices.Contains(src.complete, s) {
		return nil
	}
	c, settings, err := src.Collection(s.Collection)
	if err != nil {
		return err
	}
	key, err := ReadyKey(s, settings)
	if err != nil {
		return err
	}
	if !key.ListsExempt {
		return nil
	}
	lower, upper, err := src.exemptRange(c, key)
	if err != nil {
		return err
	}
	hasExempt := false
	if err := src.Reader.While(lower, upper, func(_, _ []byte) (bool, error) { hasExempt = true; return false, nil }); err != nil {
		return err
	}
	if !hasExempt {
		if isView := src.rejected != nil; isView {
			src.complete = append(src.complete, s)
		}
		return nil
	}
	found, err := src.findInLookup(s, c, [][]byte{lower}, value, accept)
	if found {
		return ErrProbeLimit
	}
	return err
}

// needsEveryEntity reports whether a probe of a rule that misses an inner entity can grant access.
func needsEveryEntity(s *ql.Subquery) bool { return s.Negated || s.Guarded }

// Influence is like [Contribution], but includes the values whose probes an exempt entity makes
// unknown.
func Influence(s *ql.Subquery, e *entity.Entity) []entity.ID {
	if s.Stored && needsEveryEntity(s) {
		return idsIn(e, s.Column)
	}
	return Contribution(s, e)
}

// UnlistedKey returns the unique key of a subquery if the subquery needs the key to have
// [entity.Constraint.ListsExempt], and the key lacks it. Otherwise it returns nil.
func (src *Source) UnlistedKey(s *Subquery) (*entity.Constraint, error) {
	if s.Key == nil || s.Lookup || !needsEveryEntity(s.Subquery) {
		return nil, nil
	}
	settings, err := src.Settings(s.Collection)
	if err != nil {
		return nil, err
	}
	if settings == nil || settings.Dropping {
		return nil, nil
	}
	for i := range settings.Plan.Constraints {
		k := &settings.Plan.Constraints[i]
		isFoldedKey := k.Kind == entity.KeyConstraint && !k.Exact
		if isFoldedKey && !k.ListsExempt && slices.Equal(k.Properties, s.Key) {
			return k, nil
		}
	}
	return nil, nil
}

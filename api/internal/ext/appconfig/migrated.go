package appconfig

import (
	"slices"

	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/storage/entity"
)

// This file adapts the access report to the entities that a deployment changes.

// priceMigratedByte is the cost of passing one byte through a declarative migration.
const priceMigratedByte = work.Microsecond / 100

// DeclaredMigrations holds the pending migrations of one collection, none of which has a handler.
type DeclaredMigrations interface {
	// Apply replaces e.JSON with its migrated form. It calls charge with the number of bytes that it
	// is about to process, and stops if that fails.
	Apply(typ *schema.Type, e *entity.Entity, charge func(size int) error) error
	// FinalName returns the name to which the value of a property moves, or "" if it is discarded.
	FinalName(name string) string
}

// nextForm returns an entity as the deployment will store it under the settings s, apart from the
// effects of handlers.
func (r *reporter) nextForm(typ *schema.Type, s *entity.Settings, e *entity.Entity) (*entity.Entity, error) {
	next := *e
	if migrations := r.change.Declared[typ.Collection]; migrations != nil {
		charge := func(size int) error { return r.charge(priceRead + work.Of(size, priceMigratedByte)) }
		if err := migrations.Apply(typ, &next, charge); err != nil {
			return nil, err
		}
	}
	var err error
	next.JSON, err = model.ConvertTimes(r.meter, s.Times, next.JSON)
	return &next, err
}

// readsMigratedData reports whether the next rules of a collection, which v evaluates, read
// migrated values that [reporter.nextForm] does not provide.
func (r *reporter) readsMigratedData(collection string, v *evaluator) bool {
	isMigrated := func(name string) bool { return r.counts[name] > 0 && slices.Contains(r.change.Migrated, name) }
	hasHandler := isMigrated(collection) && r.change.Declared[collection] == nil
	for _, rule := range v.rules {
		if rule == nil {
			continue
		}
		if hasHandler && len(rule.Properties()) > 0 {
			return true
		}
		for _, subquery := range rule.Subqueries() {
			if isMigrated(subquery.Collection) {
				return true
			}
		}
	}
	return false
}

// skipMigrated marks the row of a collection whose rules read migrated data as incomplete. The
// access counts as unverified only if more than the data changes, because the build checks that the
// migrations do not weaken unchanged rules.
func (s *sampler) skipMigrated() {
	s.row.Incomplete = true
	if s.before == nil {
		return
	}
	hasSameText := func(a, b entity.RowRule) bool { return a.Text == b.Text }
	keepsRules := slices.EqualFunc(s.before[0].own.Rules[:], s.after[0].own.Rules[:], hasSameText)
	if !keepsRules || s.next.permissions != s.active.permissions {
		s.skip("they read entities that the deployment migrates")
	}
}

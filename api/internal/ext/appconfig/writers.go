package appconfig

import (
	"fmt"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/storage/entity"
)

// The server does not record who has written an entity. If users lose the right to write a
// collection, its readers take what users have stored there for the work of the remaining writers.
// Such a change therefore needs confirmation.

// writerClass describes who may perform a write. A greater value includes more callers.
type writerClass int

const (
	noUsers   writerClass = iota // only administrators, functions and users with an assigned role
	someUsers                    // for example the members of a group
	anyUser                      // a guest or a user who has just signed up
)

// closedCollection describes a collection that fewer users can write after a change.
type closedCollection struct {
	path   string // path of the setting that has this effect
	reason string
}

// MarkClosed returns changes with a destructive change for each collection that has entities, and
// that users lose the right to write.
func (r *AccessReport) MarkClosed(changes []Change) []Change {
	for _, c := range r.closed {
		changes = markDestructive(changes, c.path, c.reason)
	}
	return changes
}

// compareWriters adds a data collection to the report if fewer users can create its entities, or
// can write them at all.
func (s *sampler) compareWriters() error {
	if s.typ.Default {
		return nil
	}
	formerCreators, formerWriters, err := s.writersOf(s.before)
	if err != nil {
		return err
	}
	creators, writers, err := s.writersOf(s.after)
	if err != nil {
		return err
	}
	which := entity.RuleCreate
	if creators >= formerCreators {
		if writers >= formerWriters {
			return nil
		}
		which = entity.RuleUpdate
	}
	path := "collections." + s.col.Name + ".rules." + entity.RuleNames[which]
	if s.before[0].own.Rules[which].Text == s.after[0].own.Rules[which].Text {
		path = s.changedRole()
	}
	reason := fmt.Sprintf("users lose the right to %s entities of collection %s, but may have written the stored ones (%d), "+
		"which would then look trustworthy; review or delete them, or use a new collection", entity.RuleNames[which], s.col.Name, s.col.Count)
	s.report.closed = append(s.report.closed, closedCollection{path, reason})
	return nil
}

// changedRole returns the path of the role that loses a permission to write the collection, or the
// path of the collection's rules if neither role does.
func (s *sampler) changedRole() string {
	for i, role := range []string{"guest", "default"} {
		for _, which := range []int{entity.RuleCreate, entity.RuleUpdate} {
			if s.mayWrite(s.before[i], which) && !s.mayWrite(s.after[i], which) {
				return "roles." + role
			}
		}
	}
	return "collections." + s.col.Name + ".rules"
}

// mayWrite reports whether a caller has the permission to create or to update an entity.
func (s *sampler) mayWrite(v *evaluator, which int) bool {
	path := auth.Literal([]string{s.typ.Collection, entity.ID{}.String()})
	mayPut := v.mayReach(auth.Put, path) // A PUT also creates a missing entity.
	return mayPut || (which == entity.RuleCreate && v.access.MayAt(auth.Post, path[:1]))
}

// writersOf returns who can create entities under the policy of the evaluators, and who can create
// or update them.
func (s *sampler) writersOf(callers []*evaluator) (creators, writers writerClass, err error) {
	create, err := s.loadRule(callers[0].policy, s.col.Name, callers[0].own, entity.RuleCreate)
	if err != nil {
		return 0, 0, err
	}
	for _, v := range callers {
		if s.mayWrite(v, entity.RuleCreate) {
			creators = max(creators, v.admittedBy(create))
		}
		if s.mayWrite(v, entity.RuleUpdate) {
			writers = max(writers, v.admittedBy(v.rules[entity.RuleUpdate]))
		}
	}
	return creators, max(creators, writers), nil
}

// admittedBy returns the callers that a rule, which may be nil, admits for some entity.
func (v *evaluator) admittedBy(r *rule.Rule) writerClass {
	switch {
	case r == nil:
		return anyUser
	case isFalse(r.Root()):
		return noUsers
	case isFalse(r.Condition(&v.caller)):
		return someUsers
	}
	return anyUser
}

func isFalse(n ql.Node) bool {
	truth, ok := n.(*ql.Truth)
	return ok && !truth.Value
}

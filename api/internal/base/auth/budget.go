package auth

import (
	"strings"

	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

// UnitBytes is the approximate maximum memory of parsed permissions per unit of [Size].
const UnitBytes = 200

// These constants limit the total [Size] of a set of permissions.
const (
	MaxGranteeSize = 16_000 // limit for one user, group or role
	MaxCallerSize  = 50_000 // limit for a caller, including the caller's groups and roles
)

// maxSteps limits the work that one request may spend on matching permissions. Work is measured in
// steps, each of which takes at most about 10 ns.
const maxSteps = 10_000_000

// These constants are the fixed costs of permission matching, in steps (see maxSteps). They are
// added to the cost of the bytes compared.
const (
	stepsPerPattern = 20 // cost of trying one pattern, including formatting the caller's UUID
	stepsPerInflect = 60 // cost of computing the canonical name of a collection
)

// Size estimates the cost of parsing and storing permissions, without parsing them. It counts one
// unit for each permission, separator, wildcard and variable, plus one unit for every 128 bytes of
// text.
func Size(permissions ...string) (size int) {
	for _, text := range permissions {
		size += 1 + len(text)/128
		for _, special := range [...]string{"/", ",", "*", "?", "$"} {
			size += strings.Count(text, special)
		}
	}
	return size
}

// CheckSize returns an IllegalArgument error if the permissions are too large for one user, group
// or role.
func CheckSize(permissions []string) error {
	if size := Size(permissions...); size > MaxGranteeSize {
		return fault.New(fault.IllegalArgument,
			"too many paths, segments and wildcards in permissions: %d (maximum %d)", size, MaxGranteeSize)
	}
	return nil
}

// stepBudget tracks the work that one request spends on matching permissions, up to maxSteps. Once
// the budget is exhausted, no pattern matches. A nil budget is unlimited. A budget is not safe for
// concurrent use.
type stepBudget struct {
	spent   int
	renames entity.Renames // determine the collections that ${data} matches
}

// isData reports whether ${data} matches the first segment of a path. b may be nil.
func (b *stepBudget) isData(segment string) bool {
	if b == nil {
		return schema.IsData(segment, 0)
	}
	return schema.IsData(segment, b.renames)
}

// SetRenames sets the application's renames in a result of [Principal.Permissions].
func (a *Access) SetRenames(r entity.Renames) { a.caller.budget.renames = r }

// Renames returns the renames with which permissions are matched. It returns false if the caller
// has full access or none.
func (a *Access) Renames() (entity.Renames, bool) {
	if a.caller.budget == nil {
		return 0, false
	}
	return a.caller.budget.renames, true
}

// charge deducts n steps from the budget and reports whether they are within the limit. Call it
// before doing the work.
func (b *stepBudget) charge(n int) bool {
	if b == nil {
		return true
	}
	b.spent += n
	return b.spent <= maxSteps
}

// Err returns an IllegalArgument error if the request has exhausted its budget for matching
// permissions, and nil otherwise. Once the budget is exhausted, checks may deny operations that are
// actually permitted. Code that does not treat a denial as an error, such as a list filter, must
// therefore call Err afterward.
func (a *Access) Err() error {
	if a.caller.budget.charge(0) {
		return nil
	}
	return fault.New(fault.IllegalArgument,
		"permission check is too costly; send a smaller request or use fewer wildcard permissions")
}

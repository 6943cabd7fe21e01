package importer

import (
	"encoding/json"
	"regexp"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

// Condition is an access rule in disjunctive normal form: a list of alternatives, each of which is
// a list of comparisons that must all match. A nil Condition matches no caller.
//
// Conditions have no negation, so omitting an alternative that cannot be expressed only makes a
// rule stricter.
type Condition [][]string

// signedIn is a pseudo-comparison that matches every caller except guests.
const signedIn = "signed in"

// maxAlternatives limits the growth of a condition. Further alternatives are omitted.
const maxAlternatives = 64

// Anyone returns the condition that matches every caller.
func Anyone() Condition { return Condition{{}} }

// SignedIn returns the condition that matches every caller except guests.
func SignedIn() Condition { return Condition{{signedIn}} }

// Self returns the condition that matches the caller's own account in the users collection.
func Self() Condition { return Compare("uuid", "=", "${user}") }

// MemberOf returns the condition that matches the members of a group.
func MemberOf(group entity.ID) Condition { return Condition{{groupTest + group.String() + "'"}} }

const groupTest = "${groups} = '"

var identifier = regexp.MustCompile(`^\w+$`)

// Compare returns the condition that compares a property with a value in rule syntax. It returns
// nil if a rule cannot name the property.
func Compare(property, operator, value string) Condition {
	if !identifier.MatchString(property) || !isValidRule(property+" = 1") {
		return nil
	}
	return Condition{{property + " " + operator + " " + value}}
}

// Or returns the condition that matches if c or other matches.
func (c Condition) Or(other Condition) Condition {
	result := slices.Clone(c)
	for _, alternative := range other {
		if slices.ContainsFunc(result, func(have []string) bool { return implies(alternative, have) }) {
			continue
		}
		result = slices.DeleteFunc(result, func(have []string) bool { return implies(have, alternative) })
		if len(result) < maxAlternatives {
			result = append(result, alternative)
		}
	}
	return result
}

// And returns the condition that matches if both c and other match.
func (c Condition) And(other Condition) (result Condition) {
	for _, a := range c {
		for _, b := range other {
			both := slices.Concat(a, b)
			slices.Sort(both)
			both = slices.Compact(both)
			if slices.ContainsFunc(both, usesCaller) {
				both = slices.DeleteFunc(both, func(comparison string) bool { return comparison == signedIn })
			}
			result = result.Or(Condition{both})
		}
	}
	return result
}

// usesCaller reports whether a comparison refers to the caller, and thus never matches a guest.
func usesCaller(comparison string) bool { return strings.Contains(comparison, "${") }

// implies reports whether the alternative a contains every comparison of b.
func implies(a, b []string) bool {
	return !slices.ContainsFunc(b, func(comparison string) bool { return !slices.Contains(a, comparison) })
}

// rule returns the row-level rule for the given operation. It omits the alternatives that a rule
// cannot express, and returns the reasons.
func (c Condition) rule(operation string) (text string, reasons []string) {
	var alternatives []string
	for _, comparisons := range c {
		conjunction := strings.Join(comparisons, " and ")
		switch {
		case len(comparisons) == 0:
			return allow, nil
		case slices.Contains(comparisons, signedIn):
			reasons = append(reasons, operation+" was allowed for all signed-in users, which a rule cannot distinguish from guests")
		case operation == "read" && !strings.Contains(conjunction, " = "):
			reasons = append(reasons, "no index can serve "+conjunction+" in the read rule")
		case !isValidRule(strings.Join(append(slices.Clone(alternatives), conjunction), " or ")):
			reasons = append(reasons, "the "+operation+" rule is too long")
		default:
			alternatives = append(alternatives, conjunction)
		}
	}
	if len(alternatives) == 0 {
		return deny, reasons
	}
	return strings.Join(alternatives, " or "), reasons
}

// isValidRule reports whether the server can parse a rule.
func isValidRule(text string) bool {
	rules, err := json.Marshal(map[string]string{"update": text})
	if err == nil {
		_, err = schema.User.Type().ParseRules(rules, func(name string) (entity.ID, error) {
			if id, ok := entity.ParseID(name); ok {
				return id, nil
			}
			return entity.ID{}, fault.New(fault.IllegalArgument, "group must be a UUID")
		})
	}
	return err == nil
}

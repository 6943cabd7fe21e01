package deployments

import (
	"bytes"
	"fmt"
	"maps"
	"slices"

	"github.com/trellisdb/trellis/api/internal/ext/functions"
)

// This file checks the effect of a deployment's migrations on the paths that rules and protections
// name. It compares an entity before and after the whole chain, so the form and the number of the
// migrations do not matter.
//
// Equal values do not prove a copy: a migration may set false while a hidden property is false. The
// comparison therefore confirms each suspicion by migrating the entity again with other values.

// comparisonBytes is the estimated memory of a [comparison] for each byte of the entity.
const comparisonBytes = 12

// remigrate passes other properties of an entity through the migrations. It returns nil if a
// migration fails for them.
type remigrate func(properties []byte) ([]byte, error)

// comparison holds the properties of one entity before and after the migrations.
type comparison struct {
	before, after             []byte
	beforeLeaves, afterLeaves map[uint64]bool // results of [leafHashes]; nil if nothing has changed
	remigrate                 remigrate
}

// check returns the reason why the migration of an entity from before to after weakens a guard, or
// "" if it weakens none. The reason contains no values.
func (gs *guards) check(before, after []byte, again remigrate) (reason string, err error) {
	if gs.isEmpty() {
		return "", nil
	}
	c := &comparison{before: before, after: after, remigrate: again}
	if !bytes.Equal(before, after) {
		reason, err = c.checkDepartures(gs)
		if err != nil {
			return "", err
		}
		if reason != "" {
			return reason, nil
		}
	}
	return c.checkArrivals(gs)
}

// checkDepartures checks that no value escapes from its guard.
func (c *comparison) checkDepartures(gs *guards) (reason string, err error) {
	c.beforeLeaves = leafHashes(c.before)
	c.afterLeaves = leafHashes(c.after)
	for _, g := range gs.list {
		for _, path := range g.formerPaths() {
			reason, err = c.checkDeparture(g, path)
			if err != nil {
				return "", err
			}
			if reason != "" {
				return reason, nil
			}
		}
	}
	return "", nil
}

// formerPaths returns the paths whose values before the migrations must stay guarded.
func (g *guard) formerPaths() pathSet {
	paths := g.next
	if g.dropsPath() { // The added paths are probably new names, as in a swap.
		paths = g.next.without(g.added())
	}
	// Removing the old name must not expose a hidden value, and a rule must read the right new name.
	if g.hides || (g.isRule && len(g.added()) > 0) {
		return slices.Concat(paths, g.active.without(g.next))
	}
	return paths
}

// checkDeparture checks what has become of the values at one path of a guard.
func (c *comparison) checkDeparture(g *guard, path string) (reason string, err error) {
	isReplaced := g.isRule && !slices.Contains(g.next, path)
	if isReplaced && hasLeaf(c.after, g.added().contains) { // The new names of the rule have values.
		return "", nil
	}
	atPath := func(l *leaf) bool { return l.isBelow(path) }
	wasGuarded := slices.Contains(g.active, path)
	// A hidden value must not even be copied. Other values must not be moved.
	watched := valueHashes(c.before, func(l *leaf) bool {
		return atPath(l) && (g.hides || !c.afterLeaves[l.hash()])
	})
	if len(watched) == 0 {
		return "", nil
	}
	// Removing a name with dots is a repair; see [comparison.checkArrival].
	hadValue := hasLeaf(c.before, func(l *leaf) bool { return atPath(l) && !l.dotted })
	emptied := hadValue && !hasLeaf(c.after, atPath)
	if !wasGuarded && !emptied {
		return "", nil
	}
	guarded := g.next
	if g.isRule && !g.isEdited { // The paths of a rule are not interchangeable.
		guarded = nil
	}
	isNew := func(l *leaf) bool { return !c.beforeLeaves[l.hash()] }
	// A value that a rename displaces is meant to leave the guard, but must not become visible.
	staysHidden := g.hides && wasGuarded
	conflictName := []byte(topLevelName(path) + functions.ConflictSuffix)
	isDisplaced := func(l *leaf) bool { return !staysHidden && bytes.HasPrefix(l.path, conflictName) }
	// If the path is now empty, its value may also have been converted.
	target, escaped, err := c.findDependent(atPath, func(l *leaf) bool {
		isOutside := !atPath(l) && !guarded.contains(l) && !isDisplaced(l)
		return isOutside && isNew(l) && (emptied || watched[l.valueHash()])
	})
	if err != nil {
		return "", err
	}
	switch {
	case escaped && g.hides:
		return fmt.Sprintf("the migrations expose property %.50s as %.50s; add the new name to %s, or stop hiding the old one in an earlier deployment", path, target, g.name), nil
	case escaped && isReplaced:
		return fmt.Sprintf("the migrations move property %.50s to %.50s, but %s reads %.50s instead; correct that name, or change the rule in an earlier deployment", path, target, g.name, g.added()[0]), nil
	case escaped:
		return fmt.Sprintf("the migrations move property %.50s to %.50s, but %s has the old name; change it in the same deployment, or copy the value in an earlier one", path, target, g.name), nil
	case !g.isRule || !wasGuarded || !emptied:
		return "", nil
	case isReplaced:
		return "", nil
	case hasLeaf(c.after, func(l *leaf) bool { return guarded.contains(l) && isNew(l) && watched[l.valueHash()] }):
		return "", nil // The edited rule reads the value under another name.
	}
	return fmt.Sprintf("the migrations remove property %.50s, but %s reads it; change the rule in the same deployment, or give the property a value", path, g.name), nil
}

// checkArrivals checks that no guard comes to rely on a value that a user has stored in advance.
func (c *comparison) checkArrivals(gs *guards) (reason string, err error) {
	rules := slices.DeleteFunc(slices.Clone(gs.list), func(g *guard) bool { return !g.isRule })
	for _, g := range append(rules, &gs.serverOwned) {
		for _, path := range g.added() {
			reason, err = c.checkArrival(g, path, gs.serverOwned.active)
			if err != nil {
				return "", err
			}
			if reason != "" {
				return reason, nil
			}
		}
	}
	return "", nil
}

// checkArrival checks the origin of the values at a path that the deployment adds to a guard.
// trusted lists the properties that users could not write.
func (c *comparison) checkArrival(g *guard, path string, trusted pathSet) (reason string, err error) {
	atPath := func(l *leaf) bool { return l.isBelow(path) }
	values := valueHashes(c.after, atPath)
	if len(values) == 0 {
		return "", nil
	}
	replacesPath := g.dropsPath() && !slices.Contains(g.unrelated, path)
	isPlanted := func(l *leaf) bool {
		switch {
		case trusted.contains(l), g.active.contains(l):
			return false
		case g.isRule: // A rule that only reads one more property is meant for its stored values.
			return atPath(l) && (replacesPath || l.dotted)
		}
		// The value can also have been renamed. An equal value that stays is only an input.
		isMoved := c.afterLeaves != nil && !c.afterLeaves[l.hash()]
		return atPath(l) || (values[l.valueHash()] && (replacesPath || isMoved))
	}
	source, found := findLeaf(c.before, isPlanted)
	if !found {
		return "", nil
	}
	_, survives, err := c.findDependent(isPlanted, atPath)
	if err != nil {
		return "", err
	}
	if !survives {
		return "", nil
	}
	return fmt.Sprintf("%s would trust a value that a user may have stored in advance as %.50q; discard such values in a handler, or, to keep them, deploy that change without a migration", g.name, source), nil
}

// findDependent returns the path of a target leaf of the result that depends on the source leaves
// of the original, and whether there is one. If the migrations fail for other values of the
// sources, all targets count as dependent.
func (c *comparison) findDependent(isSource, isTarget leafFilter) (path string, found bool, err error) {
	if !hasLeaf(c.after, isTarget) {
		return "", false, nil
	}
	independent, err := c.independentLeaves(isSource)
	if err != nil {
		return "", false, err
	}
	differs := func(l *leaf) bool { return isTarget(l) && !independent[l.hash()] }
	if !hasLeaf(c.after, differs) {
		return "", false, nil
	}
	// A time or a random value also differs if the sources are the same.
	result, err := c.remigrate(c.before)
	if err != nil {
		return "", false, err
	}
	repeated := leafHashes(result)
	path, found = findLeaf(c.after, func(l *leaf) bool { return differs(l) && (result == nil || repeated[l.hash()]) })
	return path, found, nil
}

// independentLeaves returns the hashes of the leaves that the migrations produce both for other
// values of the sources and without them. The second trial is necessary because a handler may test
// only whether a value is present. It counts only if the migrations accept the missing values.
func (c *comparison) independentLeaves(isSource leafFilter) (map[uint64]bool, error) {
	altered, err := c.remigrate(alterLeaves(c.before, isSource, otherValue))
	if err != nil {
		return nil, err
	}
	independent := leafHashes(altered)
	emptied, err := c.remigrate(alterLeaves(c.before, isSource, nullValue))
	if err != nil {
		return nil, err
	}
	if emptied != nil {
		remaining := leafHashes(emptied)
		maps.DeleteFunc(independent, func(hash uint64, _ bool) bool { return !remaining[hash] })
	}
	return independent, nil
}

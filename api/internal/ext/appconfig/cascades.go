package appconfig

import (
	"maps"
	"slices"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/visible"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// This file finds the cascades that users can start. A cascade ignores the rules of the entities
// that it deletes, so the access report counts it as a deletion.

// starterSet holds the kinds of callers who can delete an entity, and so start its cascades.
type starterSet byte

const (
	byGuest starterSet = 1 << iota // These two are in the order of [reporter.evaluators].
	byNewUser
	byTeamAdmin // the entity is a team
	byAccount   // the entity is the caller's account
	byOtherUser // the delete rule may admit some user, such as the entity's owner

	byRelatedUsers = byTeamAdmin | byAccount | byOtherUser
)

// operationsOf returns the operations that the cascades give to the caller with the given position.
func (s starterSet) operationsOf(caller int) operationSet {
	if s&(byGuest<<caller) == 0 {
		return 0
	}
	return 1 << entity.RuleDelete
}

// maxCascadeEdges limits the memory of a [cascadeGraph].
const maxCascadeEdges = 20_000

// cascadeGraph holds the entities from which cascades reach a sample under one policy.
type cascadeGraph struct {
	*reporter
	policy     *policy
	nodes      map[cascadeTarget]cascadeNode
	edges      int
	evaluators map[string][]*evaluator // by collection
}

// cascadeTarget identifies the target of a cascading reference.
type cascadeTarget struct {
	collection string
	id         entity.ID
}

type cascadeNode struct {
	starters starterSet
	targets  []cascadeTarget
}

func (r *reporter) newCascadeGraph(p *policy) *cascadeGraph {
	return &cascadeGraph{reporter: r, policy: p, nodes: map[cascadeTarget]cascadeNode{}, evaluators: map[string][]*evaluator{}}
}

// findAffected sets r.affected to the collections whose rules change, and those that their cascades
// reach.
func (r *reporter) findAffected() error {
	r.affected = maps.Clone(r.next.stale)
	queue := slices.Sorted(maps.Keys(r.affected))
	for i := 0; i < len(queue); i++ {
		target, err := r.settings(r.active, queue[i])
		if err != nil {
			return err
		}
		if target == nil {
			continue
		}
		cascades := func(ref entity.Reference) bool { return ref.Collection == queue[i] && ref.OnDelete == entity.Cascade }
		for _, referrer := range target.Referrers {
			if r.affected[referrer.Collection] {
				continue
			}
			s, err := r.settings(r.next, referrer.Collection)
			if err != nil {
				return err
			}
			if s != nil && slices.ContainsFunc(s.Model.References, cascades) {
				r.affected[referrer.Collection] = true
				queue = append(queue, referrer.Collection)
			}
		}
	}
	return nil
}

// cascadeTargets returns the entities whose deletion deletes e, which has the settings s.
func (g *cascadeGraph) cascadeTargets(s *entity.Settings, e *entity.Entity) (targets []cascadeTarget, err error) {
	for _, ref := range s.Model.References {
		if ref.OnDelete != entity.Cascade {
			continue
		}
		if err := g.chargeRead(len(e.JSON)); err != nil {
			return nil, err
		}
		add := func(value []byte) {
			text, _ := jsontext.Value(value).Text()
			if id, ok := entity.ParseID(text); ok {
				targets = append(targets, cascadeTarget{ref.Collection, id})
			}
		}
		property, _ := jsontext.Find(e.JSON, ref.Property)
		if jsontext.First(property.Value) != '[' {
			add(property.Value)
			continue
		}
		for element := range jsontext.Elements(property.Value) {
			add(element)
		}
	}
	return targets, nil
}

// startersOf returns the callers who can delete e, which has the settings s, through a cascade.
func (g *cascadeGraph) startersOf(s *entity.Settings, e *entity.Entity) (starterSet, error) {
	queue, err := g.cascadeTargets(s, e)
	if err != nil {
		return 0, err
	}
	var starters starterSet
	visited := map[cascadeTarget]bool{}
	for i := 0; i < len(queue); i++ {
		if err := g.charge(work.Microsecond); err != nil {
			return 0, err
		}
		target := queue[i]
		if visited[target] {
			continue
		}
		visited[target] = true
		node, err := g.node(target)
		if err != nil {
			return 0, err
		}
		starters |= node.starters
		queue = append(queue, node.targets...)
	}
	return starters, nil
}

// node returns the node of a target, which is empty if the target does not exist.
func (g *cascadeGraph) node(target cascadeTarget) (cascadeNode, error) {
	if node, ok := g.nodes[target]; ok {
		return node, nil
	}
	node, err := g.readNode(target)
	if err != nil {
		return node, err
	}
	g.edges += 1 + len(node.targets)
	if g.edges > maxCascadeEdges {
		return node, work.ErrExceeded
	}
	g.nodes[target] = node
	return node, nil
}

func (g *cascadeGraph) readNode(target cascadeTarget) (node cascadeNode, err error) {
	if g.counts[target.collection] == 0 || slices.Contains(g.change.Drop, target.collection) {
		return node, nil
	}
	typ, err := schema.Lookup(target.collection, g.policy.permissions.renames)
	if err != nil {
		return node, err
	}
	callers, err := g.evaluatorsOf(target.collection)
	if err != nil {
		return node, err
	}
	stored, found, err := storage.ReadEntityByID(g.view, g.app, callers[0].collection, target.id)
	if err != nil {
		return node, err
	}
	if err := g.chargeRead(len(stored.JSON)); err != nil {
		return node, err
	}
	if !found {
		return node, nil
	}
	e := &stored
	if callers[0].policy == g.next {
		e, err = g.nextForm(typ, callers[0].own, e)
		if err != nil {
			return node, err
		}
	}
	node.targets, err = g.cascadeTargets(callers[0].own, e)
	if err != nil {
		return node, err
	}
	node.starters, err = g.deleters(callers, typ, e)
	return node, err
}

// evaluatorsOf returns the evaluators for the targets in a collection. If the next rules read
// migrated data, it uses the active ones, and the collection's own row reports the difference.
func (g *cascadeGraph) evaluatorsOf(collection string) ([]*evaluator, error) {
	if callers, ok := g.evaluators[collection]; ok {
		return callers, nil
	}
	col, _, err := storage.ReadCollection(g.view, g.app, collection)
	if err != nil {
		return nil, err
	}
	callers, err := g.reporter.evaluators(g.policy, &col)
	if err == nil && g.policy == g.next && g.readsMigratedData(collection, callers[0]) {
		callers, err = g.reporter.evaluators(g.active, &col)
	}
	if err != nil {
		return nil, err
	}
	g.evaluators[collection] = callers
	return callers, nil
}

// deleters returns the callers who can delete an entity directly.
func (g *cascadeGraph) deleters(callers []*evaluator, typ *schema.Type, e *entity.Entity) (starterSet, error) {
	var starters starterSet
	path := entityPath(typ, e)
	for i, v := range callers {
		allowed, err := v.operations(path, e)
		if err != nil {
			return 0, err
		}
		if allowed.has(entity.RuleDelete) {
			starters |= byGuest << i
		}
	}
	if typ.Collection == schema.Group.Type().Collection {
		isTeam, err := tables.Teams.In(g.app).Has(g.view, e.ID)
		if err != nil {
			return 0, err
		}
		if isTeam {
			starters |= byTeamAdmin
		}
	}
	user := callers[1]
	if user.admittedBy(user.rules[entity.RuleDelete]) == noUsers {
		return starters, nil
	}
	if user.mayReach(auth.Delete, path) {
		starters |= byOtherUser
	}
	if typ.Collection == usersCollection && user.policy.mayDeleteAccount(typ, e) {
		starters |= byAccount
	}
	return starters, nil
}

// mayDeleteAccount reports whether the role default lets a user delete the user's own account.
func (p *policy) mayDeleteAccount(typ *schema.Type, account *entity.Entity) bool {
	username, _ := jsontext.FindText(account.JSON, "username")
	principal := &auth.Principal{Kind: auth.AppUser, ID: account.ID, Username: username}
	access := principal.Permissions([]*auth.Set{p.permissions.user})
	access.SetRenames(p.permissions.renames)
	self := visible.User(0, account.ID).PathElementOf(typ, account)
	return access.MayAt(auth.Delete, append(auth.Literal([]string{typ.Collection}), self))
}

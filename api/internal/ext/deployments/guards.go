package deployments

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/ext/functions"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// pathSet is a list of case-folded property paths.
type pathSet []string

func newPathSet(paths ...string) pathSet {
	var set pathSet
	for _, path := range paths {
		set.add(path)
	}
	return set
}

func (s *pathSet) add(path string) {
	path = casefold.String(path)
	if !slices.Contains(*s, path) {
		*s = append(*s, path)
	}
}

// contains reports whether a case-folded path is at or below one of the paths.
func (s pathSet) contains(path string) bool {
	return slices.ContainsFunc(s, func(parent string) bool { return strings.HasPrefix(path+".", parent+".") })
}

// without returns the paths of s that other lacks.
func (s pathSet) without(other pathSet) pathSet {
	return slices.DeleteFunc(slices.Clone(s), func(path string) bool { return slices.Contains(other, path) })
}

// guard is a rule or a setting that names paths of a migrated collection.
type guard struct {
	name         string  // for example, "the setting hidden"
	active, next pathSet // paths before and after the deployment
	hides        bool    // whether the guard is the setting hidden
	isRule       bool
	isEdited     bool // whether the deployment changes the text of the rule
}

// added returns the paths that the deployment adds to g.
func (g *guard) added() pathSet { return g.next.without(g.active) }

// dropsPath reports whether the deployment removes a path from g, as it does for a rename.
func (g *guard) dropsPath() bool { return len(g.active.without(g.next)) > 0 }

// guards describes what the migrations of one collection must preserve.
type guards struct {
	list []*guard
	// serverOwned has the properties whose values users cannot choose, whichever setting names them.
	serverOwned guard
}

// newlyTrusted returns the top-level properties that users can write before the deployment, and
// whose stored values a rule, a protection or a constraint must not come to trust. It includes the
// intermediate names through which the chain moves a value to such a property.
func (gs *guards) newlyTrusted(chain *functions.DeclaredChain) pathSet {
	paths := gs.serverOwned.added()
	for _, g := range gs.list {
		if g.dropsPath() {
			paths = append(paths, g.added()...)
		}
	}
	var names pathSet
	for _, path := range paths {
		names.add(topLevelName(path))
	}
	names = names.without(gs.serverOwned.active)
	for _, name := range chain.IntermediateNames(names) {
		if !gs.isActive(name) {
			names.add(name)
		}
	}
	return names
}

// isActive reports whether a guard names a top-level property before the deployment.
func (gs *guards) isActive(name string) bool {
	return slices.ContainsFunc(gs.list, func(g *guard) bool {
		return slices.ContainsFunc(g.active, func(path string) bool { return topLevelName(path) == name })
	})
}

func topLevelName(path string) string {
	name, _, _ := strings.Cut(path, ".")
	return name
}

// protectedPaths returns the paths that s protects or constrains, by the name of the setting.
func protectedPaths(s *entity.Settings) map[string][]string {
	m := &s.Model
	settings := map[string][]string{
		"hidden": m.Hidden, "readOnly": m.ReadOnly, "immutable": m.Immutable, "unique": slices.Concat(m.AllKeys()...),
		"references": nil, "sequences": nil, "stamp": nil,
	}
	for _, r := range m.References {
		settings["references"] = slices.Concat(settings["references"], []string{r.Property}, r.Match)
	}
	for _, q := range m.Sequences {
		settings["sequences"] = append(settings["sequences"], q.Property)
	}
	for member := range jsontext.Members([]byte(s.Stamp)) {
		settings["stamp"] = append(settings["stamp"], member.Name())
	}
	return settings
}

// settingGuards returns the guards for the protections and constraints of a collection.
func settingGuards(active, next *entity.Settings) *guards {
	before := protectedPaths(active)
	after := protectedPaths(next)
	serverOwned := func(paths map[string][]string) pathSet {
		return newPathSet(slices.Concat(paths["hidden"], paths["readOnly"], paths["stamp"])...)
	}
	gs := &guards{serverOwned: guard{active: serverOwned(before), next: serverOwned(after)}}
	for _, setting := range slices.Sorted(maps.Keys(after)) {
		g := &guard{name: "the setting " + setting, active: newPathSet(before[setting]...), next: newPathSet(after[setting]...), hides: setting == "hidden"}
		if len(g.active)+len(g.next) > 0 {
			gs.list = append(gs.list, g)
		}
	}
	return gs
}

// pendingRules holds the rules that a deployment sets, by collection.
type pendingRules map[string]*entity.RowRules

func pendingRulesOf(op *command.SubmitDeployment) pendingRules {
	pending := pendingRules{}
	for _, part := range op.Ops {
		configure, _ := part.(command.Configure)
		for i := range configure.Collections {
			change := &configure.Collections[i].Settings
			pending[change.Collection] = change.Rules
		}
		for _, name := range configure.Drop {
			pending[name] = new(entity.RowRules)
		}
	}
	return pending
}

// readGuards returns the guards of a collection whose settings change from active to next.
func readGuards(v *storage.View, app entity.AppID, collection string, active, next *entity.Settings, pending pendingRules) (*guards, error) {
	before, err := readRulePaths(v, app, collection, active, nil)
	if err != nil {
		return nil, err
	}
	after, err := readRulePaths(v, app, collection, next, pending)
	if err != nil {
		return nil, err
	}
	gs := settingGuards(active, next)
	byName := map[string]*guard{}
	for _, p := range after {
		name := ruleName(&p)
		if byName[name] == nil {
			edited, err := pending.edits(v, app, &p)
			if err != nil {
				return nil, err
			}
			byName[name] = &guard{name: name, isRule: true, isEdited: edited}
			gs.list = append(gs.list, byName[name])
		}
		byName[name].next.add(p.Path)
	}
	for _, p := range before {
		if g := byName[ruleName(&p)]; g != nil {
			g.active.add(p.Path)
		}
	}
	return gs, nil
}

func ruleName(p *model.RulePath) string {
	return fmt.Sprintf("the %s rule of collection %s", entity.RuleNames[p.Rule], p.RuleCollection)
}

// edits reports whether the deployment changes the text of the rule that reads p.
func (pending pendingRules) edits(v *storage.View, app entity.AppID, p *model.RulePath) (bool, error) {
	rules := pending[p.RuleCollection]
	if rules == nil {
		return false, nil
	}
	stored, _, err := storage.SettingsByName(v.Transient(), app, p.RuleCollection)
	if err != nil {
		return false, err
	}
	return stored.Rules[p.Rule].Text != rules[p.Rule].Text, nil
}

// readRulePaths returns the paths that the rules of all collections read from one collection, which
// has the settings s. The rules in pending replace the stored ones.
func readRulePaths(v *storage.View, app entity.AppID, collection string, s *entity.Settings, pending pendingRules) ([]model.RulePath, error) {
	inner, err := model.InnerPaths(collection, s, rule.ViewSource(v, app).Settings)
	if err != nil {
		return nil, err
	}
	own := slices.DeleteFunc(model.RulePaths(collection, s, nil), func(p model.RulePath) bool { return p.Inner })
	list := slices.Concat(own, inner)
	if collection != schema.User.Type().Collection {
		return list, nil
	}
	// The settings of users do not list the rules that read ${user.PROPERTY}.
	all, err := storage.Collections(v, app)
	if err != nil {
		return nil, err
	}
	for i := range all {
		if pending[all[i].Name] != nil {
			continue
		}
		stored, err := storage.ReadSettings(v.Transient(), app, all[i].ID)
		if err != nil {
			return nil, err
		}
		list = append(list, model.CallerPaths(all[i].Name, &stored)...)
	}
	for _, name := range slices.Sorted(maps.Keys(pending)) {
		if pending[name] != nil {
			list = append(list, model.CallerPaths(name, &entity.Settings{Rules: *pending[name]})...)
		}
	}
	return list, nil
}

package appconfig

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/document"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/ext/signin/branding"
	"github.com/trellisdb/trellis/api/internal/ext/signin/providers"
	"github.com/trellisdb/trellis/api/internal/ext/webhooks"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// target is a submitted configuration.
type target struct {
	Document // in canonical form

	teams     entity.TeamSettings
	renames   entity.Renames                       // includes the stored ones
	branding  directory.Fields                     // patch for the application's record; nil if the branding is unchanged
	changes   map[string]*command.CollectionChange // complete settings, by collection name
	newGroups []command.NewEntity
	groupIDs  map[string]entity.ID // groups that will be created, by case-folded path
	warnings  []string
	// unresolved lists the collections that must be saved in order to resolve their stored rules.
	unresolved []string
	empty      []string // see [Plan.Empty]

	openChosen *bool                      // whether the document chooses the access mode "open"; nil if it omits the mode
	lockdown   *lockdown                  // nil unless the access mode changes to "owner"
	closings   []command.CollectionChange // changes that close the unmanaged collections in that case
}

// at adds the path of a setting to a client error. The CLI uses the path to find the line.
func at(err error, path ...string) error {
	if f := fault.ClientError(err); f != nil {
		return fault.New(f.Code, "%.300s: %s", strings.Join(path, "."), f.Message)
	}
	return err
}

func invalid(format string, args ...any) error {
	return fault.New(fault.IllegalArgument, format, args...)
}

// decode decodes the structure of a document. It leaves the settings of the collections encoded.
func decode(text []byte) (d Document, collections map[string]json.RawMessage, err error) {
	if jsontext.First(text) != '{' {
		return d, nil, fault.New(fault.JSONMapping, "configuration must be a JSON object")
	}
	sections := map[string]any{
		"version": &d.Version, "access": &d.Access, "autoCreateCollections": &d.AutoCreate, "teams": &d.Teams, "auth": &d.Auth,
		"branding": &d.Branding, "rateLimits": &d.RateLimits, "roles": &d.Roles, "groups": &d.Groups, "webhooks": &d.Webhooks, "collections": &collections,
	}
	known := slices.Sorted(maps.Keys(sections))
	for m := range jsontext.Members(text) {
		if err := fault.CheckKnown("key", m.Name(), known...); err != nil {
			return d, nil, at(err, m.Name())
		}
		section := sections[m.Name()]
		if section == nil {
			return d, nil, at(invalid("duplicate key"), m.Name())
		}
		delete(sections, m.Name())
		if err := schema.DecodeStrictly(m.Value, section); err != nil {
			return d, nil, at(err, m.Name())
		}
	}
	switch {
	case d.Version != version:
		err = at(invalid("must be %d", version), "version")
	case len(collections) > maxCollections:
		err = at(invalid("must list at most %d collections", maxCollections), "collections")
	case max(len(d.Roles), len(d.Groups)) > maxNames:
		err = invalid("configuration must list at most %d roles and %d groups", maxNames, maxNames)
	}
	return d, collections, err
}

// parse validates a submitted document against the stored state and converts it to canonical form.
func (s *Service) parse(st *state, text []byte) (*target, error) {
	ctx := st.req.Context()
	t := &target{changes: map[string]*command.CollectionChange{}, groupIDs: map[string]entity.ID{}, warnings: []string{}}
	var collections map[string]json.RawMessage
	err := st.req.Compute(memoryFactor*len(text), func() (err error) {
		t.Document, collections, err = decode(text)
		return err
	})
	if err != nil {
		return nil, err
	}
	if err := t.parseAccess(st); err != nil {
		return nil, err
	}
	t.renames = st.model.Renames
	for name, settings := range collections {
		t.renames |= schema.DeclaredRename(name, settings)
	}
	// Users could otherwise fill a collection that a later configuration reserves for the server.
	t.AutoCreate = cmp.Or(t.AutoCreate, new(len(collections) == 0))
	if err := t.parseTeams(); err != nil {
		return nil, err
	}
	t.Collections = map[string]*Collection{}
	if r := t.RateLimits; min(r.Address, r.User, r.All) < 0 || max(r.Address, r.User, r.All) > wire.MaxRate {
		return nil, at(invalid("each limit must be between 0 and %d requests per second", wire.MaxRate), "rateLimits")
	}
	if err := t.parseRoles(st); err != nil {
		return nil, err
	}
	if err := s.parseAuth(ctx, st, t); err != nil {
		return nil, err
	}
	if !equal(t.Branding, st.Branding) {
		if t.branding, err = branding.Patch(ctx, s.Accounts, st.app, &t.Branding); err != nil {
			return nil, err
		}
	}
	if err := cluster.Read(ctx, s.Cluster, st.app.Number, func(v *storage.View) error { return t.parseCollections(st, v, collections) }); err != nil {
		return nil, err
	}
	if err := s.parseSchemas(ctx, st, t, collections); err != nil {
		return nil, err
	}
	return t, s.parseWebhooks(ctx, st, t)
}

func (t *target) parseTeams() (err error) {
	if t.Teams != nil && len(t.Teams.Roles) > 0 && !slices.Contains(t.Teams.Roles, entity.TeamAdmin) {
		return at(invalid("must include %[1]s, because a team's creator gets that role, and only it can manage the team; "+
			"use %[1]s in place of a role such as owner, or add it", entity.TeamAdmin), "teams", "roles")
	}
	t.teams, err = t.Teams.Settings()
	if err != nil {
		return at(err, "teams")
	}
	t.Teams = schema.FormatTeams(&t.teams)
	return nil
}

func (t *target) parseRoles(st *state) error {
	roles := map[string][]string{}
	for _, name := range slices.Sorted(maps.Keys(t.Roles)) {
		folded := casefold.String(name)
		permissions, err := canonicalPermissions(t.Roles[name])
		isValid := name != "" && len(name) <= directory.MaxName && name == strings.TrimSpace(name) && !strings.Contains(name, ":")
		if _, duplicate := roles[folded]; duplicate || !isValid {
			err = invalid("role name must be unique, must not be empty or too long, and must not contain a colon")
		}
		if err != nil {
			return at(err, "roles", name)
		}
		roles[folded] = permissions
	}
	defaults, err := defaultRoles(st.app.Application.Application, t.Access)
	for _, role := range defaults {
		if _, listed := roles[role.Name]; listed {
			continue
		}
		if stored, exists := st.Roles[role.Name]; role.Name != adminRole {
			roles[role.Name] = role.Permissions
		} else if exists {
			roles[role.Name] = stored
		}
	}
	t.Roles = roles
	return err
}

// adminRole is the default role whose permissions do not depend on the access mode.
const adminRole = "admin"

func (s *Service) parseAuth(ctx context.Context, st *state, t *target) error {
	if ttl := t.Auth.TokenTTL; ttl != nil && *ttl < 0 {
		return at(invalid("must be a non-negative number of milliseconds"), "auth", "tokenTtl")
	}
	allow, err := directory.ParseRedirects(mustMarshal(t.Auth.RedirectURIs))
	if err != nil {
		return at(err, "auth", "redirectUris")
	}
	if err := branding.CheckLinks(&t.Branding, allow); err != nil {
		return err
	}
	if _, err := directory.ParseSignInSettings(mustMarshal(t.Auth.SignIn)); err != nil {
		return at(err, "auth", "signIn")
	}
	if len(t.Auth.Providers) > providers.MaxProviders {
		return at(invalid("must list at most %d providers", providers.MaxProviders), "auth", "providers")
	}
	for _, name := range slices.Sorted(maps.Keys(t.Auth.Providers)) {
		if err := s.checkProvider(ctx, st, name, t.Auth.Providers[name]); err != nil {
			return at(err, "auth", "providers", name)
		}
	}
	return nil
}

func (s *Service) checkProvider(ctx context.Context, st *state, name string, settings directory.Fields) error {
	if canonical, err := providers.ProviderName(name); err != nil || canonical != name {
		return invalid("provider name must be 1 to 32 lowercase letters, digits, underscores or hyphens")
	}
	for key := range settings {
		if casefold.Contains(providerSecrets, key) {
			return invalid("%q is a secret and must not appear in a configuration; set it with the sia-provider route", key)
		}
	}
	complete, err := withSecrets(settings, st.providers[name])
	if err != nil {
		return err
	}
	p, err := providers.ReadProvider(name, complete)
	if err != nil {
		return err
	}
	if equal(settings, st.Auth.Providers[name]) {
		return nil
	}
	return s.Providers.CheckProvider(ctx, p)
}

// withSecrets returns the settings of a provider together with the secrets in its stored settings.
// It returns an error if the new settings would send a stored secret to another server.
func withSecrets(settings directory.Fields, stored json.RawMessage) (json.RawMessage, error) {
	all := directory.Fields{}
	before := directory.Fields{}
	hasSecret := false
	maps.Copy(all, settings)
	for m := range jsontext.Members(stored) {
		before[m.Name()] = m.Value
		if casefold.Contains(providerSecrets, m.Name()) {
			all[m.Name()], hasSecret = m.Value, true
		}
	}
	for _, key := range []string{"type", "issuer", "base_url"} {
		if hasSecret && !equal(settings[key], before[key]) {
			return nil, invalid("type, issuer and base_url cannot change while the provider keeps its stored secret; change them with the sia-provider route")
		}
	}
	return mustMarshal(all), nil
}

func (s *Service) parseWebhooks(ctx context.Context, st *state, t *target) error {
	if len(t.Webhooks) > webhooks.MaxHooks {
		return at(invalid("must list at most %d webhooks", webhooks.MaxHooks), "webhooks")
	}
	next := t.nextSettings(st)
	settingsOf := func(collection string) (*entity.Settings, error) {
		if t.changes[collection] == nil {
			stored, exists := st.settings[collection]
			if !exists {
				stored = entity.DefaultSettings()
			}
			return &stored, nil
		}
		return model.WithUnvalidated(collection, next[collection]), nil
	}
	for _, name := range slices.Sorted(maps.Keys(t.Webhooks)) {
		w := t.Webhooks[name].canonical()
		err := error(nil)
		t.Webhooks[name] = w
		if stored, exists := st.Webhooks[name]; name == "" || w.URL == "" || w.Collection == "" {
			err = invalid("webhook must have a name, a url and a collection")
		} else if !exists || !equal(stored, w) {
			change := w.change()
			change.Name = &name
			err = s.Webhooks.Validate(ctx, &st.app.Application, t.renames, st.hooks[name], change, settingsOf)
		} else if f := fault.ClientError(s.Webhooks.CheckCondition(t.renames, w.Collection, w.Condition, settingsOf)); f != nil {
			t.warnings = append(t.warnings, "webhooks."+name+": the stored condition still applies, but should be corrected: "+f.Message)
		}
		if err != nil {
			return at(err, "webhooks", name)
		}
	}
	return nil
}

// parseCollections parses the groups and all settings of the collections except for their schemas.
func (t *target) parseCollections(st *state, v *storage.View, collections map[string]json.RawMessage) error {
	groups, _, err := storage.ReadCollectionID(v, st.app.Number, schema.Group.Type().Collection)
	if err != nil {
		return err
	}
	stored := func(name string) (entity.Entity, bool, error) {
		v := v.Transient()
		if id, isID := entity.ParseID(name); isID {
			return storage.ReadEntityByID(v, st.app.Number, groups, id)
		}
		return storage.ReadEntityByAlias(v, st.app.Number, groups, "path", document.CleanPath(name))
	}
	for _, path := range t.Groups {
		if _, exists, err := stored(path); err != nil {
			return err
		} else if !exists {
			if err := t.addGroup(st, path); err != nil {
				return at(err, "groups")
			}
		}
	}
	find := func(name string) (entity.ID, error) {
		if id, planned := t.groupIDs[casefold.String(document.CleanPath(name))]; planned {
			return id, nil
		}
		id, isID := entity.ParseID(name)
		if _, referenced := st.groupPaths[id]; isID && referenced { // The group may have been deleted.
			return id, nil
		}
		group, exists, err := stored(name)
		if err == nil && !exists {
			err = invalid("group %.100q does not exist; list it under groups", name)
		}
		st.groupPaths[group.ID] = displayedPath(&group)
		return group.ID, err
	}
	for _, name := range slices.Sorted(maps.Keys(collections)) {
		err := st.req.Compute(memoryFactor*len(collections[name]), func() error { return t.parseCollection(st, name, collections[name], find) })
		if err != nil {
			return at(err, "collections", name)
		}
	}
	return nil
}

// addGroup plans the creation of a group.
func (t *target) addGroup(st *state, path string) error {
	typ := schema.Group.Type()
	id := entity.NewID()
	created, _ := id.Time()
	doc, err := document.Normalize(typ, model.With([]byte("{}"), "path", model.Quote(path)), document.ForCreate, created)
	if err == nil {
		err = doc.CheckNames(typ)
	}
	if err == nil {
		err = doc.RequireAll(typ)
	}
	if err != nil {
		return err
	}
	path, _ = doc.Text("path")
	if _, duplicate := t.groupIDs[casefold.String(path)]; duplicate {
		return nil
	}
	group := command.NewEntity{ID: id, Created: created, Modified: created}
	group.JSON, err = doc.JSON(document.ForCreate)
	t.groupIDs[casefold.String(path)] = id
	st.groupPaths[id] = path
	t.newGroups = append(t.newGroups, group)
	return err
}

// parseCollection parses the settings of one collection and gives each omitted setting its default.
func (t *target) parseCollection(st *state, name string, text json.RawMessage, find schema.GroupFinder) error {
	typ, err := schema.Lookup(name, t.renames)
	switch {
	case err != nil:
		return err
	case !typ.Supported || (!typ.Default && !schema.IsData(name, t.renames)) || strings.ContainsRune(name, 0):
		return invalid("collection name is reserved")
	case t.changes[typ.Collection] != nil:
		return invalid("collection %s is listed twice", typ.Collection)
	case typ.IsRenamed() && !typ.Default && schema.DeclaredRename(name, text) == 0:
		return invalid("setting builtIn must stay false, because the built-in collection has permanently moved to _%s", typ.Collection)
	case string(text) == "null":
		text = []byte("{}")
	}
	change := &command.CollectionChange{Changed: command.AllModelFields}
	if change.Settings, err = typ.ParseSettings(text, find); err != nil {
		return err
	}
	var given command.ModelFields
	if change.Model, given, err = typ.ParseModel(text); err != nil {
		return err
	}
	op := &change.Settings
	op.Replace = true
	op.Task = entity.NewID()
	op.Rules = cmp.Or(op.Rules, new(entity.RowRules))
	op.Stamp = cmp.Or(op.Stamp, new(string))
	if schema.FailsClosed(typ.Default, t.Access == accessOwner, op.Rules) {
		if err := schema.CheckCopiedCreate(&entity.Settings{Rules: *op.Rules, Stamp: *op.Stamp, Model: change.Model}); err != nil {
			return err
		}
	}
	isOwned := t.Access == accessOwner && !typ.Default
	if isOwned && change.Model.GuestRead && op.Rules[entity.RuleRead].Tree == "" {
		return invalid(`guestRead needs a read rule, because a missing one denies everyone; to show all entities, add rules: {read: "true"}`)
	}
	warnings := schema.CompleteRules(typ.Default, t.Access == accessOwner, op.Rules)
	if isOwned {
		warnings = nil // Omitting a rule is the usual way to deny an operation here.
	}
	if given&command.ModelUniqueName == 0 {
		// Names cannot become unique while the collection has entities.
		staysOrdinary := st.settings[typ.Collection].Model.OrdinaryName && st.counts[typ.Collection] > 0
		change.Model.OrdinaryName = change.Model.OrdinaryName || isOwned || staysOrdinary
	}
	t.completeAllowList(st, typ.Collection, &change.Model)
	t.warn(typ.Collection, warnings)
	t.warn(typ.Collection, schema.VectorWarnings(&change.Model))
	t.changes[typ.Collection] = change
	return nil
}

func (t *target) warn(collection string, warnings []string) {
	for _, warning := range warnings {
		t.warnings = append(t.warnings, "collections."+collection+": "+warning)
	}
}

// parseSchemas compiles the schemas, which must not happen while a view is open, and completes the
// canonical form of the collections.
func (s *Service) parseSchemas(ctx context.Context, st *state, t *target, collections map[string]json.RawMessage) error {
	for _, name := range slices.Sorted(maps.Keys(collections)) {
		typ, err := schema.Lookup(name, t.renames)
		if err != nil {
			return err
		}
		change := t.changes[typ.Collection]
		declared, _ := jsontext.Find(collections[name], "schema")
		text, err := s.Schemas.ParseSchema(ctx, typ, declared.Value)
		change.Settings.Schema = cmp.Or(text, new(string))
		if err != nil {
			return at(err, "collections", name, "schema")
		}
		if !equal(json.RawMessage(*change.Settings.Schema), json.RawMessage(st.settings[typ.Collection].Schema)) {
			if err := s.Schemas.CheckSatisfiable(ctx, text); err != nil {
				return at(err, "collections", name, "schema")
			}
		}
		settings := settingsOf(change)
		for _, r := range change.Model.References {
			if t.changes[r.Collection] == nil && !t.renames.IsBuiltIn(r.Collection) {
				t.warn(typ.Collection, []string{fmt.Sprintf("reference %s targets collection %s, which the configuration does not list; "+
					"that collection is created with default settings if it is missing, and is never pruned", r.Property, r.Collection)})
			}
		}
		if t.Collections[typ.Collection], err = formatCollection(typ.Collection, &settings, t.Access, st.groupPaths); err != nil {
			return err
		}
		// Group paths can make the document far larger than the submitted text.
		if err := st.count(max(0, len(mustMarshal(t.Collections[typ.Collection]))-submittedWeight*len(collections[name]))); err != nil {
			return err
		}
	}
	return nil
}

// settingsOf returns the settings that a complete change results in, as far as they appear in a
// configuration.
func settingsOf(change *command.CollectionChange) entity.Settings {
	op, s := &change.Settings, entity.DefaultSettings()
	s.Rules = *op.Rules
	s.Stamp = *op.Stamp
	s.Schema = *op.Schema
	s.Model = change.Model
	s.QueueIndex, s.IndexConsistency = *cmp.Or(op.QueueIndex, new(string)), *cmp.Or(op.IndexConsistency, new(string))
	if f := op.Fields; f != nil {
		s.Plan.All, s.Plan.None = f.All, f.None
		for _, name := range f.Declared {
			s.Plan.Declared = append(s.Plan.Declared, casefold.String(name))
		}
		for _, name := range f.List[:min(len(f.List), entity.MaxFields+1)] { // The state machine rejects a longer list.
			name = casefold.String(name)
			if !slices.Contains(s.Plan.Fields, name) {
				s.Plan.Fields = append(s.Plan.Fields, name)
			}
		}
	}
	for _, composite := range *cmp.Or(op.Composites, new([][]entity.CompositeKey)) {
		s.Plan.Composites = append(s.Plan.Composites, entity.Composite{Keys: composite})
	}
	return s
}

// checkJoinable rejects a configuration whose rules depend on groups that anyone may join. The
// rules of the collections that the configuration keeps count too.
func (t *target) checkJoinable(st *state, app auth.Application) error {
	for _, name := range slices.Sorted(maps.Keys(t.Collections)) {
		rules := st.settings[name].Rules
		if change := t.changes[name]; change != nil {
			rules = *change.Settings.Rules
		}
		for _, role := range []string{"guest", "default"} {
			if err := directory.CheckJoinable(app, role, t.Roles[role], name, &rules); err != nil {
				return at(err, "collections", name, "rules")
			}
		}
	}
	return nil
}

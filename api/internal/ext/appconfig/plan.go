package appconfig

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/compiled"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/ext/signin/branding"
	"github.com/trellisdb/trellis/api/internal/ext/signin/providers"
	"github.com/trellisdb/trellis/api/internal/ext/webhooks"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// Plan validates a configuration, given as JSON, and compares it with the stored one. It returns a
// PreconditionFailed error if o.Condition does not hold. The state machine validates the rest, and
// rejects the command if the configuration has changed since.
func (s *Service) Plan(req *wire.Request, app *directory.Application, text []byte, o Options) (*Plan, error) {
	// The branding consists of long strings, which need less memory than other settings.
	section, _ := jsontext.Find(text, "branding")
	size := len(text) - len(section.Value)
	if size > maxSettingsBytes || len(section.Value) > branding.MaxBytes {
		return nil, fault.New(fault.RequestTooLarge, "config must have at most %d bytes of branding and %d bytes of other settings (got %d and %d)", branding.MaxBytes, maxSettingsBytes, len(section.Value), size)
	}
	if err := req.Reserve(submittedWeight*memoryFactor*size + branding.MemoryFactor*len(section.Value)); err != nil {
		return nil, err
	}
	st, err := s.read(req, app, size)
	if err == nil {
		err = st.check(o.Condition)
	}
	if err != nil {
		return nil, err
	}
	t, err := s.parse(st, text)
	if err != nil {
		return nil, err
	}
	res := &Plan{Renames: t.renames, Digest: entity.HashID(mustMarshal(&t.Document), mustMarshal(o.Prune))}
	res.Unmanaged = t.keepUnmanaged(st, o.Prune)
	res.Roles = t.Roles
	res.Settings = t.nextSettings(st)
	err = t.reviewPaths(req, st)
	if err != nil {
		return nil, err
	}
	err = req.Compute(memoryFactor*(st.bytes+len(text)), func() error {
		resolved, err := t.reviewRules(st)
		if err == nil {
			res.Changes, err = t.diff(st)
		}
		res.Changes = append(res.Changes, resolved...)
		res.Warnings = t.warnings
		return err
	})
	if err != nil {
		return nil, err
	}
	conversions, err := t.planTimes(req, st)
	if err != nil {
		return nil, err
	}
	res.Changes = append(res.Changes, conversions...)
	if err := s.planAccessMode(req.Context(), st, t, o.By, res); err != nil {
		return nil, err
	}
	op, err := t.command(req, st, o.By)
	if err == nil {
		err = t.checkWebhooks(op)
	}
	if err != nil {
		return nil, err
	}
	res.Empty, res.Remaining = sortedSet(t.empty), t.remaining(st)
	if res.Remaining != nil || t.changesPartition(op, st) {
		res.Configure = op
		op.IfRevision = &st.revision
	}
	return res, nil
}

// Require returns a PreconditionFailed error unless a condition holds for the stored configuration.
// The result only checks that the configuration has not changed since.
func (s *Service) Require(req *wire.Request, app *directory.Application, c wire.Condition) (*command.Configure, error) {
	st, err := s.read(req, app, 0)
	if err != nil {
		return nil, err
	}
	return &command.Configure{IfRevision: &st.revision}, st.check(c)
}

func (st *state) check(c wire.Condition) error {
	etag, err := st.etag()
	if err != nil {
		return err
	}
	if c.Absent || (len(c.Versions) > 0 && !slices.Contains(c.Versions, etag)) {
		return fault.New(fault.PreconditionFailed, "configuration is at version %s", etag)
	}
	return nil
}

// CompareSettings returns the changes that an update of one collection's settings makes to its
// protections, so that the caller can tell whether one is destructive.
func (s *Service) CompareSettings(req *wire.Request, app entity.AppID, owned bool, change *command.CollectionChange) (changes []Change, err error) {
	name, access := change.Settings.Collection, accessOpen
	if owned {
		access = accessOwner
	}
	err = cluster.Read(req.Context(), s.Cluster, app, func(v *storage.View) error {
		col, _, err := storage.ReadCollection(v, app, name)
		if err != nil {
			return err
		}
		if col.Count == 0 {
			return nil
		}
		stored, err := storage.ReadSettings(v, app, col.ID)
		if err != nil {
			return err
		}
		next := stored
		change.ApplyTo(&next.Model)
		next.Rules, next.Stamp = *cmp.Or(change.Settings.Rules, &stored.Rules), *cmp.Or(change.Settings.Stamp, &stored.Stamp)
		from, fromErr := formatCollection(name, &stored, access, nil)
		to, err := formatCollection(name, &next, access, nil)
		if err = cmp.Or(fromErr, err); err != nil {
			return err
		}
		st := &state{counts: map[string]uint64{name: col.Count}, settings: map[string]entity.Settings{name: stored}}
		d := differ{state: st, target: &target{changes: map[string]*command.CollectionChange{name: change}}}
		d.compare([]string{"collections", name}, mustMarshal(from), mustMarshal(to))
		changes = d.changes
		return nil
	})
	return changes, err
}

func (s *Service) propose(ctx context.Context, app entity.AppID, op command.Op) error {
	_, err := cluster.Do(ctx, s.Cluster, command.Unrestricted(), app, op)
	return err
}

// keep copies the entries of stored that declared lacks to declared, unless drop returns true for
// their names. It appends the paths of the copied entries to unmanaged.
func keep[T any](declared *map[string]T, stored map[string]T, section string, unmanaged *[]string, drop func(name string) bool) {
	for _, name := range slices.Sorted(maps.Keys(stored)) {
		if _, listed := (*declared)[name]; listed || drop(name) {
			continue
		}
		if *declared == nil {
			*declared = map[string]T{}
		}
		(*declared)[name], *unmanaged = stored[name], append(*unmanaged, section+"."+name)
	}
}

// keepUnmanaged adds the stored objects that the document omits and that are not pruned to the
// target, and returns their paths.
func (t *target) keepUnmanaged(st *state, prune bool) []string {
	unmanaged, pruned := []string{}, func(string) bool { return prune }
	keep(&t.Auth.Providers, st.Auth.Providers, "auth.providers", &unmanaged, pruned)
	keep(&t.Collections, st.Collections, "collections", &unmanaged, func(name string) bool { return prune && !t.renames.IsBuiltIn(name) && !t.targets(name) })
	unmanaged = slices.DeleteFunc(unmanaged, func(path string) bool {
		name, isCollection := strings.CutPrefix(path, "collections.")
		return isCollection && st.Collections[name].hasOnlyDefaults()
	})
	keep(&t.Roles, st.Roles, "roles", &unmanaged, pruned)
	keep(&t.Webhooks, st.Webhooks, "webhooks", &unmanaged, pruned)
	return unmanaged
}

// targets reports whether a reference in the document targets the named collection. Such a
// collection is created even if the document does not list it, so it must not be pruned.
func (t *target) targets(collection string) bool {
	for _, change := range t.changes {
		if slices.ContainsFunc(change.Model.References, func(r entity.Reference) bool { return r.Collection == collection }) {
			return true
		}
	}
	return false
}

// diff returns the changes from the stored configuration to the target.
func (t *target) diff(st *state) ([]Change, error) {
	for name := range t.Collections {
		if t.renames.IsBuiltIn(name) && st.Collections[name] == nil { // Built-in collections always exist.
			st.Collections[name] = &Collection{}
		}
	}
	// Groups are only ever created.
	t.Groups = st.Groups
	d := differ{state: st, target: t, changes: []Change{}}
	d.compare(nil, mustMarshal(&st.Document), mustMarshal(&t.Document))
	for _, group := range t.newGroups {
		path, _ := jsontext.FindText(group.JSON, "path")
		d.changes = append(d.changes, Change{Path: "groups." + path, To: path})
	}
	if d.pathBytes > maxPathBytes {
		return nil, invalid("paths of the changes exceed %d bytes; apply the configuration in several steps", maxPathBytes)
	}
	return markLostSignUp(d.changes, st.Roles[guestRole], t.Roles[guestRole]), nil
}

func (t *target) enablesNameKeys(st *state) bool {
	return t.Access == accessOwner && !st.model.NameKeys
}

// changesPartition reports whether op, a result of [target.command], changes anything.
func (t *target) changesPartition(op *command.Configure, st *state) bool {
	return len(op.Before)+len(op.Collections)+len(op.Drop) > 0 || *t.AutoCreate != *st.AutoCreate || !equal(t.Teams, st.Teams) || t.enablesNameKeys(st)
}

// command returns the command that changes the application's partition.
func (t *target) command(req *wire.Request, st *state, by string) (*command.Configure, error) {
	app := st.app.Application.Application
	app.Owned = t.Access == accessOwner
	if err := t.checkJoinable(st, app); err != nil {
		return nil, err
	}
	op := &command.Configure{NameKeys: app.Owned, AutoCreate: t.AutoCreate, Teams: &t.teams}
	if err := t.addRoles(op, st, app); err != nil {
		return nil, err
	}
	if len(t.newGroups) > 0 {
		op.Before = append(op.Before, command.CreateEntities{Rules: schema.Group.Type().Rules(), Items: t.newGroups})
	}
	for _, name := range slices.Sorted(maps.Keys(t.changes)) {
		change := t.changes[name]
		// Deploying the active settings again ends the state failed of a collection.
		needsSave := slices.Contains(t.unresolved, name) || change.ConvertTimes || st.failed[name]
		if needsSave || !equal(t.Collections[name], st.Collections[name]) {
			if err := compiled.CheckChange(req, name, st.settings[name], change); err != nil {
				return nil, at(err, "collections", name)
			}
			change.Settings.By = by
			op.Collections = append(op.Collections, *change)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(st.Collections)) {
		if t.Collections[name] == nil {
			op.Drop = append(op.Drop, name)
		}
	}
	if len(op.Collections)+len(op.Drop) > command.MaxConfigured {
		return nil, invalid("one request can change or drop at most %d collections", command.MaxConfigured)
	}
	t.addClosings(op)
	return op, nil
}

// addRoles adds the changes of the roles and of the access mode to op.
func (t *target) addRoles(op *command.Configure, st *state, app auth.Application) error {
	var changed []auth.Role
	for _, name := range slices.Sorted(maps.Keys(t.Roles)) {
		if stored, exists := st.Roles[name]; !exists || !slices.Equal(stored, t.Roles[name]) {
			changed = append(changed, auth.Role{Name: name, Title: name, Permissions: t.Roles[name]})
		}
	}
	if len(changed) > 0 || t.Access != st.Access {
		seed, err := directory.SetRoles(app, changed)
		if err != nil {
			return err
		}
		op.Before = append(op.Before, seed)
	}
	var pruned []entity.ID
	for _, name := range slices.Sorted(maps.Keys(st.Roles)) {
		if _, kept := t.Roles[name]; !kept {
			pruned = append(pruned, st.roleIDs[name])
		}
	}
	for ids := range slices.Chunk(pruned, maxNames) {
		op.Before = append(op.Before, command.DeleteEntities{Collection: schema.Role.Type().Collection, IDs: ids})
	}
	return nil
}

// checkWebhooks rejects a target with too many webhooks, or with a webhook on a collection that op
// drops.
func (t *target) checkWebhooks(op *command.Configure) error {
	if len(t.Webhooks) > webhooks.MaxHooks {
		return at(invalid("application must have at most %d webhooks, including unmanaged ones", webhooks.MaxHooks), "webhooks")
	}
	for _, name := range slices.Sorted(maps.Keys(t.Webhooks)) {
		if typ, err := schema.Of(t.Webhooks[name].Collection); err == nil && slices.Contains(op.Drop, typ.Collection) {
			return errWebhookExists(typ.Collection, name)
		}
	}
	return nil
}

func errWebhookExists(collection, webhook string) error {
	return fault.New(fault.Conflict, "cannot drop collection %s, because the webhook %.100q names it", collection, webhook)
}

// remaining holds the changed settings that are not part of the [command.Configure]. Its JSON form
// is stored while a deployment builds.
type remaining struct {
	Record    directory.Fields             `json:"record,omitempty"` // patch for the application's record
	Providers *map[string]directory.Fields `json:"providers,omitempty"`
	Webhooks  map[string]*Webhook          `json:"webhooks,omitempty"` // null removes a webhook

	// A build that release 0.4.0 has stored lacks the following fields.
	ID          string                `json:"id,omitempty"` // unique for each plan
	Transitions map[string]transition `json:"transitions,omitempty"`
	Lockdown    *lockdown             `json:"lockdown,omitempty"`
	// Versions holds the [state.version] from which each step starts. A build of release 0.5 lacks it.
	Versions map[string]string `json:"versions,omitempty"`
}

func decodeRemaining(text []byte) (*remaining, error) {
	r := new(remaining)
	if err := json.Unmarshal(text, r); err != nil {
		return nil, fault.Wrap(err, fault.Corrupt, "decode the remaining settings of a deployment")
	}
	return r, nil
}

// remaining returns the argument for [Service.ApplyRemaining], or nil if it has nothing to do.
func (t *target) remaining(st *state) []byte {
	r := remaining{Record: t.recordPatch(st), Webhooks: map[string]*Webhook{}, Lockdown: t.lockdown}
	if len(t.Auth.Providers)+len(st.Auth.Providers) > 0 && !equal(t.Auth.Providers, st.Auth.Providers) {
		r.Providers = &map[string]directory.Fields{}
		maps.Copy(*r.Providers, t.Auth.Providers)
	}
	for name := range st.Webhooks {
		r.Webhooks[name] = nil
	}
	for name, w := range t.Webhooks {
		r.Webhooks[name] = &w
		if stored, exists := st.Webhooks[name]; exists && equal(stored, w) {
			delete(r.Webhooks, name)
		}
	}
	if len(r.Record)+len(r.Webhooks) == 0 && r.Providers == nil && r.Lockdown == nil {
		return nil
	}
	r.ID = entity.NewID().String()
	r.Transitions = transitions(&st.Document, &t.Document)
	r.Versions = map[string]string{}
	for _, step := range r.steps() {
		r.Versions[step] = st.version(step)
	}
	return mustMarshal(r)
}

// ApplyRemaining applies [Plan.Remaining], in several commands. It is idempotent. It stops with a
// PreconditionFailed error instead of overwriting a change that was made after the plan.
func (s *Service) ApplyRemaining(ctx context.Context, app *directory.Application, text []byte) error {
	r, err := decodeRemaining(text)
	if err != nil {
		return err
	}
	if err := s.finishLockdown(ctx, app, r.Lockdown); err != nil {
		return err
	}
	if len(r.Record) > 0 {
		if err := s.applyRecord(ctx, app.Number, r); err != nil {
			return err
		}
	}
	if r.Providers != nil {
		propose := s.stepProposer(ctx, app.Number, r, entity.Management, providersStep)
		if err := providers.ChangeProviders(ctx, s.Accounts, app.ID, propose, r.editProviders); err != nil {
			return err
		}
	}
	return s.applyWebhooks(ctx, app, r)
}

// applyRecord patches the application's record with compare-and-swap.
func (s *Service) applyRecord(ctx context.Context, number entity.AppID, r *remaining) error {
	const maxAttempts = 10
	propose := s.stepProposer(ctx, number, r, entity.Management, recordStep)
	for attempt := 1; ; attempt++ {
		app, err := s.Directory.ApplicationByNumber(ctx, number)
		if err != nil {
			return err
		}
		// Unlike a ReviseEntity with the patch, this form is also accepted while the disk is full.
		compare := command.ReviseEntity{Rules: command.Applications(), ID: app.ID, Rev: app.Record.Rev, Patch: []byte("{}")}
		update := command.UpdateEntity{Rules: command.Applications(), Target: command.Target{ID: app.ID}, Patch: r.Record.JSON()}
		err = propose(command.Together{First: compare, Then: []command.Op{update}})
		if !fault.Is(err, fault.Conflict) || attempt == maxAttempts {
			return err
		}
	}
}

// editProviders applies the planned changes to the stored settings of all providers.
func (r *remaining) editProviders(all directory.Fields) error {
	maps.DeleteFunc(all, func(name string, _ json.RawMessage) bool {
		_, kept := (*r.Providers)[name]
		return !kept && r.changesProvider(name)
	})
	for name, settings := range *r.Providers {
		if !r.changesProvider(name) {
			continue
		}
		complete, err := withSecrets(settings, all[name]) // The secret may have been stored since the check.
		if err != nil {
			return err
		}
		all[name] = complete
	}
	return nil
}

// recordPatch returns the changes to the application's record in the registry.
func (t *target) recordPatch(st *state) directory.Fields {
	patch := directory.Fields{}
	maps.Copy(patch, t.branding)
	if t.openChosen != nil && *t.openChosen != st.app.OpenChosen {
		patch.SetOpenChosen(*t.openChosen)
	}
	for _, p := range []struct {
		property string
		from, to any
	}{
		{"registration_requires_email_confirmation", st.Auth.RequireEmailConfirmation, t.Auth.RequireEmailConfirmation},
		{"registration_requires_admin_approval", st.Auth.RequireApproval, t.Auth.RequireApproval},
		{directory.SignInProperty, st.Auth.SignIn, t.Auth.SignIn},
		{"accesstokenttl", st.Auth.TokenTTL, t.Auth.TokenTTL},
		{directory.RedirectURIs, append([]string(nil), st.Auth.RedirectURIs...), append([]string(nil), t.Auth.RedirectURIs...)},
		{directory.RateOfAddress, rate(st.RateLimits.Address), rate(t.RateLimits.Address)},
		{directory.RateOfUser, rate(st.RateLimits.User), rate(t.RateLimits.User)},
		{directory.RateOfAll, rate(st.RateLimits.All), rate(t.RateLimits.All)},
	} {
		if !equal(p.from, p.to) {
			patch[p.property] = mustMarshal(p.to)
		}
	}
	return patch
}

// rate returns the stored value of a rate limit, which is null if there is no limit.
func rate(perSecond int) any {
	if perSecond == 0 {
		return nil
	}
	return perSecond
}

// applyWebhooks gives webhooks new settings, or removes those whose settings are nil.
func (s *Service) applyWebhooks(ctx context.Context, app *directory.Application, r *remaining) error {
	st, changes := &state{app: app}, r.Webhooks
	proposer := func(name string) func(command.Op) error {
		return s.stepProposer(ctx, app.Number, r, app.Number, webhookStep+name)
	}
	if err := s.readWebhooks(ctx, st); err != nil {
		return err
	}
	for name, w := range changes { // Remove first, because the number of webhooks is limited.
		if w == nil && st.hooks[name] != nil {
			if err := s.Webhooks.RemoveUnchanged(ctx, &app.Application, st.hooks[name].UUID, proposer(name)); err != nil {
				return at(err, "webhooks", name)
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(changes)) {
		var err error
		switch w, stored := changes[name], st.hooks[name]; {
		case w == nil:
		case stored == nil:
			change := w.change()
			change.Name = &name
			_, err = s.Webhooks.Create(ctx, &app.Application, entity.NewID(), change, proposer(name))
		case !equal(st.Webhooks[name], w):
			_, err = s.Webhooks.Edit(ctx, &app.Application, stored.UUID, w.change(), proposer(name))
		}
		if err != nil {
			return at(err, "webhooks", name)
		}
	}
	return nil
}

// Drop starts to drop a data collection by passing a command to propose. It returns a
// CollectionNotFound error if the collection does not exist, and a Conflict error if a webhook or
// another collection's reference names it.
func (s *Service) Drop(ctx context.Context, app *directory.Application, typ *schema.Type, propose func(command.Op) error) error {
	if typ.Default {
		return invalid("built-in collection %s cannot be dropped", typ.Collection)
	}
	err := cluster.Read(ctx, s.Cluster, app.Number, func(v *storage.View) error {
		_, exists, err := storage.SettingsByName(v, app.Number, typ.Collection)
		if err != nil {
			return err
		}
		if !exists {
			return fault.New(fault.CollectionNotFound, "collection %s not found", typ.Collection)
		}
		return nil
	})
	if err != nil {
		return err
	}
	hooks, err := s.Webhooks.List(ctx, &app.Application)
	if err != nil {
		return err
	}
	for _, w := range hooks {
		if named, err := schema.Of(w.Collection); err == nil && named.Collection == typ.Collection {
			return errWebhookExists(typ.Collection, cmp.Or(w.Name, w.UUID))
		}
	}
	return propose(command.Configure{Drop: []string{typ.Collection}})
}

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
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/ext/signin/branding"
	"github.com/trellisdb/trellis/api/internal/ext/signin/providers"
	"github.com/trellisdb/trellis/api/internal/ext/webhooks"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
	"github.com/trellisdb/trellis/storage/transfer"
)

// Limits on the stored state that a configuration is built from.
const (
	// maxMemory limits the memory for a configuration. It is about a third of a request's budget on
	// the smallest node, so the same configurations are accepted on every node.
	maxMemory       = 44 << 20
	submittedWeight = 4   // number of stored bytes that need as much memory as one submitted byte
	memoryFactor    = 8   // bytes of memory needed per byte of settings
	collectionBytes = 512 // size that is counted for each collection in addition to its settings
)

// providerSecrets lists the provider settings that never appear in a configuration.
var providerSecrets = []string{"client_secret", "app_secret", "private_key"}

// state is the stored configuration of an application.
type state struct {
	Document // in canonical form

	req        *wire.Request
	app        *directory.Application
	model      entity.AppModel
	revision   uint64                     // value for the IfRevision of a deployment
	settings   map[string]entity.Settings // by collection name
	counts     map[string]uint64          // number of entities, by collection name
	failed     map[string]bool            // whether the last deployment has failed, by collection name
	roleIDs    map[string]entity.ID
	hooks      map[string]*webhooks.Webhook // stored webhooks, by their names in the document
	providers  directory.Fields             // includes the secrets
	groupPaths map[entity.ID]string         // groups that rules refer to; the path of a deleted group is empty
	bytes      int
	maxBytes   int // limit on bytes

	sealedProviders []byte // stored form of providers, which every save changes
	protocol        uint32

	openByDefault bool // see [directory.Directory.IsOpenByDefault]
}

// Read returns the configuration of an application, without the settings that have their default
// values, and its version.
func (s *Service) Read(req *wire.Request, app *directory.Application) (*Document, entity.ETag, error) {
	st, err := s.read(req, app, 0)
	if err != nil {
		return nil, entity.ETag{}, err
	}
	etag, err := st.etag()
	st.removeDefaults()
	if st.openByDefault {
		st.Access = ""
	}
	return &st.Document, etag, err
}

// read loads the stored configuration. submitted is the size of the document to apply, if any.
func (s *Service) read(req *wire.Request, app *directory.Application, submitted int) (*state, error) {
	ctx := req.Context()
	// This call also creates the default roles of a new application.
	if _, err := s.Directory.Owned(ctx, app.Application.Application, app.Number); err != nil {
		return nil, err
	}
	if err := req.Reserve(branding.StoredMemory(app)); err != nil {
		return nil, err
	}
	st := &state{
		Document: Document{Version: version, Access: accessOpen, Roles: map[string][]string{}, Collections: map[string]*Collection{}},
		req:      req, app: app, settings: map[string]entity.Settings{}, counts: map[string]uint64{}, roleIDs: map[string]entity.ID{}, groupPaths: map[entity.ID]string{},
		maxBytes: maxMemory/memoryFactor - submittedWeight*submitted, protocol: s.Protocol(),
	}
	err := cluster.Read(ctx, s.Cluster, app.Number, st.readPartition)
	if err == nil {
		st.openByDefault, err = s.Directory.IsOpenByDefault(ctx, &app.Application)
	}
	if err == nil {
		err = s.readRemaining(ctx, st)
	}
	return st, err
}

// readRemaining reads the settings of st.app that are [remaining] in a deployment.
func (s *Service) readRemaining(ctx context.Context, st *state) (err error) {
	st.RateLimits = Rates(st.app.Rates)
	st.Branding, err = accounts.BrandingOf(st.app)
	if err != nil {
		return err
	}
	if err := s.readAuth(ctx, st); err != nil {
		return err
	}
	return s.readWebhooks(ctx, st)
}

// count reserves memory for settings of the given size.
func (st *state) count(bytes int) error {
	st.bytes += bytes
	if st.bytes > st.maxBytes {
		return fault.New(fault.RequestTooLarge, "stored settings of the application exceed this request's limit of %d bytes; use the _settings of individual collections instead", st.maxBytes)
	}
	if err := st.req.Reserve(memoryFactor * bytes); err != nil {
		return err
	}
	return st.req.Compute(bytes, func() error { return nil })
}

func (st *state) readPartition(v *storage.View) (err error) {
	if st.model, _, err = tables.AppModel.In(st.app.Number).Get(v); err != nil {
		return err
	}
	roleRevision, _, err := tables.RoleRevision.In(st.app.Number).Get(v)
	if err != nil {
		return err
	}
	st.revision = st.model.Revision + roleRevision
	st.failed, err = readFailedCollections(v, st.app.Number)
	if err != nil {
		return err
	}
	autoCreate := !st.model.NoAutoCreate
	st.AutoCreate, st.Teams = &autoCreate, schema.FormatTeams(&st.model.Teams)
	defaults, _, err := tables.CollectionDefaults.In(st.app.Number).Get(v)
	if err != nil {
		return err
	}
	if !defaults.IsZero() {
		st.Access = accessOwner
	}
	all, err := storage.Collections(v, st.app.Number)
	for i := 0; i < len(all) && err == nil; i++ {
		if err = st.readCollection(v, &all[i]); err == nil && all[i].Name == schema.Role.Type().Collection {
			err = st.readRoles(v, all[i].ID)
		}
	}
	for _, path := range st.groupPaths {
		if path != "" {
			st.Groups = append(st.Groups, path)
		}
	}
	slices.Sort(st.Groups)
	return err
}

// readFailedCollections reports for each recently deployed collection whether its last deployment
// has failed.
func readFailedCollections(v *storage.View, app entity.AppID) (map[string]bool, error) {
	list, err := storage.Deployments(v, app)
	if err != nil {
		return nil, err
	}
	failed := map[string]bool{}
	for i := len(list) - 1; i >= 0; i-- { // The list starts with the newest.
		if list[i].DryRun {
			continue
		}
		for _, name := range list[i].Collections {
			failed[name] = list[i].State == entity.DeploymentFailed
		}
	}
	return failed, nil
}

func (st *state) readCollection(v *storage.View, col *storage.Collection) error {
	s, err := storage.ReadSettings(v, st.app.Number, col.ID)
	if err != nil {
		return err
	}
	if s.Dropping {
		return nil
	}
	stored := collectionBytes + len(entity.AppendSettings(nil, &s))
	if err := st.count(stored); err != nil {
		return err
	}
	if err := st.readGroupPaths(v, &s.Rules); err != nil {
		return err
	}
	st.settings[col.Name], st.counts[col.Name] = s, col.Count
	c, err := formatCollection(col.Name, &s, st.Access, st.groupPaths)
	if err != nil {
		return err
	}
	if s.Model.IsBuiltIn(col.Name) && c.isEmpty() {
		return nil
	}
	st.Collections[col.Name] = c
	// Group paths and JSON escapes can make the document far larger than the stored settings.
	return st.count(max(0, len(mustMarshal(col.Name))+len(mustMarshal(c))-stored))
}

// readGroupPaths adds the groups that rules refer to to st.groupPaths.
func (st *state) readGroupPaths(v *storage.View, rules *entity.RowRules) error {
	groups, _, err := storage.ReadCollectionID(v, st.app.Number, schema.Group.Type().Collection)
	if err != nil {
		return err
	}
	for i := range rules {
		if rules[i].Tree == "" {
			continue
		}
		r, err := rule.Decode(rules[i].Tree)
		if err != nil {
			return err
		}
		for _, id := range r.Groups() {
			if _, known := st.groupPaths[id]; known {
				continue
			}
			group, _, err := storage.ReadEntityByID(v.Transient(), st.app.Number, groups, id)
			if err != nil {
				return err
			}
			st.groupPaths[id] = displayedPath(&group)
		}
	}
	return nil
}

// displayedPath returns the path by which rules refer to a group, or "" if they use its UUID.
func displayedPath(group *entity.Entity) string {
	if path, _ := jsontext.FindText(group.JSON, "path"); len(path) <= rule.MaxDisplayedPath {
		return path
	}
	return ""
}

// readRoles reads the application-wide roles. The roles of a group are data, not configuration.
func (st *state) readRoles(v *storage.View, col entity.CollectionID) error {
	id, err := v.StorageOf(st.app.Number, col)
	if err != nil {
		return err
	}
	lower, upper := keys.EntityRange(v.Partition(), st.app.Number, id)
	return v.Each(lower, upper, func(_, value []byte) error {
		role, err := entity.DecodeRecord(value)
		if err != nil {
			return err
		}
		name, _ := jsontext.FindText(role.JSON, "name")
		if _, scoped := jsontext.Find(role.JSON, "group"); scoped || strings.Contains(name, ":") {
			return st.req.Context().Err()
		}
		granted, err := tables.Keys(v, tables.Grants.In(st.app.Number).Of(role.ID))
		if err != nil {
			return err
		}
		name = casefold.String(name)
		st.Roles[name], st.roleIDs[name] = sortedSet(granted), role.ID
		return st.count(len(value) + len(mustMarshal(name)) + len(mustMarshal(granted)))
	})
}

// sortedSet returns the distinct elements of list in order. The result is never nil.
func sortedSet(list []string) []string {
	return append([]string{}, slices.Compact(slices.Sorted(slices.Values(list)))...)
}

func (s *Service) readAuth(ctx context.Context, st *state) (err error) {
	st.Auth.RequireEmailConfirmation = st.app.ConfirmUsers
	st.Auth.RequireApproval = st.app.ApproveUsers
	st.Auth.SignIn = st.app.SignIn
	if st.app.HasTTL {
		st.Auth.TokenTTL = &st.app.TokenTTL
	}
	if uris, ok := jsontext.Find(st.app.Record.JSON, directory.RedirectURIs); ok {
		if err := json.Unmarshal(uris.Value, &st.Auth.RedirectURIs); err != nil {
			return fault.Wrap(err, fault.Corrupt, "decode redirect URIs of application %s", st.app.ID)
		}
	}
	st.providers, st.sealedProviders, err = providers.ProviderSettings(ctx, s.Accounts, st.app.ID)
	if err != nil {
		return err
	}
	for name, text := range st.providers {
		public, err := directory.Members(text, providerSecrets...)
		if err != nil {
			return err
		}
		st.setProvider(name, public)
	}
	return nil
}

func (d *Document) setProvider(name string, settings directory.Fields) {
	if d.Auth.Providers == nil {
		d.Auth.Providers = map[string]directory.Fields{}
	}
	d.Auth.Providers[name] = settings
}

func (s *Service) readWebhooks(ctx context.Context, st *state) error {
	list, err := s.Webhooks.List(ctx, &st.app.Application)
	st.Webhooks, st.hooks = map[string]Webhook{}, map[string]*webhooks.Webhook{}
	for _, w := range list {
		name := cmp.Or(w.Name, w.UUID)
		if _, taken := st.Webhooks[name]; taken { // Concurrent requests can create two webhooks with one name.
			name = w.UUID
		}
		st.Webhooks[name], st.hooks[name] = newWebhook(w), w
	}
	return err
}

// formatCollection returns the canonical form of a collection's settings. Where an omitted rule
// would be closed, a missing rule appears as the equivalent rule "true".
func formatCollection(name string, s *entity.Settings, access string, groupPaths map[entity.ID]string) (*Collection, error) {
	c := &Collection{
		Indexes: transfer.SettingsOf(s).Indexes, QueueIndex: s.QueueIndex, IndexConsistency: s.IndexConsistency, Rules: map[string]string{},
		Stamp: json.RawMessage(s.Stamp), Schema: json.RawMessage(s.Schema), Model: schema.FormatModel(name, &s.Model),
	}
	if s.Plan.None {
		c.Fields = "none"
	} else if !s.Plan.All {
		c.Fields = append([]string{}, s.Plan.Fields...)
	}
	isData := !s.Model.IsBuiltIn(name)
	if !isData {
		c.BuiltIn = nil // The data collection declares the rename.
	}
	if unique := !s.Model.OrdinaryName; isData {
		c.UniqueName = &unique
	}
	for i, r := range s.Rules {
		if r.Tree == "" {
			if schema.FailsClosed(!isData, access == accessOwner, &s.Rules) {
				c.Rules[entity.RuleNames[i]] = "true"
			}
			continue
		}
		text, err := rule.Display(r.Text, func(id entity.ID) (string, bool, error) { return groupPaths[id], groupPaths[id] != "", nil })
		if err != nil {
			return nil, err
		}
		c.Rules[entity.RuleNames[i]] = text
	}
	return c, nil
}

func (c *Collection) isEmpty() bool {
	text, err := json.Marshal(c)
	return err == nil && string(text) == "{}"
}

// defaultRoles returns the default roles of an application with the given access mode, in canonical
// form.
func defaultRoles(app auth.Application, access string) ([]auth.Role, error) {
	app.Owned = access == accessOwner
	roles := auth.DefaultRoles(app)
	for i := range roles {
		var err error
		if roles[i].Permissions, err = canonicalPermissions(roles[i].Permissions); err != nil {
			return nil, err
		}
	}
	return roles, nil
}

func canonicalPermissions(list []string) (canonical []string, err error) {
	if err := auth.CheckSize(list); err != nil {
		return nil, err
	}
	for _, text := range list {
		p, err := auth.ParsePermission(text)
		if err != nil {
			return nil, err
		}
		canonical = append(canonical, p.String())
	}
	return sortedSet(canonical), nil
}

// removeDefaults removes the settings that a document can omit.
func (st *state) removeDefaults() {
	if st.Access == accessOwner {
		st.formatAllowList(usersCollection)
		st.formatAllowList(groupsCollection)
	}
	if *st.AutoCreate && len(st.Collections) == 0 {
		st.AutoCreate = nil
	}
	roles, _ := defaultRoles(st.app.Application.Application, st.Access) // The default permissions are valid.
	// List a deleted default role without permissions, because applying a document that omits the
	// role would restore its default permissions.
	for _, role := range roles {
		if _, exists := st.Roles[role.Name]; !exists {
			st.Roles[role.Name] = []string{}
		}
	}
	maps.DeleteFunc(st.Roles, func(name string, permissions []string) bool {
		return slices.ContainsFunc(roles, func(r auth.Role) bool { return r.Name == name && slices.Equal(r.Permissions, permissions) })
	})
	for _, c := range st.Collections {
		if c.UniqueName != nil && *c.UniqueName == (st.Access == accessOpen) {
			c.UniqueName = nil
		}
	}
}

package collections

import (
	"cmp"
	"encoding/json"
	"errors"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/compiled"
	"github.com/trellisdb/trellis/api/internal/base/document"
	"github.com/trellisdb/trellis/api/internal/base/visible"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/revision"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// dryRun holds the state and result of a request that is simulated on behalf of a user or guest.
type dryRun struct {
	call     *entities.Call // the simulated request, without a body
	user     rule.Caller
	body     []byte
	settings entity.Settings
	draft    *command.CollectionChange // unsaved settings to test, or nil
	meter    work.Meter                // limits the checks to the budget of a real write

	Allowed    bool             `json:"allowed"`
	Permission permissionResult `json:"permission"`
	Rule       *ruleFailure     `json:"rule,omitempty"`
	// Query is the condition that the read rule adds to every query. It is set only for list
	// requests.
	Query string `json:"query,omitempty"`
	view  *storage.View
}

// permissionResult reports the permission that a request needs and the granted permission that
// satisfies it.
type permissionResult struct {
	Needed  string  `json:"needed"`
	Granted *string `json:"granted" nullable:"true"`
}

// ruleFailure describes a row-level rule that rejects the simulated request.
type ruleFailure struct {
	Name string `json:"name" doc:"rule name: read, create, update, delete, stamp or protection"`
	On   string `json:"on" doc:"entity version that failed the rule: stored or new"`
	Part string `json:"failed"`
}

// tryRules handles POST /{collection}/_rules/try, which reports whether a user or a guest would be
// allowed to make a request. It does not modify any data.
func (h *Handlers) tryRules(c *entities.Call) (*wire.Response, error) {
	if err := c.RequireAdmin(); err != nil {
		return nil, err
	}
	if c.Req.Method() != "POST" {
		return nil, fault.New(fault.UnsupportedAction, "_rules/try must be called with POST")
	}
	text, err := c.ObjectBody()
	if err != nil {
		return nil, err
	}
	var params dryRunRequest
	if text == nil || json.Unmarshal(text, &params) != nil {
		return nil, fault.New(fault.IllegalArgument, `request body must be a JSON object in which "as", "method" and "entity" are strings`)
	}
	if len(params.Body) > 0 && jsontext.First(params.Body) != '{' && string(params.Body) != "null" {
		return nil, fault.New(fault.IllegalArgument, `field "body" must be a JSON object or null`)
	}
	method := strings.ToUpper(params.Method)
	if method == "" {
		method = "GET"
	}
	if auth.OpOf(method) == 0 || method == "HEAD" {
		return nil, fault.New(fault.IllegalArgument, "method must be GET, POST, PUT or DELETE (got %.20q)", params.Method)
	}
	if params.Entity == "" && (method == "PUT" || method == "DELETE") {
		return nil, fault.New(fault.IllegalArgument, `field "entity" is required for method %s`, method)
	}
	t := &dryRun{body: params.Body, meter: *work.NewMeter(command.DefaultBudget)}
	if jsontext.First(params.Body) != '{' {
		t.body = []byte("{}")
	}
	if err := t.parseDraft(c, params.Settings); err != nil {
		return nil, err
	}
	if len(params.Entity) > visible.MaxNameBytes {
		return nil, fault.New(fault.IllegalArgument, `field "entity" must be at most %d bytes long`, visible.MaxNameBytes)
	}
	principal, err := lookupPrincipal(c, params.As)
	if err != nil {
		return nil, err
	}
	if err := t.run(c, h.directory, principal, method, params.Entity); err != nil {
		return nil, err
	}
	return wire.Management("try rules").Field("data", t), nil
}

// parseDraft parses the optional settings that replace the stored ones during the dry run. Omitted
// settings have their defaults, as in a configuration file.
func (t *dryRun) parseDraft(c *entities.Call, text []byte) error {
	if len(text) == 0 || string(text) == "null" {
		return nil
	}
	if len(text) > entities.MaxSettingsBody {
		return fault.New(fault.IllegalArgument, `field "settings" must be at most %d bytes long`, entities.MaxSettingsBody)
	}
	// Names resolve through the stored index, so the draft cannot change whether they are unique.
	t.draft = &command.CollectionChange{Changed: command.AllModelFields &^ command.ModelUniqueName}
	op := &t.draft.Settings
	err := c.ReadLatest(func(v *storage.View) error {
		groups, err := groupFinder(c, v)
		if err != nil {
			return err
		}
		*op, err = c.Type.ParseSettings(text, groups)
		return err
	})
	if err != nil {
		return err
	}
	t.draft.Model, _, err = c.Type.ParseModel(text)
	if err != nil {
		return err
	}
	if err := model.ValidateLimits(c.Type.Collection, &t.draft.Model); err != nil {
		return err
	}
	op.Rules = cmp.Or(op.Rules, new(entity.RowRules))
	op.Stamp = cmp.Or(op.Stamp, new(string))
	_, err = completeRules(c, op.Rules)
	return err
}

// loadSettings reads the collection's settings and applies the draft to the copy, if there is one.
func (t *dryRun) loadSettings(c *entities.Call) (err error) {
	t.settings, _, err = storage.SettingsByName(t.view, c.Req.App.Number, c.Type.Collection)
	if err != nil {
		return err
	}
	if t.draft == nil {
		return nil
	}
	if err := checkChange(c, t.view, t.draft); err != nil {
		return err
	}
	var former model.RuleUses
	for i, row := range t.settings.Rules {
		if r, err := rule.Decode(row.Tree); err == nil { // An empty tree does not decode.
			former.Add(c.Type.Collection, i, r)
		}
	}
	t.draft.ApplyTo(&t.settings.Model)
	t.settings.Modeled = true
	t.settings.Rules, t.settings.Stamp = *t.draft.Settings.Rules, *t.draft.Settings.Stamp
	stamp, err := rule.ParseStamp(t.settings.Stamp)
	if err != nil {
		return err
	}
	t.settings.Plan.Stamped = stamp.Folded()
	return t.resolveDraft(c, &former)
}

// resolveDraft resolves the draft's rules, as the state machine does when they are saved.
func (t *dryRun) resolveDraft(c *entities.Call, former *model.RuleUses) error {
	app, _, err := tables.AppModel.In(c.Req.App.Number).Get(t.view)
	if err != nil {
		return err
	}
	stored := rule.ViewSource(t.view, c.Req.App.Number)
	lookup := func(name string) (*entity.Settings, error) {
		if name == c.Type.Collection {
			return &t.settings, nil
		}
		return stored.Settings(name)
	}
	for i, row := range t.settings.Rules {
		if row.Tree == "" {
			continue
		}
		r, err := rule.Decode(row.Tree)
		if err != nil {
			return err
		}
		r, err = model.ResolveRule(r, &t.settings, lookup)
		if err != nil {
			return err
		}
		r, err = model.ConvertCallerTimes(r, lookup)
		if err != nil {
			return err
		}
		if err := model.ValidateInner(&t.meter, i, r, lookup, app.Teams.Roles); err != nil {
			return err
		}
		if err := former.CheckStillFollowed(c.Type.Collection, r); err != nil {
			return err
		}
		t.settings.Rules[i].Tree = r.Tree()
	}
	return nil
}

// lookupPrincipal returns the principal of the application user with the given username, email
// address or UUID. If name is nil, it returns the guest principal.
func lookupPrincipal(c *entities.Call, name *string) (*auth.Principal, error) {
	if name == nil {
		return auth.Guest(), nil
	}
	users := c.ForType(schema.User.Type())
	t, err := users.Target(*name)
	if err != nil {
		return nil, err
	}
	e, found, err := users.Lookup(&t)
	if err != nil {
		return nil, err
	}
	if !found {
		return nil, fault.New(fault.IllegalArgument, "user %.100q does not exist", *name)
	}
	username, _ := jsontext.FindText(e.JSON, "username")
	return &auth.Principal{Kind: auth.AppUser, App: c.Req.App.ID, ID: e.ID, Username: username}, nil
}

// run simulates the request on behalf of principal.
func (t *dryRun) run(c *entities.Call, dir Directory, principal *auth.Principal, method, name string) error {
	access, err := dir.Access(c.Req.Context(), principal, &c.Req.App.Application, c.Req.App.Number)
	if err != nil {
		return err
	}
	segments := []string{c.Type.Collection}
	switch {
	case name == "":
	case c.Kind.Paths != nil:
		segments = append(segments, auth.SplitPath(name)...)
	default:
		segments = append(segments, name)
	}
	t.call = c.As(c.Req.As(principal, access, method, segments))
	t.user.User = principal.ID
	if err := t.checkPermission(); err != nil {
		return err
	}
	if c.Kind.Paths != nil && len(segments) > 1 {
		if err := entities.JoinPath(t.call); err != nil {
			return err
		}
	}
	err = c.ReadLatest(func(v *storage.View) error {
		inner := rule.ViewSource(v, c.Req.App.Number)
		inner.Draft = t.draft != nil
		t.view = v
		inner.Meter = &t.meter
		t.user.Probe = inner.Probe
		return t.checkRules(c)
	})
	if errors.Is(err, work.ErrExceeded) {
		return fault.New(fault.RequestTooLarge, "simulated request exceeds the work limit of one request; use a smaller body or entity")
	}
	t.Allowed = t.Permission.Granted != nil && t.Rule == nil
	return err
}

// checkPermission records the permission that the path requires and the granted permission that
// matches it, if any.
func (t *dryRun) checkPermission() error {
	method := strings.ToLower(t.call.Req.Method())
	t.Permission.Needed = method + ":/" + strings.Join(t.call.Segments(), "/")
	op := auth.OpOf(method)
	granted, err := t.call.Permitted(op)
	if err != nil {
		return err
	}
	if !granted {
		return nil
	}
	path, err := t.call.CheckedPath()
	if err != nil {
		return err
	}
	elements := auth.Literal(path)
	if len(path) > 1 {
		if err = t.call.Read(func(v *storage.View) error {
			elements, err = t.call.PathElements(v, path)
			return err
		}); err != nil {
			return err
		}
	}
	text := method + ":" + t.call.Req.Access.GrantingPattern(op, path, elements)
	t.Permission.Granted = &text
	return t.call.Req.Access.Err()
}

// checkRules evaluates the collection's row-level rules in the order that a real request would. The
// argument c is the request of the administrator who started the dry run, and has access to all
// entities.
func (t *dryRun) checkRules(c *entities.Call) error {
	if err := t.loadSettings(c); err != nil {
		return err
	}
	method := t.call.Req.Method()
	if len(t.call.Segments()) == 1 {
		if method == "GET" {
			return t.recordListCondition()
		}
		item, err := t.call.NewItem(t.body)
		if err != nil {
			return err
		}
		return t.checkCreate(&item)
	}
	target, err := t.call.Target(t.call.Segments()[1])
	if err != nil {
		return err
	}
	stored, found, err := c.Find(t.view, &target)
	if t.settings.Model.OrdinaryName && target.ID.IsZero() { // The name refers to the user's own entity.
		stored, found, err = t.call.Find(t.view, &target)
	}
	switch {
	case err != nil:
		return err
	case !found && method != "PUT":
		return entities.NotFound()
	case !found:
		item, err := t.call.Upsert(target, t.body)
		if err != nil {
			return err
		}
		return t.checkCreate(item)
	}
	if !t.call.Reader().IsCaller(c.Type, stored.ID) {
		if err := t.checkRule(entity.RuleRead, &stored, rule.Stored); err != nil {
			return err
		}
	}
	switch method {
	case "PUT":
		return t.checkUpdate(target, &stored)
	case "DELETE":
		return t.checkRule(entity.RuleDelete, &stored, rule.Stored)
	}
	return nil
}

func (t *dryRun) checkUpdate(target command.Target, stored *entity.Entity) error {
	if err := t.checkRule(entity.RuleUpdate, stored, rule.Stored); err != nil {
		return err
	}
	doc, err := t.call.Normalize(t.body, document.ForUpdate, t.call.Now())
	if err == nil {
		err = t.call.PreparePatch(doc, &target)
	}
	if err != nil {
		return err
	}
	patch, err := doc.JSON(document.ForUpdate)
	if err != nil {
		return err
	}
	written := *stored
	return t.write(len(stored.JSON)+len(patch), func(w *revision.Writer) error {
		return w.Update(stored, &written, patch, t.call.Type.Required)
	})
}

func (t *dryRun) checkCreate(item *command.NewEntity) error {
	return t.write(len(item.JSON), func(w *revision.Writer) error {
		return w.Create(&entity.Entity{ID: item.ID, Created: item.Created, Modified: item.Modified, JSON: item.JSON})
	})
}

// write simulates a write that processes size bytes, and records its denial.
func (t *dryRun) write(size int, apply func(*revision.Writer) error) error {
	w, err := compiled.Writer(t.call.Req, t.view, t.call.Req.App.Number, t.call.Type.Collection, &t.settings)
	if err != nil {
		return err
	}
	w.Host = t
	w.Meter = &t.meter
	w.By = command.Caller{SubjectToRules: true, User: t.user.User}
	const decodedWeight = 70 // The writer decodes protected values in order to compare them.
	return t.call.Req.Compute(decodedWeight*size, func() error { return t.recordDenial(apply(w)) })
}

// Stamp implements [revision.Host].
func (t *dryRun) Stamp(entity.ID) (*rule.Stamp, error) { return rule.ParseStamp(t.settings.Stamp) }

// CheckRule implements [revision.Host].
func (t *dryRun) CheckRule(which int, e *entity.Entity) error {
	return t.checkRule(which, e, rule.Written)
}

// RunHook implements [revision.Host]. A dry run tests only access, so it runs no hook.
func (*dryRun) RunHook(*revision.Writer, *entity.Entity, *entity.Entity) (bool, error) {
	return false, nil
}

// CheckSchema implements [revision.Host]. A dry run tests only access, so it accepts every entity.
func (*dryRun) CheckSchema([]byte) error { return nil }

// recordDenial processes the result of a [revision.Writer]. It records a denial as the failure of
// the request, unless an earlier check has failed, and returns any other error.
func (t *dryRun) recordDenial(err error) error {
	denial, denied := errors.AsType[revision.Denial](err)
	switch {
	case t.Rule != nil && command.RejectionCause(err) != nil:
		return nil
	case !denied || command.RejectionCause(err) == nil:
		return revision.ClientError(err)
	}
	t.Rule = &ruleFailure{Name: denial.Step, On: "new", Part: command.RejectionCause(err).Message}
	return nil
}

// loadRule returns the rule with the given index, or nil if the rule is not set. It also loads the
// values of the rule's variables.
func (t *dryRun) loadRule(which int) (*rule.Rule, error) {
	if t.settings.Rules[which].Tree == "" {
		return nil, nil
	}
	r, err := rule.Decode(t.settings.Rules[which].Tree)
	if err != nil {
		return r, err
	}
	if err := query.LoadVariables(t.view, t.call.Req.App.Number, &t.user, r); err != nil {
		return r, err
	}
	if r.UsesGroups() && t.user.Groups == nil && !t.user.User.IsZero() {
		if err := query.LoadGroups(t.view, t.call.Req.App.Number, &t.user); err != nil {
			return r, err
		}
	}
	if r.UsesRoles() && t.user.Roles == nil {
		t.user.Roles, err = storage.RolesOf(t.view, t.call.Req.App.Number, t.user.User)
	}
	return r, err
}

// checkRule evaluates a rule against e and records a failure, unless an earlier rule has already
// failed.
func (t *dryRun) checkRule(which int, e *entity.Entity, version rule.Version) error {
	r, err := t.loadRule(which)
	if err != nil {
		return err
	}
	if r == nil || t.Rule != nil {
		return nil
	}
	part, err := r.FailedPart(&t.meter, &t.user, e, version)
	if err != nil {
		return err
	}
	if part == "" {
		return nil
	}
	t.Rule = &ruleFailure{Name: entity.RuleNames[which], On: []string{rule.Stored: "stored", rule.Written: "new"}[version]}
	// The long form of a path through a reference can exceed the length that Display accepts.
	t.Rule.Part = part
	if len(part) <= ql.MaxRule {
		t.Rule.Part, err = rule.Display(part, groupPaths(t.call, t.view))
	}
	return err
}

// recordListCondition records the condition that the read rule adds to queries.
func (t *dryRun) recordListCondition() error {
	r, err := t.loadRule(entity.RuleRead)
	if err != nil {
		return err
	}
	if r == nil {
		return nil
	}
	if n := r.Condition(&t.user); n != nil {
		t.Query = ql.Format(n)
	} else {
		t.Query = "true"
	}
	return nil
}

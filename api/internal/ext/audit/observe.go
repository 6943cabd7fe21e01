package audit

import (
	"cmp"
	"context"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

// Results of an event.
const (
	success = "success"
	denied  = "denied"
	failure = "failure"
	unknown = "unknown" // the server failed after it had proposed a command
)

// storeTimeout limits how long the response to an administrative change waits for its event.
const storeTimeout = 2 * time.Second

// Observe records the events of a request whose handler returned err. It must be called once, on
// the node that produces the response, and before the response is sent. It blocks only for a
// successful administrative change, until the event is stored or storing it has failed.
func (l *Log) Observe(req *wire.Request, err error) {
	a, p := &req.Audit, req.Principal
	switch {
	case a.SignIn.Method != "":
		l.observeSignIn(req, err)
	case p != nil && p.Token == "" && p.Kind != auth.Anonymous && req.ActionOf.IsZero():
		l.observeCredentials(req)
	}
	isFailedManagementRequest := err != nil && req.App == nil
	if p == nil || (a.Action == "" && !isFailedManagementRequest) {
		return
	}
	result, code := resultOf(req, err)
	action := a.Action
	if action == "" { // Denied management reads are recorded, although successful ones are not.
		if result != denied || a.SignIn.Method != "" {
			return
		}
		action = wire.AccessDenied
	}
	e := newEntry(req, action, result, code)
	setTarget(&e, req)
	manages := a.Authorized || p.Kind == auth.Superuser
	if e.account.IsZero() {
		manages = manages || p.Manages(e.Organization) || req.Access.Everything()
	} else {
		manages = manages || p.Identity() == auth.AdminIdentity(e.account)
	}
	// Any client may be able to call a function, so its requests count as those of users.
	manages = manages && req.ActionOf.IsZero()
	switch {
	case p.Kind == auth.Anonymous && (result != success || !req.MayHaveWritten()):
		return
	case result == failure && !manages:
		return
	case p.Kind == auth.Anonymous && a.Authorized && !a.Account.ID.IsZero():
		e.ActorType = actorType(a.Account.Kind)
		e.Actor = a.Account.ID
		e.ActorName = a.Account.Name
	}
	e.Pool = poolOf(action, result, manages)
	l.add(e)
	if e.Pool.Ordered() {
		ctx, cancel := context.WithTimeout(context.Background(), storeTimeout)
		defer cancel()
		l.Wait(ctx)
	}
}

// RecordBackup records a scheduled backup. The name is empty if the backup failed.
func (l *Log) RecordBackup(name string) {
	now := time.Now().UnixMilli()
	e := entity.AuditEvent{Pool: entity.AuditAccess, Time: now, Last: now, Count: 1, ActorType: "server", Action: "backup.create", Target: name, Result: success}
	if name == "" {
		e.Result = failure
	}
	l.add(entry{AuditEvent: e})
}

// RecordSuperuserMFAReset records that the superuser-reset-mfa setting has removed the superuser's
// second factor.
func (l *Log) RecordSuperuserMFAReset() {
	now := time.Now().UnixMilli()
	l.add(entry{AuditEvent: entity.AuditEvent{
		Pool: entity.AuditChanges, Time: now, Last: now, Count: 1, ActorType: "server", Action: "admin.mfa.remove", Target: "superuser", Detail: "superuser-reset-mfa", Result: success,
	}})
}

func resultOf(req *wire.Request, err error) (string, fault.Code) {
	if err == nil {
		return success, ""
	}
	switch status, code := wire.Describe(err); {
	case status == http.StatusUnauthorized, status == http.StatusForbidden:
		return denied, code
	case status >= http.StatusInternalServerError && req.MayHaveWritten():
		return unknown, code
	default:
		return failure, code
	}
}

// poolOf returns the pool of an event. manages reports whether the caller manages the target.
func poolOf(action, result string, manages bool) entity.AuditPool {
	data := isDataAction(action)
	switch {
	case !manages && result == denied:
		return entity.AuditDenied
	case !manages && data:
		return entity.AuditUserData
	case !manages:
		return entity.AuditUserChanges
	case data:
		return entity.AuditData
	case result != success, strings.HasSuffix(action, ".read"):
		return entity.AuditAccess
	}
	return entity.AuditChanges
}

// actorPool returns the pool for an event. It separates the events of API keys and application
// clients from those of administrators, so that a leaked key cannot evict the latter.
func actorPool(e *entity.AuditEvent) entity.AuditPool {
	switch {
	case e.Pool.Public(), e.ActorType != actorType(auth.APIKey) && e.ActorType != actorType(auth.AppClient):
		return e.Pool
	case e.Pool.Ordered():
		return entity.AuditKeyChanges
	}
	return entity.AuditKeyOther
}

// newEntry returns an event with the request's caller as its actor.
func newEntry(req *wire.Request, action, result string, code fault.Code) entry {
	now := req.Time().UnixMilli()
	e := entity.AuditEvent{Time: now, Last: now, Count: 1, ActorType: actorType(auth.Anonymous), Action: action, Result: result, Error: string(code), Request: req.ID()}
	if address := req.Address(); address.IsValid() {
		e.Address = address.WithZone("").String()
	}
	if req.Route != "" {
		e.Route = req.Method() + " " + req.Route
	}
	if p := req.Principal; p != nil {
		e.ActorType = actorType(p.Kind)
		e.Actor = p.ID
		e.ActorName = p.Username
		if p.Key != nil {
			e.ActorName = p.Key.Name
		}
	}
	if !req.ActionOf.IsZero() {
		e.ActorType = "function"
	}
	return entry{AuditEvent: e}
}

func actorType(k auth.Kind) string {
	switch k {
	case auth.Anonymous:
		return "guest"
	case auth.AppUser:
		return "user"
	case auth.Admin:
		return "admin"
	case auth.APIKey:
		return "api_key"
	}
	return strings.ReplaceAll(k.String(), " ", "_")
}

// setTarget sets the organization and the target of an event.
func setTarget(e *entry, req *wire.Request) {
	a := &req.Audit
	e.Organization = a.Organization
	e.OrganizationName = a.OrganizationName
	e.Application = a.Application
	e.Detail = a.Detail
	if app := req.App; app != nil {
		e.Organization = app.Organization
		e.OrganizationName = app.OrganizationName
		e.Application = app.String()
	}
	if strings.HasPrefix(e.Action, "admin.") || e.Organization.IsZero() {
		e.account = a.Account.ID
	}
	e.Target = cmp.Or(a.Target, a.Account.Name)
	// The path of a failed request, or of a public route, can contain anything.
	if e.Target != "" || e.Result != success {
		return
	}
	if req.Principal.Kind != auth.Anonymous || req.Access.May(auth.OpOf(req.Method()), req.Segments()) {
		e.Target = pathOf(req.Segments())
	}
}

// pathOf joins path segments, without the queries and parameters that they can contain.
func pathOf(segments []string) string {
	var b strings.Builder
	for _, s := range segments {
		if end := strings.IndexAny(s, ";\x00{"); end >= 0 {
			s = s[:end]
		}
		b.WriteString("/" + s)
	}
	return b.String()
}

// observeSignIn records an explicit sign-in, or rejected credentials.
func (l *Log) observeSignIn(req *wire.Request, err error) {
	s := &req.Audit.SignIn
	e := newEntry(req, "signin", success, "")
	e.Pool = entity.AuditAccess
	switch {
	case !s.Granted:
		_, code := resultOf(req, err)
		e.Pool = entity.AuditFailedSignIns
		e.Result = failure
		e.Error = string(cmp.Or(s.Failure, code, "incomplete"))
	case req.Principal.Kind != auth.Superuser: // The superuser can obtain the token of another administrator.
		e.ActorType = actorType(s.As.Kind)
		e.Actor = s.As.ID
		e.ActorName = s.As.Name
	}
	if s.As.ID.IsZero() {
		e.Pool = entity.AuditDenied
	}
	l.addSignIn(e, s.Method, s.As)
}

func (l *Log) addSignIn(e entry, method string, as wire.Identity) {
	e.Route = ""
	e.Detail = method
	e.Target = as.Name
	e.Organization = as.Organization
	if as.Kind == auth.Admin || as.Kind == auth.Superuser {
		e.account = as.ID
	}
	l.add(e)
}

// credentialUse identifies a caller that sends its secret with every request.
type credentialUse struct {
	caller  auth.Identity
	address netip.Addr
}

// maxCredentialUses is the number of callers whose last recorded use a node remembers.
const maxCredentialUses = 10_000

// observeCredentials records that a request was authenticated with a password, a client secret or
// an API key instead of a token. It records one request per caller, address and
// [entity.AuditWindow], so other requests cost only a map lookup.
func (l *Log) observeCredentials(req *wire.Request) {
	p, now := req.Principal, req.Time().UnixMilli()
	use := credentialUse{p.Identity(), req.Address().WithZone("")}
	l.uses.RLock()
	last := l.uses.recorded[use]
	l.uses.RUnlock()
	if now-last < entity.AuditWindow {
		return
	}
	as, method, application, err := l.identify(req.Context(), p)
	if err != nil {
		return // The caller's next request is recorded instead.
	}
	if as.ID.IsZero() {
		return
	}
	l.uses.Lock()
	if len(l.uses.recorded) >= maxCredentialUses {
		clear(l.uses.recorded)
	}
	l.uses.recorded[use] = now
	l.uses.Unlock()
	e := newEntry(req, "signin", success, "")
	e.Pool = entity.AuditAccess
	e.ActorName = as.Name
	e.Application = application
	if p.IsLimitedKey() { // A limited key cannot manage the organization.
		e.Pool = entity.AuditUserData
	}
	l.addSignIn(e, method, as)
}

// identify returns the identity of a caller that has no token, and how it authenticated. For an
// application's API key, it also returns the name of the application.
func (l *Log) identify(ctx context.Context, p *auth.Principal) (as wire.Identity, method, application string, err error) {
	switch {
	case p.IsAdmin():
		return wire.Identity{Kind: p.Kind, ID: p.ID, Name: p.Username}, "basic", "", nil
	case p.Key == nil:
		as, err = l.dir.IdentifyClient(ctx, p.Kind, p.ID)
		return as, "client_credentials", "", err
	case p.App.IsZero():
		as.Organization = p.Organizations[0]
	default:
		if as, err = l.dir.IdentifyClient(ctx, auth.AppClient, p.App); as.ID.IsZero() {
			return as, "", "", err
		}
		application = as.Name
	}
	return wire.Identity{Kind: p.Kind, ID: p.ID, Name: p.Key.Name, Organization: as.Organization}, "api_key", application, nil
}

// isDataAction reports whether an action can be part of an application's ordinary traffic.
func isDataAction(action string) bool {
	return slices.ContainsFunc([]string{"entities.", "user.", "group.", "team."}, func(prefix string) bool { return strings.HasPrefix(action, prefix) })
}

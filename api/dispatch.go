package api

import (
	"context"
	"errors"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

func errStarting() error {
	return fault.New(fault.NoQuorum, "this node is starting or waiting for a majority of the nodes; retry later")
}

// errRequiresFresh means that a request was authenticated against possibly stale data, but its
// route requires up-to-date data. The error is never sent to the client.
var errRequiresFresh = errors.New("route does not allow stale reads")

// dispatch authenticates a request, finds its handler and calls the handler.
func (s *Server) dispatch(req *wire.Request) (*wire.Response, error) {
	parts := s.parts.Load()
	if parts == nil {
		return nil, errStarting()
	}
	if !req.ActionOf.IsZero() {
		if err := parts.tables.checkAction(req); err != nil {
			return nil, err
		}
	} else if req.IsNested() {
		if e, _ := parts.match(req.Context(), req.Method(), req.Segments()); e.has(req.Method(), route.Stream) {
			return nil, fault.New(fault.ForbiddenOperation, "live queries are not available to ctx.client")
		}
	}
	if err := parts.classifyCall(req); err != nil {
		return nil, err
	}
	segments := req.Segments()
	e := parts.tables.top.find(segments)
	switch {
	case e != nil && e.open:
		return e.handle(req)
	case segments[0] == "status" || req.Monitoring:
		return nil, wire.NoRoute(false)
	}
	if e.requiresFresh() {
		req.IgnoreStale()
	}
	diagnostic := e.has(req.Method(), route.Diagnostic)
	if parts.Starting() && !diagnostic && !req.Stale() {
		return nil, errStarting()
	}
	if err := checkLocal(req, parts, e.neededApplication(req.Method(), segments)); err != nil {
		return nil, err
	}
	if parts.Peers != nil && (!diagnostic || req.Method() != "GET") {
		if err := parts.CheckClock(); err != nil {
			return nil, err
		}
	}
	if req.MayExceedParameters() { // Authentication may read the body, so set the size limit first.
		matched, _ := parts.match(req.Context(), req.Method(), segments)
		if err := req.LimitBody(matched.bodyLimit(req.Method())); err != nil {
			return nil, err
		}
	}
	checksOrigin := s.cfg.LocalOnly && !isApplicationPath(segments)
	if checksOrigin && req.HasForeignOrigin() && !parts.IsHostedForm(req) {
		return nil, fault.New(fault.ForbiddenOperation, "a loopback server does not accept management requests from the origin %.300q; add it to --allowed-origins", req.Header("Origin"))
	}
	authenticate := s.authenticate
	if diagnostic {
		authenticate = s.authenticateWithoutQuorum
	}
	if err := authenticate(req, parts); err != nil && !demote(req, err) {
		return nil, parts.countAuthFailure(req, segments, err)
	}
	if req.Principal == nil {
		return nil, errors.New("authentication did not set a principal")
	}
	reply, err := parts.route(req, segments, e)
	if errors.Is(err, errRequiresFresh) {
		req.IgnoreStale()
		return s.dispatch(req)
	}
	// The offset of a PATCH already keeps it from being applied twice.
	if req.Method() == "GET" || req.Method() == "PATCH" || req.Deferred != nil {
		return reply, err
	}
	return parts.reconcileIdempotent(req, segments, reply, err)
}

// route dispatches an authenticated request. e is the matching endpoint in the top-level route
// table, or nil if there is none.
func (p *Parts) route(req *wire.Request, segments []string, e *endpoint) (*wire.Response, error) {
	switch area := segments[0]; {
	case area == "system" && req.Principal.Kind != auth.Superuser:
		e.classify(req)
		return nil, wire.NoSystemAccess() // Do not reveal which system routes exist.
	case e != nil:
		return e.handle(req)
	case area == "management" || area == "system":
		return nil, wire.NoRoute(false)
	}
	return p.application(req, segments)
}

// authenticate identifies the caller. During a stale read, the local replica may not yet contain
// the caller's account or application, so authenticate retries with up-to-date data before
// rejecting the request.
func (s *Server) authenticate(req *wire.Request, parts *Parts) error {
	if !req.ActionOf.IsZero() {
		req.Principal = &auth.Principal{Kind: auth.AppClient, ID: req.ActionOf, App: req.ActionOf}
		return nil
	}
	err := parts.identify(req)
	if req.Stale() && fault.ClientError(err) != nil {
		req.RequireFresh()
		err = parts.identify(req)
	}
	return err
}

// authenticateWithoutQuorum is like authenticate, but falls back to the local, possibly stale
// replica of the registry if the node cannot reach a quorum.
func (s *Server) authenticateWithoutQuorum(req *wire.Request, parts *Parts) error {
	if !fault.Is(parts.Serving(req.Context()), fault.NoQuorum) {
		if err := s.authenticate(req, parts); !fault.Is(err, fault.NoQuorum) {
			return err
		}
	}
	req.AllowStale()
	return parts.identify(req)
}

// application resolves the application at the start of a path and dispatches the request by the
// remaining segments.
func (p *Parts) application(req *wire.Request, segments []string) (*wire.Response, error) {
	app, rest, err := p.resolve(req.Context(), segments)
	if fault.Is(err, fault.OrganizationApplicationNotFound) && req.Stale() {
		req.RequireFresh()
		app, rest, err = p.resolve(req.Context(), segments)
	}
	if err != nil {
		return nil, err
	}
	path, open := p.tables.reserved.tablePath(rest, req.Method())
	if req.Stale() && path != nil && p.tables.applications.find(path).requiresFresh() {
		return nil, errRequiresFresh
	}
	if err := p.admit(req, app); err != nil {
		return nil, err
	}
	req.App = app
	req.Identify()
	req.SetSegments(rest)
	access, err := p.Access(req.Context(), req.Principal, app)
	if demote(req, err) {
		access, err = p.Access(req.Context(), req.Principal, app)
	}
	if err != nil && !fault.Is(err, fault.Unauthorized) && !fault.Is(err, fault.NotImplemented) {
		return nil, err
	}
	if err == nil {
		req.Access = access // If looking up the caller's permissions failed, req.Access stays zero and grants nothing.
	}
	if err != nil && !open {
		req.Audit.Action = wire.AccessDenied
		return nil, err
	}
	caller := req.Principal
	if err != nil { // An open route treats a caller of another tenant like a guest.
		caller = auth.Guest()
	}
	if err := p.checkOpenAccess(req, caller); err != nil {
		req.Access = auth.Access{}
		return nil, err
	}
	resp, err := p.applicationRoute(req, path)
	return resp, explainReserved(req, rest, path != nil, err)
}

// checkOpenAccess rejects the remote guests and users of an application that is open by default.
// The server's own forms have the origin "null", so their token identifies them instead.
func (p *Parts) checkOpenAccess(req *wire.Request, caller *auth.Principal) error {
	if req.App.OpenChosen || req.App.ID == entity.ManagementID {
		return nil
	}
	return p.CheckOpenAccess(req.Context(), caller, req.App, func() bool {
		return req.IsLocal() || (req.IsFromThisMachine() && p.IsHostedForm(req))
	})
}

// applicationRoute calls the handler for a result of [reservedWords.tablePath].
func (p *Parts) applicationRoute(req *wire.Request, path []string) (*wire.Response, error) {
	if path == nil {
		return p.tables.data.handle(req)
	}
	e := p.tables.applications.find(path)
	if e == nil {
		return nil, wire.NoRoute(false)
	}
	req.SetSegments(path)
	return e.handle(req)
}

// isApplicationPath reports whether a path is outside /management and /system, and so may refer to
// an application.
func isApplicationPath(segments []string) bool {
	return segments[0] != "management" && segments[0] != "system"
}

// neededApplication returns the path segments that identify the application whose data a request
// accesses, and possibly the rest of the path. It returns nil if the request accesses only the
// registry. e is the request's endpoint in the top-level table, and may be nil.
func (e *endpoint) neededApplication(method string, segments []string) []string {
	if isApplicationPath(segments) {
		return segments
	}
	if r := e.route(method); r != nil && r.Needs == route.AppData {
		return r.Application(segments)
	}
	return nil
}

// checkLocal verifies, before the body is read, that this node can serve the application named in
// segments, which may be nil. It ignores other errors in the path, which are reported later.
func checkLocal(req *wire.Request, parts *Parts, segments []string) error {
	if parts.Peers != nil && req.InSession() && parts.CheckLocal(entity.Management) != nil {
		// Do not forward a request that was authenticated by the portal's session cookie. The
		// access token in that cookie must never appear in a response body, but the other node
		// would treat it as an ordinary token and could return it.
		return errStarting()
	}
	if parts.Peers == nil || segments == nil {
		return nil
	}
	app, rest, err := parts.resolve(req.Context(), segments)
	if err != nil {
		return nil
	}
	req.SetLocalApplication(app.Number)
	if isApplicationPath(req.Segments()) {
		req.AppNumber = app.Number
	}
	req.Organization = app.Organization // It also pays for forwarding the request.
	req.Identify()
	if m := &req.Mutation; m.IsCall && m.Partition == 0 {
		m.Partition = parts.FirstPartition(req.Context(), app.Number)
	}
	err = parts.CheckLocal(app.Number)
	if err != nil && req.Forwarded && !errors.Is(err, entity.ErrLeaderUnreachable) {
		parts.SyncRoutes(req.Context()) // The sender may already know of a move to this node.
		err = parts.CheckLocal(app.Number)
	}
	if req.Stale() && errors.Is(err, entity.ErrLeaderUnreachable) {
		return nil
	}
	if err != nil {
		return err
	}
	if parts.PreferLeader == nil || req.Method() != "POST" {
		return nil
	}
	if req.Forwarded || req.InSession() || req.Mutation.Restarts > 0 {
		return nil
	}
	return parts.PreferLeader(req.Context(), app, rest)
}

// resolve looks up the application at the start of a path, in any supported form, and returns it
// with the remaining segments.
func (p *Parts) resolve(ctx context.Context, segments []string) (*wire.Application, []string, error) {
	switch segments[0] {
	case "apps", "applications":
		if len(segments) == 1 {
			return nil, nil, fault.New(fault.NotFound, "no such resource")
		}
		id, ok := entity.ParseID(segments[1])
		if !ok {
			return nil, nil, notFound(segments[1:], 1)
		}
		app, err := p.ResolveID(ctx, id)
		return app, segments[2:], err
	case "orgs", "organizations", "o":
		segments = segments[1:]
		if len(segments) == 0 {
			return nil, nil, fault.New(fault.NotFound, "no such resource")
		}
	default:
		// A UUID in the first segment can identify an application or an organization. Try the
		// application first.
		if id, ok := entity.ParseID(segments[0]); ok {
			app, err := p.ResolveID(ctx, id)
			if err == nil || !fault.Is(err, fault.OrganizationApplicationNotFound) || len(segments) == 1 {
				return app, segments[1:], err
			}
		}
	}
	if len(segments) == 1 {
		return nil, nil, fault.New(fault.NotAllowed, "path must name an application; use /management/orgs to access an organization")
	}
	organization := segments[0]
	rest := segments[1:]
	switch rest[0] {
	case "apps", "applications", "a":
		if len(rest) > 1 {
			rest = rest[1:]
		}
	}
	app, err := p.Resolve(ctx, organization, rest[0])
	return app, rest[1:], err
}

func notFound(segments []string, names int) error {
	return fault.New(fault.OrganizationApplicationNotFound, "Could not find application for %s from URI: %s",
		strings.Join(segments[:names], "/"), strings.Join(segments, "/"))
}

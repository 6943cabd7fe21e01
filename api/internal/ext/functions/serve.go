package functions

import (
	"bytes"
	"cmp"
	"context"
	"errors"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

const maxBody = 4 << 20 // largest arguments of any kind

// PreferLeader returns a [wire.PreferLeaderError] if a path under an application calls a mutation
// and the partition's leader is another node. Mutations conflict less on the leader, where they
// share one set of contention queues.
func (s *Service) PreferLeader(ctx context.Context, app *wire.Application, segments []string) error {
	if len(segments) != 2 || !wire.IsFunctionsWord(segments[0]) {
		return nil
	}
	forward := s.checkLeader(ctx, app.Number, false)
	if forward == nil {
		return nil
	}
	// This is only a hint, so stale data suffices and the handler reports any error.
	var f *entity.Function
	if v, _, err := s.parts.Cluster.StaleView(ctx, app.Number); err == nil {
		_ = cluster.WithView(v, func(v *storage.View) error {
			d, err := s.programs.get(v, app)
			if err == nil {
				f = d.manifest.Function(segments[1])
			}
			return err
		})
	}
	if f == nil || f.Kind != entity.FunctionMutation {
		return nil
	}
	return forward
}

// readDeployed returns the current deployment of an application.
func (s *Service) readDeployed(ctx context.Context, app *wire.Application) (d *deployed, err error) {
	err = cluster.Read(ctx, s.parts.Cluster, app.Number, func(v *storage.View) (err error) {
		d, err = s.programs.get(v, app)
		return err
	})
	return d, err
}

// serve calls the function that a request names.
func (s *Service) serve(c *route.Call) (*wire.Response, error) {
	d, err := s.readDeployed(c.Req.Context(), c.Req.App)
	if err != nil {
		return nil, err
	}
	if f := d.manifest.Function(c.Req.Segments()[1]); f != nil && f.Kind == entity.FunctionEndpoint {
		return s.serveEndpoint(c.Req, d, f)
	}
	if c.Req.IsSite() {
		return nil, s.sandboxError(c.Req.App, errReplaced)
	}
	if c.Req.Deferred != nil {
		return nil, c.Req.Deferred
	}
	if err := c.Req.RejectConditional(); err != nil {
		return nil, err
	}
	result, err := s.serveByKind(c.Req, d)
	if result != nil && result.Rejected {
		// A Rejection is final. Keep the server from reconciling it with the idempotency key, under
		// which it is recorded as a successful command.
		_, _, failed := c.Req.PrepareCommand(0)
		return nil, cmp.Or(failed, err, rejection(result))
	}
	if err != nil {
		return nil, err
	}
	if result.IsTruncated() {
		return c.Req.Entities("").Field("data", nil).Truncated(), nil
	}
	return c.Req.Entities("").RawField("data", result.JSON), nil
}

func (s *Service) serveByKind(req *wire.Request, d *deployed) (*command.FunctionResult, error) {
	ctx := req.Context()
	name := req.Segments()[1]
	// A retry gets the recorded outcome even if the function has since been changed or removed.
	key, keyed, err := req.IdempotencyKey(0)
	if err != nil {
		return nil, err
	}
	options := commitOptions{prepare: func() error { _, _, err := req.PrepareCommand(0); return err }}
	if keyed {
		options.key = &key
		if result, found, err := s.recorded(ctx, req.App.Number, &key); found {
			prepareErr := options.prepare()
			return result, cmp.Or(prepareErr, err)
		} else if err != nil {
			return nil, err
		}
	}
	admit := func(ctx context.Context, f *entity.Function) error { return s.authorize(ctx, req, name, f) }
	f := d.manifest.Function(name)
	if err := s.checkCall(req, f, admit); err != nil {
		return nil, err
	}
	args, err := readArgs(req, runtimeOf(f.Kind).maxArgs)
	if err != nil {
		return nil, err
	}
	r := s.newRun(req.App, d, f, callerOf(req), args)
	r.admit = admit
	var result *command.FunctionResult
	if f.Kind == entity.FunctionMutation {
		s.shareCall(req, &options)
		if result, err = r.mutate(ctx, options); errors.As(err, new(wire.PreferLeaderError)) {
			return nil, err // The leader logs the call.
		}
	} else if f.Kind == entity.FunctionAction {
		result, err = s.serveAction(req, r)
	} else {
		result, err = r.query(ctx)
	}
	return result, r.finishRequest(req, result, err)
}

// checkCall returns an error unless the request may run f, which is nil if it does not exist.
func (s *Service) checkCall(req *wire.Request, f *entity.Function, admit func(context.Context, *entity.Function) error) error {
	enabledErr := s.checkEnabled(req.Context(), req.App)
	admitErr := admit(req.Context(), f)
	if err := cmp.Or(enabledErr, admitErr); err != nil {
		return err
	}
	switch {
	case req.IsNested() && f.Kind != entity.FunctionQuery && f.Kind != entity.FunctionMutation:
		return fault.New(fault.ForbiddenOperation, "ctx.client and ctx.app can call only queries and mutations; %s is an %s", f.Name, kindNames[f.Kind])
	case f.Kind != entity.FunctionEndpoint && (len(req.Segments()) > 2 || req.Method() != "POST"):
		return wire.NoRoute(len(req.Segments()) == 2)
	}
	return nil
}

// finishRequest is like [run.finish], but also identifies the run in the response.
func (r *run) finishRequest(req *wire.Request, result *command.FunctionResult, err error) error {
	// The response takes over the run's charge. A mutation has a small result, and must not fail now.
	if err == nil && r.function.Kind != entity.FunctionMutation {
		size := len(result.JSON)
		if r.loop != nil {
			size += r.loop.responseBytes
		}
		err = req.ReserveResponse(size)
	}
	err = r.finish(result, err)
	// Without the header, a 5xx response counts as a failure of the server.
	byTenant := fault.Is(err, fault.FunctionFailed) || errors.As(err, new(tenantOverload)) || errors.As(err, new(contentionError))
	if err == nil || fault.ClientError(err) != nil || byTenant {
		req.SetResponseHeader(wire.RunHeader, r.record.ID)
	}
	return err
}

// authorize returns an error unless the request's caller may call f, which is nil if there is no
// such function. Only administrators can distinguish a missing function from a private one.
func (s *Service) authorize(ctx context.Context, req *wire.Request, name string, f *entity.Function) (err error) {
	allowed := req.Access.Everything()
	switch {
	case f == nil || f.Kind == entity.FunctionBefore || f.Kind == entity.FunctionAfter || isMigration(f):
		if allowed {
			return fault.New(fault.EntityNotFound, "the deployment has no callable function %.128q", name)
		}
	case allowed || f.Allow == entity.AllowAnyone:
		return nil
	case f.Allow == entity.AllowUsers:
		_, isUser := req.User()
		allowed = isUser && !req.Principal.AnonymousUser
	case f.Allow == entity.AllowRoles:
		allowed, err = s.parts.Directory.HasRole(ctx, req.App.Number, req.Principal, f.Roles)
		if err != nil {
			return err
		}
	}
	if !allowed {
		return fault.New(fault.Unauthorized, "function %.128q does not exist, or the caller may not call it", name)
	}
	return nil
}

func callerOf(req *wire.Request) caller {
	if req.Access.Everything() {
		admin := adminCaller()
		admin.action = !req.ActionOf.IsZero()
		return admin
	}
	if user, isUser := req.User(); isUser {
		return userCaller(user, req.Principal.Username)
	}
	return guestCaller()
}

func adminCaller() caller { return caller{Cause: entity.Cause{Admin: true}, label: "admin"} }

func guestCaller() caller { return caller{label: "guest"} }

func userCaller(id entity.ID, username string) caller {
	return caller{Cause: entity.Cause{User: id}, username: username, label: "user:" + username}
}

// readArgs returns the arguments in a request body. An empty body means an empty object.
func readArgs(req *wire.Request, limit int) ([]byte, error) {
	args, err := req.JSON()
	switch {
	case err != nil:
		return nil, err
	case args == nil:
		return []byte("{}"), nil
	case len(args) > limit:
		return nil, fault.New(fault.RequestTooLarge, "arguments must be at most %d bytes long (got %d)", limit, len(args))
	}
	return bytes.TrimSpace(args), nil
}

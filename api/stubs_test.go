package api

import (
	"context"
	"errors"
	"net"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/openapi"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// stubs holds the behavior of a test server's dependencies. The server is a standalone node
// unless CheckLocal, CheckForwarded or ForwardTargets is set.
type stubs struct {
	route.Hooks
	Routes []route.Route

	Authenticate func(*wire.Request, directory.Credentials) error
	Resolve      func(ctx context.Context, organization, application string) (*wire.Application, error)
	ResolveID    func(context.Context, entity.ID) (*wire.Application, error)
	Access       func(context.Context, *auth.Principal, *wire.Application) (auth.Access, error)

	Starting bool
	Failure  error // result of Serving and Healthy

	CheckLocal     func(entity.AppID) error
	CheckForwarded func() error
	LivePeers      []string
	ForwardTargets func(error) []string
	Dial           func(ctx context.Context, node string) (net.Conn, error)
	Call           func(ctx context.Context, node, path string, body []byte) ([]byte, error)
}

func (s *stubs) parts() Parts {
	all := stubbed{s: s}
	p := Parts{Resolver: all, Node: all, Core: all, Hooks: s.Hooks, Routes: s.Routes}
	if s.CheckLocal != nil || s.CheckForwarded != nil || s.ForwardTargets != nil {
		p.Peers = all
	}
	return p
}

// restub replaces the Resolver and the Peers of a running server.
func (ts *testServer) restub(s *stubs) {
	p := *ts.parts.Load()
	p.Resolver, p.Peers = stubbed{s: s}, stubbed{s: s}
	ts.parts.Store(&p)
}

// stubbed implements the interfaces in [Parts].
type stubbed struct {
	emptyCluster
	s *stubs
}

func (b stubbed) Authenticate(req *wire.Request, c directory.Credentials) error {
	return b.s.Authenticate(req, c)
}

func (b stubbed) Resolve(ctx context.Context, organization, application string) (*wire.Application, error) {
	return b.s.Resolve(ctx, organization, application)
}

func (b stubbed) ResolveID(ctx context.Context, id entity.ID) (*wire.Application, error) {
	return b.s.ResolveID(ctx, id)
}

func (b stubbed) Access(ctx context.Context, p *auth.Principal, app *wire.Application) (auth.Access, error) {
	return b.s.Access(ctx, p, app)
}

func (stubbed) CheckOpenAccess(context.Context, *auth.Principal, *wire.Application, func() bool) error {
	return nil
}

func (stubbed) Serve(e *route.Entry, req *wire.Request) (*wire.Response, error) {
	return new(route.Resolver).Serve(e, req)
}

func (b stubbed) Starting() bool                      { return b.s.Starting }
func (b stubbed) Serving(context.Context) error       { return b.s.Failure }
func (b stubbed) Healthy(context.Context) error       { return b.s.Failure }
func (stubbed) Status(details bool) any               { return details }
func (stubbed) Metrics() (string, []byte)             { return "text/plain", []byte("up 1\n") }
func (stubbed) CountRequest(entity.AppID, bool, bool) {}

func (stubbed) Collections(*wire.Request) ([]openapi.Collection, error) { return nil, nil }
func (stubbed) CountTraffic(next wire.Handler) wire.Handler             { return next }
func (stubbed) IsHostedForm(*wire.Request) bool                         { return false }
func (stubbed) FileBytes() int64                                        { return 1 << 29 }
func (stubbed) UploadBytes() int64                                      { return 1 << 30 }

func (stubbed) Replay(*wire.Request, *command.Record) (*wire.Response, error) {
	return nil, errors.ErrUnsupported
}

func (b stubbed) LivePeers() []string                                         { return b.s.LivePeers }
func (stubbed) FirstPartition(context.Context, entity.AppID) entity.Partition { return 0 }
func (stubbed) SyncRoutes(context.Context)                                    {}
func (stubbed) CheckClock() error                                             { return nil }

func (b stubbed) DialAPI(ctx context.Context, node string) (net.Conn, error) {
	return b.s.Dial(ctx, node)
}

func (b stubbed) CallAPI(ctx context.Context, node, path string, body []byte) ([]byte, error) {
	return b.s.Call(ctx, node, path, body)
}

func (b stubbed) ForwardTargets(err error) []string {
	if b.s.ForwardTargets == nil {
		return nil
	}
	return b.s.ForwardTargets(err)
}

func (b stubbed) CheckLocal(app entity.AppID) error {
	if b.s.CheckLocal == nil {
		return nil
	}
	return b.s.CheckLocal(app)
}

func (b stubbed) CheckForwarded() error {
	if b.s.CheckForwarded == nil {
		return nil
	}
	return b.s.CheckForwarded()
}

func (stubbed) FailurePage(context.Context, *wire.Request, *wire.Application, int) *wire.Response {
	return nil
}

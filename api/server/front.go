package server

import (
	"context"
	"net/http"
	"strings"

	"github.com/trellisdb/trellis/api"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/collections"
	"github.com/trellisdb/trellis/api/openapi"
	"github.com/trellisdb/trellis/internal/metrics"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// installAPI installs the request handlers, after which the API serves requests.
func (s *Server) installAPI() error {
	metrics.OnScrape(s.registry, s.collect)
	parts := api.Parts{
		Resolver: s.Accounts.Resolver(), Node: apiNode{s.Node, s}, Core: apiCore{s},
		Hooks: s.host.Hooks, Routes: s.host.Routes(), Requests: s.diagnostics.requests,
	}
	peers := s.Node.ForwardListener()
	if peers == nil {
		return s.front.Install(parts)
	}
	parts.Peers, parts.EnvelopeKey = apiNode{s.Node, s}, envelopeKey(s.cfg.Node.Secret)
	if secondary := s.cfg.Node.SecondarySecret; len(secondary) > 0 {
		parts.SecondaryEnvelopeKey = new(envelopeKey(secondary))
	}
	if err := s.front.Install(parts); err != nil {
		return err
	}
	s.Node.HandleAPICalls(s.front.ServeCall)
	s.serving.Go(func() { s.failed <- s.front.ServePeers(peers) })
	return nil
}

// apiNode implements [api.Node] and [api.Peers].
type apiNode struct {
	*node.Node
	server *Server
}

func (n apiNode) CheckClock() error         { return n.Clock().Check() }
func (n apiNode) Starting() bool            { return !n.server.started.Load() }
func (n apiNode) Status(details bool) any   { return n.server.status(details) }
func (n apiNode) Metrics() (string, []byte) { return n.server.renderMetrics() }

// Propose implements [api.Node].
func (n apiNode) Propose(ctx context.Context, app entity.AppID, cmd command.Command) (command.Outcome, error) {
	return n.server.host.Commands.Propose(ctx, app, cmd)
}

func (n apiNode) CountRequest(app entity.AppID, write, rateLimited bool) {
	n.Load().CountRequest(app, write, rateLimited)
}

// apiCore implements [api.Core].
type apiCore struct{ s *Server }

func (c apiCore) Collections(req *wire.Request) ([]openapi.Collection, error) {
	return collections.Describer(c.s.Data)(req)
}

func (c apiCore) Replay(req *wire.Request, rec *command.Record) (*wire.Response, error) {
	return c.s.Data.Replay(req, rec)
}

func (c apiCore) FailurePage(ctx context.Context, req *wire.Request, app *wire.Application, status int) *wire.Response {
	return c.s.Accounts.FailurePage(ctx, req, app, status)
}

func (c apiCore) CountTraffic(next wire.Handler) wire.Handler { return c.s.requests.Counting(next) }
func (c apiCore) IsHostedForm(req *wire.Request) bool         { return c.s.Accounts.IsHostedForm(req) }
func (c apiCore) FileBytes() int64                            { return c.s.Assets.Spool().FileBytes() }
func (c apiCore) UploadBytes() int64                          { return c.s.Assets.Spool().UploadBytes() }

// Routes returns the server's complete route table, including the operations of the data route.
func (s *Server) Routes() []*route.Entry { return s.front.Routes() }

// CallPeer implements [ext.API].
func (s *Server) CallPeer(ctx context.Context, node, path string, body []byte) ([]byte, error) {
	return s.front.CallPeer(ctx, node, path, body)
}

// ServeAction serves a request that an action makes with full access to the application app. The
// caller must close the response body. Without a configured base URL, links in the response and in
// emails refer to this node.
func (s *Server) ServeAction(app entity.ID, req *http.Request) (*http.Response, error) {
	_, req.Host, _ = strings.Cut(s.URL(), "://")
	return s.front.ServeAction(app, req)
}

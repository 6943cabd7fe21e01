package api

import (
	"context"
	"errors"
	"net"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/requestlog"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/openapi"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// Parts holds the routes and dependencies that a [Server] needs to serve requests.
type Parts struct {
	Resolver
	Node
	Core
	Peers // nil on a standalone node
	route.Hooks

	Routes []route.Route // all routes except the built-in ones
	// Requests, which may be nil, records the API requests that this node responds to.
	Requests *requestlog.Log

	// EnvelopeKey authenticates forwarded requests. All nodes must use the same key, and it must not
	// be derivable from a backup.
	EnvelopeKey auth.Key
	// SecondaryEnvelopeKey, if not nil, is also accepted, so that the key can be rotated.
	SecondaryEnvelopeKey *auth.Key

	tables tables
	apiDoc *openapi.API
	meter  *fairshare.RateLimiter // request counters for rate limiting
}

// Resolver identifies the caller and the application of a request, and enforces the policies of
// routes. [route.Resolver] implements it.
type Resolver interface {
	// Authenticate identifies the caller and sets Request.Principal, even if the request has no
	// credentials. It returns an error if the credentials are invalid.
	Authenticate(*wire.Request, directory.Credentials) error
	// Resolve looks up an application within an organization. Each can be given as a name or a UUID.
	// It returns an OrganizationApplicationNotFound error if the application does not exist.
	Resolve(ctx context.Context, organization, application string) (*wire.Application, error)
	// ResolveID is like Resolve for the UUID of an application.
	ResolveID(ctx context.Context, id entity.ID) (*wire.Application, error)
	// Access returns the permissions of a principal in an application. It returns an error if the
	// credentials belong to another application.
	Access(context.Context, *auth.Principal, *wire.Application) (auth.Access, error)
	// CheckOpenAccess returns an error if the principal may not use an application that is open by
	// default. isLocal reports whether the caller is local.
	CheckOpenAccess(ctx context.Context, p *auth.Principal, app *wire.Application, isLocal func() bool) error
	// Serve enforces the policy of a route and calls its handler.
	Serve(*route.Entry, *wire.Request) (*wire.Response, error)
}

// Node is the node on which the server runs.
type Node interface {
	cluster.Node // stores the outcomes of requests with an idempotency key

	// Starting reports whether the node is still waiting for a quorum. A starting node serves only
	// diagnostics and stale reads.
	Starting() bool
	// Serving returns nil if the node can serve requests.
	Serving(context.Context) error
	// Healthy returns nil if the node is serving and all of its replicas are up to date.
	Healthy(context.Context) error
	// Status returns the node-specific part of the /status response. The argument is true if the
	// caller is an operator and may see details.
	Status(details bool) any
	// Metrics returns the response to GET /metrics.
	Metrics() (contentType string, body []byte)
	// CountRequest is called for each request to an application that this node serves or rejects
	// because of a rate limit. It must not block.
	CountRequest(app entity.AppID, write, rateLimited bool)
}

// Core is the part of the Usergrid handlers that the server uses outside their routes.
type Core interface {
	// Collections returns the collections that the caller may see in the request's application.
	Collections(*wire.Request) ([]openapi.Collection, error)
	// Replay responds to a retry on the application data route with the recorded entities.
	Replay(*wire.Request, *command.Record) (*wire.Response, error)
	// CountTraffic wraps the handler of a route that has the flag [route.AppTraffic].
	CountTraffic(wire.Handler) wire.Handler
	// IsHostedForm reports whether a request submits one of the server's own forms with a valid token.
	IsHostedForm(*wire.Request) bool
	// FailurePage returns the hosted page for status 429 or 503. app is nil if it is unknown.
	FailurePage(ctx context.Context, req *wire.Request, app *wire.Application, status int) *wire.Response
	// UploadBytes returns the maximum Content-Length of a file upload, which is not held in memory.
	UploadBytes() int64
	// FileBytes returns the maximum size of a file.
	FileBytes() int64
}

// Peers connects the server to the other nodes of a cluster.
type Peers interface {
	// LivePeers returns the other live nodes. The server exchanges request counts with them to
	// enforce rate limits across the cluster.
	LivePeers() []string
	// ForwardTargets returns the nodes to which a request that failed with err can be forwarded, in
	// order of preference. It returns none unless err means that another node must handle the request.
	ForwardTargets(err error) []string
	// DialAPI connects to the API of another node.
	DialAPI(ctx context.Context, node string) (net.Conn, error)
	// CallAPI runs [Server.ServeCall] on another node.
	CallAPI(ctx context.Context, node, path string, body []byte) ([]byte, error)

	// FirstPartition returns an application's partition, or 0 if it is unknown.
	FirstPartition(context.Context, entity.AppID) entity.Partition
	// SyncRoutes waits briefly for this node to learn of recent moves.
	SyncRoutes(context.Context)

	// CheckLocal returns an error if this node cannot serve an application. It is called before the
	// request body is read.
	CheckLocal(entity.AppID) error
	// CheckForwarded returns an error if this node should decline the forwarded requests that need a
	// quorum.
	CheckForwarded() error
	// CheckClock returns an error if this node's clock is wrong. The node would then accept expired
	// credentials or reject valid ones, so it serves only diagnostics.
	CheckClock() error
}

func (p *Parts) validate() error {
	if p.Resolver == nil || p.Node == nil || p.Core == nil || len(p.Routes) == 0 {
		return errors.New("api: Parts must have a Resolver, a Node, a Core and Routes")
	}
	return nil
}

package route

import (
	"context"

	"github.com/trellisdb/trellis/api/internal/base/wire"
)

// Hooks lets extensions take part in the dispatching of requests by package api.
// Every field may be nil.
type Hooks struct {
	// Sites handles all requests for the host names that do not serve the API.
	Sites Sites
	// EndpointAt returns the name of the function that serves a request path on an application's
	// site, or "".
	EndpointAt func(ctx context.Context, app *wire.Application, path string) (string, error)
	// PreferLeader returns a [wire.PreferLeaderError] if a POST to the given path under an
	// application should be forwarded to the partition's leader.
	PreferLeader func(ctx context.Context, app *wire.Application, segments []string) error
	// Audit receives each request that this node responds to, with its error.
	Audit func(*wire.Request, error)
	// PeerCalls holds the handlers for calls from other nodes, by path.
	PeerCalls map[string]func(body []byte) ([]byte, error)
}

// Sites resolves host names.
type Sites interface {
	// Resolve returns the site that the value of a Host header names, or nil if the name serves the
	// API. After an error, neither may be served. mayBeStale reports whether the request is meant to
	// work without a quorum.
	Resolve(ctx context.Context, host []byte, mayBeStale func() bool) (Site, error)
	// IsAPIName reports whether the operator has configured a host name for the API.
	IsAPIName(host []byte) bool
}

// Site serves the requests for one host name. Two values are equal if they serve the same content.
type Site interface {
	// Application returns the application that the site serves to the client, or nil.
	Application(*wire.Request) (*wire.Application, error)
	// Serve responds to a request. Once it has found the application, it calls admit, which may reject
	// the request. It returns a NoReplica error if another node must handle the request.
	Serve(req *wire.Request, admit func(*wire.Application) error) (*wire.Response, error)
}

// PortalPath is the URL path of the admin portal. It ends with a slash because the portal's files
// use relative URLs.
const PortalPath = "/portal/"

package api

import (
	"fmt"
	"runtime"
	"strconv"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/pages"
	"github.com/trellisdb/trellis/internal/fault"
)

// builtinRoutes returns the server's own status and documentation routes.
func (s *Server) builtinRoutes(parts *Parts) []route.Route {
	return []route.Route{{
		Pattern: "GET /", Handle: s.root, Allow: route.Unauthenticated, Audit: route.NotAudited,
		Doc: "Redirects browsers to the portal and other clients to /status.", Response: route.Media("text/html"),
	}, {
		Pattern: "GET /openapi.json", Handle: parts.openAPIHandler(),
		Allow: route.Unauthenticated, Audit: route.NotAudited,
		Doc: "Returns this OpenAPI document.", Response: route.Object{},
	}, {
		Pattern: "GET /status", Handle: s.health, Allow: route.Unauthenticated, Audit: route.NotAudited,
		Doc:    "Reports the health of the node. Details are included only for operators.",
		Params: healthParams{}, Response: statusResponse[healthStatus]{}, Unavailable: unhealthyResponse{},
	}, {
		Pattern: "GET /status/queue", Handle: queueStatus, Allow: route.Unauthenticated, Audit: route.NotAudited,
		Doc:      "Returns a queue depth of 0, because Trellis uses no external queue.",
		Response: statusResponse[queueInfo]{},
	}, {
		Pattern: "GET /lb-status", Handle: parts.loadBalancerStatus, Allow: route.Unauthenticated, Audit: route.NotAudited,
		Doc: "Returns 200 while the node accepts requests. Intended for load balancers.", Response: route.Content{},
	}, {
		Pattern: "GET /testproperties", Handle: testProperties, Allow: route.Unauthenticated, Audit: route.NotAudited,
		Doc: "Always fails, because Trellis has no test mode.", Response: route.Envelope{},
	}, {
		Pattern: "GET /status/heap", Handle: heapStatus, Allow: route.Operators, Audit: route.NotAudited,
		Doc: "Returns the memory usage of the node. Restricted to operators.", Response: statusResponse[heapInfo]{},
	}, {
		Pattern: "GET /metrics", Handle: parts.metrics, Allow: route.Operators, Audit: route.NotAudited,
		Doc:      "Returns the metrics of the node in Prometheus format. Restricted to operators.",
		Response: route.Media("text/plain"),
	}, {
		Pattern: "GET " + route.InApp + "/status", Handle: parts.applicationStatus,
		Allow: route.Public | route.AllClients, Audit: route.NotAudited,
		Flags: route.AllowStale | route.ReservePath | route.AppMayBeManagement,
		Doc:   "Reports whether an application is available.", Response: route.Envelope{},
	}, {
		Pattern: "GET " + route.InApp + "/openapi.json", Handle: parts.describeApplication,
		Allow: route.CheckedByHandler | route.AllClients, Audit: route.NotAudited, Flags: route.AllowStale | route.ReservePath,
		Doc:      "Returns the OpenAPI document of an application, including its collections and the properties of their entities.",
		Response: route.Object{},
	}}
}

// root redirects browsers to the portal and other clients to /status.
func (s *Server) root(c *route.Call) (*wire.Response, error) {
	if s.cfg.Portal && pages.WantsHTML(c.Req.Header("Accept")) {
		return wire.Redirect(route.PortalPath), nil
	}
	return wire.Redirect("/status"), nil
}

// requireOperator returns an error unless the caller is the superuser or the request arrived on the
// metrics port. It does not need a quorum, because operators must be able to inspect a node that
// has lost its quorum.
func (p *Parts) requireOperator(req *wire.Request) error {
	if req.Monitoring {
		return nil
	}
	req.AllowStale()
	if err := p.identify(req); err != nil {
		return err
	}
	if req.Principal == nil || req.Principal.Kind != auth.Superuser {
		return wire.NoSystemAccess()
	}
	return nil
}

// operatorsOnly wraps a handler so that only operators can call it.
func (p *Parts) operatorsOnly(handle wire.Handler) wire.Handler {
	return func(req *wire.Request) (*wire.Response, error) {
		if err := p.requireOperator(req); err != nil {
			return nil, err
		}
		return handle(req)
	}
}

// ready returns nil if the node can serve or forward requests.
func (p *Parts) ready(req *wire.Request) error {
	if p.Starting() {
		return errStarting()
	}
	return p.Serving(req.Context())
}

// loadBalancerStatus responds with 200 if the node accepts requests, and with 503 otherwise.
func (p *Parts) loadBalancerStatus(c *route.Call) (*wire.Response, error) {
	if p.ready(c.Req) != nil {
		return wire.Raw(503, "", nil), nil
	}
	return wire.Raw(200, "", nil), nil
}

func heapStatus(*route.Call) (*wire.Response, error) {
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return wire.Management("").Field("status", heapInfo{
		Used: megabytes(m.HeapInuse), Free: megabytes(m.HeapIdle - m.HeapReleased),
		Allocated: megabytes(m.HeapSys - m.HeapReleased), Max: megabytes(m.Sys),
	}), nil
}

func queueStatus(*route.Call) (*wire.Response, error) {
	return wire.Management("").Field("status", queueInfo{Provider: "LOCAL", Depth: 0}), nil
}

func (p *Parts) metrics(*route.Call) (*wire.Response, error) {
	contentType, body := p.Metrics()
	return wire.Raw(200, contentType, body).Unbudgeted(), nil
}

func megabytes(n uint64) string { return fmt.Sprintf("%.1f MB", float64(n)/(1<<20)) }

func (s *Server) health(c *route.Call) (*wire.Response, error) {
	parts := s.parts.Load()
	caughtUp, parseErr := strconv.ParseBool(c.Req.Query("caught_up"))
	if parseErr != nil && c.Req.HasQuery("caught_up") {
		return nil, fault.New(fault.IllegalArgument, "caught_up must be true or false (got %.100q)", c.Req.Query("caught_up"))
	}
	err := parts.ready(c.Req)
	if err == nil && caughtUp {
		err = parts.Healthy(c.Req.Context())
	}
	color := "GREEN"
	if err != nil {
		color = "RED"
		if ignore, parseErr := strconv.ParseBool(c.Req.Query("ignore_error")); parseErr == nil && !ignore {
			return nil, fmt.Errorf("check node health: %w", err)
		}
	}
	now := time.Now()
	status := healthStatus{
		Started: s.started.UnixMilli(), Uptime: now.Sub(s.started).Milliseconds(), Version: s.cfg.Version,
		Available: err == nil, Store: color, Index: color,
	}
	// A caller with invalid credentials gets the status without details. It must not get an
	// error, which would make the node appear unhealthy.
	status.Node = parts.Status(parts.requireOperator(c.Req) == nil)
	resp := wire.Management("").Field("status", status)
	if fault.Is(err, fault.NoQuorum) || fault.Is(err, fault.Stopping) {
		resp.Unavailable() // Load balancers must stop routing requests to this node.
	}
	return resp, nil
}

// unhealthyResponse is the body of a 503 response from /status. It is an error if the request has
// ignore_error=false, and otherwise the status.
type unhealthyResponse struct{}

// Alternatives implements [route.Union].
func (unhealthyResponse) Alternatives() []any {
	return []any{statusResponse[healthStatus]{}, route.Error{}}
}

// healthStatus is the response of /status. All fields except Node match Usergrid.
type healthStatus struct {
	Started   int64  `json:"started" doc:"start time, in milliseconds since the Unix epoch"`
	Uptime    int64  `json:"uptime" doc:"time since startup, in milliseconds"`
	Version   string `json:"version"`
	Available bool   `json:"cassandraAvailable"`
	Store     string `json:"cassandraStatus"`
	Index     string `json:"managementAppIndexStatus"`
	Node      any    `json:"node,omitempty" doc:"readiness of the node; for operators, also its partitions and backups"`
}

// applicationStatus handles /{org}/{app}/status. It is called only if the application exists.
func (p *Parts) applicationStatus(c *route.Call) (*wire.Response, error) {
	if err := p.Serving(c.Req.Context()); err != nil {
		return nil, fmt.Errorf("check health of application %s: %w", c.Req.App.ID, err)
	}
	return wire.Management("get application status").Field("status", "ok"), nil
}

func testProperties(*route.Call) (*wire.Response, error) {
	return nil, fault.New(fault.NotAllowed, "not in test mode")
}

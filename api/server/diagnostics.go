package server

import (
	"cmp"
	"context"
	"encoding/json"
	"math"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/requestlog"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	// These are the paths of the calls between nodes.
	peerRequestsPath    = "/status/peer/requests"
	peerHealthPath      = "/status/peer/health"
	peerSlowQueriesPath = "/status/peer/slow-queries"
	peerShapesPath      = "/status/peer/query-shapes"
	peerDebugPath       = "/status/peer/debug"

	gatherTimeout        = 3 * time.Second // time that other nodes have to respond
	defaultRequestsLimit = 100
	maxFilterBytes       = 256
	adviceBytes          = 32 << 10 // memory that is reserved for each record of an inefficient query
)

// diagnostics serves the recent requests and costly queries that each node keeps in memory.
type diagnostics struct {
	server   *Server
	queries  *query.Engine
	requests *requestlog.Log
}

// missingNode identifies a node whose entries are not included in a response.
type missingNode struct {
	Node   string `json:"node,omitempty" doc:"name of the node; only for the superuser"`
	Reason string `json:"reason" doc:"always unreachable"`
}

// slowQuery is an element of the response of GET /system/queries/slow.
type slowQuery struct {
	query.SlowQuery
	Node string `json:"node,omitempty" doc:"name of the node that ran the query"`
}

// routes returns the routes that search the entries of all nodes.
func (d diagnostics) routes() []route.Route {
	return []route.Route{{
		Pattern: "GET /system/requests", Handle: d.listRequests,
		Allow: route.Superuser, Audit: route.NotAudited, Flags: route.Diagnostic,
		Doc:    "Searches the recent requests and errors of all nodes, newest first.",
		Params: requestsParams{}, Response: gathered[requestlog.Entry]{},
	}, {
		Pattern: "GET /system/queries/slow", Handle: d.listSlowQueries,
		Allow: route.Superuser, Audit: route.NotAudited, Flags: route.Diagnostic,
		Doc:    "Lists recent slow queries, newest first, with literal values removed.",
		Params: slowQueriesParams{}, Response: gathered[slowQuery]{},
	}, {
		Pattern: "GET " + route.App + "/advice", Handle: d.listAdvice, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited,
		Doc:      "Lists the queries that examined many keys per result, with the indexes to add. The list covers all nodes, and contains no values.",
		Response: gathered[query.InefficientQuery]{},
	}, {
		Pattern: "GET " + route.App + "/health", Handle: d.showHealth, Needs: route.Registry,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited,
		Doc:    "Returns the requests, errors and latency of an application over time, and its last failed requests. The result covers all nodes.",
		Params: healthParams{}, Response: healthResult{},
	}, {
		Pattern: "GET /system/cluster/debug", Handle: d.server.sendDebugBundle,
		Allow: route.Superuser, Audit: route.NotAudited, Flags: route.Diagnostic,
		Doc:      "Downloads a support bundle with the status, tasks, metrics, profiles, logs and settings of all reachable nodes. Used by `trellis cluster debug`.",
		Response: route.Media(debugBundleType),
	}}
}

// peerCalls returns the handlers that other nodes call, by path.
func (d diagnostics) peerCalls() map[string]func([]byte) ([]byte, error) {
	return map[string]func([]byte) ([]byte, error){
		peerRequestsPath:    peerHandler(d.localRequests),
		peerHealthPath:      peerHandler(d.localHealth),
		peerSlowQueriesPath: peerHandler(d.localSlowQueries),
		peerShapesPath:      peerHandler(d.queries.ShapeRecords),
		peerDebugPath:       peerHandler(d.server.localDebugFiles),
		peerOpenAccessPath:  peerHandler(d.server.openVerdicts),
	}
}

func peerHandler[F, T any](local func(F) []T) func([]byte) ([]byte, error) {
	return func(body []byte) ([]byte, error) {
		var q F
		if err := json.Unmarshal(body, &q); err != nil {
			return nil, err
		}
		return json.Marshal(local(q))
	}
}

func (d diagnostics) localRequests(q requestlog.Filter) []requestlog.Entry {
	return d.requests.Search(d.server.Node.ID().Name(), q)
}

// healthQuery selects a node's report on an application.
type healthQuery struct {
	App    entity.AppID      `json:"app"`
	Period requestlog.Period `json:"period"`
}

func (d diagnostics) localHealth(q healthQuery) []requestlog.Report {
	return []requestlog.Report{d.requests.Report(d.server.Node.ID().Name(), q.App, q.Period)}
}

// localSlowQueries ignores the filter, because a node keeps few slow queries.
func (d diagnostics) localSlowQueries(requestlog.Filter) []slowQuery {
	list := []slowQuery{}
	for _, slow := range d.queries.SlowQueries() {
		list = append(list, slowQuery{slow, d.server.Node.ID().Name()})
	}
	return list
}

// gather concatenates the results of local on this node and of the call to path on all other
// members. It also returns the members that did not contribute. It does not require a quorum.
func gather[F, T any](ctx context.Context, s *Server, path string, filter F, local func(F) []T) ([]T, []missingNode, error) {
	members, err := s.Node.Members()
	if err != nil {
		return nil, nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, gatherTimeout)
	defer cancel()
	results := make([][]T, len(members))
	reasons := make([]string, len(members))
	var wg sync.WaitGroup
	for i, m := range members {
		wg.Go(func() {
			switch {
			case m.ID == s.Node.ID():
				results[i] = local(filter)
			case !m.Alive || s.queryPeer(ctx, string(m.ID), path, filter, &results[i]) != nil:
				reasons[i] = "unreachable"
			}
		})
	}
	wg.Wait()
	all, missing := []T{}, []missingNode{}
	for i, reason := range reasons {
		if reason == "" {
			all = append(all, results[i]...)
		} else {
			missing = append(missing, missingNode{members[i].ID.Name(), reason})
		}
	}
	return all, missing, nil
}

// queryPeer sends q to another node and decodes the response into result.
func (s *Server) queryPeer(ctx context.Context, id, path string, q, result any) error {
	body, err := json.Marshal(q)
	if err != nil {
		return err
	}
	if body, err = s.front.CallPeer(ctx, id, path, body); err != nil {
		return err
	}
	return json.Unmarshal(body, result)
}

// listRequests handles GET /system/requests.
func (d diagnostics) listRequests(c *route.Call) (*wire.Response, error) {
	words := c.Req.Query("q")
	application := c.Req.Query("application")
	if n := max(len(words), len(application)); n > maxFilterBytes {
		return nil, fault.New(fault.IllegalArgument, "q and application must be at most %d bytes long (got %d)", maxFilterBytes, n)
	}
	lowest, highest, statusErr := parseStatusRange(c.Req.Query("status"))
	took, tookErr := positiveParameter(c.Req, "min_ms", 0, math.MaxInt32)
	limit, limitErr := positiveParameter(c.Req, "limit", defaultRequestsLimit, requestlog.Capacity)
	if err := cmp.Or(statusErr, tookErr, limitErr); err != nil {
		return nil, err
	}
	filter := requestlog.Filter{
		Words: words, Application: application, MinStatus: lowest, MaxStatus: highest, MinTook: took,
		Limit: limit + 1, // The additional entry reveals whether there are more.
	}
	list, missing, err := gather(c.Req.Context(), d.server, peerRequestsPath, filter, d.localRequests)
	if err != nil {
		return nil, err
	}
	return wire.Management("get requests").Field("data", requestlog.Newest(list, limit)).
		Field("more", len(list) > limit).Field("missing", missing), nil
}

// parseStatusRange parses the parameter "status". It returns zeros if the parameter is empty.
func parseStatusRange(status string) (lowest, highest int, err error) {
	switch status {
	case "":
		return 0, 0, nil
	case "errors":
		return 400, 599, nil
	}
	digits, width := status, 0
	if class, ok := strings.CutSuffix(status, "xx"); ok {
		digits, width = class+"00", 99
	}
	if lowest, err = strconv.Atoi(digits); err != nil || lowest < 100 || lowest > 599 {
		return 0, 0, fault.New(fault.IllegalArgument, "status must be a code such as 404, a class such as 5xx, or errors (got %.100q)", status)
	}
	return lowest, lowest + width, nil
}

// listSlowQueries handles GET /system/queries/slow.
func (d diagnostics) listSlowQueries(c *route.Call) (*wire.Response, error) {
	const action = "get slow queries"
	switch scope := c.Req.Query("scope"); scope {
	case "", "node":
		return wire.Management(action).Field("data", d.queries.SlowQueries()), nil
	case "cluster":
		list, missing, err := gather(c.Req.Context(), d.server, peerSlowQueriesPath, requestlog.Filter{}, d.localSlowQueries)
		if err != nil {
			return nil, err
		}
		slices.SortStableFunc(list, func(a, b slowQuery) int { return cmp.Compare(b.At, a.At) })
		return wire.Management(action).Field("data", list).Field("missing", missing), nil
	default:
		return nil, fault.New(fault.IllegalArgument, "scope must be node or cluster (got %.100q)", scope)
	}
}

// showHealth handles GET /management/orgs/{org}/apps/{app}/health.
func (d diagnostics) showHealth(c *route.Call) (*wire.Response, error) {
	period, ok := requestlog.Periods[cmp.Or(c.Req.Query("period"), "hour")]
	if !ok {
		return nil, fault.New(fault.IllegalArgument, "period must be hour or day (got %.100q)", c.Req.Query("period"))
	}
	reports, missing, err := gather(c.Req.Context(), d.server, peerHealthPath, healthQuery{c.App.Number, period}, d.localHealth)
	if err != nil {
		return nil, err
	}
	health := requestlog.Summarize(reports, period)
	if c.Req.Principal.Kind != auth.Superuser {
		for i := range health.Failures {
			health.Failures[i].RedactForTenant()
		}
	}
	return wire.Management("get health").Field("data", health).Field("missing", visibleNodes(c, missing)), nil
}

// visibleNodes returns the missing nodes, without their names unless the caller is the superuser.
func visibleNodes(c *route.Call, missing []missingNode) []missingNode {
	if c.Req.Principal.Kind == auth.Superuser {
		return missing
	}
	unnamed := make([]missingNode, len(missing))
	for i := range missing {
		unnamed[i].Reason = missing[i].Reason
	}
	return unnamed
}

// listAdvice handles GET /management/orgs/{org}/apps/{app}/advice.
func (d diagnostics) listAdvice(c *route.Call) (*wire.Response, error) {
	records, missing, err := gather(c.Req.Context(), d.server, peerShapesPath, c.App.Number, d.queries.ShapeRecords)
	if err != nil {
		return nil, err
	}
	if err := c.Req.ReserveResponse(min(len(records)*adviceBytes, wire.MaxResponseBytes)); err != nil {
		return nil, err
	}
	var list []query.InefficientQuery
	err = c.Read(c.App.Number, func(v *storage.View) (err error) {
		list, err = query.Advise(v, c.App.Number, records)
		return err
	})
	if err != nil {
		return nil, err
	}
	return wire.Management("get advice").Field("data", list).Field("missing", visibleNodes(c, missing)), nil
}

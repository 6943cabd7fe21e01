package rpc

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"sync"
	"syscall"
	"time"

	"github.com/fasthttp/router"
	"github.com/valyala/fasthttp"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

// CallTimeout is the usual timeout for a call that is not on the path of client requests.
const CallTimeout = 3 * time.Second

// Join is a request from a node to become a cluster member, or to update its member record after a
// restart.
type Join struct {
	Member   entity.Member `json:"Member"`
	Cluster  entity.ID     `json:"Cluster"`  // cluster that the node already belongs to; zero for a new node
	Replaces bool          `json:"Replaces"` // whether to replace a dead member that has the same name
	// ReportRemoval selects how a node that was removed from the cluster is notified. If it is
	// true, the call succeeds and sets JoinResponse.Removed. Otherwise, the call fails with a
	// Conflict error.
	ReportRemoval bool `json:"ReportRemoval"`
	// Share is set if the node's data directory contains a share of a restore.
	Share *Share `json:"Share,omitempty"`
}

// Share identifies one of Count parts of the restore point Point.
type Share struct {
	Number uint32 `json:"Number"`
	Count  uint32 `json:"Count"`
	Point  string `json:"Point"`
}

// JoinResponse is the response to a [Join] request.
type JoinResponse struct {
	Cluster entity.ID `json:"Cluster"`
	// System is the joining node's replica of the system partition. If its Number is 0, no replica
	// has been assigned yet, and the node should retry.
	System  entity.Replica `json:"System"`
	Removed bool           `json:"Removed"` // whether the node has been removed from the cluster
}

// Bootstrap is a request for a node that belongs to no cluster to form a new cluster with the
// listed nodes. A node that has accepted the request never accepts a request for a different
// cluster.
type Bootstrap struct {
	Cluster entity.ID       `json:"Cluster"`
	Nodes   []entity.NodeID `json:"Nodes"` // IDs of the initial nodes, in ascending order
}

// Digest requests the state hash of a replica at a committed Checksum command. The response is
// empty while the replica is still hashing.
type Digest struct {
	Partition entity.Partition `json:"Partition"`
	Checksum  entity.ID        `json:"Checksum"`
}

// Survey requests a description of a replica for the repair of its partition.
type Survey struct {
	Partition entity.Partition `json:"partition"`
	// If the replica's number is lower than StopBelow, the replica first stops durably. A delayed
	// request therefore cannot stop a later replica.
	StopBelow uint32 `json:"stopBelow"`
	// Force stops the replica even if it knows a leader.
	Force bool `json:"force,omitempty"`
	// TransferTo, if not empty, makes a leader first transfer its leadership to that node.
	TransferTo entity.NodeID `json:"transferTo,omitempty"`

	// Activations requests the activations of moved applications in all replicas of the node.
	Activations bool `json:"activations,omitempty"`

	// The remaining fields apply to a replica of the system partition, which must have the number
	// Number. It leaves its group by taking the number Renumber, or founds the group in Rebuild.
	Number   uint32         `json:"number,omitempty"`
	Renumber uint32         `json:"renumber,omitempty"`
	Rebuild  *SystemRebuild `json:"rebuild,omitempty"`
}

// SystemRebuild holds the arguments of raftfsm.RepairSystem.
type SystemRebuild struct {
	Placement   entity.Placement    `json:"placement"`
	Lost        []entity.NodeID     `json:"lost"`
	Activations []entity.Activation `json:"activations"`
}

// Applications requests a node's statistics about applications.
type Applications struct {
	Partition entity.Partition `json:"partition"` // 0 means all partitions
	Minutes   int              `json:"minutes"`   // period for which requests are counted
	// SizeOf, if not zero, requests only the size of that application.
	SizeOf entity.AppID `json:"sizeOf,omitempty"`
}

// APICall is a call between the API servers of two nodes. Its contents are opaque to this package.
type APICall struct {
	Path string `json:"path"`
	Body []byte `json:"body"`
}

// Services holds the handlers for calls from other nodes. The handlers are called concurrently and
// must return promptly when their context is canceled.
type Services struct {
	Propose      func(ctx context.Context, list []Proposal) []ProposalResult
	ReadIndex    func(ctx context.Context, list []ReadIndexRequest) []Index
	Progress     func(list []Replica) []ReplicaProgress
	Heartbeat    func(ctx context.Context, list []Heartbeat) []HeartbeatResponse
	Join         func(ctx context.Context, from Join) (JoinResponse, error)
	Bootstrap    func(ctx context.Context, a Bootstrap) error
	HasReplica   func(ctx context.Context, r Replica) (bool, error)
	SyncRegistry func(ctx context.Context) error // brings the local replica of the system partition up to date
	Digest       func(ctx context.Context, q Digest) (any, error)
	Survey       func(ctx context.Context, q Survey) (any, error)
	Applications func(ctx context.Context, q Applications) (any, error)
	Report       func() any // returns the node's status report, which is encoded as JSON
	Space        func() any // returns the node's free disk space, which is encoded as JSON
	// Tasks returns the background tasks of the partitions that the node leads. The result is
	// encoded as JSON.
	Tasks func() (any, error)
	Spool func(ctx context.Context, p entity.Partition) (SpoolReader, error)
	// LogEntries returns applied log entries to a leader that must archive them.
	LogEntries func(ctx context.Context, q LogRequest) ([]LogEntry, error)
	API        func(ctx context.Context, call APICall) ([]byte, error)

	// Rejects, which may be nil, reports whether the node at the other end of a connection must not
	// rely on the local replicas. Its Heartbeat and Progress calls then return zero values. They
	// still get a response, so that two nodes that reject each other can detect a repaired link.
	Rejects func(net.Conn) bool
}

// These constants are the URL paths of the RPCs.
const (
	pathPropose       = "/propose"
	pathProposeShared = "/propose/shared"
	pathReadIndex     = "/read-index"
	pathProgress      = "/standings"
	pathHeartbeat     = "/heartbeats"
	pathJoin          = "/join"
	pathBootstrap     = "/adopt"
	pathHasReplica    = "/placed"
	pathSyncRegistry  = "/freshen"
	pathDigest        = "/digest"
	pathApplications  = "/applications"
	pathSurvey        = "/survey"
	pathSpace         = "/space"
	pathReport        = "/report"
	pathTasks         = "/tasks"
	pathAPI           = "/api"
)

// callTimeout is the server-side timeout for a call.
const callTimeout = 15 * time.Second

// DigestTimeout is the server-side timeout for a Digest call, which reads the entire state of a
// partition.
const DigestTimeout = time.Hour

// Server serves calls from other nodes.
type Server struct {
	services Services
	http     *fasthttp.Server
	ctx      context.Context
	stop     context.CancelFunc
	conns    sync.Map       // the open connections, as keys
	serving  sync.WaitGroup // counts the goroutines that serve them
}

// NewServer returns a server that dispatches calls to services. Call [Server.Serve] to start it.
func NewServer(services Services, log *slog.Logger) *Server {
	s := &Server{services: services}
	s.ctx, s.stop = context.WithCancel(context.Background())
	r := router.New()
	r.POST(pathPropose, s.propose)
	r.POST(pathProposeShared, s.propose)
	r.POST(pathReadIndex, s.readIndex)
	r.POST(pathProgress, s.progress)
	r.POST(pathHeartbeat, s.heartbeat)
	r.POST(pathJoin, jsonHandler(s, services.Join))
	r.POST(pathBootstrap, jsonHandler(s, func(ctx context.Context, a Bootstrap) (struct{}, error) {
		return struct{}{}, services.Bootstrap(ctx, a)
	}))
	r.POST(pathHasReplica, jsonHandler(s, services.HasReplica))
	r.POST(pathSyncRegistry, jsonHandler(s, func(ctx context.Context, _ struct{}) (struct{}, error) { return struct{}{}, services.SyncRegistry(ctx) }))
	r.POST(pathDigest, jsonHandlerWithTimeout(s, DigestTimeout, services.Digest))
	r.POST(pathSpool, s.spool)
	r.POST(pathLogEntries, jsonHandler(s, services.LogEntries))
	r.POST(pathApplications, jsonHandler(s, services.Applications))
	r.POST(pathSurvey, jsonHandler(s, services.Survey))
	r.POST(pathReport, jsonHandler(s, func(context.Context, struct{}) (any, error) { return services.Report(), nil }))
	r.POST(pathSpace, jsonHandler(s, func(context.Context, struct{}) (any, error) { return services.Space(), nil }))
	r.POST(pathTasks, jsonHandler(s, func(context.Context, struct{}) (any, error) { return services.Tasks() }))
	r.POST(pathAPI, jsonHandler(s, services.API))
	s.http = &fasthttp.Server{
		Handler:               r.Handler,
		MaxRequestBodySize:    MaxBytes + 16<<20,
		ReadTimeout:           0, // Keep idle connections open indefinitely.
		WriteTimeout:          callTimeout,
		NoDefaultServerHeader: true,
		NoDefaultContentType:  true,
		NoDefaultDate:         true,
		SecureErrorLogMessage: true,
		CloseOnShutdown:       true,
		ConnState:             s.trackConn,
		Logger:                debugLogger{log},
	}
	return s
}

// Serve accepts connections on ln and serves calls until the server is closed.
func (s *Server) Serve(ln net.Listener) error { return s.http.Serve(ln) }

// trackConn records the open connections, and closes those that arrive after [Server.Close].
func (s *Server) trackConn(c net.Conn, state fasthttp.ConnState) {
	switch state {
	case fasthttp.StateNew:
		s.serving.Add(1)
		s.conns.Store(c, nil)
		if s.ctx.Err() != nil {
			_ = c.Close()
		}
	case fasthttp.StateClosed:
		s.conns.Delete(c)
		s.serving.Done()
	default:
	}
}

// Close stops the server, cancels in-flight calls, and closes the connections. Calls can send their
// responses until ctx is done. Their handlers can outlast Close; see [Server.Wait].
func (s *Server) Close(ctx context.Context) error {
	s.stop()
	err := s.http.ShutdownWithContext(ctx)
	// After a shutdown has timed out, fasthttp serves further calls on the remaining connections.
	for c := range s.conns.Range {
		_ = c.(net.Conn).Close()
	}
	if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) {
		return nil
	}
	return err
}

// Wait blocks until all handlers have returned. Call it after [Server.Close] and [Server.Serve]
// have returned.
func (s *Server) Wait() { s.serving.Wait() }

// debugLogger logs fasthttp's connection errors at the Debug level, because peers are expected to
// disconnect.
type debugLogger struct{ log *slog.Logger }

// Printf implements [fasthttp.Logger].
func (q debugLogger) Printf(format string, args ...any) {
	if q.log.Enabled(context.Background(), slog.LevelDebug) {
		q.log.Debug("rpc connection", "event", fmt.Sprintf(format, args...))
	}
}

func (s *Server) propose(fh *fasthttp.RequestCtx) {
	// Copy the request body. The decoded commands alias it and are retained by Raft, but fasthttp
	// reuses the body's buffer.
	list, err := DecodeProposals(append([]byte(nil), fh.PostBody()...))
	if err != nil {
		fh.Error(err.Error(), fasthttp.StatusBadRequest)
		return
	}
	ctx, cancel := context.WithTimeout(s.ctx, callTimeout)
	defer cancel()
	shared := string(fh.Path()) == pathProposeShared
	for i := range list {
		list[i].Shared = shared
	}
	fh.Response.SetBodyRaw(AppendProposalResults(nil, s.services.Propose(ctx, list)))
}

func (s *Server) readIndex(fh *fasthttp.RequestCtx) {
	list, err := DecodeReadIndexRequests(fh.PostBody())
	if err != nil {
		fh.Error(err.Error(), fasthttp.StatusBadRequest)
		return
	}
	ctx, cancel := context.WithTimeout(s.ctx, callTimeout)
	defer cancel()
	fh.Response.SetBodyRaw(AppendIndexes(nil, s.services.ReadIndex(ctx, list)))
}

func (s *Server) progress(fh *fasthttp.RequestCtx) {
	list, err := DecodeReplicas(fh.PostBody())
	if err != nil {
		fh.Error(err.Error(), fasthttp.StatusBadRequest)
		return
	}
	if s.rejects(fh) {
		fh.Response.SetBodyRaw(AppendProgress(nil, make([]ReplicaProgress, len(list))))
		return
	}
	fh.Response.SetBodyRaw(AppendProgress(nil, s.services.Progress(list)))
}

func (s *Server) heartbeat(fh *fasthttp.RequestCtx) {
	list, err := DecodeHeartbeats(fh.PostBody())
	if err != nil {
		fh.Error(err.Error(), fasthttp.StatusBadRequest)
		return
	}
	if s.rejects(fh) {
		fh.Response.SetBodyRaw(AppendHeartbeatResponses(nil, make([]HeartbeatResponse, len(list))))
		return
	}
	fh.Response.SetBodyRaw(AppendHeartbeatResponses(nil, s.services.Heartbeat(s.ctx, list)))
}

func (s *Server) rejects(fh *fasthttp.RequestCtx) bool {
	return s.services.Rejects != nil && s.services.Rejects(fh.Conn())
}

// wireError is the JSON representation of a [fault.Error].
type wireError struct {
	Code    fault.Code `json:"Code"`
	Message string     `json:"Message"`
}

// statusError is the HTTP status of a response whose body is a wireError.
const statusError = fasthttp.StatusConflict

// jsonHandler returns an HTTP handler that decodes a JSON request, calls serve and encodes the
// result as JSON.
func jsonHandler[Q, A any](s *Server, serve func(context.Context, Q) (A, error)) fasthttp.RequestHandler {
	return jsonHandlerWithTimeout(s, callTimeout, serve)
}

func jsonHandlerWithTimeout[Q, A any](s *Server, timeout time.Duration, serve func(context.Context, Q) (A, error)) fasthttp.RequestHandler {
	return func(fh *fasthttp.RequestCtx) {
		var q Q
		if err := json.Unmarshal(fh.PostBody(), &q); err != nil {
			fh.Error("malformed request", fasthttp.StatusBadRequest)
			return
		}
		ctx, cancel := context.WithTimeout(s.ctx, timeout)
		defer cancel()
		a, err := serve(ctx, q)
		if err != nil {
			writeError(fh, err)
			return
		}
		writeJSON(fh, a)
	}
}

// writeError writes err as an error response.
func writeError(fh *fasthttp.RequestCtx, err error) {
	var f *fault.Error
	if !errors.As(err, &f) {
		f = fault.New(fault.Uncaught, "%v", err)
	}
	fh.SetStatusCode(statusError)
	writeJSON(fh, wireError{f.Code, f.Message})
}

func writeJSON(fh *fasthttp.RequestCtx, v any) {
	b, err := json.Marshal(v)
	if err != nil {
		fh.Error(err.Error(), fasthttp.StatusInternalServerError)
		return
	}
	fh.Response.SetBodyRaw(b)
}

// Client makes calls to one remote node. It is safe for concurrent use.
type Client struct {
	// OnCall is called before each call except Spool, and OnResponse after each response, including
	// an error response. Both may be replaced before the first call.
	OnCall, OnResponse func()

	http *fasthttp.HostClient
	dial func() (net.Conn, error)
}

// NewClient returns a client that uses dial to connect to a node. Call [Client.Close] to release
// its idle connections.
func NewClient(dial func(ctx context.Context) (net.Conn, error), dialTimeout time.Duration) *Client {
	connect := func(timeout time.Duration) (net.Conn, error) {
		ctx, cancel := context.WithTimeout(context.Background(), timeout)
		defer cancel()
		return dial(ctx)
	}
	c := &Client{OnCall: func() {}, OnResponse: func() {}, dial: func() (net.Conn, error) { return connect(dialTimeout) }, http: &fasthttp.HostClient{
		Addr: "peer",
		// A dial ends with its call, because fasthttp would close a connection that arrives later.
		DialTimeout: func(_ string, remaining time.Duration) (net.Conn, error) { return connect(min(remaining, dialTimeout)) },
		// The connection limit is high because each application's writes are forwarded over
		// separate connections.
		MaxConns:                  4096,
		MaxIdleConnDuration:       30 * time.Second,
		MaxIdemponentCallAttempts: 2,
		NoDefaultUserAgentHeader:  true,
		DisablePathNormalizing:    true,
		MaxResponseBodySize:       256 << 20,
	}}
	c.http.RetryIfErr = c.shouldRetry
	return c
}

// shouldRetry reports whether a call failed because the server closed the connection and should
// therefore be retried. The server has probably restarted, so shouldRetry also closes the other
// idle connections. All calls are safe to retry, because proposals carry request IDs.
func (c *Client) shouldRetry(_ *fasthttp.Request, _ int, err error) (resetTimeout, retry bool) {
	if !errors.Is(err, io.EOF) && !errors.Is(err, syscall.ECONNRESET) && !errors.Is(err, syscall.EPIPE) {
		return false, false
	}
	c.http.CloseIdleConnections()
	return false, true
}

// Close closes idle connections. In-flight calls continue until they complete or time out.
func (c *Client) Close() { c.http.CloseIdleConnections() }

// Propose sends proposals to the node and returns the results in the same order.
func (c *Client) Propose(ctx context.Context, list []Proposal) ([]ProposalResult, error) {
	path := pathPropose
	if len(list) > 0 && list[0].Shared {
		path = pathProposeShared
	}
	body, err := c.call(ctx, path, AppendProposals(nil, list))
	if err != nil {
		return nil, err
	}
	results, err := DecodeProposalResults(body)
	return checkCount(results, len(list), err)
}

// ReadIndex requests read indexes and returns them in the order of the requests.
func (c *Client) ReadIndex(ctx context.Context, list []ReadIndexRequest) ([]Index, error) {
	body, err := c.call(ctx, pathReadIndex, AppendReadIndexRequests(nil, list))
	if err != nil {
		return nil, err
	}
	indexes, err := DecodeIndexes(body)
	return checkCount(indexes, len(list), err)
}

// Progress returns the replication progress of the given replicas, in the same order.
func (c *Client) Progress(ctx context.Context, list []Replica) ([]ReplicaProgress, error) {
	body, err := c.call(ctx, pathProgress, AppendReplicas(nil, list))
	if err != nil {
		return nil, err
	}
	progress, err := DecodeProgress(body)
	return checkCount(progress, len(list), err)
}

// Heartbeat sends a batch of heartbeats and returns the responses in the same order.
func (c *Client) Heartbeat(ctx context.Context, list []Heartbeat) ([]HeartbeatResponse, error) {
	body, err := c.call(ctx, pathHeartbeat, AppendHeartbeats(nil, list))
	if err != nil {
		return nil, err
	}
	responses, err := DecodeHeartbeatResponses(body)
	return checkCount(responses, len(list), err)
}

// Join requests membership in the remote node's cluster. A rejection is returned as a
// [fault.Error].
func (c *Client) Join(ctx context.Context, j Join) (a JoinResponse, err error) {
	return a, c.callJSON(ctx, pathJoin, j, &a)
}

// Bootstrap requests that the remote node become an initial member of a new cluster. A rejection is
// returned as a [fault.Error].
func (c *Client) Bootstrap(ctx context.Context, a Bootstrap) error {
	return c.callJSON(ctx, pathBootstrap, a, &struct{}{})
}

// HasReplica reports whether a replica is a member of its partition's Raft group. It returns a
// NoQuorum error if the remote node is not the partition's leader.
func (c *Client) HasReplica(ctx context.Context, p Replica) (placed bool, err error) {
	return placed, c.callJSON(ctx, pathHasReplica, p, &placed)
}

// SyncRegistry blocks until the remote node's replica of the system partition has applied all
// writes acknowledged before the call.
func (c *Client) SyncRegistry(ctx context.Context) error {
	return c.callJSON(ctx, pathSyncRegistry, struct{}{}, &struct{}{})
}

// Digest requests a replica's state hash and decodes the JSON response into result, which must be a
// pointer.
func (c *Client) Digest(ctx context.Context, q Digest, result any) error {
	return c.callJSON(ctx, pathDigest, q, result)
}

// Tasks requests the background tasks of the partitions led by the remote node and decodes the JSON
// response into result, which must be a pointer.
func (c *Client) Tasks(ctx context.Context, result any) error {
	return c.callJSON(ctx, pathTasks, struct{}{}, result)
}

// Applications requests the remote node's statistics about applications and decodes the JSON
// response into result, which must be a pointer.
func (c *Client) Applications(ctx context.Context, q Applications, result any) error {
	return c.callJSON(ctx, pathApplications, q, result)
}

// Survey requests a description of a replica and decodes the JSON response into result, which must
// be a pointer.
func (c *Client) Survey(ctx context.Context, q Survey, result any) error {
	return c.callJSON(ctx, pathSurvey, q, result)
}

// Report requests the remote node's status report and decodes the JSON response into result, which
// must be a pointer.
func (c *Client) Report(ctx context.Context, result any) error {
	return c.callJSON(ctx, pathReport, struct{}{}, result)
}

// Space requests the remote node's free disk space and decodes the JSON response into result, which
// must be a pointer.
func (c *Client) Space(ctx context.Context, result any) error {
	return c.callJSON(ctx, pathSpace, struct{}{}, result)
}

// API sends a call to the remote node's API server and returns the result.
func (c *Client) API(ctx context.Context, call APICall) (result []byte, err error) {
	err = c.callJSON(ctx, pathAPI, call, &result)
	return result, err
}

func (c *Client) callJSON(ctx context.Context, path string, q, a any) error {
	b, err := json.Marshal(q)
	if err != nil {
		return fmt.Errorf("call %s: %w", path, err)
	}
	body, err := c.call(ctx, path, b)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(body, a); err != nil {
		return fmt.Errorf("call %s: decode response: %w", path, err)
	}
	return nil
}

// call sends a request and returns a copy of the response body.
func (c *Client) call(ctx context.Context, path string, body []byte) ([]byte, error) {
	req := fasthttp.AcquireRequest()
	resp := fasthttp.AcquireResponse()
	defer fasthttp.ReleaseRequest(req)
	defer fasthttp.ReleaseResponse(resp)
	req.Header.SetMethod(fasthttp.MethodPost)
	req.SetRequestURI("http://peer" + path)
	req.SetBodyRaw(body)
	deadline, ok := ctx.Deadline()
	if !ok {
		deadline = time.Now().Add(callTimeout)
	}
	c.OnCall()
	if err := c.http.DoDeadline(req, resp, deadline); err != nil {
		return nil, fmt.Errorf("call %s: %w", path, err)
	}
	c.OnResponse()
	switch status := resp.StatusCode(); status {
	case fasthttp.StatusOK:
		return append([]byte(nil), resp.Body()...), nil
	case fasthttp.StatusNotFound:
		return nil, fmt.Errorf("call %s: %w", path, errors.ErrUnsupported)
	case statusError:
		var f wireError
		if err := json.Unmarshal(resp.Body(), &f); err != nil {
			return nil, fmt.Errorf("call %s: decode error response: %w", path, err)
		}
		return nil, fault.New(f.Code, "%s", f.Message)
	default:
		return nil, fmt.Errorf("call %s: status %d: %.200q", path, status, resp.Body())
	}
}

// checkCount verifies that a batched call returned the expected number of responses, and returns
// them. If err is not nil, checkCount returns that error instead.
func checkCount[A any](responses []A, want int, err error) ([]A, error) {
	if err != nil {
		return nil, err
	}
	if len(responses) != want {
		return nil, fault.New(fault.Corrupt, "RPC returned %d responses for %d requests", len(responses), want)
	}
	return responses, nil
}

package api

import (
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/tracing"
)

// This file forwards calls of mutations to the leader. Unlike other writes, such a call can be
// retried after a failure, because all attempts commit with the same request ID.

const (
	// maxMutationAge is the age at which a node declines a forwarded mutation. A node that was paused
	// must not run it after the state machine has forgotten the request ID of another try.
	maxMutationAge = 10 * time.Second
	// leaderCheckInterval is the interval at which a forwarded mutation checks for a new leader.
	leaderCheckInterval = 200 * time.Millisecond
)

var errLeaderChanged = errors.New("the node is no longer the leader")

// dispatchMutation tries the leader and this node in turn for a request that has failed with err.
// It returns resp and err unless err is a [wire.PreferLeaderError].
func (s *Server) dispatchMutation(fh *fasthttp.RequestCtx, req *wire.Request, span *tracing.Span, resp *wire.Response, err error) (_ *wire.Response, relayed bool, _ error) {
	for {
		leader, ok := errors.AsType[wire.PreferLeaderError](err)
		if !ok || req.Forwarded {
			return resp, false, err
		}
		if s.forwardToLeader(fh, req, span, leader) {
			return nil, true, nil
		}
		req.Restart()
		resp, err = s.safeDispatch(req)
	}
}

// forwardToLeader reports whether the leader's response has been relayed.
func (s *Server) forwardToLeader(fh *fasthttp.RequestCtx, req *wire.Request, span *tracing.Span, leader wire.PreferLeaderError) bool {
	parts := s.parts.Load()
	if parts.Peers == nil {
		return false
	}
	nodes := parts.ForwardTargets(leader.Err)
	if len(nodes) == 0 {
		return false
	}
	node := nodes[0]
	if !leader.Contended { // The call has not run yet, and moves to the leader later if it conflicts.
		size := fh.Request.Header.ContentLength()
		mayBeLarge := size == -1 || size > min(bulkBytes, wire.MaxParameterBytes) || len(fh.Request.Header.ContentEncoding()) > 0
		if mayBeLarge || s.peers.isAvoided(node) {
			return false
		}
		if _, err := req.Body(); err != nil { // The handler reports the error.
			return false
		}
	}
	if repeatable, err := req.Rewind(bulkBytes); err != nil || !repeatable {
		return false
	}
	release, ok := s.takePeerSlot(req)
	if !ok {
		return false
	}
	out := parts.outgoingRequest(fh, req, span, true)
	resp := &peerResponse{newPeerResponse(), release}
	err := doWhile(req.Context(), s.peers.client(node, parts.DialAPI), out, resp, func() bool {
		return leader.IsRemote() && slices.Index(parts.ForwardTargets(leader.Err), node) == 0
	})
	if err == nil {
		err = s.relayPooled(fh, req, node, resp)
	}
	if err == nil {
		req.Abandon()
		return true
	}
	s.log.Debug("failed to forward mutation to the leader", "node", node, "error", err)
	fh.Response.Reset()
	if errors.Is(err, errUnreachable) {
		s.peers.avoid(node)
	} else if !errors.Is(err, errDeclined) {
		req.Mutation.Repeated = true
	}
	return false
}

// doWhile sends a request and waits for the response as long as wanted returns true. If
// it returns an error, resp is closed by the deadline of ctx.
func doWhile(ctx context.Context, client *fasthttp.HostClient, out *fasthttp.Request, resp *peerResponse, wanted func() bool) error {
	out.SetBodyRaw(slices.Clone(out.Body())) // Sending can outlive the client's request.
	deadline, _ := ctx.Deadline()
	done := make(chan error)
	abandoned := make(chan struct{})
	defer close(abandoned)
	go func() { // fasthttp cannot cancel a request, so this goroutine may run until the deadline.
		err := client.DoDeadline(out, resp.Response, deadline)
		if err != nil {
			_ = resp.Close() // The earlier error takes precedence.
		}
		select {
		case done <- err:
		case <-abandoned:
			if err == nil {
				_ = resp.BodyWriteTo(io.Discard) // Leave no unread body on the connection.
				_ = resp.Close()
			}
		}
	}()
	tick := time.NewTicker(leaderCheckInterval)
	defer tick.Stop()
	for {
		select {
		case err := <-done:
			return err
		case <-tick.C:
			if !wanted() {
				return errLeaderChanged
			}
		}
	}
}

// uncertainMutation replaces an error that would imply that a mutation had no effect, if an earlier
// attempt may have committed.
func uncertainMutation(req *wire.Request, err error) error {
	if !req.Mutation.Repeated {
		return err
	}
	rejectedBeforeProposal := fault.ClientError(err) != nil && !req.Proposed()
	if fault.Is(err, fault.Overloaded) || fault.Is(err, fault.FunctionFailed) || rejectedBeforeProposal {
		return fault.New(fault.Timeout, "the mutation was interrupted on another node, and may or may not have been applied")
	}
	return err
}

package api

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/valyala/fasthttp"
)

// peerCallTimeout is the timeout of [Server.CallPeer].
const peerCallTimeout = 5 * time.Second

// CallPeer calls the handler in another node's Parts.PeerCalls and returns its result. The body
// must be small.
func (s *Server) CallPeer(ctx context.Context, node, path string, body []byte) ([]byte, error) {
	parts := s.parts.Load()
	if parts == nil || parts.Dial == nil {
		return nil, errors.New("this node cannot reach other nodes")
	}
	req, resp := fasthttp.AcquireRequest(), fasthttp.AcquireResponse()
	defer fasthttp.ReleaseRequest(req)
	defer fasthttp.ReleaseResponse(resp)
	req.Header.SetMethod("POST")
	req.SetRequestURI("http://" + node + path)
	req.SetBodyRaw(body)
	deadline := time.Now().Add(peerCallTimeout)
	if d, ok := ctx.Deadline(); ok && d.Before(deadline) {
		deadline = d
	}
	if err := s.peers.client(node, parts.Dial).DoDeadline(req, resp, deadline); err != nil {
		return nil, fmt.Errorf("call node %s: %w", node, err)
	}
	result := slices.Clone(resp.Body())
	if resp.StatusCode() != fasthttp.StatusOK {
		return nil, fmt.Errorf("call node %s: status %d", node, resp.StatusCode())
	}
	return result, nil
}

// servePeerCall serves a request from [Server.CallPeer] or [Server.sendRateCounts]. It returns
// false for any other request, including a client's request that another node has forwarded.
//
// All handlers that trust their caller must be called from here, because a client can have a
// request for any path forwarded by sending a token that the node cannot verify locally.
func (s *Server) servePeerCall(fh *fasthttp.RequestCtx) bool {
	if _, peer := fh.Conn().(peerConn); !peer || len(fh.Request.Header.Peek(clientHeader)) > 0 {
		return false
	}
	if string(fh.Request.Header.RequestURI()) == metersPath {
		s.receiveRateCounts(fh)
		return true
	}
	parts := s.parts.Load()
	if parts == nil {
		return false
	}
	handle := parts.PeerCalls[string(fh.Request.Header.RequestURI())]
	if handle == nil {
		return false
	}
	result, err := handle(fh.Request.Body())
	if fh.SetBody(result); err != nil {
		fh.SetStatusCode(fasthttp.StatusBadRequest)
	}
	return true
}

package api

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// peerCallTimeout is the timeout of [Server.CallPeer].
const peerCallTimeout = 5 * time.Second

// CallPeer calls the handler in another node's Parts.PeerCalls and returns its result. The body
// must be small.
func (s *Server) CallPeer(ctx context.Context, node, path string, body []byte) ([]byte, error) {
	parts := s.parts.Load()
	if parts == nil || parts.Peers == nil {
		return nil, errors.New("this node cannot reach other nodes")
	}
	ctx, cancel := context.WithTimeout(ctx, peerCallTimeout)
	defer cancel()
	return parts.CallAPI(ctx, node, path, body)
}

// ServeCall handles another node's [Server.CallPeer]. The handlers trust their caller, so a
// client's request must never reach this method. It must not be called before [Server.Install].
func (s *Server) ServeCall(path string, body []byte) ([]byte, error) {
	parts := s.parts.Load()
	if path == metersPath {
		return nil, parts.mergeRateCounts(body)
	}
	if handle := parts.PeerCalls[path]; handle != nil {
		return handle(body)
	}
	return nil, fmt.Errorf("unknown call %q", path)
}

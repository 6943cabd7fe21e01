package api

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/valyala/fasthttp"

	"github.com/trellisdb/trellis/api/internal/auth"
	"github.com/trellisdb/trellis/storage/entity"
)

// This file communicates with nodes of version 0.2 during a rolling upgrade. Delete it when
// entity.OldestProtocol becomes 12.

// Version 0.2 sends the fields of an [envelope] in these headers.
const (
	clientHeader   = "X-Trellis-Client" // ADDRESS, or ADDRESS;APPLICATION;MAC for an action
	secureHeader   = "X-Trellis-Secure"
	siteHeader     = "X-Trellis-Site"
	mutationHeader = "X-Trellis-Mutation" // ID REPEATED SENT
)

// mayHaveOldPeers reports whether the cluster may still have nodes of version 0.2. Other nodes can
// learn earlier or later that it has none, so the current formats must work regardless.
func (p *Parts) mayHaveOldPeers() bool { return p.Protocol != nil && p.Protocol() < 12 }

// setOldHeaders adds the headers from which version 0.2 reads the fields of e.
func setOldHeaders(key auth.Key, h *fasthttp.RequestHeader, e *envelope) {
	h.Set(clientHeader, oldClientValue(key, e))
	h.Set(secureHeader, strconv.FormatBool(e.secure))
	if e.site {
		h.Set(siteHeader, "true")
	}
	if !e.mutation.IsZero() {
		h.Set(mutationHeader, fmt.Sprintf("%s %t %d", e.mutation, e.repeated, e.sent))
	}
}

// oldClientValue returns the value of [clientHeader].
func oldClientValue(key auth.Key, e *envelope) string {
	value := e.address.String()
	if e.actionOf.IsZero() {
		return value
	}
	value += ";" + e.actionOf.String()
	mac := hmac.New(sha256.New, key[:])
	mac.Write([]byte(value))
	return value + ";" + hex.EncodeToString(mac.Sum(nil))
}

// parseOldHeaders is the inverse of [setOldHeaders]. It reports whether the headers are valid.
func parseOldHeaders(key auth.Key, h *fasthttp.RequestHeader) (e envelope, ok bool) {
	client := string(h.Peek(clientHeader))
	address, rest, _ := strings.Cut(client, ";")
	id, _, _ := strings.Cut(rest, ";")
	e.address, _ = netip.ParseAddr(address) // Both values are optional, and are verified below.
	e.actionOf, _ = entity.ParseID(id)
	e.secure, e.site = string(h.Peek(secureHeader)) == "true", len(h.Peek(siteHeader)) > 0
	if _, err := fmt.Sscanf(string(h.Peek(mutationHeader)), "%s %t %d", &id, &e.repeated, &e.sent); err == nil {
		e.mutation, _ = entity.ParseID(id)
	}
	return e, hmac.Equal([]byte(client), []byte(oldClientValue(key, &e)))
}

// callOldPeer is like [Server.CallPeer] for a node of version 0.2, which serves calls on the
// connections for forwarded requests. The context must have a deadline.
func (s *Server) callOldPeer(ctx context.Context, parts *Parts, node, path string, body []byte) ([]byte, error) {
	req, resp := fasthttp.AcquireRequest(), fasthttp.AcquireResponse()
	defer fasthttp.ReleaseRequest(req)
	defer fasthttp.ReleaseResponse(resp)
	req.Header.SetMethod("POST")
	req.SetRequestURI("http://" + node + path)
	req.SetBodyRaw(body)
	deadline, _ := ctx.Deadline()
	if err := s.peers.client(node, parts.Dial).DoDeadline(req, resp, deadline); err != nil {
		return nil, fmt.Errorf("call node %s: %w", node, err)
	}
	result := slices.Clone(resp.Body())
	if resp.StatusCode() != fasthttp.StatusOK {
		return nil, fmt.Errorf("call node %s: status %d", node, resp.StatusCode())
	}
	return result, nil
}

// serveOldPeerCall serves a call from a node of version 0.2, and returns false for any other
// request. A client's request always has one of the two headers, depending on the protocol that the
// forwarding node uses.
func (s *Server) serveOldPeerCall(fh *fasthttp.RequestCtx, t *target) bool {
	h := &fh.Request.Header
	if !t.forwarded || !t.parts.mayHaveOldPeers() || len(h.Peek(clientHeader)) > 0 || len(h.Peek(envelopeHeader)) > 0 {
		return false
	}
	result, err := s.ServeCall(string(h.RequestURI()), fh.Request.Body())
	if fh.SetBody(result); err != nil {
		fh.SetStatusCode(fasthttp.StatusBadRequest)
	}
	return true
}

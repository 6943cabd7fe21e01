package api

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"testing"

	"github.com/trellisdb/trellis/api/internal/directory"
	"github.com/trellisdb/trellis/api/internal/fairshare"
	"github.com/trellisdb/trellis/api/internal/wire"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestForwardedRequestsCannotReachPeerHandlers(t *testing.T) {
	t.Parallel()
	for _, protocols := range [][2]uint32{{11, 11}, {11, 12}, {12, 11}, {12, 12}} {
		t.Run(fmt.Sprint(protocols), func(t *testing.T) { testPeerHandlers(t, protocols[0], protocols[1]) })
	}
}

// testPeerHandlers tests two nodes that may disagree about the cluster's protocol.
func testPeerHandlers(t *testing.T, sender, receiver uint32) {
	f := startServerPair(t, func(*Config) {}, func(*wire.Request) (*wire.Response, error) { return wire.Management("ok"), nil })
	origin, target := *f.origin.parts.Load(), *f.target.parts.Load()
	// A node forwards a request for any path if it has no replica of the token's application.
	origin.Authenticate = func(*wire.Request, directory.Credentials) error { return errNotHere }
	target.PeerCalls = map[string]func([]byte) ([]byte, error){"/call": func([]byte) ([]byte, error) { return nil, nil }}
	origin.Protocol, target.Protocol = func() uint32 { return sender }, func() uint32 { return receiver }
	hasRPC := true
	origin.Call = func(_ context.Context, _, path string, body []byte) ([]byte, error) {
		if !hasRPC {
			return nil, errors.ErrUnsupported
		}
		return f.target.ServeCall(path, body)
	}
	f.origin.parts.Store(&origin)
	f.target.parts.Store(&target)

	limits := []fairshare.Limit{{Owner: fairshare.ID(entity.NewID()), Rate: 1}}
	forger := fairshare.NewMeter(1)
	forger.Export() // The first call enables counting.
	forger.Take(limits)
	counts := forger.Export()
	for _, path := range []string{metersPath, "/call"} {
		for _, header := range []string{"", clientHeader + ":\r\n", envelopeHeader + ":\r\n"} {
			f.origin.send(t, "POST", path, header, string(counts)).want(t, path+" with "+strconv.Quote(header), 405, "not_allowed")
		}
		if _, ok := target.meter.Take(limits); path == metersPath && !ok {
			t.Error("a client's counts were added to the rate limit")
		}
		if _, err := f.origin.CallPeer(t.Context(), "other", path, counts); err != nil {
			t.Errorf("request from a node to %s: %v", path, err)
		}
	}
	hasRPC = false
	if _, err := f.origin.CallPeer(t.Context(), "other", "/call", nil); (err == nil) != (sender == 11 && receiver == 11) {
		t.Errorf("call in the format of version 0.2: got %v, want success only before protocol 12", err)
	}
}

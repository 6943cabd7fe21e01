package api

import (
	"context"
	"strconv"
	"testing"

	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestForwardedRequestsCannotReachPeerHandlers(t *testing.T) {
	t.Parallel()
	f := startServerPair(t, func(*Config) {}, func(*wire.Request) (*wire.Response, error) { return wire.Management("ok"), nil })
	origin, target := *f.origin.stubs, *f.target.parts.Load()
	// A node forwards a request for any path if it has no replica of the token's application.
	origin.Authenticate = func(*wire.Request, directory.Credentials) error { return errNotHere }
	target.PeerCalls = map[string]func([]byte) ([]byte, error){"/call": func([]byte) ([]byte, error) { return nil, nil }}
	origin.Call = func(_ context.Context, _, path string, body []byte) ([]byte, error) {
		return f.target.ServeCall(path, body)
	}
	f.origin.restub(&origin)
	f.target.parts.Store(&target)

	limits := []fairshare.Limit{{Owner: fairshare.ID(entity.NewID()), Rate: 1}}
	forger := fairshare.NewRateLimiter(1)
	forger.Export() // The first call enables counting.
	forger.Take(limits)
	counts := forger.Export()
	for _, path := range []string{metersPath, "/call"} {
		for _, header := range []string{"", envelopeHeader + ":\r\n"} {
			f.origin.send(t, "POST", path, header, string(counts)).want(t, path+" with "+strconv.Quote(header), 405, "not_allowed")
		}
		if _, ok := target.meter.Take(limits); path == metersPath && !ok {
			t.Error("a client's counts were added to the rate limit")
		}
		if _, err := f.origin.CallPeer(t.Context(), "other", path, counts); err != nil {
			t.Errorf("request from a node to %s: %v", path, err)
		}
	}
}

package api

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
)

const (
	// maxMetered is the maximum number of addresses, users and applications tracked for rate
	// limiting.
	maxMetered = 1 << 16
	// rateSyncInterval is the interval at which nodes exchange rate limit counts.
	rateSyncInterval = 100 * time.Millisecond
	// rateSyncTimeout is the timeout for sending rate limit counts to one node.
	rateSyncTimeout = time.Second
	// metersPath identifies the call with which a node sends its rate limit counts.
	metersPath = "/meters"
)

// admit checks the rate limits of an application request, and counts the request in the
// application's statistics.
func (p *Parts) admit(req *wire.Request, app *wire.Application) error {
	req.AppNumber, req.RateMeter = app.Number, p.meter
	err := p.checkRateLimits(req, app)
	p.CountRequest(app.Number, req.Method() != "GET", err != nil)
	return err
}

// checkRateLimits counts an application request against its rate limits and returns a
// TooManyRequests error if any limit is exceeded. It reports the remaining quota in response
// headers, as specified by draft-ietf-httpapi-ratelimit-headers-10.
func (p *Parts) checkRateLimits(req *wire.Request, app *wire.Application) error {
	if app.Rates == (wire.Rates{}) && app.OrganizationRates == (wire.Rates{}) {
		return nil
	}
	applicable := app.RatePolicies(req.Principal, req.Address())
	if len(applicable) == 0 {
		return nil
	}
	limits := make([]fairshare.Limit, len(applicable))
	headerValues := make([]string, len(applicable))
	for i, pol := range applicable {
		limits[i], headerValues[i] = pol.Limit, fmt.Sprintf("%q;q=%d;w=1", pol.Name, pol.Rate)
	}
	quota, ok := p.meter.Take(limits)
	tightest, retrySeconds := applicable[quota.Index], max(1, int(math.Ceil(quota.RetryAfter.Seconds())))
	req.SetResponseHeader("RateLimit-Policy", strings.Join(headerValues, ", "))
	req.SetResponseHeader("RateLimit", fmt.Sprintf("%q;r=%d;t=%d", tightest.Name, quota.Remaining, retrySeconds))
	if ok {
		return nil
	}
	req.SetResponseHeader("Retry-After", strconv.Itoa(retrySeconds))
	return fault.New(fault.TooManyRequests, "rate limit of %d requests per second exceeded (policy %q); retry later", tightest.Rate, tightest.Name)
}

// countAuthFailure counts a request with invalid credentials as a guest request, so that rate
// limits also apply to clients that guess tokens. It returns the error for the client:
// TooManyRequests if a limit is exceeded, and otherwise authErr.
func (p *Parts) countAuthFailure(req *wire.Request, segments []string, authErr error) error {
	if fault.ClientError(authErr) == nil || !isApplicationPath(segments) {
		return authErr
	}
	app, _, err := p.resolve(req.Context(), segments)
	if err == nil {
		err = p.admit(req, app)
	}
	if fault.Is(err, fault.TooManyRequests) {
		return err
	}
	return authErr
}

// broadcastRateCounts periodically sends this node's rate limit counts to the other nodes until ctx
// is canceled.
func (s *Server) broadcastRateCounts(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(rateSyncInterval):
		}
		parts := s.parts.Load()
		if parts == nil || parts.Peers == nil {
			continue
		}
		counts := parts.meter.Export()
		if counts == nil {
			select { // Block until a request is counted, so that an idle node does not poll.
			case <-ctx.Done():
			case <-parts.meter.Counted():
			}
			continue
		}
		var wg sync.WaitGroup
		for _, node := range parts.LivePeers() {
			wg.Go(func() { s.sendRateCounts(ctx, node, counts) })
		}
		wg.Wait()
	}
}

func (s *Server) sendRateCounts(ctx context.Context, node string, counts []byte) {
	ctx, cancel := context.WithTimeout(ctx, rateSyncTimeout)
	defer cancel()
	if _, err := s.CallPeer(ctx, node, metersPath, counts); err != nil {
		s.log.Debug("failed to send rate limit counts", "node", node, "error", err)
	}
}

// mergeRateCounts adds the rate limit counts that another node has sent.
func (p *Parts) mergeRateCounts(counts []byte) error {
	if !p.meter.Merge(counts) {
		return errors.New("malformed rate limit counts")
	}
	return nil
}

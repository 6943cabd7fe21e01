package api

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/pages"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

// failurePageTimeout limits the local reads of an application's branding for a failure page.
const failurePageTimeout = time.Second

// failurePage returns the page that reports a rate limit or an outage to a browser that has
// requested a hosted page. It returns nil for other errors and requests, which get JSON. segments
// is the request's whole path, and p may be nil.
func (p *Parts) failurePage(req *wire.Request, segments []string, err error) (*wire.Response, wire.Failure) {
	f, ok := errors.AsType[*fault.Error](err)
	if !ok || p == nil || len(segments) < 2 {
		return nil, wire.Failure{}
	}
	status := wire.Status(f.Code)
	isTemporary := status == http.StatusTooManyRequests || status == http.StatusServiceUnavailable
	if !isTemporary || !isFromBrowser(req) {
		return nil, wire.Failure{}
	}
	// The request's deadline may have passed, and there may be no quorum.
	ctx := entity.WithFreshness(context.Background(), entity.Freshness{Stale: true})
	ctx, cancel := context.WithTimeout(ctx, failurePageTimeout)
	defer cancel()
	e, _ := p.match(ctx, req.Method(), segments)
	r := e.route(req.Method())
	if r == nil || r.Path == route.Data || route.ContentOf(r.Response)["text/html"] == nil {
		return nil, wire.Failure{}
	}
	var app *wire.Application
	if r.InApp {
		app, _, _ = p.resolve(ctx, segments) // After an error, the page has no branding.
	}
	return p.FailurePage(ctx, req, app, status), wire.Failure{Status: status, Code: f.Code}
}

// isFromBrowser reports whether a request looks like a navigation or the submission of a form.
func isFromBrowser(req *wire.Request) bool {
	isForm := strings.HasPrefix(req.Header("Content-Type"), "application/x-www-form-urlencoded")
	return !req.IsSite() && (req.Method() == "GET" || isForm) && pages.WantsHTML(req.Header("Accept"))
}

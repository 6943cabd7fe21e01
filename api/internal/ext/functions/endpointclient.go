package functions

import (
	"cmp"
	"context"
	"encoding/json"
	"net/http"
	"strings"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/ext/functions/sandbox"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

// isNestedHeader reports whether a header from guest code marks a request of ctx.client.
func isNestedHeader(h [2]string) bool { return strings.EqualFold(h[0], wire.NestedHeader) }

func isClientRequest(req *http.Request) bool { return req.Header[wire.NestedHeader] != nil }

// prepareClientRequest completes a request of ctx.client, which the server handles as if the
// endpoint's caller had sent it. Its Authorization header can hold only a user's token.
func (r *run) prepareClientRequest(req *http.Request) error {
	if r.endpoint == nil {
		return sandbox.ErrMisuse
	}
	if value := req.Header.Get("Authorization"); value != "" {
		token := strings.TrimPrefix(value, "Bearer ")
		if !auth.IsUserTokenOf(token, r.app.Number) {
			token = "invalid"
		}
		req.Header.Set("Authorization", "Bearer "+token)
	}
	req.Header.Set("User-Agent", r.endpoint.userAgent)
	req.Header.Set(wire.NestedHeader, "true")
	return nil
}

// opAuthenticate returns the user of an access token, or null unless it is a valid token of one of
// the application's users.
func opAuthenticate(ctx context.Context, r *run, token string) (string, error) {
	if !auth.IsUserTokenOf(token, r.app.Number) {
		return "null", nil
	}
	r.loop.appRequests++
	if r.loop.appRequests > maxAppRequests {
		return "", exceeded("a run may make at most %d requests to ctx.app, ctx.client and ctx.authenticate", maxAppRequests)
	}
	var p *auth.Principal
	var err error
	blockErr := r.guest.Block(func() {
		ctx, cancel := context.WithTimeout(entity.WithFreshness(ctx, entity.Freshness{Since: time.Now()}), startTimeout)
		defer cancel()
		p, err = r.service.parts.Directory.AuthenticateToken(ctx, token)
	})
	if fault.ClientError(err) != nil {
		return "null", blockErr
	}
	if err := cmp.Or(blockErr, err); err != nil {
		return "", err
	}
	text, err := json.Marshal(map[string]any{"uuid": p.ID.String(), "username": p.Username, "anonymous": p.AnonymousUser})
	return string(text), err
}

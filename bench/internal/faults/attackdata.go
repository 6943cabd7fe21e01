package faults

import (
	"bytes"
	"compress/gzip"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"github.com/trellisdb/trellis/bench/internal/harness"
)

// gzipEncoding is the header line for a request with a gzip-compressed body.
const gzipEncoding = "Content-Encoding: gzip"

// maxEntities is the maximum number of entities that one request can create, update or list.
const maxEntities = 1000

// createSmallEntities creates n entities with the body {"k":1}, owned by the tenant's user.
func (e *attackEnv) createSmallEntities(ctx context.Context, collection string, n int) error {
	return harness.Send(ctx, e.User, http.MethodPost, collection, "["+repeatJSON(`{"k":1}`, n)+"]", nil)
}

// updateByQuery returns a compressed request that merges body into the entities created by
// createSmallEntities.
func (e *attackEnv) updateByQuery(collection, body string) []byte {
	path := e.User.Path(collection) + "?ql=" + url.QueryEscape("k = 1")
	return e.User.Request(http.MethodPut, path, compress(body), gzipEncoding)
}

// rejectedUpdate returns an update request with 100,000 properties. The request tries to change the
// server-assigned owner, so the server rejects the update of every matching entity. The request is
// nevertheless expensive in release 0.1.0, which merges the body into each entity before rejecting
// the update.
func (e *attackEnv) rejectedUpdate(collection string) []byte {
	return e.updateByQuery(collection, fmt.Sprintf(`{%s,"owner":%q}`, harness.NumberedJSON(`"m%d":0`, 100_000), e.OtherID))
}

// repeatJSON returns n copies of an array element, separated by commas.
func repeatJSON(element string, n int) string {
	return strings.TrimSuffix(strings.Repeat(element+",", n), ",")
}

// compress returns body in the gzip format.
func compress(body string) []byte {
	var b bytes.Buffer
	w := gzip.NewWriter(&b)
	_, _ = w.Write([]byte(body)) // Writing to a bytes.Buffer cannot fail.
	_ = w.Close()
	return b.Bytes()
}

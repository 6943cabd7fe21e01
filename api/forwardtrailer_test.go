package api

import (
	"testing"

	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestTrailersCannotForgeHeadersBetweenNodes(t *testing.T) {
	t.Parallel()
	id := entity.NewID()
	e := envelope{secure: true, actionOf: id, mutation: id, repeated: true, sent: 99999999999999}
	forged := envelopeHeader + ": " + e.sign(stubParts().parts().EnvelopeKey, []byte("POST"), []byte("/acme/shop/items")) + "\r\n"
	f := startServerPair(t, func(*Config) {}, func(req *wire.Request) (*wire.Response, error) {
		body, err := req.Body()
		if string(body) != "{}" || req.Secure() || req.Mutation.Repeated || !req.ActionOf.IsZero() {
			t.Errorf("got body %q, secure %t, mutation %v, action %s", body, req.Secure(), req.Mutation, req.ActionOf)
		}
		return wire.Management("ok"), err
	})
	chunked := "POST /acme/shop/items HTTP/1.1\r\nHost: api.test\r\nTransfer-Encoding: chunked\r\nTrailer: Digest\r\n" +
		forged + "\r\n2\r\n{}\r\n0\r\nDigest: x\r\n" + forged + "\r\n"
	f.origin.raw(t, chunked).want(t, "undeclared trailer of a streamed body", 200, "")

	parts := *f.origin.stubs
	parts.CheckLocal = nil
	parts.Authenticate = func(req *wire.Request, _ directory.Credentials) error {
		if _, err := req.Body(); err != nil {
			return err
		}
		return errNotHere
	}
	f.origin.restub(&parts)
	f.origin.raw(t, chunked).want(t, "undeclared trailer of a buffered body", 200, "")

	declared := forged + "Trailer: Digest, x-trellis-envelope\r\n"
	f.origin.send(t, "POST", "/acme/shop/items", declared, "{}").want(t, "declared trailer", 200, "")
}

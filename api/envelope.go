package api

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"net/netip"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/record"
)

// envelopeHeader carries the signed [envelope] of a forwarded request.
const envelopeHeader = "X-Trellis-Envelope"

// envelope holds the properties of a request that the server determines and that a client must not
// choose. It is the only metadata that a node trusts in a forwarded request.
type envelope struct {
	address    netip.Addr // IP address of the client; zero for a background task
	secure     bool       // whether the client uses TLS
	site       bool       // whether the request is for a site, and must never be served by the API
	actionOf   entity.ID  // application whose action made the request, or zero
	mayForward bool       // see [wire.Request.MayForwardAgain]

	// The remaining fields are set only for a call of a mutation that the sender can retry. The
	// receiver never hands back any other request after it has started to run it.
	mutation  entity.ID        // see [wire.Mutation.ID]
	partition entity.Partition // see [wire.Mutation.Partition]
	repeated  bool             // see [wire.Mutation.Repeated]
	sent      int64            // time of sending, in Unix milliseconds
}

// newEnvelope returns the envelope for one attempt to forward req. If req may call a mutation and
// its body is repeatable, newEnvelope assigns the request ID that all attempts share.
func newEnvelope(req *wire.Request, repeatable bool) envelope {
	e := envelope{address: req.Address().WithZone(""), secure: req.Secure(), site: req.IsSite(), actionOf: req.ActionOf}
	if m := &req.Mutation; repeatable && m.IsCall {
		if m.ID.IsZero() {
			m.ID = entity.NewID()
		}
		e.mutation = m.ID
		e.partition = m.Partition
		e.repeated = m.Repeated
		e.sent = time.Now().UnixMilli()
	}
	return e
}

// Fields encodes or decodes the envelope.
func (e *envelope) Fields(c *record.Codec) {
	address := e.address.AsSlice()
	c.Version(1)
	c.Flags(&e.secure, &e.site, &e.repeated, &e.mayForward)
	c.Bytes(&address)
	c.Fixed(e.actionOf[:], e.mutation[:])
	c.Varint(&e.sent)
	c.Uvarint32((*uint32)(&e.partition))
	e.address, _ = netip.AddrFromSlice(address) // An empty slice yields the zero address.
}

// sign returns the value of [envelopeHeader] for a request with the given method and target.
func (e *envelope) sign(key auth.Key, method, target []byte) string {
	fields := record.Append(nil, e)
	return base64.RawURLEncoding.EncodeToString(append(envelopeMAC(key, method, target, fields), fields...))
}

// envelopeMAC authenticates an encoded envelope. It also covers the request line, so that an
// envelope cannot be moved to a request for another resource.
func envelopeMAC(key auth.Key, method, target, fields []byte) []byte {
	mac := hmac.New(sha256.New, key[:])
	fmt.Fprintf(mac, "%s %s\n%s", method, target, fields)
	return mac.Sum(nil)
}

// parseEnvelope returns the envelope in a request's header, and reports whether it is authentic.
func parseEnvelope(key auth.Key, h *fasthttp.RequestHeader) (e envelope, ok bool) {
	raw, err := base64.RawURLEncoding.AppendDecode(nil, h.Peek(envelopeHeader))
	if err != nil || len(raw) < sha256.Size {
		return e, false
	}
	mac := raw[:sha256.Size]
	fields := raw[sha256.Size:]
	if !hmac.Equal(mac, envelopeMAC(key, h.Method(), h.RequestURI(), fields)) {
		return e, false
	}
	c := record.Reader(fields)
	e.Fields(&c)
	return e, c.Done()
}

// admitForwarded returns the envelope of a request from another node. It returns a BadRequest error
// if there is no authentic envelope, and a NoReplica error if this node declines the request.
func (p *Parts) admitForwarded(h *fasthttp.RequestHeader) (envelope, error) {
	e, ok := parseEnvelope(p.EnvelopeKey, h)
	if !ok && p.SecondaryEnvelopeKey != nil {
		e, ok = parseEnvelope(*p.SecondaryEnvelopeKey, h)
	}
	if !ok {
		return envelope{}, fault.New(fault.BadRequest, "forwarded request has a missing or invalid envelope")
	}
	if !e.mutation.IsZero() && time.Since(time.UnixMilli(e.sent)) > maxMutationAge {
		return e, fault.New(fault.NoReplica, "the forwarded request has expired")
	}
	if p.Peers != nil {
		if err := p.CheckForwarded(); err != nil && !p.worksWithoutQuorum(h) {
			return e, err
		}
	}
	return e, nil
}

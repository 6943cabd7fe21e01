package wire

import (
	"crypto/sha256"
	"encoding/binary"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

// maxIdempotencyKey is the maximum length of an Idempotency-Key header, in bytes.
const maxIdempotencyKey = 255

// IdempotencyKey identifies one command of a request that the client may retry, so that the state
// machine can return the outcome of the first attempt.
type IdempotencyKey struct {
	// Key is a hash of the application, the caller and the Idempotency-Key header. Its last byte is
	// derived from the caller only.
	Key         [16]byte
	Fingerprint [16]byte // hash of the request's method, path, query, preconditions and body
	Command     [16]byte // ID of this command within the request
}

// IdempotencyKey returns the idempotency key for one of the commands that the request proposes. The
// step argument is the index of that command. The ok result is false if the request has no
// Idempotency-Key header. IdempotencyKey returns an error if the header is invalid or the body
// cannot be read.
func (r *Request) IdempotencyKey(step int) (o IdempotencyKey, ok bool, err error) {
	keys := r.fh.Request.Header.PeekAll("Idempotency-Key")
	if len(keys) == 0 {
		return IdempotencyKey{}, false, nil
	}
	key := keys[0]
	// Reject an invalid key instead of ignoring it, because the client relies on deduplication.
	if len(keys) > 1 {
		return IdempotencyKey{}, false, fault.New(fault.IllegalArgument, "Idempotency-Key must be sent only once (got %d headers)", len(keys))
	}
	if len(key) == 0 || len(key) > maxIdempotencyKey {
		return IdempotencyKey{}, false, fault.New(fault.IllegalArgument, "Idempotency-Key must be 1 to %d bytes long (got %d)", maxIdempotencyKey, len(key))
	}
	if r.idempotencyKey == (IdempotencyKey{}) {
		if r.idempotencyKey.Fingerprint, err = r.fingerprint(key); err != nil {
			return IdempotencyKey{}, false, err
		}
		r.idempotencyKey.Key = r.scopedKey(key)
	}
	o = r.idempotencyKey
	o.Command = hashParts(binary.AppendUvarint(nil, uint64(step)), r.caller(), key, o.Fingerprint[:])
	return o, true, nil
}

// IgnoreIdempotencyKey makes the request's further commands ignore its Idempotency-Key. It is for
// commands that are safe to repeat by themselves.
func (r *Request) IgnoreIdempotencyKey() { r.fh.Request.Header.Del("Idempotency-Key") }

// WithoutIdempotencyKey calls f, whose commands ignore the request's Idempotency-Key. It is for
// commands that change nothing. The caller must have validated the key.
func (r *Request) WithoutIdempotencyKey(f func() error) error {
	if key := r.Header("Idempotency-Key"); key != "" {
		r.IgnoreIdempotencyKey()
		defer r.fh.Request.Header.Set("Idempotency-Key", key)
	}
	return f()
}

// NewID returns an ID for a task that the request starts. A retry with the same Idempotency-Key
// gets the same ID.
func (r *Request) NewID() (entity.ID, error) {
	key, ok, err := r.IdempotencyKey(-1) // Index -1 cannot collide with the index of any command.
	if err != nil {
		return key.Command, err
	}
	if ok {
		return key.Command, nil
	}
	return entity.NewID(), nil
}

// PrepareCommand records that the request is about to propose a command. It returns the same
// results as [Request.IdempotencyKey]. Before the request's first command, it also reserves memory
// for a response as large as the request body, because most writes return the data that they store.
func (r *Request) PrepareCommand(step int) (o IdempotencyKey, ok bool, err error) {
	if size := len(r.body.content); !r.budget.wrote && size > 0 {
		if err := r.ReserveResponse(size + r.envelopeSize()); err != nil {
			return IdempotencyKey{}, false, err
		}
	}
	r.proposed, r.budget.wrote = true, true
	r.scope.locality.retracted.Store(false)
	return r.IdempotencyKey(step)
}

// RetractCommand reverts the first call of [Request.PrepareCommand], whose command has neither had
// an effect nor used the idempotency key.
func (r *Request) RetractCommand() { r.proposed = false }

// Proposed reports whether [Request.PrepareCommand] has been called.
func (r *Request) Proposed() bool { return r.proposed }

// ForNoOp returns the key under which to record that a request completed without changing anything.
// The result has the same Key field as o but a different Fingerprint. If a retry of the request
// later tries to make a change, the state machine sees the mismatched fingerprints and rejects the
// command.
func (o IdempotencyKey) ForNoOp() IdempotencyKey {
	o.Fingerprint = hashParts(o.Fingerprint[:])
	o.Command = hashParts(o.Fingerprint[:])
	return o
}

// scopedKey hashes an Idempotency-Key value together with the application and the caller. Guests
// are not distinguished by address, because a mobile client's address can change between attempts.
// The last byte depends only on the caller, so that the state machine can limit the stored results
// per caller.
func (r *Request) scopedKey(key []byte) [16]byte {
	var app []byte
	if r.App != nil {
		app = r.App.ID[:]
	}
	id := hashParts(app, r.caller(), key)
	caller := hashParts(r.caller())
	id[15] = caller[15]
	return id
}

// caller returns bytes that identify the caller. All guests have the same identity.
func (r *Request) caller() []byte {
	if r.Principal == nil {
		return nil
	}
	// Stored keys contain the UUID of the application's own users. A user of another application
	// can have the same UUID.
	id, ok := r.User()
	if !ok {
		id = r.Principal.Identity().Key()
	}
	return append(id[:], byte(r.Principal.Kind))
}

// fingerprint returns a hash that is the same for all attempts of a request. It excludes the
// access_token parameter, because the token may be refreshed between attempts.
//
// The fingerprint is stored, and the request body may contain a password. To keep an attacker who
// reads the fingerprint from testing password guesses against it, the hash is salted with the
// idempotency key, which only the client knows.
func (r *Request) fingerprint(key []byte) ([16]byte, error) {
	content, err := r.Body()
	if err != nil {
		return [16]byte{}, err
	}
	if r.body.digest != nil {
		content = r.body.digest
	}
	parts := [][]byte{key, []byte(r.method), []byte(r.path), content}
	for _, name := range []string{ifMatch, ifNoneMatch} {
		for _, value := range r.fh.Request.Header.PeekAll(name) {
			parts = append(parts, []byte(name), value)
		}
	}
	for _, p := range r.params() {
		if p.name != "access_token" {
			parts = append(parts, []byte(p.name), []byte(p.value))
		}
	}
	return hashParts(parts...), nil
}

// hashParts returns a truncated SHA-256 hash of parts. Each part is prefixed with its length, so
// the encoding is unambiguous.
func hashParts(parts ...[]byte) (id [16]byte) {
	h := sha256.New()
	for _, p := range parts {
		_, _ = h.Write(binary.BigEndian.AppendUint32(nil, uint32(len(p)))) // hash.Write never returns an error.
		_, _ = h.Write(p)
	}
	copy(id[:], h.Sum(nil))
	return id
}

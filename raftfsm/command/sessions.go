package command

import (
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/record"
)

// MaxUses is the maximum number of uses in one [RecordUses].
const MaxUses = 128

// CreateAPIKey stores an API key. It is rejected with EntityNotFound if the owner does not exist,
// and with Conflict if the owner already has [entity.MaxAPIKeys] keys.
type CreateAPIKey struct {
	Owner entity.ID // organization or application
	Key   entity.APIKey
}

func (CreateAPIKey) kind() Kind { return KindCreateAPIKey }

func (o CreateAPIKey) fields(c *codec) Op {
	c.Fixed(o.Owner[:])
	o.Key.Fields(&c.Codec)
	return o
}

// RevokeAPIKey deletes an API key. It is rejected with EntityNotFound if the owner has no such key.
type RevokeAPIKey struct{ Owner, ID entity.ID }

func (RevokeAPIKey) kind() Kind { return KindRevokeAPIKey }

func (o RevokeAPIKey) fields(c *codec) Op {
	c.Fixed(o.Owner[:], o.ID[:])
	return o
}

// RecordUses sets the last-use time of sessions and API keys to Command.Time, and creates the
// record of a session that has none. It ignores credentials that are unknown or revoked, and never
// changes whether a credential is valid.
type RecordUses struct{ Uses []Use }

// Use identifies an access token or API key that was used.
type Use struct {
	Hash      [32]byte  // SHA-256 hash of the token or key
	KeyOwner  entity.ID // owner of the API key; zero for an access token
	UserAgent string    // stored if the session has no user agent yet
}

func (RecordUses) kind() Kind { return KindRecordUses }

func (o RecordUses) fields(c *codec) Op {
	for i := range record.List(&c.Codec, &o.Uses, 32+16+1) {
		use := &o.Uses[i]
		c.Fixed(use.Hash[:], use.KeyOwner[:])
		c.Text(&use.UserAgent)
		c.Check(len(use.UserAgent) <= entity.MaxUserAgent)
	}
	c.Check(len(o.Uses) <= MaxUses)
	return o
}

// RevokeSessions revokes one session of an account or, if Others is set, all sessions except the
// one of the token Keep. It is rejected with EntityNotFound if the account or the session does not
// exist, and with AuthInvalid if Keep has been revoked.
type RevokeSessions struct {
	Account entity.ID
	Session entity.ID // ignored if Others is set
	Others  bool
	Keep    [32]byte // SHA-256 hash of an access token of the account; zero keeps no session
}

func (RevokeSessions) kind() Kind { return KindRevokeSessions }

func (o RevokeSessions) fields(c *codec) Op {
	c.Fixed(o.Account[:], o.Session[:])
	c.Bool(&o.Others)
	c.Fixed(o.Keep[:])
	return o
}

package accounts

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// noExpirySeconds is the expires_in value reported for a token that never expires: 20 years.
const noExpirySeconds = 630_720_000

// IssuedToken is an access token and its lifetime.
type IssuedToken struct {
	Token string
	life  int64 // lifetime, in whole seconds
}

// tokenLifetime returns the token lifetime for a requested ttl, in milliseconds. A result of 0
// means no expiry. It returns an IllegalArgument error if ttl is not a number or exceeds the
// maximum. The app argument is nil unless the token is for an application user.
func (s *Accounts) tokenLifetime(ttl string, app *directory.Application) (int64, error) {
	limit := s.Config.MaxTokenMillis
	if app != nil && app.HasTTL && app.TokenTTL >= 0 {
		limit = min(app.TokenTTL, noExpirySeconds*1000)
	}
	ttl = strings.TrimSpace(ttl)
	if ttl == "" {
		return limit, nil
	}
	requested, err := strconv.ParseInt(ttl, 10, 64)
	if err != nil || requested < 0 {
		return 0, BadRequest("ttl must be a number >= 0")
	}
	if requested == 0 {
		return limit, nil
	}
	if bound := cmp.Or(limit, noExpirySeconds*1000); requested > bound {
		return 0, BadRequest("Your token age cannot be more than the maximum age of %d milliseconds", bound)
	}
	return requested, nil
}

// IssueToken creates and stores an access token for an account. life is in milliseconds, and 0
// means no expiry. It returns an InvalidGrant error if the account's password was changed or its
// tokens were revoked since a was read.
func (s *Accounts) IssueToken(ctx context.Context, a *directory.Account, life int64) (IssuedToken, error) {
	token, created, g, err := s.mint(a.App, life)
	if err != nil {
		return IssuedToken{}, err
	}
	record := newTokenRecord(a)
	record.Created = max(created, record.Created)
	record.Expires = token.Expires
	err = s.startSession(ctx, a, token.Hash, command.PutToken{Hash: token.Hash, Token: record})
	if fault.Is(err, fault.Conflict) || fault.Is(err, fault.ServiceResourceNotFound) {
		err = invalidGrant()
	}
	if err != nil {
		return IssuedToken{}, err
	}
	auditGrant(ctx, "token", a)
	return g, nil
}

// newTokenRecord returns a partial token record for an account. The record includes an application
// user's sequence number, so the token is not valid for a later user with the same UUID.
func newTokenRecord(a *directory.Account) entity.Token {
	// The token's creation time must be later than the account's last revocation of tokens, even if
	// that revocation was recorded by a node whose clock is ahead.
	record := entity.Token{Kind: RealmOf(a.App).principal, Principal: a.ID, Created: a.Password.RevokedBefore + 1}
	if a.App != entity.Management {
		record.Seq = a.Seq
	}
	return record
}

// put creates an access token, sets the creation and expiry times in record, and stores the record.
func (s *Accounts) put(ctx context.Context, app entity.AppID, record entity.Token, life int64) (IssuedToken, error) {
	token, created, g, err := s.mint(app, life)
	if err != nil {
		return IssuedToken{}, err
	}
	record.Created = max(created, record.Created)
	record.Expires = token.Expires
	return g, s.storeToken(ctx, app, command.PutToken{Hash: token.Hash, Token: record})
}

// mint generates a token that is valid from now, without storing a record for it.
func (s *Accounts) mint(app entity.AppID, life int64) (token auth.Token, created int64, g IssuedToken, err error) {
	var entropy [auth.TokenEntropy]byte
	if _, err := rand.Read(entropy[:]); err != nil {
		return token, 0, g, fmt.Errorf("accounts: generate access token: %w", err)
	}
	created = time.Now().UnixMilli()
	expires := int64(0)
	g.life = noExpirySeconds
	if life > 0 {
		expires, g.life = created+life, life/1000
	}
	token, g.Token = auth.NewToken(s.tokenKey, app, created, expires, entropy)
	return token, created, g, nil
}

// currentGrant returns the token that a principal authenticated with, and its remaining lifetime.
func currentGrant(p *auth.Principal) IssuedToken {
	if p.Expires == 0 {
		return IssuedToken{p.Token, noExpirySeconds}
	}
	return IssuedToken{p.Token, max(0, (p.Expires-time.Now().UnixMilli())/1000)}
}

// AccessToken is the result of looking up an access token that a client has presented.
type AccessToken struct {
	TokenRecord

	Known bool  // false if the token is expired, malformed or has no record
	life  int64 // original lifetime in milliseconds, or 0 for no expiry
}

// ReadAccessToken parses an access token and reads its record.
func (s *Accounts) ReadAccessToken(ctx context.Context, text string) (p AccessToken, err error) {
	t, err := auth.ParseToken(s.tokenKey, text, time.Now().UnixMilli())
	if err != nil {
		return p, nil
	}
	p.life = t.Lifetime()
	p.TokenRecord, p.Known, err = s.readToken(ctx, t)
	return p, err
}

// AnonymousLifetime returns the lifetime of an anonymous user's token, given a valid ttl parameter
// and the lifetime that another user would get. By default, the token outlasts the account, because
// it is the only way to reach it.
func AnonymousLifetime(ttl string, life int64) int64 {
	if requested, err := strconv.ParseInt(strings.TrimSpace(ttl), 10, 64); err == nil && requested > 0 {
		return life
	}
	return directory.AnonymousTokenMillis
}

// BelongsTo reports whether p is a valid access token of account a.
func (p *AccessToken) BelongsTo(a *directory.Account) bool {
	return p.Known && a != nil && p.Is(a.App, RealmOf(a.App).principal, a.ID, p.Purpose)
}

// RevokeAllSessions returns the operation that must accompany every revocation of an account's
// tokens. That revocation compares timestamps, so it misses a token that has a later timestamp but
// was committed first.
func RevokeAllSessions(id entity.ID) command.Op {
	return command.RevokeSessions{Account: id, Others: true}
}

// RecordSession returns the operation that creates or updates the record of a token's session.
func RecordSession(ctx context.Context, token [32]byte) command.Op {
	return command.RecordUses{Uses: []command.Use{{Hash: token, UserAgent: wire.UserAgentOf(ctx)}}}
}

// storeToken stores an access token and, if it belongs to an account, records its session.
func (s *Accounts) storeToken(ctx context.Context, app entity.AppID, put command.PutToken) error {
	var op command.Op = put
	if put.Token.HasSession() {
		op = command.Together{First: put, Then: []command.Op{RecordSession(ctx, put.Hash)}}
	}
	_, err := s.Do(ctx, app, op)
	return err
}

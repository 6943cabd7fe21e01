package accounts

import (
	"context"
	"crypto/rand"
	"fmt"
	"net/netip"
	"net/url"
	"strings"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// linkLifetime is the lifetime of the token in an email link.
const linkLifetime = 7 * 24 * time.Hour

// newLink returns a token for an email link and the command that stores the token's record. The
// caller sets the principal and purpose in record. The creation time is in Unix milliseconds.
func (s *Accounts) newLink(app entity.AppID, record entity.Token, created int64) (string, command.PutToken, error) {
	var entropy [auth.TokenEntropy]byte
	if _, err := rand.Read(entropy[:]); err != nil {
		return "", command.PutToken{}, fmt.Errorf("accounts: generate link token: %w", err)
	}
	token, text := auth.NewEmailToken(s.tokenKey, app, created, entropy)
	record.Created, record.Expires = created, created+linkLifetime.Milliseconds()
	return text, command.PutToken{Hash: token.Hash, Token: record}, nil
}

// linkBase returns the base URL of emailed links. Without a configured one, it accepts only a
// site's host or a loopback host from the request, because a client could otherwise direct another
// user's token to its own server. For any other host it returns "", so that a link is only a path.
func (c *Call) linkBase() string {
	base := c.Req.BaseURL()
	app := c.Req.App
	isConfigured := c.Accounts.BaseURL != "" || (app != nil && app.BaseURL != "")
	if isConfigured || c.Req.IsSite() || isLoopbackURL(base) {
		return base
	}
	return ""
}

// isLoopbackURL reports whether text consists of a scheme and a host that is the client's machine.
func isLoopbackURL(text string) bool {
	u, err := url.Parse(text)
	if err != nil || text != u.Scheme+"://"+u.Host {
		return false
	}
	ip, _ := netip.ParseAddr(u.Hostname()) // The zero address of a host name is not a loopback address.
	return ip.IsLoopback() || strings.HasSuffix("."+u.Hostname(), ".localhost")
}

// TokenRecord is the stored record of a token, together with its application and hash.
type TokenRecord struct {
	entity.Token

	App  entity.AppID
	Hash [32]byte
}

// Is reports whether the token was issued for the given principal and purpose.
func (p *TokenRecord) Is(app entity.AppID, kind entity.PrincipalKind, principal entity.ID, purpose entity.TokenPurpose) bool {
	return p.App == app && p.Kind == kind && p.Principal == principal && p.Purpose == purpose
}

// readToken returns the stored record of a token, or false if there is none.
func (s *Accounts) readToken(ctx context.Context, t auth.Token) (p TokenRecord, ok bool, err error) {
	p.App, p.Hash = t.App, t.Hash
	err = cluster.Read(ctx, s.Cluster, t.App, func(v *storage.View) (err error) {
		p.Token, ok, err = storage.ReadSessionToken(v, t.App, t.Hash)
		return err
	})
	if fault.Is(err, fault.NotFound) { // The token's application does not exist.
		return TokenRecord{}, false, nil
	}
	return p, ok, err
}

// ReadLinkToken returns the record of an email link's token. It returns false if the token is
// malformed, unknown, expired or already used.
func (s *Accounts) ReadLinkToken(ctx context.Context, text string) (TokenRecord, bool, error) {
	t, err := auth.ParseEmailToken(s.tokenKey, text)
	if err != nil {
		return TokenRecord{}, false, nil
	}
	p, ok, err := s.readToken(ctx, t)
	return p, ok && p.Purpose != entity.TokenAccess && time.Now().UnixMilli() < p.Expires, err
}

// Redeem validates the token of an email link for the given account, which may be nil, and returns
// the token's record. It returns false if the token is for another account or purpose, or has been
// revoked. Every account-related link is validated here.
func (s *Accounts) Redeem(ctx context.Context, a *directory.Account, purpose entity.TokenPurpose, text string) (TokenRecord, bool, error) {
	p, ok, err := s.ReadLinkToken(ctx, text)
	switch {
	case err != nil || !ok || a == nil || !p.Is(a.App, RealmOf(a.App).principal, a.ID, purpose),
		a.App != entity.Management && !issuedFor(&p.Token, a),
		// A password change invalidates all earlier password reset links, so each such link works
		// only once. A revocation of tokens does not, because it would let others prevent a reset.
		purpose == entity.TokenResetPassword && p.Created < a.Password.Changed,
		// A password change does not invalidate other kinds of link, because an invited user
		// receives both a reset link and a confirmation link and may set the password first.
		purpose != entity.TokenResetPassword && (a.Deactivated || (p.Created <= a.Password.RevokedBefore && a.Password.RevokedBefore != a.Password.Changed)):
		return p, false, err
	}
	return p, true, nil
}

// issuedFor reports whether a token was issued for the user u rather than for a deleted user with
// the same UUID. It normally compares the sequence number of the user's entity with the one
// recorded in the token. A token that was created in the same command as the user records no
// sequence number, so in that case issuedFor compares the creation times.
func issuedFor(t *entity.Token, u *directory.Account) bool {
	return t.Seq == u.Seq || (t.Seq == 0 && t.Created >= u.Created)
}

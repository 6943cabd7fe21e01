package providers

import (
	"encoding/json"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/internal/identity"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// trustsEmail reports whether the provider's verification proves that the user owns p.Email.
func trustsEmail(p *ExternalIdentity, trustedIssuers []string) bool {
	switch {
	case p.Email == "" || p.Issuer == "":
		return false
	case slices.Contains(trustedIssuers, p.Issuer), p.Issuer == "https://github.com", p.Issuer == "https://appleid.apple.com":
		return true
	case p.Issuer == "https://accounts.google.com":
		// Google verifies an address of another mail provider only once, and its owner can change.
		var claims struct {
			Domain string `json:"hd"`
		}
		return strings.HasSuffix(strings.ToLower(p.Email), "@gmail.com") || (json.Unmarshal(p.Profile, &claims) == nil && claims.Domain != "")
	}
	return false
}

// identify completes an identity that the provider with the given name has authenticated.
func identify(c *accounts.Call, p *ExternalIdentity, name string, s *Service) error {
	settings, err := c.ApplicationSignIn()
	if err == nil && !identity.HasInvisible(p.Email) { // The provider has verified exactly that mailbox.
		err = c.Directory.Respell(c.Req.Context(), c.AppNumber(), &p.Email)
	}
	p.Service = s.Name
	p.Username = s.Prefix + p.ID
	p.Issuer = s.Issuer
	p.Link = entity.IdentityLink{Identity: string(identityKey(p)), Provider: name, Email: p.Email, Trusted: trustsEmail(p, settings.TrustedEmailIssuers), Created: c.Now()}
	return err
}

// linkedUser returns the user that an identity is linked to, or nil.
func linkedUser(c *accounts.Call, p *ExternalIdentity) (*directory.Account, error) {
	ctx := accounts.Latest(c.Req.Context())
	r, err := accounts.LinkRecords.Get(c.SignInRecords(), c.AppNumber(), p.Link.Key())
	if err != nil {
		return nil, err
	}
	if r.Exists() {
		u, err := c.Directory.FindAccount(ctx, c.AppNumber(), r.Owner.String())
		if err != nil {
			return nil, err
		}
		if u == nil {
			return nil, nil
		}
		// A claim of the account may have removed the link before u was read.
		if r, err = accounts.LinkRecords.Get(c.SignInRecords(), c.AppNumber(), p.Link.Key()); err != nil {
			return nil, err
		}
		if r.Owner != u.ID {
			return nil, nil
		}
		return u, nil
	}
	u, matches, err := findExternalUser(ctx, c.Accounts, c.AppNumber(), p)
	if !matches {
		u = nil
	}
	return u, err
}

// unlinkFirstIdentity returns the command that removes the identity from which a user was created.
func unlinkFirstIdentity(a *directory.Account) command.SetCredential {
	return accounts.SetSecret(a.App, a.ID, command.Credential{Kind: entity.CredentialIdentity, Value: []byte(entity.UnlinkedIdentity)})
}

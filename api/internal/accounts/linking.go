package accounts

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/cluster"
	"github.com/trellisdb/trellis/api/internal/directory"
	"github.com/trellisdb/trellis/api/internal/records"
	"github.com/trellisdb/trellis/raftfsm/account"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/tables"
)

// applicationSignIn returns the current sign-in settings of the request's application.
func (c *Call) applicationSignIn() (directory.SignInSettings, error) {
	app, err := c.Directory.ApplicationByID(c.Req.Context(), c.Req.App.ID)
	if err != nil {
		return directory.SignInSettings{}, err
	}
	return app.SignIn, nil
}

// trustsEmail reports whether the provider's verification proves that the user owns p.Email.
func trustsEmail(p *ExternalIdentity, trustedIssuers []string) bool {
	switch {
	case p.Email == "" || p.issuer == "":
		return false
	case slices.Contains(trustedIssuers, p.issuer), p.issuer == "https://github.com", p.issuer == "https://appleid.apple.com":
		return true
	case p.issuer == "https://accounts.google.com":
		// Google verifies an address of another mail provider only once, and its owner can change.
		var claims struct {
			Domain string `json:"hd"`
		}
		return strings.HasSuffix(strings.ToLower(p.Email), "@gmail.com") || json.Unmarshal(p.Profile, &claims) == nil && claims.Domain != ""
	}
	return false
}

// identify completes an identity that the provider with the given name has authenticated.
func (c *Call) identify(p *ExternalIdentity, name string, s *Service) error {
	settings, err := c.applicationSignIn()
	p.Service, p.Username, p.issuer = s.Name, s.Prefix+p.ID, s.issuer
	p.link = entity.IdentityLink{Identity: string(p.identity()), Provider: name, Email: p.Email, Trusted: trustsEmail(p, settings.TrustedEmailIssuers), Created: c.Now()}
	return err
}

// linkedUser returns the user that an identity is linked to, or nil.
func (c *Call) linkedUser(p *ExternalIdentity) (*directory.Account, error) {
	ctx := latest(c.Req.Context())
	r, err := linkRecords.Get(c.signInRecords(), c.app(), p.link.Key())
	if err != nil {
		return nil, err
	}
	if r.Exists() {
		u, err := c.Directory.FindAccount(ctx, c.app(), r.Owner.String())
		if err != nil || u == nil {
			return nil, err
		}
		// A claim of the account may have removed the link before u was read.
		if r, err = linkRecords.Get(c.signInRecords(), c.app(), p.link.Key()); err != nil || r.Owner != u.ID {
			return nil, err
		}
		return u, nil
	}
	u, matches, err := c.accounts.findExternalUser(ctx, c.app(), p)
	if !matches {
		u = nil
	}
	return u, err
}

func accountExists() error {
	return fault.New(fault.AccountExists, "an account with this email address already exists; sign in to it with another method or reset its password, and then link the provider")
}

// checkJoin returns an AccountExists error unless an identity can be linked to an account because
// of their email addresses. It also returns a change that fails if a provider is unlinked
// concurrently.
func (c *Call) checkJoin(a *directory.Account, link *entity.IdentityLink) (command.RecordChange, error) {
	manual, err := manualLinks.Get(c.signInRecords(), a.App, a.ID.String())
	if err != nil {
		return command.RecordChange{}, err
	}
	// The confirmed property is not sufficient, because the owner of a mailbox can confirm an account
	// whose password an attacker chose.
	if manual.Exists() || a.Anonymous || !link.Trusted || !a.Proves(link.Email) {
		err = accountExists()
	}
	return manual.Unchanged(), err
}

// joinByEmail links an identity to the account that has verified the same address, which must have
// passed all of its factors. It does nothing if link is nil.
func (c *Call) joinByEmail(a *directory.Account, link *entity.IdentityLink) error {
	if link == nil {
		return nil
	}
	return records.Retry(func() error {
		unchanged, err := c.checkJoin(a, link)
		if err != nil {
			return err
		}
		changes, err := c.linkChanges(a, link)
		if err == nil && len(changes) > 0 {
			ch := c.newChange(a, account.Event{Kind: account.Add, Access: account.Link, Evidence: account.Mailbox, Address: link.Email})
			ch.notice = linkNotice(link)
			ch.Add(records.Change(append(changes, unchanged)...))
			if err = ch.commit(); errors.Is(err, errStaleEvidence) {
				return oauth(invalidGrant())
			}
			c.Req.Audit.Action, c.Req.Audit.Authorized = "user.provider.link", true
		}
		return err
	})
}

func linkNotice(link *entity.IdentityLink) string {
	return "the sign-in provider " + link.Provider + " was linked"
}

func identityInUse() error {
	return fault.New(fault.IdentityInUse, "this identity is linked to another user")
}

// linkChanges returns the change that links an identity to an account, or none if the link exists.
func (c *Call) linkChanges(a *directory.Account, link *entity.IdentityLink) ([]command.RecordChange, error) {
	r, err := linkRecords.Get(c.signInRecords(), a.App, link.Key())
	switch {
	case err != nil || r.Owner == a.ID:
		return nil, err
	case r.Exists():
		return nil, identityInUse()
	}
	if links, _, err := c.accounts.linksOf(c.Req.Context(), a); err != nil {
		return nil, err
	} else if len(links) >= entity.MaxLinks {
		return nil, bad("account must have at most %d linked providers", entity.MaxLinks)
	}
	change, err := putOwned(r, a, *link)
	return []command.RecordChange{change}, err
}

// linksOf returns a user's links, and the identity from which the user was created, if any.
func (s *Accounts) linksOf(ctx context.Context, a *directory.Account) (links []entity.IdentityLink, first string, err error) {
	err = cluster.Read(latest(ctx), s.cluster, a.App, func(v *storage.View) error {
		c, _, err := tables.Credentials.In(a.App).Of(a.ID).Get(v, entity.CredentialIdentity)
		if err == nil {
			first = string(c.Value)
			links, err = storage.IdentityLinks(v, a.App, a.ID)
		}
		return err
	})
	return links, first, err
}

// unlinkFirstIdentity returns the command that removes the identity from which a user was created.
func unlinkFirstIdentity(a *directory.Account) command.SetCredential {
	return setSecret(a.App, a.ID, command.Credential{Kind: entity.CredentialIdentity, Value: []byte(entity.UnlinkedIdentity)})
}

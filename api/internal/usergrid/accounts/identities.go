package accounts

import (
	"context"
	"errors"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/records"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/pages"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/account"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// AccountExists returns the error for an external identity whose address has another account.
func AccountExists() error {
	return fault.New(fault.AccountExists, "an account with this email address already exists; sign in to it with another method or reset its password, and then link the provider")
}

// CheckJoin returns an AccountExists error unless an identity can be linked to an account because
// of their email addresses. It also returns a change that fails if a provider is unlinked
// concurrently.
func (c *Call) CheckJoin(a *directory.Account, link *entity.IdentityLink) (command.RecordChange, error) {
	manual, err := ManualLinks.Get(c.SignInRecords(), a.App, a.ID.String())
	if err != nil {
		return command.RecordChange{}, err
	}
	// The confirmed property is not sufficient, because the owner of a mailbox can confirm an account
	// whose password an attacker chose.
	if manual.Exists() || a.Anonymous || !link.Trusted || !a.Proves(link.Email) {
		err = AccountExists()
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
		unchanged, err := c.CheckJoin(a, link)
		if err != nil {
			return err
		}
		changes, err := c.LinkChanges(a, link)
		if err != nil {
			return err
		}
		if len(changes) == 0 {
			return nil
		}
		ch := c.NewChange(a, account.Event{Kind: account.Add, Access: account.Link, Evidence: account.Mailbox, Address: link.Email})
		ch.Notice = LinkNotice(link)
		ch.Add(records.Change(append(changes, unchanged)...))
		if err = ch.Commit(); errors.Is(err, ErrStaleEvidence) {
			return OAuthError(invalidGrant())
		}
		c.Req.Audit.Action = "user.provider.link"
		c.Req.Audit.Authorized = true
		return err
	})
}

// LinkNotice returns the description of a linked identity for a security notice.
func LinkNotice(link *entity.IdentityLink) string {
	return pages.ProviderLinked.With("provider", link.Provider).String()
}

// IdentityInUse returns the error for an identity that is linked to another user.
func IdentityInUse() error {
	return fault.New(fault.IdentityInUse, "this identity is linked to another user")
}

// LinkChanges returns the change that links an identity to an account, or none if the link exists.
func (c *Call) LinkChanges(a *directory.Account, link *entity.IdentityLink) ([]command.RecordChange, error) {
	r, err := LinkRecords.Get(c.SignInRecords(), a.App, link.Key())
	switch {
	case err != nil || r.Owner == a.ID:
		return nil, err
	case r.Exists():
		return nil, IdentityInUse()
	}
	if links, _, err := c.Accounts.LinksOf(c.Req.Context(), a); err != nil {
		return nil, err
	} else if len(links) >= entity.MaxLinks {
		return nil, BadRequest("account must have at most %d linked providers", entity.MaxLinks)
	}
	change, err := PutOwned(r, a, *link)
	return []command.RecordChange{change}, err
}

// LinksOf returns a user's links, and the identity from which the user was created, if any.
func (s *Accounts) LinksOf(ctx context.Context, a *directory.Account) (links []entity.IdentityLink, first string, err error) {
	err = cluster.Read(Latest(ctx), s.Cluster, a.App, func(v *storage.View) error {
		c, _, err := tables.Credentials.In(a.App).Of(a.ID).Get(v, entity.CredentialIdentity)
		if err == nil {
			first = string(c.Value)
			links, err = storage.IdentityLinks(v, a.App, a.ID)
		}
		return err
	})
	return links, first, err
}

package emailaddress

import (
	"cmp"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/records"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/pages"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/raftfsm/account"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// openMailboxLink validates the token of a reset or verification link as evidence of a mailbox. It
// does not depend on the account for which the link was sent, because that account's holder could
// revoke the link or move the address to another account.
//
// holder is the account that would release the address, or nil. The link's own account comes first,
// unless a sign-up follows, which needs the address from the account that has it as a name.
func openMailboxLink(c *accounts.Call, text string, signsUp bool) (link accounts.TokenRecord, holder *directory.Account, err error) {
	link, ok, err := c.Accounts.ReadLinkToken(c.Req.Context(), text)
	if err != nil {
		return link, nil, err
	}
	isPasswordLink := ok && (link.Purpose == entity.TokenResetPassword || link.Purpose == entity.TokenVerifyEmail)
	if !isPasswordLink || link.App != c.AppNumber() || !auth.IsPlausibleEmail(link.Address) {
		return link, nil, nil
	}
	candidates := []string{link.Principal.String(), link.Address}
	if signsUp {
		slices.Reverse(candidates)
	}
	for _, who := range candidates {
		if holder, err = c.Directory.FindAccount(accounts.Latest(c.Req.Context()), c.AppNumber(), who); err != nil {
			return link, nil, err
		} else if holder == nil {
			continue
		}
		canRelease, err := CanRelease(c, holder, link.Address)
		if err != nil {
			return link, holder, err
		}
		if canRelease {
			return link, holder, nil
		}
	}
	return link, nil, nil
}

// CanRelease reports whether the owner of a mailbox can remove its address from holder. An account
// of unknown origin counts as created by an administrator, unless it is anonymous, a provider
// created it, or guests can sign up.
func CanRelease(c *accounts.Call, holder *directory.Account, address string) (bool, error) {
	state, err := c.StateOf(holder)
	if err != nil {
		return false, err
	}
	if !state.Releases(address) {
		return false, nil
	}
	state.Assigned = true
	if state.Releases(address) || state.Anonymous {
		return true, nil
	}
	links, first, err := c.Accounts.LinksOf(c.Req.Context(), holder)
	if err != nil {
		return false, err
	}
	if first != "" || slices.ContainsFunc(links, func(l entity.IdentityLink) bool { return l.Created <= holder.Created }) {
		return true, nil
	}
	return c.GuestsCanSignUp()
}

// Release removes the address of an emailed link from the account that holds it without proof. If
// password is not empty, the same command creates a new account, so that no other account can take
// the address in between. It returns false if the token is unusable.
func Release(c *accounts.Call, token, password string) (bool, error) {
	link, holder, err := openMailboxLink(c, token, password != "")
	if err != nil {
		return false, err
	}
	if holder == nil {
		return false, nil
	}
	if password == "" {
		return retryRelease(c, token, false, func(ch *accounts.Change) error {
			if err := rememberRelease(c, ch); err != nil {
				return err
			}
			return ch.Commit()
		})
	}
	if c.Req.App == nil {
		return releaseToNewAdmin(c, token, &link, password)
	}
	if err := c.CheckGuestMay([]string{accounts.UserRealm.Rules.Collection}, auth.Post); err != nil {
		return true, err
	}
	profile, username, err := newProfile(c)
	if err != nil {
		return true, err
	}
	hash, err := c.Accounts.Hash(c.Req.Context(), c.AppNumber(), password)
	if err != nil {
		return true, err
	}
	id := entity.NewID()
	e := account.Event{Evidence: account.Mailbox, Address: link.Address}
	e.Profile = account.Profile{Username: cmp.Or(username, "user-"+id.String()), Email: link.Address}
	return retryRelease(c, token, true, func(ch *accounts.Change) error { return ch.Commit(c.NewSignUp(id, e, profile, hash)) })
}

// retryRelease calls commit with a release by the current holder of a link's address, and repeats
// that after a conflict. Callers hash passwords first, because a squatter can move the address to
// another account in the meantime.
func retryRelease(c *accounts.Call, token string, signsUp bool, commit func(*accounts.Change) error) (valid bool, err error) {
	err = records.Retry(func() error {
		link, holder, err := openMailboxLink(c, token, signsUp)
		valid = holder != nil
		if err != nil {
			return err
		}
		if !valid {
			return nil
		}
		ch := newRelease(c, holder, link.Address)
		ch.Keyed = true
		ch.Add(command.RevokeToken{Hash: link.Hash})
		return commit(ch)
	})
	return valid, err
}

func newRelease(c *accounts.Call, holder *directory.Account, address string) *accounts.Change {
	// The new username is random, because another account could take a predictable one.
	e := account.Event{Kind: account.Release, Evidence: account.Mailbox, Address: address}
	e.Profile.Username = "user-" + strings.ToLower(rand.Text())
	ch := c.NewChange(holder, e)
	ch.Notice = pages.UsernameReleased.With("username", e.Profile.Username).String()
	return ch
}

// releaseLifetime is the time for which [RepeatRelease] can repeat a release.
const releaseLifetime = time.Hour

// readRelease returns the record of a release by any client, or by the request's client.
func readRelease(c *accounts.Call, address string, anyClient bool) (records.Record[records.Empty], error) {
	if !anyClient {
		address += " " + c.Req.Address().String()
	}
	return releases.Get(c.SignInRecords(), c.AppNumber(), fmt.Sprintf("%x", sha256.Sum256([]byte(casefold.String(address)))))
}

// rememberRelease records a release for [RepeatRelease]. It is for releases that create no account,
// after which another account can take the address before the owner signs up.
func rememberRelease(c *accounts.Call, ch *accounts.Change) error {
	if c.Req.App == nil {
		return nil
	}
	for _, anyClient := range []bool{true, false} {
		record, err := readRelease(c, ch.Event.Address, anyClient)
		if err != nil {
			return err
		}
		record.Expires = c.Now() + releaseLifetime.Milliseconds()
		put, err := record.Put()
		if err != nil {
			return err
		}
		ch.Add(records.Change(put))
	}
	return nil
}

// RepeatRelease returns the change that removes the address of an identity from holder, if the
// address was recently released and holder has not proven it. Otherwise it returns nil. The issuer
// must be trusted, unless providers are the only way to sign up and the same client has released
// the address.
func RepeatRelease(c *accounts.Call, holder *directory.Account, link *entity.IdentityLink) (*accounts.Change, error) {
	if holder == nil {
		return nil, nil
	}
	if !link.Trusted {
		open, err := c.GuestsCanSignUp()
		if err != nil {
			return nil, err
		}
		if open {
			return nil, nil
		}
	}
	record, err := readRelease(c, link.Email, link.Trusted)
	if err != nil {
		return nil, err
	}
	if !record.Exists() {
		return nil, nil
	}
	ok, err := CanRelease(c, holder, link.Email)
	if err != nil {
		return nil, err
	}
	if !ok {
		return nil, nil
	}
	return newRelease(c, holder, link.Email), nil
}

// maxInviters limits the inviting organizations that [mayCreateAdmin] considers.
const maxInviters = 8

// mayCreateAdmin returns an error unless the recipient of a link may create an admin user. If that
// needs an invitation, it sets c.Org, which is charged as if it had created the account.
func mayCreateAdmin(c *accounts.Call, link *accounts.TokenRecord) error {
	if c.MayRegister() == nil { // The owner of an address may use the capacity that registrations leave free.
		return c.MayAddRecord(command.Admins().Collection, c.Accounts.Config.MaxAdmins)
	}
	inviters, err := c.Directory.InvitedTo(c.Req.Context(), &directory.Account{Email: link.Address, DeliveryEmail: link.Address, Proven: true})
	if err != nil {
		return err
	}
	// The sender of the link comes first, so that other organizations cannot displace it.
	if i := slices.IndexFunc(inviters, func(o *directory.Organization) bool { return o.ID == link.Workflow }); i > 0 {
		inviters[0], inviters[i] = inviters[i], inviters[0]
	}
	err = accounts.BadRequest("public registration is disabled, so a new account requires an invitation; leave the password empty to only remove the address")
	for _, inviter := range inviters[:min(len(inviters), maxInviters)] {
		if c.Org, err = c.Directory.Organization(c.Req.Context(), inviter.ID.String()); err == nil {
			err = c.MayAddAdmin()
		}
		if err == nil {
			break
		}
	}
	return err
}

// releaseToNewAdmin is the part of [Release] that registers an admin user with a proven address.
func releaseToNewAdmin(c *accounts.Call, token string, link *accounts.TokenRecord, password string) (bool, error) {
	if err := mayCreateAdmin(c, link); err != nil {
		return true, err
	}
	address := link.Address
	t, err := c.SignUpRules()
	if err != nil {
		return true, err
	}
	admin := &directory.Account{
		App: entity.Management, Username: address, Name: address, Email: address, DeliveryEmail: address, Activated: true, Proven: true,
	}
	item, err := c.Accounts.NewAdmin(c.Req.Context(), admin, t, password, nil)
	if err != nil {
		return true, err
	}
	t.Confirm = false
	return retryRelease(c, token, true, func(ch *accounts.Change) error {
		ch.Add(command.CreateEntities{Rules: accounts.AdminRealm.Rules, Items: []command.NewEntity{*item}})
		ch.StartActivation(c.MailSubject(admin, entity.ID{}), t)
		if err := ch.CountAdmin(admin.ID); err != nil {
			return err
		}
		return ch.Commit()
	})
}

package emailaddress

import (
	"crypto/rand"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/accounts"
	"github.com/trellisdb/trellis/api/internal/auth"
	"github.com/trellisdb/trellis/api/internal/directory"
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
	isPasswordLink := link.Purpose == entity.TokenResetPassword || link.Purpose == entity.TokenVerifyEmail
	if err != nil || !ok || !isPasswordLink || link.App != c.AppNumber() || !auth.IsPlausibleEmail(link.Address) {
		return link, nil, err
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
		if state, err := c.StateOf(holder); err != nil || state.Releases(link.Address) {
			return link, holder, err
		}
	}
	return link, nil, nil
}

// Release removes the address of an emailed link from the account that holds it without proof. If
// password is not empty, the same command creates a new account, so that no other account can take
// the address in between. It returns false if the token is unusable.
func Release(c *accounts.Call, token, password string) (bool, error) {
	link, holder, err := openMailboxLink(c, token, password != "")
	if err != nil || holder == nil {
		return false, err
	}
	// The new username is random, because another account could take a predictable one.
	e := account.Event{Kind: account.Release, Evidence: account.Mailbox, Address: link.Address}
	e.Profile.Username = "user-" + strings.ToLower(rand.Text())
	ch := c.NewChange(holder, e)
	ch.Keyed = true
	ch.Add(command.RevokeToken{Hash: link.Hash})
	if password == "" {
		return true, ch.Commit()
	}
	if c.Req.App == nil {
		if err := addAdminWithAddress(c, ch.Outbox, link.Address, password); err != nil {
			return true, err
		}
		return true, ch.Commit()
	}
	if err := c.CheckGuestMay([]string{accounts.UserRealm.Rules.Collection}, auth.Post); err != nil {
		return true, err
	}
	hash, err := c.Accounts.Hash(c.Req.Context(), c.AppNumber(), password)
	if err != nil {
		return true, err
	}
	id := entity.NewID()
	e.Profile = account.Profile{Username: "user-" + id.String(), Email: link.Address}
	return true, ch.Commit(c.NewSignUp(id, e, directory.Fields{}, hash))
}

// addAdminWithAddress adds the registration of an admin user with a proven address to an outbox.
func addAdminWithAddress(c *accounts.Call, o *accounts.Outbox, address, password string) error {
	if err := c.MayRegister(); err != nil {
		return err
	}
	t, err := c.SignUpRules()
	if err != nil {
		return err
	}
	admin := &directory.Account{
		App: entity.Management, Username: address, Name: address, Email: address, DeliveryEmail: address, Activated: !t.Approve, Confirmed: true,
	}
	item, err := c.Accounts.NewAdmin(c.Req.Context(), admin, password, nil)
	if err != nil {
		return err
	}
	item.Credentials = append(item.Credentials, command.Credential{Kind: entity.CredentialVerifiedEmail, Value: []byte(address)})
	o.Add(command.CreateEntities{Rules: accounts.AdminRealm.Rules, Items: []command.NewEntity{*item}})
	t.Confirm = false
	o.StartActivation(c.MailSubject(admin, entity.ID{}), t)
	return nil
}

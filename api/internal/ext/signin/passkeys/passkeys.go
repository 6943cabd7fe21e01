package passkeys

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/records"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/pages"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/account"
	"github.com/trellisdb/trellis/raftfsm/account/stored"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	maxPasskeys    = 20  // per account
	maxPasskeyName = 100 // in bytes
)

// passkeyInfo is the part of a passkey that the API returns.
type passkeyInfo struct {
	ID       string `json:"id"`
	Name     string `json:"name"`
	Created  int64  `json:"created" doc:"Unix milliseconds"`
	LastUsed int64  `json:"lastUsed,omitempty" doc:"Unix milliseconds"`
	BackedUp bool   `json:"backedUp"`
}

// passkey is the value of the sign-in record of a passkey.
type passkey struct {
	passkeyInfo

	CredentialID []byte `json:"credential"`
	PublicKey    []byte `json:"key"` // in COSE format
	RPID         string `json:"rp"`
	Counter      uint32 `json:"counter"`
}

func passkeyID(credentialID []byte) string { return fmt.Sprintf("%x", sha256.Sum256(credentialID)) }

func readPasskey(c *accounts.Call, id string) (records.Record[passkey], error) {
	return passkeyRecords.Get(c.SignInRecords(), c.AppNumber(), id)
}

// ReadIndex returns the record that lists the passkeys of the account with the UUID owner.
func ReadIndex(c *accounts.Call, owner string) (records.Record[stored.PasskeyIndex], error) {
	return passkeyIndexes.Get(c.SignInRecords(), c.AppNumber(), owner)
}

func passkeysOf(c *accounts.Call, a *directory.Account) (list []passkey, err error) {
	index, err := ReadIndex(c, a.ID.String())
	if err != nil {
		return nil, err
	}
	for _, id := range index.Value.Active {
		r, err := readPasskey(c, id)
		if err != nil {
			return nil, err
		}
		if r.Exists() {
			list = append(list, r.Value)
		}
	}
	return list, nil
}

// serveListPasskeys responds with an account's passkeys, oldest first.
func serveListPasskeys(c *accounts.Call) (*wire.Response, error) {
	a, err := c.CredentialOwner(true)
	if err != nil {
		return nil, err
	}
	list, err := passkeysOf(c, a)
	data := make([]passkeyInfo, len(list))
	for i := range list {
		data[i] = list[i].passkeyInfo
	}
	return wire.Management("get passkeys").Field("data", data), err
}

func optionsResponse(action string, options map[string]any) *wire.Response {
	return wire.Management(action).Field("data", passkeyOptions{PublicKey: options}).Header("Cache-Control", "no-store")
}

// serveStartPasskey responds with the options for creating a passkey.
func serveStartPasskey(c *accounts.Call) (*wire.Response, error) {
	a, err := c.CredentialOwner(false)
	if err != nil {
		return nil, err
	}
	// Check the configuration first, because reauthentication can use up a one-time code.
	if _, err := relyingPartyOf(c, accounts.Destination{}); err != nil {
		return nil, err
	}
	if err := c.RequireRecentAuth(a); err != nil {
		return nil, err
	}
	options, err := creationOptions(c, a, accounts.Destination{})
	if err != nil {
		return nil, err
	}
	return optionsResponse("start passkey registration", options), nil
}

// passkeyName returns the request's name parameter, or fallback if there is none.
func passkeyName(c *accounts.Call, fallback string) (string, error) {
	args := wire.Args{Req: c.Req}
	name := cmp.Or(args.Get("name"), fallback)
	if args.Err != nil {
		return name, args.Err
	}
	if !isValidPasskeyName(name) {
		return "", accounts.BadRequest("name must be 1 to %d bytes of text without control characters", maxPasskeyName)
	}
	return name, nil
}

func isValidPasskeyName(name string) bool {
	if name == "" || len(name) > maxPasskeyName {
		return false
	}
	return utf8.ValidString(name) && !strings.ContainsFunc(name, unicode.IsControl)
}

// serveAddPasskey stores the passkey that was created with the options from [serveStartPasskey].
func serveAddPasskey(c *accounts.Call) (*wire.Response, error) {
	if _, err := c.CredentialOwner(false); err != nil {
		return nil, err
	}
	_, p, err := register(c, accounts.Destination{})
	if err != nil {
		return nil, err
	}
	return wire.Management("add passkey").Field("data", p.passkeyInfo), nil
}

// openCreation validates a registration challenge. It returns the account as it is now, and the
// change that marks the challenge as used.
func openCreation(c *accounts.Call, challenge string, to accounts.Destination) (*directory.Account, command.RecordChange, error) {
	var payload accounts.PendingSignIn
	var a *directory.Account
	use, ok, err := c.Accounts.OpenChallenge(c.Req.Context(), c.AppNumber(), "passkey create "+to.Purpose(), challenge, &payload)
	if ok {
		a, err = c.Directory.FindAccount(accounts.Latest(c.Req.Context()), c.AppNumber(), payload.Account)
	}
	if err != nil {
		return nil, use, err
	}
	isCurrent := a != nil && accounts.CredentialState(a) == payload.State
	if !isCurrent || (to.Page == nil && !c.IsOwner(a)) {
		return nil, use, accounts.BadRequest("challenge of the credential is invalid, expired or already used")
	}
	c.Evidence |= accounts.Reauthenticated
	return a, use, c.Accounts.CheckCanSignIn(a)
}

func register(c *accounts.Call, to accounts.Destination) (a *directory.Account, p passkey, err error) {
	rp, err := relyingPartyOf(c, to)
	if err != nil {
		return nil, p, err
	}
	text, err := credentialJSON(c)
	if err != nil {
		return nil, p, err
	}
	p, challenge, err := rp.verifyCreation(text)
	if err != nil {
		return nil, p, err
	}
	if p.Name, err = passkeyName(c, "Passkey"); err != nil {
		return nil, p, err
	}
	p.Created = c.Now()
	if a, _, err = openCreation(c, challenge, to); err != nil {
		return nil, p, err
	}
	if err := records.Retry(func() error { return storePasskey(c, a.ID.String(), &p, challenge, to) }); err != nil {
		return nil, p, err
	}
	return a, p, nil
}

func storePasskey(c *accounts.Call, owner string, p *passkey, challenge string, to accounts.Destination) error {
	index, err := ReadIndex(c, owner)
	if err != nil {
		return err
	}
	a, use, err := openCreation(c, challenge, to)
	if err != nil {
		return err
	}
	record, err := readPasskey(c, p.ID)
	switch {
	case err != nil:
		return err
	case record.Exists():
		return accounts.BadRequest("credential is already registered")
	case len(index.Value.Active) >= maxPasskeys:
		return accounts.BadRequest("account must have at most %d passkeys; delete one first", maxPasskeys)
	}
	op := records.Change(use)
	for _, id := range index.Value.Revoked {
		old, err := readPasskey(c, id)
		if err != nil {
			return err
		}
		op.Changes = append(op.Changes, old.Remove())
	}
	put, err := accounts.PutOwned(record, a, *p)
	if err != nil {
		return err
	}
	list, err := accounts.PutOwned(index, a, stored.PasskeyIndex{Active: append(index.Value.Active, p.ID), BeforeFactor: index.Value.BeforeFactor})
	if err == nil {
		op.Changes = append(op.Changes, put, list)
		err = c.ChangeCredential(a, account.Add, account.Passkey, pages.PasskeyAdded.String(), op)
	}
	return err
}

func noPasskey() error {
	return fault.New(fault.ServiceResourceNotFound, "account has no passkey with this ID")
}

// ownedPasskey reads an active passkey of an account.
func ownedPasskey(c *accounts.Call, a *directory.Account, id string) (records.Record[passkey], error) {
	index, err := ReadIndex(c, a.ID.String())
	if err != nil {
		return records.Record[passkey]{}, err
	}
	if !slices.Contains(index.Value.Active, id) {
		return records.Record[passkey]{}, noPasskey()
	}
	r, err := readPasskey(c, id)
	if err != nil {
		return r, err
	}
	if r.Owner != a.ID {
		return r, noPasskey()
	}
	return r, nil
}

// serveRenamePasskey changes the name of one of the caller's passkeys.
func serveRenamePasskey(c *accounts.Call) (*wire.Response, error) {
	id := c.Segment("passkey")
	a, err := c.CredentialOwner(false)
	if err != nil {
		return nil, err
	}
	name, err := passkeyName(c, "")
	if err != nil {
		return nil, err
	}
	var info passkeyInfo
	err = records.Retry(func() error {
		record, err := ownedPasskey(c, a, id)
		if err != nil {
			return err
		}
		record.Value.Name = name
		info = record.Value.passkeyInfo
		change, err := accounts.PutOwned(record, a, record.Value)
		if err == nil {
			_, err = c.Accounts.Do(c.Req.Context(), a.App, records.Change(change))
		}
		return err
	})
	return wire.Management("rename passkey").Field("data", info), err
}

// checkNotOnlyPasskeys returns a LastSignInMethod error if an account can sign in only with
// passkeys. Otherwise it returns the changes that fail if a provider is unlinked concurrently.
func checkNotOnlyPasskeys(c *accounts.Call, a *directory.Account) ([]command.RecordChange, error) {
	if a.App == entity.Management { // Administrators always have a password.
		return nil, nil
	}
	passwordOrCode, _, err := OtherMethods(c, a)
	if err != nil {
		return nil, err
	}
	if passwordOrCode {
		return nil, nil
	}
	manual, err := accounts.ManualLinks.Get(c.SignInRecords(), a.App, a.ID.String())
	if err != nil {
		return nil, err
	}
	links, _, err := c.Accounts.LinksOf(c.Req.Context(), a)
	if err == nil && len(links) == 0 {
		err = fault.New(fault.LastSignInMethod, "cannot remove the only sign-in method of the account; add another passkey or link a provider first")
	}
	return []command.RecordChange{manual.Unchanged()}, err
}

// serveRemovePasskey deletes a passkey. The account's owner must authenticate again.
func serveRemovePasskey(c *accounts.Call) (*wire.Response, error) {
	id := c.Segment("passkey")
	a, err := c.CredentialOwner(true)
	if err != nil {
		return nil, err
	}
	_, err = ownedPasskey(c, a, id)
	if err != nil {
		return nil, err
	}
	if c.IsOwner(a) {
		if err := c.RequireRecentAuth(a); err != nil {
			return nil, err
		}
	}
	err = records.Retry(func() error {
		index, err := ReadIndex(c, a.ID.String())
		if err != nil {
			return err
		}
		if !slices.Contains(index.Value.Active, id) {
			return noPasskey()
		}
		var checks []command.RecordChange
		if len(index.Value.Active) == 1 && c.IsOwner(a) {
			if checks, err = checkNotOnlyPasskeys(c, a); err != nil {
				return err
			}
		}
		index.Value.Active = slices.DeleteFunc(index.Value.Active, func(s string) bool { return s == id })
		index.Value.Revoked = append(index.Value.Revoked, id)
		change, err := accounts.PutOwned(index, a, index.Value)
		if err == nil {
			err = c.ChangeCredential(a, account.Remove, account.Passkey, pages.PasskeyRemoved.String(), records.Change(append(checks, change)...))
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return wire.Management("remove passkey"), nil
}

// OtherMethods reports whether a user can sign in with a password or an emailed code, and whether
// the application accepts passkeys.
func OtherMethods(c *accounts.Call, a *directory.Account) (passwordOrCode, passkeys bool, err error) {
	settings, err := c.ApplicationSignIn()
	return len(a.Password.Value) > 0 || (settings.EmailCode && a.Proven), settings.Passkeys != nil, err
}

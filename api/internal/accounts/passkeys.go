package accounts

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/trellisdb/trellis/api/internal/directory"
	"github.com/trellisdb/trellis/api/internal/records"
	"github.com/trellisdb/trellis/api/internal/wire"
	"github.com/trellisdb/trellis/raftfsm/account"
	"github.com/trellisdb/trellis/raftfsm/account/stored"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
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

func (c *Call) readPasskey(id string) (records.Record[passkey], error) {
	return passkeyRecords.Get(c.signInRecords(), c.app(), id)
}

func (c *Call) readPasskeyIndex(owner string) (records.Record[stored.PasskeyIndex], error) {
	return passkeyIndexes.Get(c.signInRecords(), c.app(), owner)
}

func (c *Call) passkeysOf(a *directory.Account) (list []passkey, err error) {
	index, err := c.readPasskeyIndex(a.ID.String())
	if err != nil {
		return nil, err
	}
	for _, id := range index.Value.Active {
		r, err := c.readPasskey(id)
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
func serveListPasskeys(c *Call) (*wire.Response, error) {
	a, err := c.credentialOwner(true)
	if err != nil {
		return nil, err
	}
	list, err := c.passkeysOf(a)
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
func serveStartPasskey(c *Call) (*wire.Response, error) {
	a, err := c.credentialOwner(false)
	if err != nil {
		return nil, err
	}
	// Check the configuration first, because reauthentication can use up a one-time code.
	if _, err := c.relyingParty(destination{}); err != nil {
		return nil, err
	}
	if err := c.requireRecentAuth(a); err != nil {
		return nil, err
	}
	options, err := c.creationOptions(a, destination{})
	if err != nil {
		return nil, err
	}
	return optionsResponse("start passkey registration", options), nil
}

// passkeyName returns the request's name parameter, or fallback if there is none.
func (c *Call) passkeyName(fallback string) (string, error) {
	args := wire.Args{Req: c.Req}
	name := cmp.Or(args.Get("name"), fallback)
	if args.Err == nil && (name == "" || len(name) > maxPasskeyName || !utf8.ValidString(name) || strings.ContainsFunc(name, unicode.IsControl)) {
		return "", bad("name must be 1 to %d bytes of text without control characters", maxPasskeyName)
	}
	return name, args.Err
}

// serveAddPasskey stores the passkey that was created with the options from [serveStartPasskey].
func serveAddPasskey(c *Call) (*wire.Response, error) {
	if _, err := c.credentialOwner(false); err != nil {
		return nil, err
	}
	_, p, err := c.registerPasskey(destination{})
	if err != nil {
		return nil, err
	}
	return wire.Management("add passkey").Field("data", p.passkeyInfo), nil
}

// openCreation validates a registration challenge. It returns the account as it is now, and the
// change that marks the challenge as used.
func (c *Call) openCreation(challenge string, to destination) (*directory.Account, command.RecordChange, error) {
	var payload pendingSignIn
	var a *directory.Account
	use, ok, err := c.accounts.openChallenge(c.Req.Context(), c.app(), "passkey create "+to.purpose(), challenge, &payload)
	if ok {
		a, err = c.Directory.FindAccount(latest(c.Req.Context()), c.app(), payload.Account)
	}
	if err != nil {
		return nil, use, err
	}
	if a == nil || credentialState(a) != payload.State || to.page == nil && !c.isOwner(a) {
		return nil, use, bad("challenge of the credential is invalid, expired or already used")
	}
	c.evidence |= reauthenticated
	return a, use, c.accounts.checkCanSignIn(a)
}

// registerPasskey verifies the request's registration response and stores the passkey.
func (c *Call) registerPasskey(to destination) (a *directory.Account, p passkey, err error) {
	rp, err := c.relyingParty(to)
	if err != nil {
		return nil, p, err
	}
	text, err := c.credentialJSON()
	if err != nil {
		return nil, p, err
	}
	p, challenge, err := rp.verifyCreation(text)
	if err != nil {
		return nil, p, err
	}
	if p.Name, err = c.passkeyName("Passkey"); err != nil {
		return nil, p, err
	}
	p.Created = c.Now()
	if a, _, err = c.openCreation(challenge, to); err != nil {
		return nil, p, err
	}
	if err := records.Retry(func() error { return c.storePasskey(a.ID.String(), &p, challenge, to) }); err != nil {
		return nil, p, err
	}
	return a, p, nil
}

func (c *Call) storePasskey(owner string, p *passkey, challenge string, to destination) error {
	index, err := c.readPasskeyIndex(owner)
	if err != nil {
		return err
	}
	a, use, err := c.openCreation(challenge, to)
	if err != nil {
		return err
	}
	record, err := c.readPasskey(p.ID)
	switch {
	case err != nil:
		return err
	case record.Exists():
		return bad("credential is already registered")
	case len(index.Value.Active) >= maxPasskeys:
		return bad("account must have at most %d passkeys; delete one first", maxPasskeys)
	}
	op := records.Change(use)
	for _, id := range index.Value.Revoked {
		old, err := c.readPasskey(id)
		if err != nil {
			return err
		}
		op.Changes = append(op.Changes, old.Remove())
	}
	put, err := putOwned(record, a, *p)
	if err != nil {
		return err
	}
	list, err := putOwned(index, a, stored.PasskeyIndex{Active: append(index.Value.Active, p.ID), BeforeFactor: index.Value.BeforeFactor})
	if err == nil {
		op.Changes = append(op.Changes, put, list)
		err = c.changeCredential(a, account.Add, account.Passkey, "a passkey was added", op)
	}
	return err
}

func noPasskey() error {
	return fault.New(fault.ServiceResourceNotFound, "account has no passkey with this ID")
}

// ownedPasskey reads an active passkey of an account.
func (c *Call) ownedPasskey(a *directory.Account, id string) (records.Record[passkey], error) {
	index, err := c.readPasskeyIndex(a.ID.String())
	if err != nil || !slices.Contains(index.Value.Active, id) {
		return records.Record[passkey]{}, cmp.Or(err, noPasskey())
	}
	r, err := c.readPasskey(id)
	if err == nil && r.Owner != a.ID {
		err = noPasskey()
	}
	return r, err
}

// serveRenamePasskey changes the name of one of the caller's passkeys.
func serveRenamePasskey(c *Call) (*wire.Response, error) {
	id := c.Segment("passkey")
	a, err := c.credentialOwner(false)
	if err != nil {
		return nil, err
	}
	name, err := c.passkeyName("")
	if err != nil {
		return nil, err
	}
	var info passkeyInfo
	err = records.Retry(func() error {
		record, err := c.ownedPasskey(a, id)
		if err != nil {
			return err
		}
		record.Value.Name = name
		info = record.Value.passkeyInfo
		change, err := putOwned(record, a, record.Value)
		if err == nil {
			_, err = c.accounts.do(c.Req.Context(), a.App, records.Change(change))
		}
		return err
	})
	return wire.Management("rename passkey").Field("data", info), err
}

// checkNotOnlyPasskeys returns a LastSignInMethod error if an account can sign in only with
// passkeys. Otherwise it returns the changes that fail if a provider is unlinked concurrently.
func (c *Call) checkNotOnlyPasskeys(a *directory.Account) ([]command.RecordChange, error) {
	if a.App == entity.Management { // Administrators always have a password.
		return nil, nil
	}
	if passwordOrCode, _, err := c.otherMethods(a); err != nil || passwordOrCode {
		return nil, err
	}
	manual, err := manualLinks.Get(c.signInRecords(), a.App, a.ID.String())
	if err != nil {
		return nil, err
	}
	links, _, err := c.accounts.linksOf(c.Req.Context(), a)
	if err == nil && len(links) == 0 {
		err = fault.New(fault.LastSignInMethod, "cannot remove the only sign-in method of the account; add another passkey or link a provider first")
	}
	return []command.RecordChange{manual.Unchanged()}, err
}

// serveRemovePasskey deletes a passkey. The account's owner must authenticate again.
func serveRemovePasskey(c *Call) (*wire.Response, error) {
	id := c.Segment("passkey")
	a, err := c.credentialOwner(true)
	if err == nil {
		_, err = c.ownedPasskey(a, id)
	}
	if err == nil && c.isOwner(a) {
		err = c.requireRecentAuth(a)
	}
	if err != nil {
		return nil, err
	}
	err = records.Retry(func() error {
		index, err := c.readPasskeyIndex(a.ID.String())
		if err != nil || !slices.Contains(index.Value.Active, id) {
			return cmp.Or(err, noPasskey())
		}
		var checks []command.RecordChange
		if len(index.Value.Active) == 1 && c.isOwner(a) {
			if checks, err = c.checkNotOnlyPasskeys(a); err != nil {
				return err
			}
		}
		index.Value.Active = slices.DeleteFunc(index.Value.Active, func(s string) bool { return s == id })
		index.Value.Revoked = append(index.Value.Revoked, id)
		change, err := putOwned(index, a, index.Value)
		if err == nil {
			err = c.changeCredential(a, account.Remove, account.Passkey, "a passkey was removed", records.Change(append(checks, change)...))
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return wire.Management("remove passkey"), nil
}

package stored

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"strconv"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/account"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// PasskeyIndex is the value of the record that lists an account's passkeys. A passkey is valid only
// while it is in Active.
type PasskeyIndex struct {
	Active  []string `json:"active,omitempty"`
	Revoked []string `json:"revoked,omitempty"` // passkeys whose records the next registration deletes
	// BeforeFactor lists the passkeys that existed when the second factor was enabled. They do not
	// replace a code, because a stolen password was enough to add them.
	BeforeFactor []string `json:"beforeFactor,omitempty"`
}

// Writes holds the changes of an account's credentials and records that store a transition.
type Writes struct {
	Credentials []command.Credential // an empty value removes the credential
	Records     []command.RecordChange
}

// Patch returns the patch that applies the changes that [account.Step] makes to a profile.
func Patch(old, next account.Profile) []byte {
	var b jsontext.Builder
	name := func(property, old, next string) {
		switch {
		case old == next:
		case next == "":
			b.Name(property).Raw([]byte("null"))
		default:
			b.Name(property).Raw(jsontext.AppendString(nil, next))
		}
	}
	name("username", old.Username, next.Username)
	name("email", old.Email, next.Email)
	if old.Activated != next.Activated {
		b.Name("activated").Raw(strconv.AppendBool(nil, next.Activated))
	}
	if old.Confirmed != next.Confirmed {
		b.Name("confirmed").Raw(strconv.AppendBool(nil, next.Confirmed))
	}
	return b.Finish()
}

// Credentials returns the credentials that store the difference between two states.
func Credentials(app entity.AppID, old, next *account.State) (list []command.Credential) {
	if next.Retired != "" && old.Retired == "" {
		list = append(list, command.Credential{Kind: entity.CredentialUnverifiedEmail, Value: []byte(RetiredPrefix + next.Retired)})
	} else if old.Address != next.Address || old.Retired != next.Retired {
		list = append(list, command.Credential{Kind: entity.CredentialUnverifiedEmail, Value: []byte(next.Address)})
	}
	switch {
	case next.Proven && (!old.Proven || old.Address != next.Address):
		list = append(list, command.Credential{Kind: entity.CredentialVerifiedEmail, Value: []byte(next.Address)})
	case old.Proven && !next.Proven:
		list = append(list, command.Credential{Kind: entity.CredentialVerifiedEmail})
	}
	if origin := originOf(next); origin != originOf(old) && app != entity.Management {
		list = append(list, command.Credential{Kind: OriginKind, Value: []byte{origin}})
	}
	return list
}

// Writes returns the changes that store the state next, except for its profile, and that revoke
// credentials. The caller must revoke sessions and devices.
func (a *Account) Writes(r storage.RangeReader, next *account.State, revoked account.Access) (Writes, error) {
	w := Writes{Credentials: Credentials(a.App, &a.State, next)}
	if revoked&account.Password != 0 {
		w.Credentials = append(w.Credentials, command.Credential{Kind: entity.CredentialPassword})
	}
	if revoked&account.PIN != 0 && a.App != entity.Management {
		w.Credentials = append(w.Credentials, command.Credential{Kind: entity.CredentialPin})
	}
	if revoked&account.Passkey != 0 {
		if err := a.revokePasskeys(r, &w); err != nil {
			return w, err
		}
	}
	if revoked&account.Link != 0 && a.App != entity.Management {
		if err := a.revokeLinks(r, &w, next.Address); err != nil {
			return w, err
		}
	}
	err := a.indexAddress(r, &w, next)
	return w, err
}

func (a *Account) revokePasskeys(r storage.RangeReader, w *Writes) error {
	name := PasskeyIndexPrefix + a.ID.String()
	record, found, err := tables.Records.In(a.App).Get(r, name)
	if err != nil || !found {
		return err
	}
	var index PasskeyIndex
	if err := json.Unmarshal(record.Value, &index); err != nil {
		return fault.Wrap(err, fault.Corrupt, "decode record %s", name)
	}
	value, err := json.Marshal(PasskeyIndex{Revoked: append(index.Revoked, index.Active...)})
	if err != nil {
		return err
	}
	return a.put(r, w, name, value)
}

// revokeLinks removes every link, including the identity that created the account, unless a trusted
// provider has verified the given address for it.
func (a *Account) revokeLinks(r storage.RangeReader, w *Writes, address string) error {
	links, err := storage.IdentityLinks(r, a.App, a.ID)
	if err != nil {
		return err
	}
	first, _, err := tables.Credentials.In(a.App).Of(a.ID).Get(r, entity.CredentialIdentity)
	if err != nil {
		return err
	}
	for _, link := range links {
		if link.Trusted && account.Same(link.Email, address) {
			continue
		}
		if link.Identity == string(first.Value) {
			w.Credentials = append(w.Credentials, command.Credential{Kind: entity.CredentialIdentity, Value: []byte(entity.UnlinkedIdentity)})
		}
		if err := a.remove(r, w, link.Name()); err != nil {
			return err
		}
	}
	return nil
}

// indexAddress maintains the record that [Addressee] reads. An account takes the record from
// another one only by proving the address first. It keeps the record if its email property returns
// to the address, because a stolen session could otherwise pass the record to another account.
func (a *Account) indexAddress(r storage.RangeReader, w *Writes, next *account.State) error {
	if a.State == *next {
		return nil
	}
	if a.Address != "" && !account.Same(a.Address, next.Address) {
		if err := a.remove(r, w, addressRecord(a.Address)); err != nil {
			return err
		}
	}
	if next.Address == "" || account.Same(next.Address, next.Email) {
		return nil
	}
	holder, proven, err := Addressee(r, a.App, next.Address)
	if err != nil {
		return err
	}
	hasPrecedence := proven || !next.Proven
	if !holder.IsZero() && hasPrecedence {
		return nil
	}
	return a.put(r, w, addressRecord(next.Address), nil)
}

// IndexImported returns the writes that let [Addressee] find an imported user, whose credentials
// are already stored. They also remove the record of the user's previous address, which may be "".
func IndexImported(r storage.RangeReader, app entity.AppID, id entity.ID, previous, email string) (w Writes, err error) {
	a := Account{App: app, ID: id}
	next := account.State{Profile: account.Profile{Email: email}}
	a.Address = previous
	if err = readAddress(r, app, id, &next); err == nil {
		err = a.indexAddress(r, &w, &next)
	}
	return w, err
}

// put adds the change that stores a record of the account.
func (a *Account) put(r storage.RangeReader, w *Writes, name string, value []byte) error {
	old, _, err := tables.Records.In(a.App).Get(r, name)
	sum := sha256.Sum256(fmt.Appendf(nil, "%x %x", old.Revision[:], a.ID[:]))
	record := &entity.NamedRecord{Owner: a.ID, Revision: entity.ID(sum[:16]), Value: value}
	w.Records = append(w.Records, command.RecordChange{Name: name, Expect: old.Revision, Record: record})
	return err
}

// remove adds the change that deletes a record, if the account owns it.
func (a *Account) remove(r storage.RangeReader, w *Writes, name string) error {
	old, _, err := tables.Records.In(a.App).Get(r, name)
	if old.Owner == a.ID {
		w.Records = append(w.Records, command.RecordChange{Name: name, Expect: old.Revision})
	}
	return err
}

// Package stored loads an [account.State] from an account's properties, credentials and records,
// and converts the result of [account.Step] to writes. The state machine and the proposer both use
// it, so it must be deterministic.
package stored

import (
	"crypto/sha256"
	"fmt"
	"strings"

	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/account"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// Prefixes of the names of the records that this package writes.
const (
	PasskeyIndexPrefix = "passkeys/"
	// AddressPrefix is followed by the hash of an address. The record is owned by the account that
	// receives its emails there and whose email property has had another value.
	AddressPrefix = "address/"
)

// OriginKind is the kind of the credential that stores one byte of origin flags for application
// users, who have no password history. A new kind would change the cost of released commands.
const OriginKind = entity.CredentialHistory

// Origin flags, which store the fields of [account.State] with the same names.
const (
	SelfNamed byte = 1 << iota
	Assigned
)

func originOf(s *account.State) (flags byte) {
	for bit, set := range [...]bool{s.SelfNamed, s.Assigned} {
		if set {
			flags |= 1 << bit
		}
	}
	return flags
}

// RetiredPrefix marks the value of an unverified address as [account.State.Retired].
const RetiredPrefix = "\x00"

// maxName is the length at which names are truncated. It exceeds that of any valid name.
const maxName = 2048

// Account is the state of a stored account. State is zero if the account does not exist.
type Account struct {
	App entity.AppID
	ID  entity.ID
	account.State
}

// ProfileOf returns the profile in the properties of an account. It does not retain them.
func ProfileOf(app entity.AppID, properties []byte) account.Profile {
	name := func(m jsontext.Member) string {
		text, _ := m.Text()
		return strings.Clone(fault.Truncate(text, maxName))
	}
	p := account.Profile{Confirmed: app == entity.Management}
	for m := range jsontext.Members(properties) {
		switch isTrue := string(m.Value) == "true"; {
		case m.Is("username"):
			p.Username = name(m)
		case m.Is("email"):
			p.Email = name(m)
		case m.Is("activated"):
			p.Activated = isTrue
		case m.Is("confirmed"):
			p.Confirmed = isTrue
		case m.Is("disabled"):
			p.Disabled = isTrue
		case m.Is("deactivated"):
			p.Deactivated = true
		}
	}
	return p
}

// Revision returns the revision of the account with the given sequence number and password. It is
// derived instead of stored, so that imports also change it.
func Revision(seq entity.Seq, password *entity.Credential) account.Revision {
	sum := sha256.Sum256(fmt.Appendf(nil, "%d %s", seq, password.Value))
	revocation := sha256.Sum256(fmt.Append(nil, password.RevokedBefore))
	copy(sum[account.PasswordBytes:], revocation[:])
	return account.Revision(sum[:16])
}

// Address returns the address that receives an account's emails, and whether it is proven.
func Address(r storage.Reader, app entity.AppID, id entity.ID) (address string, proven bool, err error) {
	var s account.State
	err = readAddress(r, app, id, &s)
	return s.Address, s.Proven, err
}

// readAddress sets Address, Proven and Retired.
func readAddress(r storage.Reader, app entity.AppID, id entity.ID, s *account.State) error {
	credentials := tables.Credentials.In(app).Of(id)
	c, _, err := credentials.Get(r, entity.CredentialVerifiedEmail)
	s.Proven = len(c.Value) > 0
	if err == nil && !s.Proven {
		c, _, err = credentials.Get(r, entity.CredentialUnverifiedEmail)
	}
	s.Address = string(c.Value[:min(len(c.Value), maxName)])
	if retired, ok := strings.CutPrefix(s.Address, RetiredPrefix); ok {
		s.Address, s.Retired = "", retired
	}
	return err
}

// Load returns the account that has the entity e. It does not set AddressTaken.
func Load(r storage.Reader, app entity.AppID, e *entity.Entity) (a Account, err error) {
	a.App = app
	a.ID = e.ID
	a.Profile = ProfileOf(app, e.JSON)
	credentials := tables.Credentials.In(app).Of(e.ID)
	password, _, err := credentials.Get(r, entity.CredentialPassword)
	if err != nil {
		return a, err
	}
	a.Revision = Revision(e.Seq, &password)
	if err = readAddress(r, app, e.ID, &a.State); err != nil {
		return a, err
	}
	if a.HasFactor, err = storage.HasSecondFactor(r, app, e.ID); err != nil {
		return a, err
	}
	if app == entity.Management { // Any member of an organization can create an admin user.
		a.SelfNamed = e.ID != entity.SuperuserID
		a.Assigned = e.ID == entity.SuperuserID
		return a, nil
	}
	origin, _, err := credentials.Get(r, OriginKind)
	if err != nil {
		return a, err
	}
	if v := origin.Value; len(v) > 0 {
		a.SelfNamed = v[0]&SelfNamed != 0
		a.Assigned = v[0]&Assigned != 0
	}
	a.Anonymous, err = storage.IsAnonymous(r, app, e.ID)
	return a, err
}

// KeepsAssignedAddress reports whether an administrator created the account with the entity e, and
// its unproven address has not changed since.
func (a *Account) KeepsAssignedAddress(r storage.Reader, e *entity.Entity) (bool, error) {
	if !a.Assigned || a.SelfNamed || a.Address == "" {
		return false, nil
	}
	credentials := tables.Credentials.In(a.App).Of(a.ID)
	address, _, err := credentials.Get(r, entity.CredentialUnverifiedEmail)
	if err != nil {
		return false, err
	}
	// A migrated account has an earlier creation time, but got its address together with its password.
	password, _, err := credentials.Get(r, entity.CredentialPassword)
	return address.Changed == e.Created || address.Changed == password.Changed, err
}

func addressRecord(address string) string {
	return fmt.Sprintf("%s%x", AddressPrefix, sha256.Sum256([]byte(casefold.String(strings.TrimSpace(address)))))
}

// Addressee returns the account that still receives its emails at an address after a change of its
// email property, or the zero ID. It ignores a record that an import has made obsolete.
func Addressee(r storage.Reader, app entity.AppID, address string) (id entity.ID, proven bool, err error) {
	if !account.IsAddress(strings.TrimSpace(address)) {
		return id, false, nil
	}
	record, found, err := tables.Records.In(app).Get(r, addressRecord(address))
	if err != nil || !found {
		return id, false, err
	}
	current, proven, err := Address(r, app, record.Owner)
	if err != nil {
		return id, false, err
	}
	if !account.Same(current, address) {
		return id, false, nil
	}
	return record.Owner, proven, nil
}

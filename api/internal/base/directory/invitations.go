package directory

import (
	"bytes"
	"context"
	"crypto/sha256"
	"slices"

	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// Invitation is a pending invitation to join an organization.
type Invitation struct {
	Invitee   entity.ID // ID of an administrator, or the AddressID of an email address
	InvitedAs string    // username or email address specified in the invitation
}

// AddressID returns the ID that represents an email address in invitations.
func AddressID(address string) (id entity.ID) {
	sum := sha256.Sum256([]byte(casefold.String(address)))
	copy(id[:], sum[:])
	return id
}

// InviteeIDs returns the IDs under which an administrator can receive invitations: the account's
// own ID and, if its email address is verified, the [AddressID] of that address.
func InviteeIDs(a *Account) []entity.ID {
	if a.Proves(a.Email) {
		return []entity.ID{a.ID, AddressID(a.Email)}
	}
	return []entity.ID{a.ID}
}

// Invitations returns the pending invitations of an organization.
func (d *Directory) Invitations(ctx context.Context, org entity.ID) (list []Invitation, err error) {
	err = d.withView(ctx, entity.Management, func(v *storage.View) error {
		err := tables.Each(v, tables.OrgInvitees.Of(org), func(invitee entity.ID, name string) {
			list = append(list, Invitation{invitee, name})
		})
		return wrapRead("list invitations of "+org.String(), err)
	})
	return list, err
}

// InvitedTo returns the organizations that have invited an administrator. Only the ID and Name
// fields are set, because any organization can send an invitation and its full record may be very
// large.
func (d *Directory) InvitedTo(ctx context.Context, a *Account) (list []*Organization, err error) {
	err = d.withView(ctx, entity.Management, func(v *storage.View) error {
		ids, err := invitingIDs(v, a)
		if err != nil {
			return err
		}
		list, err = namedOrganizations(v, ids, false)
		return err
	})
	return list, err
}

// IsInvited reports whether an organization has invited an administrator.
func (d *Directory) IsInvited(ctx context.Context, org entity.ID, a *Account) (invited bool, err error) {
	err = d.withView(ctx, entity.Management, func(v *storage.View) error {
		ids, err := invitingIDs(v, a)
		invited = slices.Contains(ids, org)
		return err
	})
	return invited, err
}

// invitingIDs returns the sorted IDs of the organizations that have invited an administrator.
func invitingIDs(v *storage.View, a *Account) ([]entity.ID, error) {
	var ids []entity.ID
	for _, invitee := range InviteeIDs(a) {
		more, err := tables.Keys(v, tables.InviteeOrgs.Of(invitee))
		if err != nil {
			return nil, wrapRead("list invitations to "+invitee.String(), err)
		}
		ids = append(ids, more...)
	}
	slices.SortFunc(ids, func(a, b entity.ID) int { return bytes.Compare(a[:], b[:]) })
	return slices.Compact(ids), nil
}

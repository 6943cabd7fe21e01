package data

import (
	"slices"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/lookup"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

const (
	maxInvitedAddress = 320 // in bytes
	millisPerHour     = 3600 * 1000
)

func errInvitationNotFound() error {
	return command.Reject(fault.ServiceResourceNotFound, "invitation not found")
}

// InviteToTeam applies a [command.InviteToTeam].
func InviteToTeam(tx *Tx, op *command.InviteToTeam) (txn.Result, error) {
	a, err := authorizeTeam(tx, op.Team, true)
	if err != nil {
		return txn.Result{}, err
	}
	if op.Email == "" || len(op.Email) > maxInvitedAddress || op.ID.IsZero() || op.Token == [32]byte{} {
		return txn.Result{}, command.Reject(fault.IllegalArgument, "invitation must have an ID, a token and an email address of at most %d bytes", maxInvitedAddress)
	}
	if err := checkTeamRole(&a.Teams, op.Role); err != nil {
		return txn.Result{}, err
	}
	address := storage.HashAddress(op.Email)
	if err := makeRoomForInvitation(tx, &a.Teams, op.Team, address); err != nil {
		return txn.Result{}, err
	}
	if err := countInvitation(tx, &a, address); err != nil {
		return txn.Result{}, err
	}
	received := tables.ReceivedInvitations.In(tx.App).Of(address)
	if exists, err := received.Has(tx.Batch, op.ID); err != nil {
		return txn.Result{}, err
	} else if exists {
		return txn.Result{}, command.Reject(fault.Conflict, "invitation %s already exists", op.ID)
	}
	tx.edges.TouchTeams()
	received.Put(tx.Batch, op.ID, op.Team)
	tables.Invitations.In(tx.App).Of(op.Team).Put(tx.Batch, address, entity.Invitation{
		ID: op.ID, Team: op.Team, Sender: tx.By.User, Email: op.Email, Role: op.Role, Created: tx.Time, Token: op.Token,
	})
	return txn.Result{}, nil
}

// makeRoomForInvitation removes a team's invalid invitations and any invitation for the given
// address. It rejects the command if too many remain.
func makeRoomForInvitation(tx *Tx, teams *entity.TeamSettings, team entity.ID, address entity.AddressHash) error {
	list, err := tables.Values(tx.Batch, tables.Invitations.In(tx.App).Of(team))
	if err != nil {
		return err
	}
	open := 0
	for i := range list {
		valid := tx.Time < list[i].Expires()
		if valid && len(list) >= entity.MaxOpenInvitations { // The full check needs several reads.
			if valid, err = storage.InvitationValid(tx.Batch, tx.App, &list[i], teams, tx.Time); err != nil {
				return err
			}
		}
		if valid && storage.HashAddress(list[i].Email) != address {
			open++
		} else {
			tx.edges.RemoveInvitation(&list[i])
		}
	}
	if open >= entity.MaxOpenInvitations {
		return command.Reject(fault.IllegalArgument, "team must have at most %d open invitations", entity.MaxOpenInvitations)
	}
	return tx.CheckBudget()
}

// countInvitation applies the rate limits of the application and of the calling user. The clocks of
// the proposers may differ, so a window is only ever advanced.
func countInvitation(tx *Tx, a *entity.AppModel, address entity.AddressHash) error {
	hour := tx.Time / millisPerHour
	if hour > a.InvitationHour {
		a.InvitationHour, a.Invitations = hour, 0
	}
	a.Invitations++
	if a.Invitations > entity.MaxAppInvitations {
		return command.Reject(fault.TooManyRequests, "application has reached the limit of %d invitations per hour", entity.MaxAppInvitations)
	}
	putAppModel(tx, a)
	if !tx.By.SubjectToRules {
		return nil
	}
	sent, _, err := tables.SentInvitations.In(tx.App).Get(tx.Batch, tx.By.User)
	if err != nil {
		return err
	}
	if day := hour / 24; day > sent.Day {
		sent = entity.SentInvitations{Day: day}
	}
	repeated := 0
	for _, earlier := range sent.Addresses {
		if earlier == address {
			repeated++
		}
	}
	if len(sent.Addresses) >= entity.MaxSenderInvitations || repeated >= entity.MaxAddressInvitations {
		return command.Reject(fault.TooManyRequests, "user may send %d invitations per day, and %d to the same address", entity.MaxSenderInvitations, entity.MaxAddressInvitations)
	}
	sent.Addresses = append(sent.Addresses, address)
	tables.SentInvitations.In(tx.App).Put(tx.Batch, tx.By.User, sent)
	return nil
}

// RevokeTeamInvitation applies a [command.RevokeTeamInvitation].
func RevokeTeamInvitation(tx *Tx, op *command.RevokeTeamInvitation) (txn.Result, error) {
	if _, err := authorizeTeam(tx, op.Team, true); err != nil {
		return txn.Result{}, err
	}
	list, err := tables.Values(tx.Batch, tables.Invitations.In(tx.App).Of(op.Team))
	if err != nil {
		return txn.Result{}, err
	}
	at := slices.IndexFunc(list, func(i entity.Invitation) bool { return i.ID == op.ID })
	if at < 0 {
		return txn.Result{}, errInvitationNotFound()
	}
	tx.edges.RemoveInvitation(&list[at])
	return txn.Result{}, nil
}

// RedeemTeamInvitation applies a [command.RedeemTeamInvitation].
func RedeemTeamInvitation(tx *Tx, op *command.RedeemTeamInvitation) (txn.Result, error) {
	a, err := teamSettings(tx)
	if err != nil {
		return txn.Result{}, err
	}
	user, err := memberAccount(tx, tx.By.User)
	if lookup.IsNotFound(err) {
		err = errInvitationNotFound()
	}
	if err == nil {
		err = tx.ChargeFind(user.JSON, 1)
	}
	if err != nil {
		return txn.Result{}, err
	}
	email, _ := jsontext.FindText(user.JSON, "email")
	i, valid, err := storage.ReadInvitation(tx.Batch, tx.App, storage.HashAddress(fault.Truncate(email, 2*maxInvitedAddress)), op.ID)
	if valid {
		valid, err = storage.InvitationValid(tx.Batch, tx.App, &i, &a.Teams, tx.Time)
	}
	if valid && op.Token != i.Token {
		valid, err = storage.HasVerified(tx.Batch, tx.App, user.ID, i.Email)
	}
	if err != nil {
		return txn.Result{}, err
	}
	if !valid {
		return txn.Result{}, errInvitationNotFound()
	}
	tx.edges.RemoveInvitation(&i)
	if !op.Accept {
		return txn.Result{}, nil
	}
	current, err := storage.RoleIn(tx.Batch, tx.App, user.ID, i.Team)
	if err != nil {
		return txn.Result{}, err
	}
	if current == "" {
		if err := setRole(tx, &user, i.Team, i.Role); err != nil {
			return txn.Result{}, err
		}
	}
	return teamResult(tx, i.Team)
}

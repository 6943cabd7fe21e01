package raftfsm

import (
	"slices"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/jsontext"
	"github.com/trellisdb/trellis/storage/keys"
)

const (
	maxInvitedAddress = 320 // in bytes
	millisPerHour     = 3600 * 1000
)

func errInvitationNotFound() error {
	return command.Reject(fault.ServiceResourceNotFound, "invitation not found")
}

// invitationsOf returns all stored invitations of a team, including expired ones.
func (m *Machine) invitationsOf(app entity.AppID, team entity.ID) (list []entity.Invitation, err error) {
	lower, upper := keys.ModelRange(m.cfg.Partition, app, keys.ModelInvitation, team[:])
	scanned := m.batch.Scan(lower, upper, func(_, value []byte) bool {
		var i entity.Invitation
		err = entity.Decode(value, &i)
		list = append(list, i)
		return err == nil
	})
	if err == nil {
		err = scanned
	}
	return list, err
}

func (m *Machine) removeInvitation(app entity.AppID, i *entity.Invitation) {
	m.touchTeams(app)
	address := storage.HashAddress(i.Email)
	m.batch.Delete(m.modelKey(app, keys.ModelInvitation, i.Team[:], address[:]))
	m.batch.Delete(m.modelKey(app, keys.ModelInvited, address[:], i.ID[:]))
}

// inviteToTeam must run inside [Machine.atomically].
func (m *Machine) inviteToTeam(cmd *command.Command, op *command.InviteToTeam) error {
	a, err := m.authorizeTeam(cmd.App, op.Team, true)
	if err != nil {
		return err
	}
	if op.Email == "" || len(op.Email) > maxInvitedAddress || op.ID.IsZero() || op.Token == [32]byte{} {
		return command.Reject(fault.IllegalArgument, "invitation must have an ID, a token and an email address of at most %d bytes", maxInvitedAddress)
	}
	if err := checkTeamRole(&a.Teams, op.Role); err != nil {
		return err
	}
	address := storage.HashAddress(op.Email)
	if err := m.makeRoomForInvitation(cmd.App, &a.Teams, op.Team, address); err != nil {
		return err
	}
	if err := m.countInvitation(cmd.App, &a, address); err != nil {
		return err
	}
	invited := m.modelKey(cmd.App, keys.ModelInvited, address[:], op.ID[:])
	if _, exists, err := m.get(invited); err != nil {
		return err
	} else if exists {
		return command.Reject(fault.Conflict, "invitation %s already exists", op.ID)
	}
	m.touchTeams(cmd.App)
	m.batch.Set(invited, op.Team[:])
	m.putModel(m.modelKey(cmd.App, keys.ModelInvitation, op.Team[:], address[:]), &entity.Invitation{
		ID: op.ID, Team: op.Team, Sender: m.caller.identity.User, Email: op.Email, Role: op.Role, Created: m.time, Token: op.Token,
	})
	return nil
}

// makeRoomForInvitation removes a team's invalid invitations and any invitation for the given
// address. It rejects the command if too many remain.
func (m *Machine) makeRoomForInvitation(app entity.AppID, teams *entity.TeamSettings, team entity.ID, address entity.AddressHash) error {
	list, err := m.invitationsOf(app, team)
	if err != nil {
		return err
	}
	open := 0
	for i := range list {
		valid := m.time < list[i].Expires()
		if valid && len(list) >= entity.MaxOpenInvitations { // The full check needs several reads.
			if valid, err = storage.InvitationValid(m.batch, app, &list[i], teams, m.time); err != nil {
				return err
			}
		}
		if valid && storage.HashAddress(list[i].Email) != address {
			open++
		} else {
			m.removeInvitation(app, &list[i])
		}
	}
	if open >= entity.MaxOpenInvitations {
		return command.Reject(fault.IllegalArgument, "team must have at most %d open invitations", entity.MaxOpenInvitations)
	}
	return m.charge(0)
}

// countInvitation applies the rate limits of the application and of the calling user. The clocks of
// the proposers may differ, so a window is only ever advanced.
func (m *Machine) countInvitation(app entity.AppID, a *entity.AppModel, address entity.AddressHash) error {
	hour := m.time / millisPerHour
	if hour > a.InvitationHour {
		a.InvitationHour, a.Invitations = hour, 0
	}
	if a.Invitations++; a.Invitations > entity.MaxAppInvitations {
		return command.Reject(fault.TooManyRequests, "application has reached the limit of %d invitations per hour", entity.MaxAppInvitations)
	}
	if m.putAppModel(app, a); !m.caller.subjectToRules {
		return nil
	}
	var sent entity.SentInvitations
	key := m.modelKey(app, keys.ModelSent, m.caller.identity.User[:])
	if _, err := storage.ReadModel(m.batch, key, &sent); err != nil {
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
	m.putModel(key, &sent)
	return nil
}

func (m *Machine) revokeTeamInvitation(cmd *command.Command, op *command.RevokeTeamInvitation) error {
	if _, err := m.authorizeTeam(cmd.App, op.Team, true); err != nil {
		return err
	}
	list, err := m.invitationsOf(cmd.App, op.Team)
	if err != nil {
		return err
	}
	at := slices.IndexFunc(list, func(i entity.Invitation) bool { return i.ID == op.ID })
	if at < 0 {
		return errInvitationNotFound()
	}
	m.removeInvitation(cmd.App, &list[at])
	return nil
}

// redeemTeamInvitation must run inside [Machine.atomically].
func (m *Machine) redeemTeamInvitation(cmd *command.Command, op *command.RedeemTeamInvitation) (result, error) {
	a, err := m.teamSettings(cmd.App)
	if err != nil {
		return result{}, err
	}
	user, err := m.member(cmd.App, m.caller.identity.User)
	if isNotFound(err) {
		err = errInvitationNotFound()
	}
	if err == nil {
		err = m.chargeFind(user.JSON, 1)
	}
	if err != nil {
		return result{}, err
	}
	email, _ := jsontext.FindText(user.JSON, "email")
	i, valid, err := storage.ReadInvitation(m.batch, cmd.App, storage.HashAddress(fault.Truncate(email, 2*maxInvitedAddress)), op.ID)
	if valid {
		valid, err = storage.InvitationValid(m.batch, cmd.App, &i, &a.Teams, m.time)
	}
	if valid && op.Token != i.Token {
		valid, err = storage.HasVerified(m.batch, cmd.App, user.ID, i.Email)
	}
	if err == nil && !valid {
		err = errInvitationNotFound()
	}
	if err != nil {
		return result{}, err
	}
	if m.removeInvitation(cmd.App, &i); !op.Accept {
		return result{}, nil
	}
	current, err := storage.RoleIn(m.batch, cmd.App, user.ID, i.Team)
	if err == nil && current == "" {
		err = m.setRole(cmd, &user, i.Team, i.Role)
	}
	if err != nil {
		return result{}, err
	}
	return m.teamResult(cmd.App, i.Team)
}

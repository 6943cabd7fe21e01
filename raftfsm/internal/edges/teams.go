package edges

import (
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// A team is a group with a team record, which counts its admins. A membership is the usual edge
// from a user to the group, plus a role record unless the role is entity.TeamMember.
//
// The functions in this file bypass the work meter until they have found a team, because released
// protocols fix the price of the commands on other groups and users.

// PutTeam stores the record of a team.
func (s *Store) PutTeam(id entity.ID, admins entity.Counter) {
	s.TouchTeams()
	tables.Teams.In(s.tx.App).Put(s.tx.Batch, id, admins)
}

// TouchTeams makes live queries read their lists of teams, members and invitations again.
func (s *Store) TouchTeams() { s.tx.TouchCollection(txn.Groups) }

// RemoveRole deletes the role record with the given key, and updates the team's number of admins.
func (s *Store) RemoveRole(key []byte, role *entity.TeamRole) error {
	s.tx.Batch.Delete(key)
	if role.Role != entity.TeamAdmin {
		return nil
	}
	admins, isTeam, err := tables.Teams.In(s.tx.App).Get(s.tx.Batch, role.Team)
	if err != nil {
		return err
	}
	if isTeam && admins > 0 {
		s.PutTeam(role.Team, admins-1)
	}
	return nil
}

// dropRole removes the role that belongs to an edge, if the edge is a membership with a role.
func (s *Store) dropRole(e *Edge) error {
	tx := s.tx
	roles := tables.TeamRoles.In(tx.App).Of(e.Source)
	role, found, err := roles.Get(tx.Unmetered, e.Target)
	if err != nil || !found {
		return err
	}
	membership, _, err := tx.Catalog.Verb(tx.App, entity.VerbGroups)
	if err != nil {
		return err
	}
	if e.Verb != membership {
		return nil
	}
	team, _, err := s.finder.Locate(role.Team)
	if err != nil {
		return err
	}
	// The team may have been deleted, and another group may have been created with the same UUID.
	if team != e.Target {
		roles.Delete(tx.Batch, e.Target)
		return nil
	}
	return s.RemoveRole(roles.Key(tx.Partition, e.Target), &role)
}

// RemoveInvitation deletes an invitation to a team.
func (s *Store) RemoveInvitation(i *entity.Invitation) {
	tx := s.tx
	s.TouchTeams()
	address := storage.HashAddress(i.Email)
	tables.Invitations.In(tx.App).Of(i.Team).Delete(tx.Batch, address)
	tables.ReceivedInvitations.In(tx.App).Of(address).Delete(tx.Batch, i.ID)
}

// RemoveTeamData removes the team records that belong to an entity that is being deleted. The roles
// of a team's members are removed later, with their edges.
func (s *Store) RemoveTeamData(c *catalog.Collection, e *entity.Entity) error {
	if c.Name != txn.Users && c.Name != txn.Groups {
		return nil
	}
	app, err := s.finder.AppModel()
	if err != nil {
		return err
	}
	if !app.HasTeams {
		return nil
	}
	if c.Name == txn.Users {
		return s.removeMember(c, e)
	}
	return s.removeTeam(e.ID)
}

func (s *Store) removeMember(users *catalog.Collection, user *entity.Entity) error {
	tables.SentInvitations.In(s.tx.App).Delete(s.tx.Batch, user.ID)
	roles, err := s.finder.TeamRolesOf(users, user)
	if err != nil {
		return err
	}
	for _, role := range roles {
		if err := s.RemoveRole(role.Key, &role.TeamRole); err != nil {
			return err
		}
	}
	return nil
}

func (s *Store) removeTeam(id entity.ID) error {
	invitations, err := tables.Values(s.tx.Batch, tables.Invitations.In(s.tx.App).Of(id))
	if err != nil {
		return err
	}
	for i := range invitations {
		s.RemoveInvitation(&invitations[i])
	}
	tables.Teams.In(s.tx.App).Delete(s.tx.Batch, id)
	return nil
}

package verify

import (
	"slices"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

func (c *checker) duplicate(k []byte, key tables.Constraint, hash [32]byte, _ *struct{}) error {
	seqs, err := storage.Constrained(c.view, c.app, key.Collection, key.Number, hash[:], 0, 2)
	return c.require(len(seqs) > 1, err, k, "unique key is marked as violated, but has %d entities", len(seqs))
}

func (c *checker) sequence(k []byte, s tables.Constraint, _ entity.ID, _ *entity.Counter) error {
	n, err := c.statsOf(c.app, s.Collection)
	if err != nil {
		return err
	}
	if n.settings.Plan.Constraint(s.Number) == nil && c.pending.Copy(s.Collection) == nil {
		c.problem(k, "counter belongs to a sequence that collection %d does not have", s.Collection)
	}
	return nil
}

// appModel checks the counts in an application's data modeling record.
func (c *checker) appModel(k []byte, a *entity.AppModel) error {
	c.admins = make(map[entity.ID]uint64)
	queued, err := tables.Cascades.In(c.app).Count(c.view)
	if err != nil {
		return err
	}
	if uint64(queued) != a.Queued {
		c.problem(k, "stored length of the cascade queue is %d, but found %d", a.Queued, queued)
	}
	return nil
}

func (c *checker) receivedInvitation(_ []byte, address entity.AddressHash, id entity.ID, _ *entity.ID) error {
	_, _, err := storage.ReadInvitation(c.view, c.app, address, id) // It reports a missing invitation as corruption.
	return err
}

func (c *checker) invitation(k []byte, _ entity.ID, _ entity.AddressHash, i *entity.Invitation) error {
	_, isTeam, err := tables.Teams.In(c.app).Get(c.view, i.Team)
	if err != nil {
		return err
	}
	_, indexed, err := storage.ReadInvitation(c.view, c.app, storage.HashAddress(i.Email), i.ID)
	if err != nil {
		return err
	}
	if !isTeam || !indexed {
		c.problem(k, "invitation %s has no team or no entry in the address index", i.ID)
	}
	return nil
}

// role checks that a role belongs to a membership, and counts it. Roles sort before teams, so the
// counts are complete when the teams are checked.
func (c *checker) role(k []byte, user, team entity.End, role *entity.TeamRole) error {
	verb, _, err := storage.VerbID(c.view, c.app, entity.VerbGroups)
	if err != nil {
		return err
	}
	if _, member, err := storage.Connected(c.view, c.app, user, verb, team); err != nil {
		return err
	} else if !member || c.admins == nil {
		c.problem(k, "role in team %s belongs to a user who is not a member", role.Team)
		return nil
	}
	current, _, err := storage.LocateID(c.view, c.app, role.Team)
	if role.Role == entity.TeamAdmin && current == team {
		c.admins[role.Team]++
	}
	return err
}

func (c *checker) team(k []byte, id entity.ID, admins *entity.Counter) error {
	if uint64(*admins) != c.admins[id] {
		c.problem(k, "stored number of admins of team %s is %d, but found %d", id, *admins, c.admins[id])
	}
	_, exists, err := storage.LocateID(c.view, c.app, id)
	if err != nil {
		return err
	}
	if !exists {
		c.problem(k, "team %s has no group", id)
	}
	return nil
}

// constraints checks that each unique key that an entity violates is marked, and that no sequence
// counter is behind the entity's number. c.entries must contain the entity's index entries.
func (c *checker) constraints(k []byte, n *collectionStats, e *entity.Entity) error {
	plan, ok := n.settings.PlanOf(e.Generation)
	if !ok || len(plan.Constraints) == 0 {
		return nil
	}
	for _, entry := range c.entries.Entries() {
		number, hash, ok := keys.DecodeKeyEntry(entry.Key)
		if !ok {
			continue
		}
		seqs, err := storage.Constrained(c.view, c.app, n.ID, number, hash[:], 0, 2)
		if err != nil {
			return err
		}
		marked, err := tables.Duplicates.In(n.App).Of(tables.Constraint{Collection: n.ID, Number: number}).Has(c.view, hash)
		if err != nil {
			return err
		}
		if len(seqs) > 1 && !marked {
			c.problem(k, "entity %s violates a unique key, but the violation is not recorded", e.ID)
		}
	}
	for i := range plan.Constraints {
		if s := &plan.Constraints[i]; s.Kind == entity.SequenceConstraint && n.settings.Plan.Constraint(s.Number) != nil && !n.settings.Dropping {
			if err := c.number(k, n, e, s); err != nil {
				return err
			}
		}
	}
	return nil
}

// number checks an entity's number in one sequence.
func (c *checker) number(k []byte, n *collectionStats, e *entity.Entity, s *entity.Constraint) error {
	values, err := index.Values(nil, e.JSON, s.Properties...)
	if err != nil {
		return err
	}
	var per entity.ID
	if len(values) > 1 {
		per, _ = index.Target(values[1])
		_, exists, err := storage.LocateID(c.view, c.app, per)
		if err != nil {
			return err
		}
		if !exists {
			return nil // The counter is deleted with its target.
		}
	}
	last, _, err := tables.Sequences.In(n.App).Of(tables.Constraint{Collection: n.ID, Number: s.Number}).Get(c.view, per)
	if err != nil {
		return err
	}
	if number, ok := model.ParseNumber(values[0]); ok && number > uint64(last) {
		c.problem(k, "entity %s has the sequence number %d, but the counter is at %d", e.ID, number, last)
	}
	return nil
}

// referrers checks that each reference of a collection is listed in the settings of its target.
func (c *checker) referrers(k []byte, name string, n *collectionStats) error {
	for _, r := range model.Compile(&n.settings).References {
		target, _, err := storage.SettingsByName(c.view, c.app, r.Collection)
		if err != nil {
			return err
		}
		if !slices.Contains(target.Referrers, entity.Referrer{Collection: name, Number: r.Number}) {
			c.problem(k, "collection %s does not list the reference %s of collection %s", r.Collection, r.Name, name)
		}
	}
	return nil
}

package verify

import (
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

func (c *checker) nextApp(k []byte, next *uint64) error {
	return c.require(*next >= uint64(entity.FirstApp), nil, k, "malformed application counter")
}

func (c *checker) replication(k []byte, replicas *uint32) error {
	return c.require(*replicas == 3 || *replicas == 5, nil, k, "malformed replication factor")
}

// credential checks that a credential has a known kind and that its owner exists.
func (c *checker) credential(k []byte, owner entity.ID, kind byte, _ *entity.Credential) error {
	if kind == 0 || kind > entity.LastCredential {
		c.problem(k, "malformed credential record")
	}
	return c.owner(k, owner)
}

// grant checks that a permission is not empty and that its owner exists.
func (c *checker) grant(k []byte, owner entity.ID, permission string, _ *struct{}) error {
	if permission == "" {
		c.problem(k, "malformed permission")
	}
	return c.owner(k, owner)
}

// owner reports a problem for key k if the given owner entity does not exist in any collection of
// the application.
func (c *checker) owner(k []byte, owner entity.ID) error {
	_, found, err := storage.LocateID(c.view, c.app, owner)
	if err != nil {
		return err
	}
	if !found {
		c.problem(k, "owner %s does not exist", owner)
	}
	return nil
}

// record reads an organization, administrator or application record from the management
// application.
func (c *checker) record(rules command.Rules, id entity.ID) (entity.Entity, bool, error) {
	collection, ok, err := storage.ReadCollection(c.view, entity.Management, rules.Collection)
	if err != nil || !ok {
		return entity.Entity{}, false, err
	}
	return storage.ReadEntityByID(c.view, entity.Management, collection.ID, id)
}

// exists returns the organization, administrator or application that the link with key k refers to.
// It reports a problem if there is no such record.
func (c *checker) exists(k []byte, rules command.Rules, id entity.ID) (entity.Entity, error) {
	e, ok, err := c.record(rules, id)
	if err != nil {
		return e, err
	}
	if !ok {
		c.problem(k, "link refers to nonexistent %s %s", rules.Type, id)
	}
	return e, nil
}

func (c *checker) orgAdmin(k []byte, organization, admin entity.ID, value *string) error {
	if _, err := c.exists(k, command.Organizations(), organization); err != nil {
		return err
	}
	if _, err := c.exists(k, command.Admins(), admin); err != nil {
		return err
	}
	return c.reverseOf(tables.AdminOrgs)(k, organization, admin, value)
}

func (c *checker) orgInvitee(k []byte, organization, invitee entity.ID, name *string) error {
	if _, err := c.exists(k, command.Organizations(), organization); err != nil {
		return err
	}
	return c.reverseOf(tables.InviteeOrgs)(k, organization, invitee, name)
}

// reverseOf returns a check that a link has a counterpart in the opposite relation.
func (c *checker) reverseOf(opposite tables.Links) func(k []byte, from, to entity.ID, _ *string) error {
	return func(k []byte, from, to entity.ID, _ *string) error {
		found, err := opposite.Of(to).Has(c.view, from)
		return c.require(found, err, k, "missing reverse link from %s to %s", to, from)
	}
}

// applicationLinks maps the relations that lead to applications to the collections of their
// targets.
func applicationLinks() map[tables.Links]command.Rules {
	return map[tables.Links]command.Rules{
		tables.OrgApps: command.Applications(), tables.OrgDeletedApps: command.DeletedApplications(),
	}
}

// application checks that an application's record agrees with the link from its organization and
// with the route record that maps the application to its partition.
func (c *checker) application(k []byte, rules command.Rules, organization, id entity.ID) error {
	if _, err := c.exists(k, command.Organizations(), organization); err != nil {
		return err
	}
	e, err := c.exists(k, rules, id)
	if err != nil {
		return err
	}
	if e.ID.IsZero() {
		return nil
	}
	record, err := command.ApplicationOf(&e)
	if err != nil {
		c.problem(k, "%v", err)
		return nil
	}
	if record.Organization != organization {
		c.problem(k, "application %s is linked to the wrong organization; its record specifies %s", e.ID, record.Organization)
	}
	route, ok, err := tables.Routes.Get(c.view, record.Number)
	if err != nil {
		return err
	}
	if !ok || route.Partition != record.Partition || route.ID != e.ID {
		c.problem(tables.Routes.Key(entity.System, record.Number), "route is missing or does not match application %s in partition %d", e.ID, record.Partition)
	}
	return nil
}

// route checks a route record, which maps an application number to a partition. The application
// must exist, even if it is marked as deleted, and its own record must have the same number and
// partition.
func (c *checker) route(k []byte, number entity.AppID, route *tables.Route) error {
	id := route.ID
	for relation, rules := range applicationLinks() {
		e, ok, err := c.record(rules, id)
		if err != nil {
			return err
		}
		if !ok {
			continue
		}
		record, err := command.ApplicationOf(&e)
		if err != nil || record.Number != number || record.Partition != route.Partition {
			c.problem(k, "route does not match application %s, which has number %d in partition %d", id, record.Number, record.Partition)
		}
		linked, err := relation.Of(record.Organization).Has(c.view, id)
		if err != nil {
			return err
		}
		if !linked {
			c.problem(k, "application %s is not linked to its organization", id)
		}
		return nil
	}
	c.problem(k, "route refers to nonexistent application %s", id)
	return nil
}

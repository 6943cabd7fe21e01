package raftfsm

import (
	"bytes"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/jsontext"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/work"
)

// hasPermissions reports whether permissions can be granted to entities of a collection.
func hasPermissions(collection string) bool {
	return collection == "users" || collection == "groups" || collection == "roles"
}

func (m *Machine) setPermissions(cmd *command.Command, op *command.SetPermissions) (result, error) {
	if !hasPermissions(op.Collection) {
		return result{}, command.Reject(fault.IllegalArgument, "collection %s does not support permissions", command.Excerpt(op.Collection))
	}
	for _, permission := range op.Add {
		if permission == "" || len(permission) > command.MaxPermission {
			return result{}, command.Reject(fault.IllegalArgument, "invalid permission length: %d bytes", len(permission))
		}
	}
	if err := m.afford(work.Of(len(op.Add)+len(op.Remove), priceSet+work.Of(command.MaxPermission, priceWriteByte))); err != nil {
		return result{}, err
	}
	c, err := m.open(cmd.App, op.Collection, nil)
	if err != nil {
		return result{}, err
	}
	owner, found, err := m.find(c, &command.Target{ID: op.Owner})
	if err == nil && !found {
		err = command.Reject(fault.ServiceResourceNotFound, "no such entity in collection %s", op.Collection)
	}
	if err == nil {
		err = m.checkUpdate(c, &owner)
	}
	if err != nil {
		return result{}, err
	}
	held, err := m.grantsOf(cmd.App, op.Owner)
	if err != nil {
		return result{}, err
	}
	before := len(held)
	for _, permission := range op.Remove {
		if _, is := held[permission]; !is {
			return result{}, command.Reject(fault.ServiceResourceNotFound, "permission %s is not granted", command.Excerpt(permission))
		}
	}
	for _, permission := range op.Remove {
		delete(held, permission)
	}
	for _, permission := range op.Add {
		held[permission] = struct{}{}
	}
	if len(held) > command.MaxPermissions && len(held) > before {
		return result{}, command.Reject(fault.IllegalArgument, "too many permissions (maximum %d)", command.MaxPermissions)
	}
	for _, permission := range op.Remove {
		if _, stays := held[permission]; !stays {
			m.batch.Delete(keys.AppendGrant(nil, m.cfg.Partition, cmd.App, op.Owner, permission))
		}
	}
	m.grant(cmd.App, op.Owner, op.Add)
	return result{}, nil
}

func (m *Machine) grant(app entity.AppID, owner entity.ID, permissions []string) {
	for _, permission := range permissions {
		m.key = keys.AppendGrant(m.key[:0], m.cfg.Partition, app, owner, permission)
		m.batch.Set(m.key, nil)
	}
	m.grantsChanged = append(m.grantsChanged, app)
}

// grantsOf returns an owner's permissions, including uncommitted changes in the current batch.
func (m *Machine) grantsOf(app entity.AppID, owner entity.ID) (map[string]struct{}, error) {
	held := make(map[string]struct{})
	lower, upper := keys.GrantRange(m.cfg.Partition, app, owner)
	err := m.batch.Scan(lower, upper, func(key, _ []byte) bool {
		_, permission, _ := keys.DecodeGrant(key)
		held[permission] = struct{}{}
		return true
	})
	return held, err
}

// removeGrants removes all permissions of an entity that is being deleted.
func (m *Machine) removeGrants(c *catalog.Collection, owner entity.ID) error {
	if !hasPermissions(c.Name) {
		return nil
	}
	return m.revokeAll(c.App, owner)
}

func (m *Machine) revokeAll(app entity.AppID, owner entity.ID) error {
	var revoked [][]byte
	lower, upper := keys.GrantRange(m.cfg.Partition, app, owner)
	err := m.batch.Scan(lower, upper, func(key, _ []byte) bool {
		revoked = append(revoked, bytes.Clone(key))
		return true
	})
	for _, key := range revoked {
		m.batch.Delete(key)
	}
	m.grantsChanged = append(m.grantsChanged, app)
	return err
}

func (m *Machine) seedRoles(cmd *command.Command, op *command.SeedRoles) (result, error) {
	if !m.metered() {
		return m.seed(cmd, op)
	}
	return m.atomically(func() (result, error) {
		res, err := m.seed(cmd, op)
		// m.seed skips any role that it cannot create, even if the cause is an exhausted work
		// budget. Check the budget here so that the command fails in that case.
		if err == nil && m.meter.Exceeded {
			err = errOverBudget
		}
		return res, err
	})
}

func (m *Machine) seed(cmd *command.Command, op *command.SeedRoles) (result, error) {
	c, err := m.open(cmd.App, op.Rules.Collection, op.Rules.Unique)
	if err != nil || (c.Exists && !op.Reset && !op.Exact) {
		return result{}, err
	}
	if !hasPermissions(op.Rules.Collection) {
		return result{}, command.Reject(fault.IllegalArgument, "collection %s does not support permissions", command.Excerpt(op.Rules.Collection))
	}
	setsDefaults := !c.Exists || op.Exact
	if err := m.checkDefaults(cmd.App, &op.CollectionDefaults, setsDefaults); err != nil {
		return result{}, err
	}
	create := command.CreateEntities{Rules: op.Rules, Partial: true}
	for i := range op.Roles {
		if len(op.Roles[i].Permissions) > command.MaxPermissions {
			return result{}, command.Reject(fault.IllegalArgument, "too many permissions (maximum %d)", command.MaxPermissions)
		}
		create.Items = append(create.Items, op.Roles[i].Entity)
	}
	var res result
	write := func() { res, err = m.createEntities(cmd, &create, nil) }
	if !c.Exists || op.Reset { // Every request needs the default roles, even above the quota.
		m.ledger.Waive(write)
	} else {
		write()
	}
	if err != nil {
		return result{}, err
	}
	// Ignore item errors, which only mean that a role already exists.
	res.Errors = nil
	if setsDefaults {
		m.putDefaults(cmd.App, &op.CollectionDefaults)
	}
	if c, err = m.open(cmd.App, op.Rules.Collection, op.Rules.Unique); err != nil {
		return result{}, err
	}
	for i := range op.Roles {
		role := &op.Roles[i]
		name, ok := jsontext.FindText(role.Entity.JSON, "name")
		if !ok {
			continue
		}
		e, found, err := m.find(c, &command.Target{Aliases: []command.Alias{{Property: "name", Value: name}}})
		if err != nil {
			return result{}, err
		}
		if !found {
			continue
		}
		if op.Exact {
			if err := m.revokeAll(cmd.App, e.ID); err != nil {
				return result{}, err
			}
		}
		m.grant(cmd.App, e.ID, role.Permissions)
	}
	return res, nil
}

// checkDefaults checks f, the default settings that a command specifies for an application's new
// collections. If setsDefaults is true, the command is about to store f, so checkDefaults validates
// it. Otherwise, checkDefaults rejects the command if f is empty but the stored defaults are not,
// or vice versa. This prevents a command from creating roles with unrestricted access in an
// application that relies on row-level rules.
func (m *Machine) checkDefaults(app entity.AppID, f *entity.CollectionDefaults, setsDefaults bool) error {
	if setsDefaults {
		initial := entity.DefaultSettings()
		return setRules(&initial, &f.Rules, &f.Stamp, false)
	}
	present, err := storage.ReadCollectionDefaults(m.batch, app)
	if err == nil && present.IsZero() != f.IsZero() {
		err = command.Reject(fault.Conflict, "access mode of the application was modified concurrently")
	}
	return err
}

// putDefaults stores the default settings for an application's new collections.
func (m *Machine) putDefaults(app entity.AppID, f *entity.CollectionDefaults) {
	m.key = keys.AppendCollectionDefaults(m.key[:0], m.cfg.Partition, app)
	if f.IsZero() {
		m.batch.Delete(m.key)
		return
	}
	m.value = entity.AppendCollectionDefaults(m.value[:0], f)
	m.batch.Set(m.key, m.value)
}

func (m *Machine) touchToken(cmd *command.Command, op *command.TouchToken) (result, error) {
	t, ok, err := storage.ReadToken(m.batch, cmd.App, op.Hash)
	if err != nil || !ok {
		return result{}, err
	}
	next := t
	next.Accessed, next.Inactive = max(t.Accessed, op.Accessed), max(t.Inactive, op.Inactive)
	if next == t {
		return result{}, nil
	}
	m.writeToken(cmd.App, op.Hash, &next)
	return result{}, nil
}

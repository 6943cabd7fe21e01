package raftfsm

import (
	"bytes"
	"slices"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/jsontext"
)

func (m *Machine) importEntities(cmd *command.Command, op *command.ImportEntities) (result, error) {
	defer m.releaseDrafts()
	if len(op.Items) > command.MaxMany {
		return result{}, command.Reject(fault.IllegalArgument, "too many entities: %d (maximum %d)", len(op.Items), command.MaxMany)
	}
	c, err := m.open(cmd.App, op.Rules.Collection, op.Rules.Unique)
	if err != nil {
		return result{}, err
	}
	if err := checkNotDropping(c); err != nil {
		return result{}, err
	}
	m.indexing.importing = true
	defer func() { m.indexing.importing = false }()
	validated := len(op.Items)
	if c.Settings.Schema != "" {
		items := make([]command.NewEntity, len(op.Items))
		for i := range op.Items {
			items[i] = op.Items[i].NewEntity
		}
		if validated, err = m.precheckSchema(c, items, true); err != nil {
			return result{}, err
		}
	}

	var res result
	existing := uint64(0)
	done, err := m.eachItem(validated, func(i int) error {
		c.DiscardProvisional()
		m.extendForFirstItem(i)
		written, err := m.importWithRecords(c, op, &op.Items[i])
		switch {
		case err != nil:
			return m.skipItem(&res, i, err)
		case written:
			res.Handled++
		default:
			existing++
		}
		return nil
	})
	if err != nil {
		return result{}, err
	}
	res.Remaining = len(op.Items) - done
	c.DiscardProvisional()
	if res.Handled > 0 {
		m.touch(cmd.App, c.Name)
	}
	lines := func(i int) uint64 { return op.Items[i].Line }
	return res, m.noteJob(cmd, &op.Note, res, existing, lines, func(f *entity.JobFile) { f.Imported += uint64(res.Handled) })
}

// importEntity creates an entity from item, or replaces the entity that has the item's ID. It
// reports whether it wrote the entity.
func (m *Machine) importEntity(c *catalog.Collection, op *command.ImportEntities, item *command.ImportItem) (written bool, err error) {
	if err := m.checkImportPermissions(c, item); err != nil {
		return false, err
	}
	if c.Exists {
		old, found, err := m.findID(c, item.ID)
		if err != nil {
			return false, err
		}
		if found {
			return m.reimport(c, op, item, &old)
		}
	}
	d := m.draftAt(0)
	err = m.checkNew(d, c, &op.Rules, &item.NewEntity, c.Next)
	if f := command.RejectionCause(err); f != nil && f.Code == fault.Duplicate && op.Adopt {
		if evicted, failed := m.evictConflicting(c, &op.Rules, item); failed != nil || evicted {
			if failed != nil {
				return false, failed
			}
			// Validate the item again, this time without a work limit. The conflicting entity has
			// already been deleted, so the item must not be rejected now for exceeding the budget.
			// The extra work is bounded, because the first validation stayed within the limit.
			limit := m.meter.Limit
			m.meter.Limit = 0
			err = m.checkNew(d, c, &op.Rules, &item.NewEntity, c.Next)
			m.meter.Limit = limit
		}
	}
	if err == nil {
		err = c.Register()
	}
	if err == nil {
		err = m.write(d, c)
	}
	if err != nil {
		return false, err
	}
	if len(item.Permissions) > 0 {
		m.grant(c.App, item.ID, item.Permissions)
	}
	return true, nil
}

// checkImportPermissions rejects an item whose permissions are invalid or whose collection does not
// support permissions.
func (m *Machine) checkImportPermissions(c *catalog.Collection, item *command.ImportItem) error {
	if item.ID.IsZero() {
		return command.Reject(fault.IllegalArgument, "missing entity ID")
	}
	if len(item.Permissions) == 0 {
		return nil
	}
	if !hasPermissions(c.Name) {
		return command.Reject(fault.IllegalArgument, "collection %s does not support permissions", command.Excerpt(c.Name))
	}
	if len(item.Permissions) > command.MaxPermissions {
		return command.Reject(fault.IllegalArgument, "too many permissions (maximum %d)", command.MaxPermissions)
	}
	for _, permission := range item.Permissions {
		if permission == "" || len(permission) > command.MaxPermission {
			return command.Reject(fault.IllegalArgument, "invalid permission length: %d bytes", len(permission))
		}
	}
	return nil
}

// hasCredentials reports whether an entity already has all of the given credentials.
func (m *Machine) hasCredentials(app entity.AppID, owner entity.ID, credentials []command.Credential) (bool, error) {
	for _, c := range credentials {
		stored, _, err := storage.ReadCredential(m.batch, app, owner, c.Kind)
		if err != nil || !bytes.Equal(stored.Value, c.Value) {
			return false, err
		}
	}
	return true, nil
}

// reimport replaces an existing entity with the imported item, provided that op.Replace is set and
// the item differs from the entity.
func (m *Machine) reimport(c *catalog.Collection, op *command.ImportEntities, item *command.ImportItem, old *entity.Entity) (bool, error) {
	if !op.Replace {
		return false, nil
	}
	old.JSON = bytes.Clone(old.JSON) // Copy the JSON because the next call to find overwrites its buffer.
	if err := m.checkSchema(c, item.JSON); err != nil {
		return false, err
	}
	imported, err := m.withFileMetadata(item.JSON, old)
	if err == nil {
		err = checkEntitySize(imported)
	}
	if err != nil {
		return false, err
	}
	held, err := m.grantsOf(c.App, item.ID)
	if err != nil {
		return false, err
	}
	modified := max(item.Created, item.Modified)
	regrants := len(held) != len(item.Permissions) || slices.ContainsFunc(item.Permissions, func(permission string) bool { _, has := held[permission]; return !has })
	if bytes.Equal(old.JSON, imported) && old.Created == item.Created && old.Modified == modified && !regrants {
		if same, err := m.hasCredentials(c.App, old.ID, item.Credentials); same || err != nil {
			return false, err
		}
	}
	d := m.draftAt(0)
	d.entity = *old
	d.entity.JSON, d.entity.Created, d.entity.Modified, d.entity.Rev = imported, item.Created, modified, c.Next
	if err := m.rebuild(d, c, old); err != nil {
		return false, err
	}
	if err := checkKeys(d, c, &op.Rules, &m.before); err != nil {
		return false, err
	}
	if err := m.checkUnique(c, &op.Rules, &d.entries, &m.before, old); err != nil {
		return false, err
	}
	for _, cr := range item.Credentials {
		if err := checkCredentialKind(cr.Kind); err != nil {
			return false, err
		}
	}
	if err := c.Register(); err != nil {
		return false, err
	}
	c.Revised()
	if err := m.replace(c, old, d); err != nil {
		return false, err
	}
	for i := range item.Credentials {
		m.putCredential(c.App, old.ID, item.Credentials[i].Kind, &entity.Credential{Changed: modified, Value: item.Credentials[i].Value})
	}
	if regrants {
		if err := m.removeGrants(c, old.ID); err != nil {
			return false, err
		}
		m.grant(c.App, old.ID, item.Permissions)
	}
	return true, nil
}

// evictConflicting removes the entity that has the same unique value as item, provided that the
// entity has no connections. It reports whether it removed an entity.
func (m *Machine) evictConflicting(c *catalog.Collection, rules *command.Rules, item *command.ImportItem) (bool, error) {
	if len(rules.Unique) != 1 {
		return false, nil
	}
	// Make sure that enough budget remains to validate the item again after the eviction.
	if err := m.afford(m.meter.Used); err != nil {
		return false, err
	}
	value, ok := jsontext.FindText(item.JSON, rules.Unique[0])
	if !ok {
		return false, nil
	}
	e, found, err := m.find(c, &command.Target{Aliases: []command.Alias{{Property: rules.Unique[0], Value: value}}})
	if err != nil || !found || e.HasIn || e.HasOut {
		return false, err
	}
	e.JSON = bytes.Clone(e.JSON)
	if err := m.remove(c, &e); err != nil {
		return false, err
	}
	return true, m.removeAccessData(c, e.ID)
}

func (m *Machine) importEdges(cmd *command.Command, op *command.ImportEdges) (result, error) {
	if len(op.Edges) > command.MaxMany {
		return result{}, command.Reject(fault.IllegalArgument, "too many connections: %d (maximum %d)", len(op.Edges), command.MaxMany)
	}
	var res result
	done, err := m.eachItem(len(op.Edges), func(i int) error {
		e := &op.Edges[i]
		if _, err := m.addConnection(cmd, &command.Connect{Source: e.Source, Verb: e.Verb, Target: e.Target, Keep: true}, false); err != nil {
			return m.skipItem(&res, i, err)
		}
		res.Handled++
		return nil
	})
	if err != nil {
		return result{}, err
	}
	res.Remaining = len(op.Edges) - done
	lines := func(i int) uint64 { return op.Edges[i].Line }
	return res, m.noteJob(cmd, &op.Note, res, 0, lines, func(f *entity.JobFile) { f.Linked += uint64(res.Handled) })
}

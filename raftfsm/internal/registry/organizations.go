package raftfsm

import (
	"bytes"
	"strconv"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/jsontext"
	"github.com/trellisdb/trellis/storage/keys"
)

func (m *Machine) setMembership(cmd *command.Command, op *command.SetMembership) (result, error) {
	if _, err := m.registryEntity(command.Organizations(), op.Organization); err != nil {
		return result{}, err
	}
	admin, err := m.registryEntity(command.Admins(), op.Admin)
	if err != nil {
		return result{}, err
	}
	m.key = keys.AppendLink(m.key[:0], m.cfg.Partition, entity.Management, keys.LinkMember, op.Organization, op.Admin)
	_, member, err := m.get(m.key)
	if err != nil {
		return result{}, err
	}
	if member && !op.Member {
		members := 0
		lower, upper := keys.LinkRange(m.cfg.Partition, entity.Management, keys.LinkMember, op.Organization)
		if err := m.batch.Scan(lower, upper, func(_, _ []byte) bool { members++; return members < 2 }); err != nil {
			return result{}, err
		}
		if members < 2 {
			return result{}, command.Reject(fault.UnableToLeave, "Organizations must have at least one member.")
		}
	}
	open, err := m.openInvitations(op)
	if err != nil {
		return result{}, err
	}
	if op.Invited && !member && len(open) == 0 {
		return result{}, command.Reject(fault.Unauthorized, "No organization access authorized")
	}
	admins, err := m.open(entity.Management, command.Admins().Collection, command.Admins().Unique)
	if err != nil {
		return result{}, err
	}
	for _, invitee := range open {
		m.unlink(keys.LinkInvited, op.Organization, invitee)
		m.unlink(keys.LinkInvitedTo, invitee, op.Organization)
	}
	res := m.newResult(1)
	res.add(admins, admin)
	if res.Created = member != op.Member; !res.Created {
		return res, nil
	}
	if op.Member {
		m.link(keys.LinkMember, op.Organization, op.Admin)
		m.link(keys.LinkMemberOf, op.Admin, op.Organization)
	} else {
		m.unlink(keys.LinkMember, op.Organization, op.Admin)
		m.unlink(keys.LinkMemberOf, op.Admin, op.Organization)
	}
	m.touch(cmd.App, "")
	return res, nil
}

// openInvitations returns the invitations in op.Invitations that are still open.
func (m *Machine) openInvitations(op *command.SetMembership) (open []entity.ID, err error) {
	for _, invitee := range op.Invitations {
		m.key = keys.AppendLink(m.key[:0], m.cfg.Partition, entity.Management, keys.LinkInvited, op.Organization, invitee)
		if _, ok, err := m.get(m.key); err != nil {
			return nil, err
		} else if ok {
			open = append(open, invitee)
		}
	}
	return open, nil
}

func (m *Machine) setInvitation(cmd *command.Command, op *command.SetInvitation) (result, error) {
	if _, err := m.registryEntity(command.Organizations(), op.Organization); err != nil {
		return result{}, err
	}
	if op.Invitee.IsZero() {
		return result{}, command.Reject(fault.IllegalArgument, "invitation has no recipient")
	}
	m.key = keys.AppendLink(m.key[:0], m.cfg.Partition, entity.Management, keys.LinkInvited, op.Organization, op.Invitee)
	_, open, err := m.get(m.key)
	if err != nil || open == op.Open {
		return result{}, err
	}
	if op.Open {
		invited := 0
		lower, upper := keys.LinkRange(m.cfg.Partition, entity.Management, keys.LinkInvited, op.Organization)
		if err := m.batch.Scan(lower, upper, func(_, _ []byte) bool { invited++; return true }); err != nil {
			return result{}, err
		}
		if invited >= command.MaxInvitations {
			return result{}, command.Reject(fault.IllegalArgument, "organization has reached the limit of %d pending invitations; revoke one first", invited)
		}
		m.batch.Set(m.key, []byte(op.Label))
		m.link(keys.LinkInvitedTo, op.Invitee, op.Organization)
	} else {
		m.unlink(keys.LinkInvited, op.Organization, op.Invitee)
		m.unlink(keys.LinkInvitedTo, op.Invitee, op.Organization)
	}
	m.touch(cmd.App, "")
	return result{Outcome: command.Outcome{Created: true}}, nil
}

// purgeMargin is the period before a scheduled purge, in milliseconds, during which a deleted
// application can no longer be restored. It allows for clock skew between nodes.
const purgeMargin = 60_000

func (m *Machine) restoreApplication(cmd *command.Command, op *command.RestoreApplication) (result, error) {
	if err := checkCredentialKind(op.Secret.Kind); err != nil {
		return result{}, err
	}
	m.key = keys.AppendLink(m.key[:0], m.cfg.Partition, entity.Management, keys.LinkDeletedApp, op.Organization, op.Application)
	_, linked, err := m.get(m.key)
	if err != nil {
		return result{}, err
	}
	purge, planned, err := storage.ReadTask(m.batch, op.Application)
	if err != nil {
		return result{}, err
	}
	if !linked || (planned && cmd.Time > purge.NotBefore-purgeMargin) {
		return result{}, command.Reject(fault.EntityNotFound, "Deleted application ID %s not found", op.Application)
	}
	deletedApps, err := m.open(entity.Management, command.DeletedApplications().Collection, command.DeletedApplications().Unique)
	if err != nil {
		return result{}, err
	}
	e, found, err := m.find(deletedApps, &command.Target{ID: op.Application})
	if err == nil && !found {
		err = fault.New(fault.Corrupt, "deleted application %s is linked to its organization but has no record", op.Application)
	}
	if err != nil {
		return result{}, err
	}
	e.JSON = bytes.Clone(e.JSON)
	p, err := m.planMove(0, command.Applications(), &command.NewEntity{
		ID: e.ID, Created: e.Created, Modified: max(cmd.Time, e.Modified+1), JSON: e.JSON, Credentials: []command.Credential{op.Secret},
	})
	if f := command.RejectionCause(err); f != nil {
		return result{}, command.Reject(fault.Conflict, "name is in use by another application: %s", f.Message)
	}
	if err != nil {
		return result{}, err
	}
	if err := m.remove(deletedApps, &e); err != nil {
		return result{}, err
	}
	var res result
	if err := m.writePending(p, &res); err != nil {
		return result{}, err
	}
	if err := m.removeAPIKeys(op.Application); err != nil {
		return result{}, err
	}
	m.unlink(keys.LinkDeletedApp, op.Organization, op.Application)
	m.link(keys.LinkApplication, op.Organization, op.Application)
	m.touch(cmd.App, "")
	return res, m.removeTask(op.Application)
}

// organizationRecord is an organization's entity and deletion status, as used by the commands that
// delete and restore organizations.
type organizationRecord struct {
	entity.Entity
	collection      *catalog.Collection
	exists, deleted bool
}

func (m *Machine) findOrganization(id entity.ID) (o organizationRecord, err error) {
	rules := command.Organizations()
	if o.collection, err = m.open(entity.Management, rules.Collection, rules.Unique); err != nil {
		return o, err
	}
	if o.Entity, o.exists, err = m.find(o.collection, &command.Target{ID: id}); err != nil || !o.exists {
		return o, err
	}
	if err := m.chargeFind(o.JSON, 1); err != nil {
		return o, err
	}
	o.JSON = bytes.Clone(o.JSON)
	_, o.deleted = jsontext.Find(o.JSON, command.DeletedAt)
	return o, nil
}

// setDeletedAt sets [command.DeletedAt] in an organization's record to a JSON value.
func (m *Machine) setDeletedAt(cmd *command.Command, id entity.ID, value string) error {
	patch := []byte(`{"` + command.DeletedAt + `":` + value + `}`)
	_, err := m.updateEntity(cmd, &command.UpdateEntity{Rules: command.Organizations(), Target: command.Target{ID: id}, Patch: patch})
	return err
}

func (m *Machine) deleteOrganization(cmd *command.Command, op *command.DeleteOrganization) (result, error) {
	o, err := m.findOrganization(op.Organization)
	if err != nil {
		return result{}, err
	}
	if !o.exists || o.deleted {
		return result{}, command.Reject(fault.EntityNotFound, "organization %s not found", op.Organization)
	}
	if err := m.setDeletedAt(cmd, o.ID, strconv.FormatInt(cmd.Time, 10)); err != nil {
		return result{}, err
	}
	return result{}, m.recordTask(&entity.Task{
		ID: o.ID, Kind: entity.TaskPurgeOrganization, App: entity.Management, Priority: entity.Idle, State: entity.TaskReady,
		Created: cmd.Time, NotBefore: max(op.PurgeAt, 0),
	})
}

func (m *Machine) restoreOrganization(cmd *command.Command, op *command.RestoreOrganization) (result, error) {
	o, err := m.findOrganization(op.Organization)
	if err != nil {
		return result{}, err
	}
	purge, planned, err := storage.ReadTask(m.batch, op.Organization)
	if err != nil {
		return result{}, err
	}
	if !o.deleted {
		return result{}, command.Reject(fault.EntityNotFound, "deleted organization %s not found", op.Organization)
	}
	if planned && (purge.Step > 0 || cmd.Time > purge.NotBefore-purgeMargin) {
		return result{}, command.Reject(fault.EntityNotFound, "organization %s cannot be restored because its grace period has ended", op.Organization)
	}
	if err := m.setDeletedAt(cmd, o.ID, "null"); err != nil {
		return result{}, err
	}
	m.putCredential(cmd.App, o.ID, entity.CredentialSecret, &entity.Credential{Changed: cmd.Time, RevokedBefore: cmd.Time, Value: op.Secret})
	if err := m.removeAPIKeys(o.ID); err != nil {
		return result{}, err
	}
	return result{}, m.removeTask(o.ID)
}

// maxForgottenLinks is the maximum number of links of one kind that a single ForgetOrganization
// command removes.
const maxForgottenLinks = 500

func (m *Machine) forgetOrganization(cmd *command.Command, op *command.ForgetOrganization) (result, error) {
	o, err := m.findOrganization(op.Organization)
	if err != nil || !o.deleted {
		return result{}, err
	}
	for _, relation := range []byte{keys.LinkApplication, keys.LinkDeletedApp} {
		if apps, err := m.links(relation, o.ID, 1); err != nil || len(apps) > 0 {
			return result{}, err
		}
	}
	for _, relation := range [][2]byte{{keys.LinkInvited, keys.LinkInvitedTo}, {keys.LinkMember, keys.LinkMemberOf}} {
		ids, err := m.links(relation[0], o.ID, maxForgottenLinks)
		if err != nil {
			return result{}, err
		}
		for _, id := range ids {
			m.unlink(relation[0], o.ID, id)
			m.unlink(relation[1], id, o.ID)
		}
		// If any links were removed, leave the removal of the organization's record to a later
		// command. That removal could be rejected, and a command must not be rejected after it has
		// written to the batch.
		if len(ids) > 0 {
			m.touch(cmd.App, "")
			return result{}, nil
		}
	}
	if err := m.remove(o.collection, &o.Entity); err != nil {
		return result{}, err
	}
	m.touch(cmd.App, "")
	return result{}, m.removeAccessData(o.collection, o.ID)
}

// links returns the targets of at most limit registry links with the given relation and source.
func (m *Machine) links(relation byte, from entity.ID, limit int) (ids []entity.ID, err error) {
	lower, upper := keys.LinkRange(m.cfg.Partition, entity.Management, relation, from)
	err = m.batch.Scan(lower, upper, func(key, _ []byte) bool {
		_, _, to, _ := keys.DecodeLink(key)
		ids = append(ids, to)
		return len(ids) < limit
	})
	return ids, err
}

package raftfsm

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/jsontext"
	"github.com/trellisdb/trellis/storage/keys"
)

// pendingRecord is a validated registry entity that has not been written yet, together with its
// collection.
type pendingRecord struct {
	collection *catalog.Collection
	draft      *draft
}

// plan validates a new registry entity, such as an organization or an administrator, and prepares
// it for writing. The argument i selects the element of m.drafts in which the entity is built.
func (m *Machine) plan(i int, rules command.Rules, item *command.NewEntity) (pendingRecord, error) {
	p, err := m.planMove(i, rules, item)
	if err == nil {
		err = m.checkIDUnused(p.collection, &rules, item.ID)
	}
	return p, err
}

// planMove is like plan for an entity that is being moved from another collection.
func (m *Machine) planMove(i int, rules command.Rules, item *command.NewEntity) (pendingRecord, error) {
	c, err := m.open(entity.Management, rules.Collection, rules.Unique)
	if err != nil {
		return pendingRecord{}, err
	}
	p := pendingRecord{collection: c, draft: m.draftAt(i)}
	return p, m.checkContent(p.draft, c, &rules, item, c.Next)
}

// writePending writes a validated registry entity and adds it to res.
func (m *Machine) writePending(p pendingRecord, res *result) error {
	if err := p.collection.Register(); err != nil {
		return err
	}
	if err := m.write(p.draft, p.collection); err != nil {
		return err
	}
	res.add(p.collection, p.draft.entity)
	return nil
}

func (m *Machine) link(relation byte, from, to entity.ID) {
	m.key = keys.AppendLink(m.key[:0], m.cfg.Partition, entity.Management, relation, from, to)
	m.batch.Set(m.key, nil)
}

func (m *Machine) unlink(relation byte, from, to entity.ID) {
	m.key = keys.AppendLink(m.key[:0], m.cfg.Partition, entity.Management, relation, from, to)
	m.batch.Delete(m.key)
}

func (m *Machine) createOrganization(cmd *command.Command, op *command.CreateOrganization) (result, error) {
	// Grow m.drafts to the three elements that this command needs before using any of them, because
	// growing the slice later would invalidate pointers into it.
	m.draftAt(2)
	organization, err := m.plan(0, command.Organizations(), &op.Organization)
	if err != nil {
		return result{}, err
	}
	var owner pendingRecord
	var existing entity.Entity
	if op.Owner != nil {
		owner, err = m.plan(1, command.Admins(), op.Owner)
	} else {
		existing, err = m.registryEntity(command.Admins(), op.OwnerID)
	}
	if err != nil {
		return result{}, err
	}
	var application pendingRecord
	var number entity.AppID
	if op.Application != nil {
		application, number, err = m.planApplication(2, cmd, op.Organization.ID, op.Name, op.Application)
		if err != nil {
			return result{}, err
		}
	}

	var res result
	if err := m.writePending(organization, &res); err != nil {
		return result{}, err
	}
	ownerID := op.OwnerID
	if op.Owner != nil {
		ownerID = op.Owner.ID
		if err := m.writePending(owner, &res); err != nil {
			return result{}, err
		}
	} else {
		admins, err := m.open(entity.Management, command.Admins().Collection, command.Admins().Unique)
		if err != nil {
			return result{}, err
		}
		res.add(admins, existing)
	}
	m.link(keys.LinkMember, op.Organization.ID, ownerID)
	m.link(keys.LinkMemberOf, ownerID, op.Organization.ID)
	if op.Application != nil {
		if err := m.writeApplication(application, number, op.Organization.ID, op.Application.Partition, &res); err != nil {
			return result{}, err
		}
	}
	m.touch(cmd.App, "")
	return res, nil
}

// registryEntity returns an entity from the registry. It rejects the command if the entity does not
// exist.
func (m *Machine) registryEntity(rules command.Rules, id entity.ID) (entity.Entity, error) {
	c, err := m.open(entity.Management, rules.Collection, rules.Unique)
	if err != nil {
		return entity.Entity{}, err
	}
	if id.IsZero() {
		return entity.Entity{}, command.Reject(fault.ServiceResourceNotFound, "no such %s", rules.Type)
	}
	e, ok, err := m.find(c, &command.Target{ID: id})
	if err == nil && !ok {
		err = command.Reject(fault.ServiceResourceNotFound, "no such %s: %s", rules.Type, id)
	}
	e.JSON = bytes.Clone(e.JSON)
	return e, err
}

func (m *Machine) createApplication(cmd *command.Command, op *command.CreateApplication) (result, error) {
	organization, err := m.registryEntity(command.Organizations(), op.Organization)
	if err != nil {
		return result{}, err
	}
	name, ok := jsontext.FindText(organization.JSON, "name")
	if !ok {
		return result{}, fault.New(fault.Corrupt, "organization %s has no name", op.Organization)
	}
	p, number, err := m.planApplication(0, cmd, op.Organization, name, &op.Application)
	if err != nil {
		return result{}, err
	}
	var res result
	if err := m.writeApplication(p, number, op.Organization, op.Application.Partition, &res); err != nil {
		return result{}, err
	}
	m.touch(cmd.App, "")
	return res, nil
}

// planApplication validates a new application's record and returns it along with the application
// number.
func (m *Machine) planApplication(i int, cmd *command.Command, organization entity.ID, organizationName string, a *command.NewApplication) (pendingRecord, entity.AppID, error) {
	number, err := m.nextApp()
	if err != nil {
		return pendingRecord{}, 0, err
	}
	if a.Partition == entity.System {
		return pendingRecord{}, 0, command.Reject(fault.IllegalArgument, "cannot place an application in the system partition")
	}
	name := keys.Fold(organizationName) + "/" + keys.Fold(a.Name)
	item := command.NewEntity{
		ID: a.ID, Created: cmd.Time, Modified: cmd.Time,
		JSON: applicationJSON(name, organization, number, a),
	}
	if a.Secret != "" {
		item.Credentials = []command.Credential{{Kind: entity.CredentialSecret, Value: []byte(a.Secret)}}
	}
	p, err := m.plan(i, command.Applications(), &item)
	if f := command.RejectionCause(err); f != nil && f.Code == fault.Duplicate {
		err = command.Reject(fault.ApplicationExists, "Application %s already exists", command.Excerpt(name))
	}
	return p, number, err
}

func (m *Machine) writeApplication(p pendingRecord, number entity.AppID, organization entity.ID, at entity.Partition, res *result) error {
	if err := m.writePending(p, res); err != nil {
		return err
	}
	id := p.draft.entity.ID
	m.key = keys.AppendNextApp(m.key[:0])
	m.value = binary.AppendUvarint(m.value[:0], uint64(number)+1)
	m.batch.Set(m.key, m.value)
	m.key = keys.AppendRoute(m.key[:0], number)
	m.value = keys.AppendRouteValue(m.value[:0], at, id)
	m.batch.Set(m.key, m.value)
	m.link(keys.LinkApplication, organization, id)
	return nil
}

// nextApp returns the number that the next application will receive.
func (m *Machine) nextApp() (entity.AppID, error) {
	m.key = keys.AppendNextApp(m.key[:0])
	raw, ok, err := m.get(m.key)
	if err != nil {
		return 0, err
	}
	if !ok {
		return entity.FirstApp, nil
	}
	v, n := binary.Uvarint(raw)
	if n != len(raw) || v < uint64(entity.FirstApp) || v > 1<<32-1 {
		return 0, fault.New(fault.Corrupt, "malformed application counter")
	}
	return entity.AppID(v), nil
}

// applicationJSON returns the stored JSON for a [command.NewApplication].
func applicationJSON(name string, organization entity.ID, number entity.AppID, a *command.NewApplication) []byte {
	b := append([]byte(nil), `{"name":`...)
	b = appendQuoted(b, name)
	b = append(b, `,"organization":"`...)
	b = organization.AppendText(b)
	b = append(b, `","number":`...)
	b = strconv.AppendUint(b, uint64(number), 10)
	b = append(b, `,"partition":`...)
	b = strconv.AppendUint(b, uint64(a.Partition), 10)
	b = append(b, `,"open":`...)
	b = strconv.AppendBool(b, a.Open)
	if a.Owned {
		b = append(b, `,"owned":true`...)
	}
	return append(b, '}')
}

// appendQuoted appends s to dst as a JSON string.
func appendQuoted(dst []byte, s string) []byte {
	s = strings.ToValidUTF8(s, "\ufffd")
	dst = append(dst, '"')
	for i := range len(s) {
		switch c := s[i]; {
		case c == '"' || c == '\\':
			dst = append(dst, '\\', c)
		case c < 0x20:
			dst = fmt.Appendf(dst, `\u%04x`, c)
		default:
			dst = append(dst, c)
		}
	}
	return append(dst, '"')
}

func (m *Machine) deleteApplication(cmd *command.Command, op *command.DeleteApplication) (result, error) {
	m.key = keys.AppendLink(m.key[:0], m.cfg.Partition, entity.Management, keys.LinkApplication, op.Organization, op.Application)
	_, linked, err := m.get(m.key)
	if err != nil {
		return result{}, err
	}
	if !linked {
		return result{}, command.Reject(fault.EntityNotFound, "application %s not found in the organization", op.Application)
	}
	live, err := m.open(entity.Management, command.Applications().Collection, command.Applications().Unique)
	if err != nil {
		return result{}, err
	}
	e, found, err := m.find(live, &command.Target{ID: op.Application})
	if err == nil && !found {
		err = fault.New(fault.Corrupt, "application %s is linked to its organization but has no record", op.Application)
	}
	if err != nil {
		return result{}, err
	}
	e.JSON = bytes.Clone(e.JSON)
	p, err := m.planMove(0, command.DeletedApplications(), &command.NewEntity{
		ID: e.ID, Created: e.Created, Modified: max(cmd.Time, e.Modified+1), JSON: e.JSON,
	})
	if f := command.RejectionCause(err); f != nil {
		return result{}, command.Reject(fault.Conflict, "name is in use by a deleted application: %s", f.Message)
	}
	if err != nil {
		return result{}, err
	}
	var purge entity.Task
	if op.PurgeAt != 0 {
		if purge, err = m.planPurge(cmd, op, &e); err != nil {
			return result{}, err
		}
	}
	if err := m.remove(live, &e); err != nil {
		return result{}, err
	}
	var res result
	if err := m.writePending(p, &res); err != nil {
		return result{}, err
	}
	m.unlink(keys.LinkApplication, op.Organization, op.Application)
	m.link(keys.LinkDeletedApp, op.Organization, op.Application)
	m.touch(cmd.App, "")
	if op.PurgeAt != 0 {
		err = m.recordTask(&purge)
	}
	return res, err
}

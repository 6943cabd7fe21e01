// Package registry applies the commands that create, delete and restore organizations and
// applications, and that change the members of an organization.
package registry

import (
	"bytes"
	"fmt"
	"strings"

	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/data"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/raftfsm/internal/write"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

func link(tx *data.Tx, relation tables.Links, from, to entity.ID) {
	relation.Of(from).Put(tx.Batch, to, "")
}

func unlink(tx *data.Tx, relation tables.Links, from, to entity.ID) {
	relation.Of(from).Delete(tx.Batch, to)
}

// CreateOrganization applies a [command.CreateOrganization].
func CreateOrganization(tx *data.Tx, op *command.CreateOrganization) (txn.Result, error) {
	organization, err := prepare(tx, write.Registry, command.Organizations(), &op.Organization)
	if err != nil {
		return txn.Result{}, err
	}
	var owner pendingEntity
	var existing entity.Entity
	if op.Owner != nil {
		owner, err = prepare(tx, write.Registry, command.Admins(), op.Owner)
	} else {
		existing, err = registryEntity(tx, command.Admins(), op.OwnerID)
	}
	if err != nil {
		return txn.Result{}, err
	}
	var application pendingEntity
	var number entity.AppID
	if op.Application != nil {
		application, number, err = planApplication(tx, op.Organization.ID, op.Name, op.Application)
		if err != nil {
			return txn.Result{}, err
		}
	}

	var res txn.Result
	if err := commit(tx, organization, &res); err != nil {
		return txn.Result{}, err
	}
	ownerID := op.OwnerID
	if op.Owner != nil {
		ownerID = op.Owner.ID
		if err := commit(tx, owner, &res); err != nil {
			return txn.Result{}, err
		}
	} else {
		admins, err := tx.Finder.Open(command.Admins().Collection, command.Admins().Unique)
		if err != nil {
			return txn.Result{}, err
		}
		res.Add(admins, existing)
	}
	link(tx, tables.OrgAdmins, op.Organization.ID, ownerID)
	link(tx, tables.AdminOrgs, ownerID, op.Organization.ID)
	if op.Application != nil {
		if err := writeApplication(tx, application, number, op.Organization.ID, op.Application, &res); err != nil {
			return txn.Result{}, err
		}
	}
	tx.TouchPrincipals()
	return res, nil
}

// registryEntity returns an entity from the registry. It rejects the command if the entity does not
// exist.
func registryEntity(tx *data.Tx, rules command.Rules, id entity.ID) (entity.Entity, error) {
	c, err := tx.Finder.Open(rules.Collection, rules.Unique)
	if err != nil {
		return entity.Entity{}, err
	}
	if id.IsZero() {
		return entity.Entity{}, command.Reject(fault.ServiceResourceNotFound, "no such %s", rules.Type)
	}
	e, ok, err := tx.Finder.Find(c, &command.Target{ID: id})
	e.JSON = bytes.Clone(e.JSON)
	if err != nil {
		return e, err
	}
	if !ok {
		return e, command.Reject(fault.ServiceResourceNotFound, "no such %s: %s", rules.Type, id)
	}
	return e, nil
}

// CreateApplication applies a [command.CreateApplication].
func CreateApplication(tx *data.Tx, op *command.CreateApplication) (txn.Result, error) {
	organization, err := registryEntity(tx, command.Organizations(), op.Organization)
	if err != nil {
		return txn.Result{}, err
	}
	name, ok := jsontext.FindText(organization.JSON, "name")
	if !ok {
		return txn.Result{}, fault.New(fault.Corrupt, "organization %s has no name", op.Organization)
	}
	p, number, err := planApplication(tx, op.Organization, name, &op.Application)
	if err != nil {
		return txn.Result{}, err
	}
	var res txn.Result
	if err := writeApplication(tx, p, number, op.Organization, &op.Application, &res); err != nil {
		return txn.Result{}, err
	}
	tx.TouchPrincipals()
	return res, nil
}

// planApplication validates a new application's record and returns it along with the application
// number.
func planApplication(tx *data.Tx, organization entity.ID, organizationName string, a *command.NewApplication) (pendingEntity, entity.AppID, error) {
	number, err := NextApp(tx)
	if err != nil {
		return pendingEntity{}, 0, err
	}
	if a.Partition == entity.System {
		return pendingEntity{}, 0, command.Reject(fault.IllegalArgument, "cannot place an application in the system partition")
	}
	name := casefold.String(organizationName) + "/" + casefold.String(a.Name)
	item := command.NewEntity{
		ID: a.ID, Created: tx.Time, Modified: tx.Time,
		JSON: applicationJSON(name, organization, number, a),
	}
	if a.Secret != "" {
		item.Credentials = []command.Credential{{Kind: entity.CredentialSecret, Value: []byte(a.Secret)}}
	}
	p, err := prepare(tx, write.Registry, command.Applications(), &item)
	if f := command.RejectionCause(err); f != nil && f.Code == fault.Duplicate {
		err = command.Reject(fault.ApplicationExists, "Application %s already exists", command.Excerpt(name))
	}
	return p, number, err
}

func writeApplication(tx *data.Tx, p pendingEntity, number entity.AppID, organization entity.ID, a *command.NewApplication, res *txn.Result) error {
	if err := commit(tx, p, res); err != nil {
		return err
	}
	id := a.ID
	tables.NextApp.Put(tx.Batch, uint64(number)+1)
	tables.Routes.Put(tx.Batch, number, tables.Route{Partition: a.Partition, ID: id})
	link(tx, tables.OrgApps, organization, id)
	return nil
}

// NextApp returns the number that the next application will receive.
func NextApp(tx *data.Tx) (entity.AppID, error) {
	v, ok, err := tables.NextApp.Get(tx.Batch)
	if err != nil {
		return 0, err
	}
	if !ok {
		return entity.FirstApp, nil
	}
	if v < uint64(entity.FirstApp) || v > 1<<32-1 {
		return 0, fault.New(fault.Corrupt, "malformed application counter")
	}
	return entity.AppID(v), nil
}

// applicationJSON returns the stored JSON for a [command.NewApplication].
func applicationJSON(name string, organization entity.ID, number entity.AppID, a *command.NewApplication) []byte {
	var b jsontext.Builder
	b.Name("name").Raw(appendQuoted(nil, name))
	b.Name("organization").Quoted(organization.AppendText)
	b.Name("number").Uint(uint64(number))
	b.Name("partition").Uint(uint64(a.Partition))
	b.Name("open").Bool(a.Open)
	if a.Owned {
		b.Name("owned").Bool(true)
	}
	return b.Finish()
}

// appendQuoted appends s to dst as a JSON string. Its escapes differ from those of
// [jsontext.AppendString], and are part of the stored format.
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

// DeleteApplication applies a [command.DeleteApplication].
func DeleteApplication(tx *data.Tx, op *command.DeleteApplication) (txn.Result, error) {
	linked, err := tables.OrgApps.Of(op.Organization).Has(tx.Batch, op.Application)
	if err != nil {
		return txn.Result{}, err
	}
	if !linked {
		return txn.Result{}, command.Reject(fault.EntityNotFound, "application %s not found in the organization", op.Application)
	}
	live, e, found, err := tx.Finder.LookUp(command.Applications().Collection, command.Applications().Unique, &command.Target{ID: op.Application})
	if err != nil {
		return txn.Result{}, err
	}
	if !found {
		return txn.Result{}, fault.New(fault.Corrupt, "application %s is linked to its organization but has no record", op.Application)
	}
	e.JSON = bytes.Clone(e.JSON)
	p, err := prepare(tx, write.RegistryMove, command.DeletedApplications(), &command.NewEntity{
		ID: e.ID, Created: e.Created, Modified: max(tx.Time, e.Modified+1), JSON: e.JSON,
	})
	if f := command.RejectionCause(err); f != nil {
		return txn.Result{}, command.Reject(fault.Conflict, "name is in use by a deleted application: %s", f)
	}
	if err != nil {
		return txn.Result{}, err
	}
	var purge entity.Task
	if op.PurgeAt != 0 {
		if purge, err = planPurge(tx, op, &e); err != nil {
			return txn.Result{}, err
		}
	}
	if err := tx.Writer.Delete(write.RegistryMove, live, &e); err != nil {
		return txn.Result{}, err
	}
	var res txn.Result
	if err := commit(tx, p, &res); err != nil {
		return txn.Result{}, err
	}
	unlink(tx, tables.OrgApps, op.Organization, op.Application)
	link(tx, tables.OrgDeletedApps, op.Organization, op.Application)
	tx.TouchPrincipals()
	if op.PurgeAt != 0 {
		err = tx.PutTask(&purge)
	}
	return res, err
}

// pendingEntity is a new entity of the registry that has passed its checks, but is not written yet.
type pendingEntity struct {
	collection *catalog.Collection
	draft      *write.Draft
}

func prepare(tx *data.Tx, p write.Policy, rules command.Rules, item *command.NewEntity) (pendingEntity, error) {
	c, err := tx.Finder.Open(rules.Collection, rules.Unique)
	if err != nil {
		return pendingEntity{}, err
	}
	d, err := tx.Writer.PrepareCreate(p, c, &rules, item)
	return pendingEntity{collection: c, draft: d}, err
}

// commit writes an entity and adds it to res.
func commit(tx *data.Tx, p pendingEntity, res *txn.Result) error {
	e, err := tx.Writer.Commit(p.draft)
	if err != nil {
		return err
	}
	res.Add(p.collection, e)
	return nil
}

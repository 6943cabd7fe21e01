package registry

import (
	"bytes"
	"strconv"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/access"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/data"
	"github.com/trellisdb/trellis/raftfsm/internal/sessions"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/raftfsm/internal/write"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// SetMembership applies a [command.SetMembership].
func SetMembership(tx *data.Tx, op *command.SetMembership) (txn.Result, error) {
	if _, err := registryEntity(tx, command.Organizations(), op.Organization); err != nil {
		return txn.Result{}, err
	}
	admin, err := registryEntity(tx, command.Admins(), op.Admin)
	if err != nil {
		return txn.Result{}, err
	}
	member, err := tables.OrgAdmins.Of(op.Organization).Has(tx.Batch, op.Admin)
	if err != nil {
		return txn.Result{}, err
	}
	if member && !op.Member {
		members, err := links(tx, tables.OrgAdmins, op.Organization, 2)
		if err != nil {
			return txn.Result{}, err
		}
		if len(members) < 2 {
			return txn.Result{}, command.Reject(fault.UnableToLeave, "Organizations must have at least one member.")
		}
	}
	open, err := openInvitations(tx, op)
	if err != nil {
		return txn.Result{}, err
	}
	if op.Invited && !member && len(open) == 0 {
		return txn.Result{}, command.Reject(fault.Unauthorized, "No organization access authorized")
	}
	admins, err := tx.Finder.Open(command.Admins().Collection, command.Admins().Unique)
	if err != nil {
		return txn.Result{}, err
	}
	for _, invitee := range open {
		unlink(tx, tables.OrgInvitees, op.Organization, invitee)
		unlink(tx, tables.InviteeOrgs, invitee, op.Organization)
	}
	res := txn.ResultOf(admins, admin)
	res.Created = member != op.Member
	if !res.Created {
		return res, nil
	}
	if op.Member {
		link(tx, tables.OrgAdmins, op.Organization, op.Admin)
		link(tx, tables.AdminOrgs, op.Admin, op.Organization)
	} else {
		unlink(tx, tables.OrgAdmins, op.Organization, op.Admin)
		unlink(tx, tables.AdminOrgs, op.Admin, op.Organization)
	}
	tx.TouchPrincipals()
	return res, nil
}

// openInvitations returns the invitations in op.Invitations that are still open.
func openInvitations(tx *data.Tx, op *command.SetMembership) (open []entity.ID, err error) {
	for _, invitee := range op.Invitations {
		if ok, err := tables.OrgInvitees.Of(op.Organization).Has(tx.Batch, invitee); err != nil {
			return nil, err
		} else if ok {
			open = append(open, invitee)
		}
	}
	return open, nil
}

// SetInvitation applies a [command.SetInvitation].
func SetInvitation(tx *data.Tx, op *command.SetInvitation) (txn.Result, error) {
	if _, err := registryEntity(tx, command.Organizations(), op.Organization); err != nil {
		return txn.Result{}, err
	}
	if op.Invitee.IsZero() {
		return txn.Result{}, command.Reject(fault.IllegalArgument, "invitation has no recipient")
	}
	open, err := tables.OrgInvitees.Of(op.Organization).Has(tx.Batch, op.Invitee)
	if err != nil {
		return txn.Result{}, err
	}
	if open == op.Open {
		return txn.Result{}, nil
	}
	if op.Open {
		invited, err := tables.OrgInvitees.Of(op.Organization).Count(tx.Batch)
		if err != nil {
			return txn.Result{}, err
		}
		if invited >= command.MaxInvitations {
			return txn.Result{}, command.Reject(fault.IllegalArgument, "organization has reached the limit of %d pending invitations; revoke one first", invited)
		}
		tables.OrgInvitees.Of(op.Organization).Put(tx.Batch, op.Invitee, op.Label)
		link(tx, tables.InviteeOrgs, op.Invitee, op.Organization)
	} else {
		unlink(tx, tables.OrgInvitees, op.Organization, op.Invitee)
		unlink(tx, tables.InviteeOrgs, op.Invitee, op.Organization)
	}
	tx.TouchPrincipals()
	return txn.Result{Outcome: command.Outcome{Created: true}}, nil
}

// purgeMargin is the period before a scheduled purge, in milliseconds, during which a deleted
// application can no longer be restored. It allows for clock skew between nodes.
const purgeMargin = 60_000

// RestoreApplication applies a [command.RestoreApplication].
func RestoreApplication(tx *data.Tx, op *command.RestoreApplication) (txn.Result, error) {
	if err := access.CheckCredentialKind(op.Secret.Kind); err != nil {
		return txn.Result{}, err
	}
	linked, err := tables.OrgDeletedApps.Of(op.Organization).Has(tx.Batch, op.Application)
	if err != nil {
		return txn.Result{}, err
	}
	purge, planned, err := tables.Tasks.Get(tx.Batch, op.Application)
	if err != nil {
		return txn.Result{}, err
	}
	if !linked || (planned && tx.Time > purge.NotBefore-purgeMargin) {
		return txn.Result{}, command.Reject(fault.EntityNotFound, "Deleted application ID %s not found", op.Application)
	}
	deletedApps, e, found, err := tx.Finder.LookUp(command.DeletedApplications().Collection, command.DeletedApplications().Unique, &command.Target{ID: op.Application})
	if err != nil {
		return txn.Result{}, err
	}
	if !found {
		return txn.Result{}, fault.New(fault.Corrupt, "deleted application %s is linked to its organization but has no record", op.Application)
	}
	e.JSON = bytes.Clone(e.JSON)
	p, err := prepare(tx, write.RegistryMove, command.Applications(), &command.NewEntity{
		ID: e.ID, Created: e.Created, Modified: max(tx.Time, e.Modified+1), JSON: e.JSON, Credentials: []command.Credential{op.Secret},
	})
	if f := command.RejectionCause(err); f != nil {
		return txn.Result{}, command.Reject(fault.Conflict, "name is in use by another application: %s", f)
	}
	if err != nil {
		return txn.Result{}, err
	}
	if err := tx.Writer.Delete(write.RegistryMove, deletedApps, &e); err != nil {
		return txn.Result{}, err
	}
	var res txn.Result
	if err := commit(tx, p, &res); err != nil {
		return txn.Result{}, err
	}
	if err := sessions.RemoveAPIKeys(tx.Tx, op.Application); err != nil {
		return txn.Result{}, err
	}
	unlink(tx, tables.OrgDeletedApps, op.Organization, op.Application)
	link(tx, tables.OrgApps, op.Organization, op.Application)
	tx.TouchPrincipals()
	return res, tx.RemoveTask(op.Application)
}

// organizationRecord is an organization's entity and deletion status, as used by the commands that
// delete and restore organizations.
type organizationRecord struct {
	entity.Entity
	collection      *catalog.Collection
	exists, deleted bool
}

func findOrganization(tx *data.Tx, id entity.ID) (o organizationRecord, err error) {
	rules := command.Organizations()
	if o.collection, err = tx.Finder.Open(rules.Collection, rules.Unique); err != nil {
		return o, err
	}
	o.Entity, o.exists, err = tx.Finder.Find(o.collection, &command.Target{ID: id})
	if err != nil || !o.exists {
		return o, err
	}
	if err := tx.ChargeFind(o.JSON, 1); err != nil {
		return o, err
	}
	o.JSON = bytes.Clone(o.JSON)
	_, o.deleted = jsontext.Find(o.JSON, command.DeletedAt)
	return o, nil
}

// setDeletedAt sets [command.DeletedAt] in an organization's record to a JSON value.
func setDeletedAt(tx *data.Tx, id entity.ID, value string) error {
	patch := []byte(`{"` + command.DeletedAt + `":` + value + `}`)
	_, err := data.UpdateEntity(tx, &command.UpdateEntity{Rules: command.Organizations(), Target: command.Target{ID: id}, Patch: patch})
	return err
}

// DeleteOrganization applies a [command.DeleteOrganization].
func DeleteOrganization(tx *data.Tx, op *command.DeleteOrganization) (txn.Result, error) {
	o, err := findOrganization(tx, op.Organization)
	if err != nil {
		return txn.Result{}, err
	}
	if !o.exists || o.deleted {
		return txn.Result{}, command.Reject(fault.EntityNotFound, "organization %s not found", op.Organization)
	}
	if err := setDeletedAt(tx, o.ID, strconv.FormatInt(tx.Time, 10)); err != nil {
		return txn.Result{}, err
	}
	return txn.Result{}, tx.PutTask(&entity.Task{
		ID: o.ID, Kind: entity.TaskPurgeOrganization, App: entity.Management, Priority: entity.Idle, State: entity.TaskReady,
		Created: tx.Time, NotBefore: max(op.PurgeAt, 0),
	})
}

// RestoreOrganization applies a [command.RestoreOrganization].
func RestoreOrganization(tx *data.Tx, op *command.RestoreOrganization) (txn.Result, error) {
	o, err := findOrganization(tx, op.Organization)
	if err != nil {
		return txn.Result{}, err
	}
	purge, planned, err := tables.Tasks.Get(tx.Batch, op.Organization)
	if err != nil {
		return txn.Result{}, err
	}
	if !o.deleted {
		return txn.Result{}, command.Reject(fault.EntityNotFound, "deleted organization %s not found", op.Organization)
	}
	if planned && (purge.Step > 0 || tx.Time > purge.NotBefore-purgeMargin) {
		return txn.Result{}, command.Reject(fault.EntityNotFound, "organization %s cannot be restored because its grace period has ended", op.Organization)
	}
	if err := setDeletedAt(tx, o.ID, "null"); err != nil {
		return txn.Result{}, err
	}
	access.PutCredential(tx.Tx, o.ID, entity.CredentialSecret, &entity.Credential{Changed: tx.Time, RevokedBefore: tx.Time, Value: op.Secret})
	if err := sessions.RemoveAPIKeys(tx.Tx, o.ID); err != nil {
		return txn.Result{}, err
	}
	return txn.Result{}, tx.RemoveTask(o.ID)
}

// maxForgottenLinks is the maximum number of links of one kind that a single ForgetOrganization
// command removes.
const maxForgottenLinks = 500

// ForgetOrganization applies a [command.ForgetOrganization].
func ForgetOrganization(tx *data.Tx, op *command.ForgetOrganization) (txn.Result, error) {
	o, err := findOrganization(tx, op.Organization)
	if err != nil {
		return txn.Result{}, err
	}
	if !o.deleted {
		return txn.Result{}, nil
	}
	for _, relation := range []tables.Links{tables.OrgApps, tables.OrgDeletedApps} {
		apps, err := links(tx, relation, o.ID, 1)
		if err != nil {
			return txn.Result{}, err
		}
		if len(apps) > 0 {
			return txn.Result{}, nil
		}
	}
	for _, relation := range [][2]tables.Links{{tables.OrgInvitees, tables.InviteeOrgs}, {tables.OrgAdmins, tables.AdminOrgs}} {
		ids, err := links(tx, relation[0], o.ID, maxForgottenLinks)
		if err != nil {
			return txn.Result{}, err
		}
		for _, id := range ids {
			unlink(tx, relation[0], o.ID, id)
			unlink(tx, relation[1], id, o.ID)
		}
		// If any links were removed, leave the removal of the organization's record to a later
		// command. That removal could be rejected, and a command must not be rejected after it has
		// written to the batch.
		if len(ids) > 0 {
			tx.TouchPrincipals()
			return txn.Result{}, nil
		}
	}
	return txn.Result{}, tx.Writer.Delete(write.Registry, o.collection, &o.Entity)
}

// links returns the targets of at most limit registry links with the given relation and source.
func links(tx *data.Tx, relation tables.Links, from entity.ID, limit int) (ids []entity.ID, err error) {
	err = tables.Scan(tx.Batch, relation.Of(from), entity.ID{}, func(to entity.ID, _ string) (bool, error) {
		ids = append(ids, to)
		return len(ids) < limit, nil
	})
	return ids, err
}

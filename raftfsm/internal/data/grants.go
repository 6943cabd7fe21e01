package data

import (
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/access"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// SetPermissions applies a [command.SetPermissions].
func SetPermissions(tx *Tx, op *command.SetPermissions) (txn.Result, error) {
	if !txn.HasPermissions(op.Collection) {
		return txn.Result{}, command.Reject(fault.IllegalArgument, "collection %s does not support permissions", command.Excerpt(op.Collection))
	}
	for _, permission := range op.Add {
		if permission == "" || len(permission) > command.MaxPermission {
			return txn.Result{}, command.Reject(fault.IllegalArgument, "invalid permission length: %d bytes", len(permission))
		}
	}
	if err := tx.Afford(work.Of(len(op.Add)+len(op.Remove), txn.PriceSet+work.Of(command.MaxPermission, txn.PriceWriteByte))); err != nil {
		return txn.Result{}, err
	}
	c, owner, err := tx.Finder.FindExisting(op.Collection, nil, op.Owner)
	if err == nil {
		err = tx.rules.CheckUpdate(c, &owner)
	}
	if err != nil {
		return txn.Result{}, err
	}
	if err := noteRegrant(tx, c, &owner); err != nil {
		return txn.Result{}, err
	}
	held, err := access.Permissions(tx.Tx, op.Owner)
	if err != nil {
		return txn.Result{}, err
	}
	before := len(held)
	for _, permission := range op.Remove {
		if _, is := held[permission]; !is {
			return txn.Result{}, command.Reject(fault.ServiceResourceNotFound, "permission %s is not granted", command.Excerpt(permission))
		}
	}
	for _, permission := range op.Remove {
		delete(held, permission)
	}
	for _, permission := range op.Add {
		held[permission] = struct{}{}
	}
	if len(held) > command.MaxPermissions && len(held) > before {
		return txn.Result{}, command.Reject(fault.IllegalArgument, "too many permissions (maximum %d)", command.MaxPermissions)
	}
	for _, permission := range op.Remove {
		if _, stays := held[permission]; !stays {
			tables.Grants.In(tx.App).Of(op.Owner).Delete(tx.Batch, permission)
		}
	}
	access.Grant(tx.Tx, op.Owner, op.Add)
	return txn.Result{}, nil
}

// noteRegrant records a change of the permissions of a stored entity; see [resolveRoleConflicts].
func noteRegrant(tx *Tx, c *catalog.Collection, e *entity.Entity) error {
	if !tx.Writer.TracksRoles(c) {
		return nil
	}
	if err := tx.ChargeFind(e.JSON, 1); err != nil {
		return err
	}
	tx.Writer.NoteRoleChange(c, e)
	return nil
}

// SeedRoles applies a [command.SeedRoles].
func SeedRoles(tx *Tx, op *command.SeedRoles) (txn.Result, error) {
	res, err := seed(tx, op)
	if err != nil {
		return res, err
	}
	// seed skips any role that it cannot create, even if the cause is an exhausted work
	// budget. Check the budget here so that the command fails in that case.
	if tx.Meter.Exceeded() {
		return res, txn.ErrOverBudget
	}
	return res, nil
}

func seed(tx *Tx, op *command.SeedRoles) (txn.Result, error) {
	c, err := tx.Finder.Open(op.Rules.Collection, op.Rules.Unique)
	if err != nil {
		return txn.Result{}, err
	}
	overwrites := op.Reset || op.Exact
	if c.Exists && !overwrites {
		return txn.Result{}, nil
	}
	if !txn.HasPermissions(op.Rules.Collection) {
		return txn.Result{}, command.Reject(fault.IllegalArgument, "collection %s does not support permissions", command.Excerpt(op.Rules.Collection))
	}
	setsDefaults := !c.Exists || op.Exact
	if err := checkDefaults(tx, &op.CollectionDefaults, setsDefaults); err != nil {
		return txn.Result{}, err
	}
	create := command.CreateEntities{Rules: op.Rules, Partial: true}
	for i := range op.Roles {
		if len(op.Roles[i].Permissions) > command.MaxPermissions {
			return txn.Result{}, command.Reject(fault.IllegalArgument, "too many permissions (maximum %d)", command.MaxPermissions)
		}
		create.Items = append(create.Items, op.Roles[i].Entity)
	}
	var res txn.Result
	write := func() { res, err = createEntities(tx, &create, nil) }
	// Every request needs the default roles, even above the quota.
	if !c.Exists || op.Reset {
		tx.Ledger.Waive(write)
	} else {
		write()
	}
	if err != nil {
		return txn.Result{}, err
	}
	// Ignore item errors, which only mean that a role already exists.
	res.Errors = nil
	if setsDefaults {
		if err := switchAllowLists(tx, &op.CollectionDefaults); err != nil {
			return txn.Result{}, err
		}
		putDefaults(tx, &op.CollectionDefaults)
	}
	if c, err = tx.Finder.Open(op.Rules.Collection, op.Rules.Unique); err != nil {
		return txn.Result{}, err
	}
	for i := range op.Roles {
		role := &op.Roles[i]
		name, ok := jsontext.FindText(role.Entity.JSON, "name")
		if !ok {
			continue
		}
		e, found, err := tx.Finder.Find(c, &command.Target{Aliases: []command.Alias{{Property: "name", Value: name}}})
		if err != nil {
			return txn.Result{}, err
		}
		if !found {
			continue
		}
		if op.Exact || op.Reset {
			if err := noteRegrant(tx, c, &e); err != nil {
				return txn.Result{}, err
			}
		}
		if op.Exact {
			if err := access.RevokeAll(tx.Tx, e.ID); err != nil {
				return txn.Result{}, err
			}
		}
		access.Grant(tx.Tx, e.ID, role.Permissions)
	}
	return res, nil
}

// checkDefaults checks f, the default settings that a command specifies for an application's new
// collections. If setsDefaults is true, the command is about to store f, so checkDefaults validates
// it. Otherwise, checkDefaults rejects the command if f is empty but the stored defaults are not,
// or vice versa. This prevents a command from creating roles with unrestricted access in an
// application that relies on row-level rules.
func checkDefaults(tx *Tx, f *entity.CollectionDefaults, setsDefaults bool) error {
	if setsDefaults {
		initial := entity.DefaultSettings()
		return setRules(&initial, &f.Rules, &f.Stamp, false, false)
	}
	present, _, err := tables.CollectionDefaults.In(tx.App).Get(tx.Batch)
	if err != nil {
		return err
	}
	if present.IsZero() != f.IsZero() {
		return command.Reject(fault.Conflict, "access mode of the application was modified concurrently")
	}
	return nil
}

// putDefaults stores the default settings for an application's new collections.
func putDefaults(tx *Tx, f *entity.CollectionDefaults) {
	if defaults := tables.CollectionDefaults.In(tx.App); f.IsZero() {
		defaults.Delete(tx.Batch)
	} else {
		defaults.Put(tx.Batch, *f)
	}
}

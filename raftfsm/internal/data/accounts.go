package data

import (
	"slices"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/account"
	"github.com/trellisdb/trellis/raftfsm/account/stored"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/raftfsm/internal/usage"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// accountEvidence holds the evidence that the current command carries for changes of accounts.
type accountEvidence struct {
	op        command.Op // the whole operation, which may contain a ChangeAccount
	session   [32]byte
	signingUp entity.ID // account whose current write has already passed account.Step
	anonymous bool      // whether signingUp is a new anonymous user
	patching  bool      // whether patchAccount is running

	drafted entity.ID     // account whose update has been drafted, but not written
	writes  stored.Writes // changes that accompany that update
}

// CheckSession rejects a command whose [command.Command.Session] has been revoked.
func CheckSession(tx *Tx) error {
	if tx.accounts.session == [32]byte{} {
		return nil
	}
	_, valid, err := storage.ReadSessionToken(tx.Batch, tx.App, tx.accounts.session)
	if err == nil && !valid {
		err = command.Reject(fault.AuthInvalid, "the current session has been revoked")
	}
	return err
}

// holdsAccounts reports whether the writes to a collection are subject to [account.Step].
func holdsAccounts(tx *Tx, c *catalog.Collection) bool {
	if c.App == entity.Management {
		return c.Name == command.Admins().Collection
	}
	return c.Name == users
}

// ChangeAccount applies a [command.ChangeAccount].
func ChangeAccount(tx *Tx, op *command.ChangeAccount) (txn.Result, error) {
	switch e := &op.Event; {
	case e.Kind == account.Recover, e.Kind == account.Release:
		tx.Ledger.AccountCeiling = usage.RecoveryCeiling
	case e.Kind == account.SignUp, e.Kind == account.Add && e.Access&(account.Passkey|account.Link) != 0:
		tx.Ledger.AccountCeiling = usage.UserCeiling
	}
	if op.Event.Kind == account.SignUp {
		return txn.Result{}, changeAccount(tx, op)
	}
	// The holder of an account must not be able to make its recovery exceed the budget.
	return txn.Result{}, tx.Waive(func() error { return changeAccount(tx, op) })
}

func changeAccount(tx *Tx, op *command.ChangeAccount) error {
	by, restricted := tx.By, tx.caller
	defer func() { tx.By, tx.caller, tx.accounts.signingUp = by, restricted, entity.ID{} }()
	tx.By, tx.caller = command.Unrestricted(), caller{}

	// The write that this operation follows has applied its event, but not an administrator's proof,
	// nor the assignment of an address that the email property already had.
	if kind := op.Event.Kind; kind != account.Delete && (kind != account.Edit || op.Event.Address != "" || op.Event.Evidence.Has(account.Intent)) {
		if err := applyEvent(tx, op); err != nil {
			return err
		}
	}
	for i, nested := range op.Ops {
		if i == 0 && op.Event.Kind == account.SignUp {
			tx.accounts.signingUp, tx.accounts.anonymous = op.ID, op.Event.Anonymous
			switch write := nested.(type) {
			case command.CreateEntities:
				tx.By, tx.caller = by, restricted
			case command.UpdateEntity:
				// An upgrade that adds properties is a guest's write. Any other upgrade must succeed
				// even if the anonymous user has reached the size limit for guests.
				if !model.HasOnlyAccountState(write.Patch, true) {
					tx.By, tx.caller = by, restricted
					tx.caller.upgrading = op.ID
				}
			}
		}
		if res, err := tx.Apply(nested); err != nil {
			return err
		} else if res.Remaining > 0 {
			return txn.ErrOverBudget
		}
		tx.By, tx.caller, tx.accounts.signingUp = command.Unrestricted(), caller{}, entity.ID{}
	}
	return nil
}

// applyEvent stores the state that follows the event of op, and applies the revocations.
func applyEvent(tx *Tx, op *command.ChangeAccount) error {
	a, err := loadAccount(tx, op)
	if err != nil {
		return err
	}
	if op.Event.Kind == account.Edit {
		op.Event.Profile, op.Event.Revision = a.Profile, a.Revision
	}
	next, revoked, err := stepAccount(&a, op)
	if err != nil {
		return err
	}
	writes, err := a.Writes(tx.Batch, &next, revoked)
	if err != nil {
		return err
	}
	if err := writeAccount(tx, a.ID, &writes); err != nil {
		return err
	}
	if next.Profile != a.Profile && op.Event.Kind != account.SignUp {
		if err := patchAccount(tx, op, stored.Patch(a.Profile, next.Profile)); err != nil {
			return err
		}
	}
	if revoked&account.Devices != 0 && tx.App != entity.Management {
		if err := revokeDevices(tx, a.ID); err != nil {
			return err
		}
	}
	if revoked&account.Sessions == 0 {
		return nil
	}
	if _, err := tx.Apply(command.RevokeSessions{Account: a.ID, Others: true}); err != nil || op.Event.Kind == account.SignUp {
		return err // Revoking all tokens would also invalidate the links that a sign-up sends.
	}
	_, err = SetCredential(tx, &command.SetCredential{
		Collection: op.Rules.Collection, Owner: a.ID, Credential: command.Credential{Kind: entity.CredentialPassword}, RevokeTokens: true,
	})
	return err
}

func loadAccount(tx *Tx, op *command.ChangeAccount) (stored.Account, error) {
	a := stored.Account{App: tx.App, ID: op.ID}
	c, e, found, err := LookUp(tx, op.Rules.Collection, op.Rules.Unique, &command.Target{ID: op.ID})
	switch {
	case err != nil:
		return a, err
	case !found && op.Event.Kind == account.SignUp && len(op.Ops) > 0:
		return a, nil
	case !found:
		return a, errNoSuchEntity(op.Rules.Collection)
	}
	if err := tx.ChargeFind(e.JSON, 2); err != nil {
		return a, err
	}
	if a, err = stored.Load(tx.Batch, tx.App, &e); err != nil || a.Address == "" || op.Event.Kind != account.Recover && op.Event.Kind != account.Release {
		return a, err
	}
	other, found, err := findAlias(tx, c, []command.Alias{{Property: "email", Value: a.Address}, {Property: "username", Value: a.Address}})
	if a.AddressTaken = found && other.ID != a.ID; err == nil && !a.AddressTaken {
		a.AddressTaken, err = isReserved(tx, c, a.Address, a.ID)
	}
	return a, err
}

// stepAccount calls [account.Step], and rejects the command unless op has the required emails. A
// release is exempt, because the account's holder could prevent it by changing what it requires.
// So are renames and deletions, which Usergrid clients can request by query.
func stepAccount(a *stored.Account, op *command.ChangeAccount) (next account.State, revoked account.Access, err error) {
	next, effects, err := account.Step(a.State, op.Policy, op.Event)
	if err != nil {
		return next, 0, command.RejectWith(err)
	}
	kind := op.Event.Kind
	exempt := kind == account.Release || kind == account.Delete || kind == account.Edit && next.Address == a.Address
	for _, effect := range effects {
		if effect.Send != 0 && (!exempt || effect.Send != account.SecurityNotice) && !slices.Contains(op.Emails, effect) {
			return next, 0, command.Reject(fault.Conflict, "this change requires an email to the account; retry with a request for this user only")
		}
	}
	return next, account.Revoked(effects), nil
}

// patchAccount stores the properties that [account.Step] has changed. It skips the size limit, the
// quotas, the schema, the hook and the limit of queued calls, with which the account's holder or
// another user could prevent a recovery.
func patchAccount(tx *Tx, op *command.ChangeAccount, patch []byte) error {
	c, old, err := findExisting(tx, op.Rules.Collection, op.Rules.Unique, op.ID)
	if err != nil {
		return err
	}
	defer func(skip bool) { tx.validation.hooks.skip, tx.accounts.patching = skip, false }(tx.validation.hooks.skip)
	tx.validation.hooks.skip, tx.accounts.patching = true, true
	d := draftAt(tx, 0)
	d.entity = old
	d.entity.Modified, d.entity.Rev = max(tx.Time, old.Modified+1), c.Next
	if d.entity.JSON, err = merge(tx, old.JSON, patch); err != nil {
		return err
	}
	if err := rebuild(tx, d, c, &old); err != nil {
		return err
	}
	if err := checkKeys(tx, d, c, &op.Rules, &tx.before); err != nil {
		return err
	}
	if err := checkUnique(tx, c, &op.Rules, &d.entries, &tx.before, &old); err != nil {
		return err
	}
	touch(tx, c.Name)
	tx.Ledger.WaiveAccount(func() { err = replace(tx, c, &old, d) })
	return err
}

// stepWrite passes an ordinary write of an account's entity through [account.Step], and keeps the
// resulting writes for [finishWrite]. next is nil for a deletion.
func stepWrite(tx *Tx, c *catalog.Collection, old, next *entity.Entity) error {
	tx.accounts.drafted = entity.ID{}
	if !holdsAccounts(tx, c) || old.ID == tx.accounts.signingUp {
		return nil
	}
	if err := tx.ChargeFind(old.JSON, 2); err != nil {
		return err
	}
	a, err := stored.Load(tx.Batch, c.App, old)
	if err != nil {
		return err
	}
	op := command.ChangeAccount{Event: account.Event{Kind: account.Delete, Revision: a.Revision}}
	if next != nil {
		if err := tx.ChargeFind(next.JSON, 2); err != nil {
			return err
		}
		if op.Event.Kind, op.Event.Profile = account.Edit, stored.ProfileOf(c.App, next.JSON); op.Event.Profile == a.Profile {
			return nil
		}
		holder, _, err := stored.Addressee(tx.Batch, c.App, a.Address)
		if err != nil {
			return err
		}
		a.AddressTaken = !holder.IsZero() && holder != a.ID
	}
	// Admin users are not subject to rules either, so a change of their address must supply evidence.
	mayBeOwner := c.App == entity.Management && a.ID != entity.SuperuserID && op.Event.Profile.Email != a.Email
	if !tx.caller.subjectToRules && !mayBeOwner {
		op.Event.Evidence = account.Administrator
	}
	if _, isMutation := tx.accounts.op.(command.Commit); isMutation {
		op.Event.Evidence |= account.Function
	}
	if together, ok := tx.accounts.op.(command.Together); ok {
		for _, then := range together.Then {
			if supplied, ok := then.(command.ChangeAccount); ok && supplied.ID == a.ID && supplied.Event.Kind == op.Event.Kind {
				op.Event.Evidence, op.Emails = supplied.Event.Evidence, append(op.Emails, supplied.Emails...)
			}
		}
	}
	if tx.By.User == a.ID {
		op.Event.Evidence |= account.Session
	}
	state, revoked, err := stepAccount(&a, &op)
	if err != nil {
		return err
	}
	tx.accounts.drafted = a.ID
	tx.accounts.writes, err = a.Writes(tx.Batch, &state, revoked)
	return err
}

// checkAccountMove restricts a user who gives the cascading reference r of an account a new target.
// Deleting that target would bypass the path permission and the second factor of the account.
func checkAccountMove(tx *Tx, c *catalog.Collection, e *entity.Entity, r *model.Reference) error {
	if c.Name != users || !tx.caller.subjectToRules || e.ID == tx.caller.upgrading {
		return nil
	}
	if err := tx.ChargeFind(e.JSON, 2); err != nil {
		return err
	}
	a, err := stored.Load(tx.Batch, c.App, e)
	if err == nil && (e.ID != tx.caller.identity.User || a.HasFactor) {
		return command.RejectProperty(r.Name, fault.Unauthorized,
			"users can change the cascading reference %s only in their own account, and only if it has no second factor; use a mutation", r.Name)
	}
	return err
}

// finishWrite applies the writes that [stepWrite] has computed for an entity, if any.
func finishWrite(tx *Tx, id entity.ID) error {
	if tx.accounts.drafted != id {
		return nil
	}
	tx.accounts.drafted = entity.ID{}
	return writeAccount(tx, id, &tx.accounts.writes)
}

// isReserved reports whether a name is the proven address of an account other than id, although the
// index of unique values does not contain it. Restores are exempt, because their order varies.
func isReserved(tx *Tx, c *catalog.Collection, name string, id entity.ID) (bool, error) {
	if !holdsAccounts(tx, c) || tx.restoring {
		return false, nil
	}
	holder, proven, err := stored.Addressee(tx.Batch, c.App, name)
	return proven && holder != id, err
}

// addressBeforeImport returns the address of the user that an item will replace, or "".
func addressBeforeImport(tx *Tx, c *catalog.Collection, op *command.ImportEntities, item *command.ImportItem) (string, error) {
	if !holdsAccounts(tx, c) || !op.Replace {
		return "", nil
	}
	address, _, err := stored.Address(tx.Batch, c.App, item.ID)
	return address, err
}

// indexImportedAddress indexes the address of an imported user who has a pending address change. It
// never rejects, because the user is already written.
func indexImportedAddress(tx *Tx, c *catalog.Collection, item *command.ImportItem, previous string) error {
	if !holdsAccounts(tx, c) || len(item.Credentials) == 0 && previous == "" {
		return nil
	}
	limit := tx.Meter.Limit
	tx.Meter.Limit = 0
	defer func() { tx.Meter.Limit = limit }()
	if err := tx.ChargeFind(item.JSON, 2); err != nil {
		return err
	}
	writes, err := stored.IndexImported(tx.Batch, c.App, item.ID, previous, stored.ProfileOf(c.App, item.JSON).Email)
	if err != nil {
		return err
	}
	return writeAccount(tx, item.ID, &writes)
}

// writeAccount applies writes that were computed from the current state. It never rejects.
func writeAccount(tx *Tx, id entity.ID, w *stored.Writes) error {
	for _, credential := range w.Credentials {
		if err := restoreCredential(tx, id, credential, tx.Time); err != nil {
			return err
		}
		tx.TouchPrincipals()
	}
	for _, change := range w.Records {
		old, found, err := tables.Records.In(tx.App).Get(tx.Batch, change.Name)
		if err != nil {
			return err
		}
		if found {
			deleteRecord(tx, old.Owner, change.Name)
		}
		if change.Record != nil {
			tables.OwnedRecords.In(tx.App).Of(id).Put(tx.Batch, change.Name, struct{}{})
			tables.Records.In(tx.App).Put(tx.Batch, change.Name, *change.Record)
		}
	}
	return nil
}

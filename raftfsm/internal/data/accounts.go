package data

import (
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/account"
	"github.com/trellisdb/trellis/raftfsm/account/stored"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/access"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/constraints"
	"github.com/trellisdb/trellis/raftfsm/internal/lookup"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/raftfsm/internal/usage"
	"github.com/trellisdb/trellis/raftfsm/internal/write"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// checkSession rejects a command whose [command.Command.Session] has been revoked.
func checkSession(tx *Tx, session [32]byte) error {
	if session == [32]byte{} {
		return nil
	}
	_, valid, err := storage.ReadSessionToken(tx.Batch, tx.App, session)
	if err != nil {
		return err
	}
	if !valid {
		return command.Reject(fault.AuthInvalid, "the current session has been revoked")
	}
	return nil
}

// ChangeAccount applies a [command.ChangeAccount].
func ChangeAccount(tx *Tx, op *command.ChangeAccount) (txn.Result, error) {
	switch e := &op.Event; {
	case e.Kind == account.Recover, e.Kind == account.Release:
		tx.Ledger.LimitAccounts(usage.RecoveryCeiling)
	case e.Kind == account.SignUp, e.Kind == account.Add && e.Access&(account.Passkey|account.Link) != 0:
		tx.Ledger.LimitAccounts(usage.UserCeiling)
	}
	if op.Event.Kind == account.SignUp {
		return txn.Result{}, changeAccount(tx, op)
	}
	// The holder of an account must not be able to make its recovery exceed the budget.
	return txn.Result{}, tx.Budget.With(work.Account, func() error { return changeAccount(tx, op) })
}

func changeAccount(tx *Tx, op *command.ChangeAccount) error {
	if !isAppliedByWrite(&op.Event) {
		if err := checkNotHiddenOrphan(tx, op.Rules.Collection, op.ID); err != nil {
			return err
		}
		if err := tx.rules.AsServer(func() error { return applyEvent(tx, op) }); err != nil {
			return err
		}
	}
	ops := op.Ops
	if op.Event.Kind == account.SignUp && len(ops) > 0 {
		if err := storeNewAccount(tx, op); err != nil {
			return err
		}
		ops = ops[1:]
	}
	return tx.rules.AsServer(func() error {
		for _, nested := range ops {
			if err := applyCompletely(tx, nested); err != nil {
				return err
			}
		}
		return nil
	})
}

// isAppliedByWrite reports whether the write that a ChangeAccount follows has applied its event. A
// write applies neither an administrator's proof, nor the assignment of an address that the email
// property already had.
func isAppliedByWrite(e *account.Event) bool {
	if e.Kind == account.Edit {
		return e.Address == "" && !e.Evidence.Has(account.Intent)
	}
	return e.Kind == account.Delete
}

// storeNewAccount applies the first operation of a sign-up, which writes the account's entity.
func storeNewAccount(tx *Tx, op *command.ChangeAccount) error {
	tx = tx.withPolicy(tx.policy.ForSignUp(op.ID, &op.Event))
	store := func() error { return applyCompletely(tx, op.Ops[0]) }
	switch first := op.Ops[0].(type) {
	case command.CreateEntities:
		return tx.rules.AsSignUp(entity.ID{}, store)
	case command.UpdateEntity:
		// An upgrade that adds properties is a guest's write. Any other upgrade must succeed even if
		// the anonymous user has reached the size limit for guests.
		if !model.HasOnlyAccountState(first.Patch, true) {
			return tx.rules.AsSignUp(op.ID, store)
		}
	}
	return tx.rules.AsServer(store)
}

// applyCompletely applies a nested operation, and rejects the command if the operation stops early.
func applyCompletely(tx *Tx, op command.Op) error {
	res, err := tx.Apply(op)
	if err != nil {
		return err
	}
	if res.Remaining > 0 {
		return txn.ErrOverBudget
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
	next, revoked, err := write.StepAccount(&a, op)
	if err != nil {
		return err
	}
	writes, err := a.Writes(tx.Batch, &next, revoked)
	if err != nil {
		return err
	}
	if err := access.WriteAccount(tx.Tx, a.ID, &writes); err != nil {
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
	if _, err := tx.Apply(command.RevokeSessions{Account: a.ID, Others: true}); err != nil {
		return err
	}
	if op.Event.Kind == account.SignUp {
		return nil // Revoking all tokens would also invalidate the links that a sign-up sends.
	}
	_, err = SetCredential(tx, &command.SetCredential{
		Collection: op.Rules.Collection, Owner: a.ID, Credential: command.Credential{Kind: entity.CredentialPassword}, RevokeTokens: true,
	})
	return err
}

func loadAccount(tx *Tx, op *command.ChangeAccount) (stored.Account, error) {
	a := stored.Account{App: tx.App, ID: op.ID}
	c, e, found, err := tx.Finder.LookUp(op.Rules.Collection, op.Rules.Unique, &command.Target{ID: op.ID})
	switch {
	case err != nil:
		return a, err
	case !found && op.Event.Kind == account.SignUp && len(op.Ops) > 0:
		return a, nil
	case !found:
		return a, lookup.ErrNoSuchEntity(op.Rules.Collection)
	}
	if err := tx.ChargeFind(e.JSON, 2); err != nil {
		return a, err
	}
	a, err = stored.Load(tx.Batch, tx.App, &e)
	if err != nil {
		return a, err
	}
	checksAddress := op.Event.Kind == account.Recover || op.Event.Kind == account.Release
	if a.Address == "" || !checksAddress {
		return a, nil
	}
	other, found, err := tx.Finder.FindAlias(c, []command.Alias{{Property: "email", Value: a.Address}, {Property: "username", Value: a.Address}})
	a.AddressTaken = found && other.ID != a.ID
	if err != nil {
		return a, err
	}
	if a.AddressTaken {
		return a, nil
	}
	a.AddressTaken, err = tx.constraints.IsReserved(c, a.Address, a.ID)
	return a, err
}

// patchAccount stores the properties that [account.Step] has changed.
func patchAccount(tx *Tx, op *command.ChangeAccount, patch []byte) error {
	c, old, err := tx.Finder.FindExisting(op.Rules.Collection, op.Rules.Unique, op.ID)
	if err != nil {
		return err
	}
	return updateAsServer(tx, write.AccountState, c, &op.Rules, &old, patch)
}

// addressBeforeImport returns the address of the user that an item will replace, or "".
func addressBeforeImport(tx *Tx, c *catalog.Collection, op *command.ImportEntities, item *command.ImportItem) (string, error) {
	if !constraints.HoldsAccounts(c) || !op.Replace {
		return "", nil
	}
	address, _, err := stored.Address(tx.Batch, c.App, item.ID)
	return address, err
}

// indexImportedAddress indexes the address of an imported user who has a pending address change.
// The user is already written.
func indexImportedAddress(tx *Tx, c *catalog.Collection, item *command.ImportItem, previous string) error {
	if !constraints.HoldsAccounts(c) || (len(item.Credentials) == 0 && previous == "") {
		return nil
	}
	if err := tx.Budget.With(work.Completion, func() error { return tx.ChargeFind(item.JSON, 2) }); err != nil {
		return err
	}
	writes, err := stored.IndexImported(tx.Batch, c.App, item.ID, previous, stored.ProfileOf(c.App, item.JSON).Email)
	if err != nil {
		return err
	}
	return access.WriteAccount(tx.Tx, item.ID, &writes)
}

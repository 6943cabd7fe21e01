package data

import (
	"bytes"
	"encoding/json"
	"errors"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/jobs"
	"github.com/trellisdb/trellis/raftfsm/internal/lookup"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/raftfsm/internal/usage"
	"github.com/trellisdb/trellis/raftfsm/internal/verdicts"
	"github.com/trellisdb/trellis/raftfsm/internal/write"
	"github.com/trellisdb/trellis/raftfsm/revision"
	"github.com/trellisdb/trellis/storage/entity"
)

// rowUpsert is a [command.UpsertRows] that is being applied.
type rowUpsert struct {
	*command.UpsertRows
	tx               *Tx
	collection       *catalog.Collection
	created, updated uint64
}

// UpsertRows applies a [command.UpsertRows].
func UpsertRows(tx *Tx, op *command.UpsertRows) (txn.Result, error) {
	if len(op.Rows) > command.MaxMany {
		return txn.Result{}, command.Reject(fault.IllegalArgument, "too many rows: %d (maximum %d)", len(op.Rows), command.MaxMany)
	}
	c, err := tx.Finder.Open(op.Rules.Collection, op.Rules.Unique)
	if err != nil {
		return txn.Result{}, err
	}
	if err := lookup.CheckNotDropping(c); err != nil {
		return txn.Result{}, err
	}
	if key, _ := revision.FindRowKey(&c.Settings, op.Rules.Unique, op.Key); key.IsBuilding {
		return txn.Result{}, command.Reject(fault.Conflict, "index of the key is still being built; retry later")
	}
	tx.Ledger.LimitAccounts(usage.BackgroundCeiling)

	u := rowUpsert{UpsertRows: op, tx: tx, collection: c}
	var res txn.Result
	var missing error
	done, err := tx.EachItem(len(op.Rows), func(i int) error {
		c.DiscardProvisional()
		tx.StartOperation()
		err := tx.WithLargeFirstItem(i, func() error { return u.write(&op.Rows[i]) })
		if verdicts.IsMissing(err) {
			missing = err // Continue, so that the proposer obtains all verdicts in one attempt.
			return nil
		}
		if err != nil {
			return skipItem(tx, &res, i, err)
		}
		return nil
	})
	switch {
	case err != nil:
		return txn.Result{}, err
	case missing != nil && (done < len(op.Rows) || tx.verdicts.IsFull()):
		return txn.Result{}, txn.ErrOverBudget // The proposer retries with fewer rows.
	case missing != nil:
		return txn.Result{}, missing
	}
	c.DiscardProvisional()
	res.Handled = done - len(res.Errors)
	res.Remaining = len(op.Rows) - done
	lines := func(i int) uint64 { return op.Rows[i].Line }
	return res, jobs.RecordProgress(tx.Tx, &op.Note, res, u.updated, lines, func(f *entity.JobFile) { f.Imported += u.created })
}

// write updates the entity that has the key of a row, or creates one.
func (u *rowUpsert) write(row *command.UpsertRow) error {
	old, found, err := u.find(row)
	if err != nil {
		return err
	}
	var d *write.Draft
	count := &u.created
	if found {
		count = &u.updated
		old.JSON = bytes.Clone(old.JSON)
		d, err = u.prepareUpdate(row, &old)
	} else {
		d, err = u.prepareCreate(row)
	}
	if err != nil {
		return err
	}
	if d != nil {
		if _, err := u.tx.Writer.Commit(d); err != nil {
			return err
		}
	}
	*count++
	return nil
}

func (u *rowUpsert) prepareCreate(row *command.UpsertRow) (d *write.Draft, err error) {
	if row.CreateError != "" {
		return nil, command.Reject(fault.IllegalArgument, "no entity has the key of this row, and the row cannot create one: %s", fault.Truncate(row.CreateError, entity.MaxJobText))
	}
	if err := u.checkLookalike(row); err != nil {
		return nil, err
	}
	item := row.Create
	item.JSON, err = expandPaths(u.tx, &property{value: emptyObject}, item.JSON)
	if err != nil {
		return nil, err
	}
	return u.tx.Writer.PrepareCreate(u.tx.policy, u.collection, &u.Rules, &item)
}

// checkLookalike rejects a row if an entity has its [command.UpsertRow.Lookalike] as the key.
func (u *rowUpsert) checkLookalike(row *command.UpsertRow) error {
	if len(row.Lookalike) == 0 {
		return nil
	}
	_, found, err := u.find(&command.UpsertRow{Patch: row.Lookalike})
	if err != nil {
		return err
	}
	if found {
		return command.Reject(fault.Duplicate, "an entity has the key of this row with another encoding of its accents; "+
			"convert the file to the Unicode form of the stored keys (usually NFC), or import by uuid")
	}
	return nil
}

// prepareUpdate returns nil if the row need not be written.
func (u *rowUpsert) prepareUpdate(row *command.UpsertRow, old *entity.Entity) (*write.Draft, error) {
	stored := &property{value: old.JSON}
	patch, err := u.resolveDoubts(row, stored)
	if err != nil {
		return nil, err
	}
	patch, err = expandPaths(u.tx, stored, patch)
	if err != nil {
		return nil, err
	}
	for _, name := range u.Fixed {
		patch, err = u.withoutFixed(patch, old, name)
		if err != nil {
			return nil, err
		}
	}
	skip, err := u.checkVersion(row, old, patch)
	if err != nil {
		return nil, err
	}
	if skip {
		return nil, nil
	}
	if err := u.checkKeyOwner(old, patch); err != nil {
		return nil, err
	}
	return u.tx.Writer.PrepareUpdate(u.tx.policy, u.collection, &u.Rules, old, patch)
}

// resolveDoubts returns the patch of a row, with the stored value for each doubtful cell that
// repeats it. It rejects the row if another doubtful cell has an error.
func (u *rowUpsert) resolveDoubts(row *command.UpsertRow, stored *property) ([]byte, error) {
	if len(row.Doubts) == 0 {
		return row.Patch, nil
	}
	patch := &property{value: row.Patch}
	if err := patch.parse(u.tx); err != nil {
		return nil, err
	}
	for _, doubt := range row.Doubts {
		value, err := stored.get(u.tx, doubt.Column)
		if err != nil {
			return nil, err
		}
		if err := u.tx.Charge(priceProperty + work.Of(len(doubt.Column)+len(doubt.Value), priceNameByte)); err != nil {
			return nil, err
		}
		sent := patch.byName[casefold.String(doubt.Column)]
		if sent != nil && value != nil && isSameValue(value, doubt.Value) {
			sent.value = value
		} else if doubt.Error != "" {
			return nil, command.Reject(fault.PropertyTypeConversion, "%s", fault.Truncate(doubt.Error, entity.MaxJobText))
		}
	}
	return patch.appendMembers(nil), nil
}

// withoutFixed removes a property from a patch, and rejects the patch if it would change the value.
func (u *rowUpsert) withoutFixed(patch []byte, old *entity.Entity, name string) ([]byte, error) {
	if err := u.tx.ChargeFind(patch, 2); err != nil {
		return nil, err
	}
	sent, isSent := jsontext.Find(patch, name)
	if !isSent {
		return patch, nil
	}
	stored, err := u.tx.PropertyValues(old.JSON, name)
	if err != nil {
		return nil, err
	}
	isUnchanged := bytes.Equal(sent.Value, stored[0]) || (stored[0] == nil && jsontext.IsEmpty(sent.Value))
	isMatchedKey := slices.Contains(u.Key, name)
	if !isUnchanged && !isMatchedKey {
		return nil, command.RejectProperty(name, fault.IllegalArgument, "an import cannot change the property %s of an existing %s", command.Excerpt(name), u.Rules.Type)
	}
	return withoutMember(patch, name), nil
}

// find returns the entity that has the key of a row.
func (u *rowUpsert) find(row *command.UpsertRow) (entity.Entity, bool, error) {
	c := u.collection
	key, err := revision.FindRowKey(&c.Settings, u.Rules.Unique, u.Key)
	switch {
	case err != nil:
		return entity.Entity{}, false, command.RejectWith(err)
	case key.IsID:
		return u.tx.Finder.Find(c, &command.Target{ID: row.Create.ID})
	case key.Constraint != nil:
		return u.findByConstraint(key.Constraint, row.Patch)
	}
	if err := u.tx.ChargeFind(row.Patch, 1); err != nil {
		return entity.Entity{}, false, err
	}
	value, _ := jsontext.FindText(row.Patch, u.Key[0])
	if value == "" {
		return entity.Entity{}, false, u.errNoKey()
	}
	return u.tx.Finder.Find(c, &command.Target{Aliases: []command.Alias{{Property: u.Key[0], Value: value}}})
}

func (u *rowUpsert) errNoKey() error {
	return command.Reject(fault.IllegalArgument, "row must have a string, number or boolean in each column of the key (%s)", strings.Join(u.Key, ", "))
}

func (u *rowUpsert) findByConstraint(key *entity.Constraint, row []byte) (entity.Entity, bool, error) {
	row, err := model.ConvertTimes(u.tx.Meter, u.collection.Settings.Times, row)
	if errors.Is(err, work.ErrExceeded) {
		return entity.Entity{}, false, txn.OverBudget(err)
	}
	if err != nil {
		return entity.Entity{}, false, command.RejectWith(err)
	}
	values, err := u.tx.PropertyValues(row, key.Properties...)
	if err != nil {
		return entity.Entity{}, false, err
	}
	seqs, err := u.listByKey(key, values)
	switch {
	case err != nil:
		return entity.Entity{}, false, err
	case len(seqs) == 0:
		return entity.Entity{}, false, u.checkKeyTypes(key, values)
	case len(seqs) > 1:
		return entity.Entity{}, false, command.Reject(fault.Duplicate, "several entities have the key of this row; remove the duplicates, or import by uuid")
	}
	return u.tx.Finder.ReadIndexed(u.collection, seqs[0])
}

// listByKey returns up to two entities that have the given values of a key.
func (u *rowUpsert) listByKey(key *entity.Constraint, values [][]byte) ([]entity.Seq, error) {
	hash, state, err := index.HashKey(u.tx.Meter, key, values)
	if err != nil {
		return nil, txn.OverBudget(err)
	}
	if state != index.KeyPresent {
		return nil, u.errNoKey()
	}
	return u.tx.Finder.ListByValue(u.collection, key.Number, hash[:], 0, 2)
}

// checkKeyTypes rejects a key that an entity has with a string instead of one of its numbers, or
// the reverse. Both look the same in a table, so the row would create a duplicate.
func (u *rowUpsert) checkKeyTypes(key *entity.Constraint, values [][]byte) error {
	for i, value := range values {
		variant := slices.Clone(values)
		variant[i] = retyped(value)
		if variant[i] == nil {
			continue
		}
		seqs, err := u.listByKey(key, variant)
		if err != nil {
			return err
		}
		if len(seqs) > 0 {
			return command.RejectProperty(key.Properties[i], fault.PropertyTypeConversion,
				"key %s is %s, but the stored entity has %s; use the same type", key.Properties[i], value, variant[i])
		}
	}
	return nil
}

// maxRetyped is the maximum length of the values that [retyped] converts, in bytes.
const maxRetyped = 40

// retyped converts a JSON number to a string and the reverse. It returns nil for any other value.
func retyped(value []byte) []byte {
	isNumber := func(text []byte) bool {
		_, ok := entity.ParseNumber(string(text))
		return ok && json.Valid(text)
	}
	switch {
	case len(value) == 0 || len(value) > maxRetyped:
		return nil
	case isNumber(value):
		return jsontext.AppendString(nil, string(value))
	case len(value) > len(`""`) && value[0] == '"' && isNumber(value[1:len(value)-1]):
		return value[1 : len(value)-1]
	}
	return nil
}

package data

import (
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
)

// PendingEntity is a validated registry entity that has not been written yet, together with its
// collection.
type PendingEntity struct {
	collection *catalog.Collection
	draft      *draft
}

// PlanEntity validates a new registry entity, such as an organization or an administrator, and
// prepares it for writing.
func PlanEntity(tx *Tx, rules command.Rules, item *command.NewEntity) (PendingEntity, error) {
	p, err := PlanMove(tx, rules, item)
	if err == nil {
		err = checkIDUnused(tx, p.collection, &rules, item.ID)
	}
	return p, err
}

// PlanMove is like [PlanEntity] for an entity that is being moved from another collection.
func PlanMove(tx *Tx, rules command.Rules, item *command.NewEntity) (PendingEntity, error) {
	c, err := Open(tx, rules.Collection, rules.Unique)
	if err != nil {
		return PendingEntity{}, err
	}
	p := PendingEntity{collection: c, draft: new(draft)}
	return p, checkContent(tx, p.draft, c, &rules, item, c.Next)
}

// WritePending writes a validated registry entity and adds it to res.
func WritePending(tx *Tx, p PendingEntity, res *txn.Result) error {
	if err := write(tx, p.draft, p.collection); err != nil {
		return err
	}
	res.Add(p.collection, p.draft.entity)
	return nil
}

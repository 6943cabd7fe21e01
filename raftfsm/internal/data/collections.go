package data

import (
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
)

// CreateCollections applies a [command.CreateCollections].
func CreateCollections(tx *Tx, op *command.CreateCollections) (txn.Result, error) {
	for i, name := range op.Names {
		c, err := tx.Finder.Open(name, nil)
		if err != nil {
			return txn.Result{}, err
		}
		tx.constraints.NoteNewCollection(c)
		// Check in advance that the work budget also covers the loop below, which writes the
		// collections.
		if err := tx.Afford(work.Of(i+1, txn.PriceNewCollection)); err != nil {
			return txn.Result{}, err
		}
	}
	for _, name := range op.Names {
		c, err := tx.Finder.Open(name, nil)
		if err != nil {
			return txn.Result{}, err
		}
		tx.Meter.Add(txn.PriceNewCollection / 2)
		if err := c.Register(); err != nil {
			return txn.Result{}, err
		}
	}
	return txn.Result{}, nil
}

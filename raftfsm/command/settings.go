package command

import (
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/record"
)

// PutSettings updates a collection's settings, and creates the collection if necessary. If the
// index plan changes and the collection is not empty, it also schedules a reindex task. Nil fields
// keep their current values or, if Replace is set, revert to their defaults.
//
// It is rejected with IllegalArgument if a setting or rule is malformed or exceeds a limit defined
// in package entity, or if no index supports the read rule. It is rejected with Conflict if too
// many earlier index changes are still in progress.
type PutSettings struct {
	Collection string
	Task       entity.ID // ID for the reindex task, if one is needed
	Replace    bool
	Fields     *Fields
	Composites *[][]entity.CompositeKey
	By         string // name of the caller, stored for display to clients
	// Rules, Stamp and Schema replace the collection's row-level rules, server-assigned properties
	// and schema, respectively. A nil field keeps the current value even if Replace is set.
	Rules         *entity.RowRules
	Stamp, Schema *string
	// These settings are stored and returned to clients but have no effect.
	QueueIndex, IndexConsistency, Region *string
}

func (PutSettings) kind() Kind { return KindPutSettings }

func (o PutSettings) fields(c *codec) Op {
	c.Text(&o.Collection)
	c.Fixed(o.Task[:])
	rules := o.Rules != nil
	stamp := o.Stamp != nil
	schema := o.Schema != nil
	c.Flags(&o.Replace, &rules, &stamp, &schema)
	c.Text(&o.By)
	if f := record.Optional(&c.Codec, &o.Fields); f != nil {
		c.Bool(&f.All, &f.None)
		c.TextList(&f.List, &f.Declared)
	}
	if list := record.Optional(&c.Codec, &o.Composites); list != nil {
		for i := range record.List(&c.Codec, list, 1) {
			for k := range record.List(&c.Codec, &(*list)[i], 2) {
				key := &(*list)[i][k]
				c.Text(&key.Property)
				c.Bool(&key.Desc)
			}
		}
	}
	for _, text := range []**string{&o.QueueIndex, &o.IndexConsistency, &o.Region} {
		if text := record.Optional(&c.Codec, text); text != nil {
			c.Text(text)
		}
	}
	if c.Reading() && rules {
		o.Rules = new(entity.RowRules)
	}
	if c.Reading() && stamp {
		o.Stamp = new(string)
	}
	if rules {
		o.Rules.Fields(&c.Codec)
	}
	if stamp {
		c.Text(o.Stamp)
	}
	if c.Reading() && schema {
		o.Schema = new(string)
	}
	if schema {
		c.Text(o.Schema)
	}
	return o
}

// Fields specifies which properties of a collection to index. The state machine case-folds the
// property names.
type Fields struct {
	All, None bool
	List      []string // properties to index if neither All nor None is set
	Declared  []string // additional properties to index; unlike List, they are not reported to clients
}

// ClearSettings restores a collection's default index settings, in which all properties are indexed
// and there are no composite indexes. It has no effect if the collection does not exist.
type ClearSettings struct {
	Collection string
	Task       entity.ID
}

func (ClearSettings) kind() Kind { return KindClearSettings }

func (o ClearSettings) fields(c *codec) Op {
	c.Text(&o.Collection)
	c.Fixed(o.Task[:])
	return o
}

// Reindex schedules a task that reindexes a collection. The task covers only entities that use an
// older index plan and were modified at or after the time in the Updated field. The command is
// rejected with ServiceResourceNotFound if the collection does not exist.
//
// A zero Task resolves the collection's rules again instead, to upgrade those that release 0.3 has
// stored. It halts the state machine if the collection has an old search index.
type Reindex struct {
	Collection string
	Task       entity.ID
	Updated    int64 // earliest modification time, in milliseconds since the epoch
}

func (Reindex) kind() Kind { return KindReindex }

func (o Reindex) fields(c *codec) Op {
	c.Text(&o.Collection)
	c.Fixed(o.Task[:])
	c.Varint(&o.Updated)
	return o
}

// MaxSeqs is the maximum number of entity sequence numbers in one command.
const MaxSeqs = 1000

// ReindexStep rewrites the index entries of entities according to the current index plan. It skips
// entities that already use that plan or do not exist. It also skips an entity if reindexing would
// exceed the limit on index entries per entity or on properties per collection.
type ReindexStep struct {
	Collection string
	Seqs       []entity.Seq
}

func (ReindexStep) kind() Kind { return KindReindexStep }

func (o ReindexStep) fields(c *codec) Op {
	c.Text(&o.Collection)
	c.seqs(&o.Seqs)
	return o
}

// ClearStep deletes each listed entity whose modification time is earlier than the cutoff in
// Before. If Before is 0, it deletes all listed entities.
type ClearStep struct {
	Collection string
	Seqs       []entity.Seq
	Before     int64 // cutoff in milliseconds since the epoch
}

func (ClearStep) kind() Kind { return KindClearStep }

func (o ClearStep) fields(c *codec) Op {
	c.Text(&o.Collection)
	c.seqs(&o.Seqs)
	c.Varint(&o.Before)
	return o
}

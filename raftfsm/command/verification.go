package command

import "github.com/trellisdb/trellis/storage/entity"

// Checksum makes every replica capture its state at the end of the command's log entry, so that the
// replicas can be compared while clients are writing. ID identifies the captured state.
type Checksum struct{ ID entity.ID }

func (Checksum) kind() Kind { return KindChecksum }

func (o Checksum) fields(c *codec) Op {
	c.Fixed(o.ID[:])
	return o
}

// PutVerification stores the result of a comparison of replicas. It is rejected with Conflict
// unless the record's version is one higher than the stored version.
type PutVerification struct{ Record entity.Verification }

func (PutVerification) kind() Kind { return KindPutVerification }

func (o PutVerification) fields(c *codec) Op {
	o.Record.Fields(&c.Codec)
	return o
}

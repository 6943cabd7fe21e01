package verdicts

import (
	"bytes"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
)

// ErrUnvalidated rejects a write of a version that has not been validated against its schema.
var ErrUnvalidated = command.Rejection{Fault: fault.Replicated(fault.Conflict, "entity was not validated against the collection's schema")}

type schemaState struct {
	results map[[32]byte]*command.ValidationResult // keyed by [command.ValidationSum]
	missing []command.Unvalidated                  // versions that have no result
	bytes   int                                    // total size of those versions and their schemas

	// speculates allows writes of unvalidated versions, so that the later operations of a batch can
	// build on them. Such versions are added to speculated, and the batch must then be reverted.
	speculates bool
	speculated map[[32]byte]bool
}

// CheckSchema rejects the command if properties violate their collection's schema, or have not been
// validated against it. For the one exception, see [Checker.HasSpeculated].
func (v *Checker) CheckSchema(c *catalog.Collection, properties []byte) error {
	schema := c.Settings.Schema
	if schema == "" {
		return nil
	}
	properties, err := model.ForSchema(v.tx.Meter, &c.Settings, properties)
	if err != nil {
		return txn.OverBudget(err)
	}
	if err := v.tx.Charge(work.Of(len(schema)+len(properties), txn.PriceHashByte)); err != nil {
		return err
	}
	s := &v.schemas
	sum := command.ValidationSum(schema, properties)
	result, known := s.results[sum]
	switch {
	case known && result.Violation == "", s.speculated[sum]:
		return nil
	case known:
		return command.RejectProperty(result.Property, fault.IllegalArgument, "%s", result.Violation)
	}
	// The outcome includes a copy of the schema for each version.
	s.bytes += len(schema) + len(properties)
	if s.bytes <= command.MaxManyBytes || len(s.missing) == 0 {
		s.missing = append(s.missing, command.Unvalidated{Collection: c.Name, Schema: schema, JSON: bytes.Clone(properties)})
	}
	if !s.speculates {
		return ErrUnvalidated
	}
	if s.speculated == nil {
		s.speculated = map[[32]byte]bool{}
	}
	s.speculated[sum] = true
	return nil
}

// HasSpeculated reports whether the current batch has written a version that was not validated. The
// batch must then be rejected with [ErrUnvalidated].
func (v *Checker) HasSpeculated() bool { return len(v.schemas.speculated) > 0 }

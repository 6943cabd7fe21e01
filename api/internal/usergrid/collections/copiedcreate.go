package collections

import (
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/raftfsm/command"
)

// checkCopiedCreate applies [schema.CheckCopiedCreate] to an update whose rules have not been
// completed yet.
func checkCopiedCreate(c *entities.Call, change *command.CollectionChange) error {
	rules := change.Settings.Rules
	if rules == nil {
		return nil
	}
	owned, err := c.IsOwnerApplication()
	if err != nil {
		return err
	}
	if !schema.FailsClosed(c.Type.Default, owned, rules) {
		return nil
	}
	current, err := c.CurrentSettings()
	if err != nil {
		return err
	}
	return schema.CheckCopiedCreate(new(schema.Changed(current, change)))
}

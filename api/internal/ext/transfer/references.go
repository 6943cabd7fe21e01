package transfer

import (
	"github.com/trellisdb/trellis/api/internal/usergrid/collections"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// blockedItem is an item of a data import that has an invalid reference.
type blockedItem struct {
	command.ImportItem
	cause *fault.Error
}

// checkReferences divides the items of a data import into those whose references are valid in v and
// the others. The state machine does not check the references of imported entities.
func checkReferences(v *storage.View, app entity.AppID, op *command.ImportEntities) (valid []command.ImportItem, blocked []blockedItem, err error) {
	s, _, err := storage.SettingsByName(v, app, op.Rules.Collection)
	if err != nil || op.Restore || len(s.Model.References) == 0 {
		return op.Items, nil, err
	}
	checker := collections.ReferenceChecker{View: v, App: app}
	for i := range op.Items {
		item := &op.Items[i]
		r, err := checker.FirstInvalid(op.Rules.Collection, s.Model.References, item.ID, item.JSON)
		var skipped bool
		if err == nil && r != nil && !op.Replace {
			_, skipped, err = storage.LocateID(v, app, item.ID)
		}
		switch {
		case err != nil:
			return nil, nil, err
		case r == nil || skipped:
			valid = append(valid, *item)
		default:
			cause := fault.New(fault.InvalidReference, "property %s must be the UUID of a matching entity in collection %s", r.Property, r.Collection)
			blocked = append(blocked, blockedItem{*item, cause})
		}
	}
	return valid, blocked, nil
}

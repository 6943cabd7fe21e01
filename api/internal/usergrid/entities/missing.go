package entities

import (
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/tables"
)

// checkKnown returns a CollectionNotFound error if the call's collection does not exist and the
// caller may not create it.
func (c *Call) checkKnown(v *storage.View) error {
	if c.Req.Access.Everything() || c.Type.Default {
		return nil
	}
	col, exists, err := storage.ReadCollection(v, c.Req.App.Number, c.Type.Collection)
	if err != nil {
		return err
	}
	if exists && !col.Dropped {
		return nil
	}
	a, _, err := tables.AppModel.In(c.Req.App.Number).Get(v)
	if err != nil {
		return err
	}
	if a.NoAutoCreate {
		return fault.New(fault.CollectionNotFound, "collection %s not found, and users cannot create collections; list it in trellis.yaml, or create it as an administrator", c.Type.Collection)
	}
	return nil
}

// explainMissing returns the error for a GET of an entity that was not found.
func (c *Call) explainMissing(v *storage.View, t *command.Target) error {
	if err := c.checkKnown(v); err != nil {
		return err
	}
	if len(t.Aliases) > 0 && !c.Type.Default {
		settings, _, err := storage.SettingsByName(v, c.Req.App.Number, c.Type.Collection)
		if err != nil {
			return err
		}
		if settings.Model.OrdinaryName {
			if _, _, err = model.NameKey(&settings, "", c.Req.Access.Everything(), c.Viewer().User); err != nil {
				return err
			}
		}
	}
	return c.MissingError()
}

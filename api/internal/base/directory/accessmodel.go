package directory

import (
	"context"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// accessModel is the part of an application's [entity.AppModel] that affects permissions.
type accessModel struct {
	renames   entity.Renames
	guestRead *auth.Set // nil if no collection has the setting guestRead
}

// modelAt returns an application's accessModel, which is cached like its permissions.
func (d *Directory) modelAt(ctx context.Context, app entity.AppID, version entity.Version) (accessModel, error) {
	if m, at, ok := d.models.get(app); ok && at == version.Grants {
		return m, nil
	}
	var stored entity.AppModel
	err := d.withView(ctx, app, func(v *storage.View) (err error) {
		stored, _, err = tables.AppModel.In(app).Get(v)
		return wrapRead("read application model", err)
	})
	if err != nil {
		return accessModel{}, err
	}
	m := accessModel{renames: stored.Renames}
	if len(stored.GuestRead) > 0 {
		m.guestRead = auth.GuestRead(stored.GuestRead...)
	}
	d.models.putWeighted(app, m, version.Grants, auth.Size(stored.GuestRead...))
	return m, nil
}

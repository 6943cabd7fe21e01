package notifications

import (
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// Reaches reports whether a user's notifications go to a device: the two are linked, and the user
// is neither deactivated nor disabled.
func (Recipients) Reaches(v *storage.View, app entity.AppID, user, device entity.Seq) (bool, error) {
	users, _, err := storage.ReadCollectionID(v, app, userCollection)
	if err != nil {
		return false, err
	}
	devices, _, err := storage.ReadCollectionID(v, app, deviceCollection)
	if err != nil {
		return false, err
	}
	linked, err := storage.IsDeviceLinked(v, app, entity.End{Collection: users, Seq: user}, entity.End{Collection: devices, Seq: device})
	if err != nil {
		return false, err
	}
	if !linked {
		return false, nil
	}
	suspended, err := isSuspended(v, app, users, user)
	return !suspended, err
}

// isSuspended reports whether a user is deactivated, disabled or deleted.
func isSuspended(v *storage.View, app entity.AppID, users entity.CollectionID, user entity.Seq) (bool, error) {
	e, found, err := storage.ReadEntity(v.Transient(), app, users, user)
	if err != nil {
		return true, err
	}
	if !found {
		return true, nil
	}
	activated, _ := jsontext.Find(e.JSON, "activated")
	disabled, _ := jsontext.Find(e.JSON, "disabled")
	return string(activated.Value) == "false" || string(disabled.Value) == "true", nil
}

package push

import (
	"encoding/json"
	"errors"

	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// findReceipts returns the IDs of up to limit receipts of a notification. It relies on the index on
// notificationUUID, so it misses receipts if the application has disabled that index.
func findReceipts(v *storage.View, app entity.AppID, notification entity.ID, limit int) (ids []entity.ID, err error) {
	c, ok, err := storage.ReadBuiltInID(v, app, receipts.Collection)
	if err != nil {
		return nil, err
	}
	if !ok {
		return nil, nil
	}
	id, err := v.StorageOf(app, c)
	if err != nil {
		return nil, err
	}
	property, ok, err := storage.PropertyID(v, app, id, "notificationuuid")
	if err != nil {
		return nil, err
	}
	if !ok {
		return nil, nil
	}
	text := notification.String()
	prefix := keys.AppendValue(keys.AppendOrdered(nil, v.Partition(), app, id, property), &entity.Value{Class: entity.StringClass, String: text})
	it, err := v.Scan(prefix, keys.Successor(prefix))
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	for ok := it.First(); ok && len(ids) < limit; ok = it.Next() {
		e, found, err := storage.ReadEntity(v, app, c, keys.Tail(it.Key()))
		if err != nil {
			return nil, err
		}
		var r struct {
			Notification string `json:"notificationUUID"`
		}
		if found && json.Unmarshal(e.JSON, &r) == nil && r.Notification == text {
			ids = append(ids, e.ID)
		}
	}
	return ids, it.Err()
}

package notifications

import (
	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// maxOwnedReads is the maximum number of batches of devices that a request reads when it looks up
// the devices of users or groups.
const maxOwnedReads = 20

// serveOwnedDevices handles a path that reaches devices through their owner, such as
// /users/{user}/devices/{device}/receipts. It lists the receipts, notifications or notifiers of
// those devices. The done result is false if the path does not resolve to devices.
func (c *call) serveOwnedDevices(word string, list func(v *storage.View, path string, devices []entity.ID) (*wire.Response, error)) (resp *wire.Response, done bool, err error) {
	err = c.Read(func(v *storage.View) error {
		target, path, ok, err := c.resolveTarget(v)
		if err != nil {
			return err
		}
		reachesDevices := ok && hops[target[len(target)-1].Collection].to == ""
		if !reachesDevices {
			return nil
		}
		done = true
		if c.Req.Method() != "GET" {
			return fault.New(fault.UnsupportedAction, "%s of devices are read-only", word)
		}
		ids, err := c.targetDevices(v, target)
		if err != nil {
			return err
		}
		if err := c.authorizeDeviceList(v, target[len(target)-1].Identifier != nil, ids, word); err != nil {
			return err
		}
		resp, err = list(v, path+"/"+word, ids)
		return err
	})
	return resp, done || err != nil, err
}

// targetDevices returns the IDs of up to 1000 devices that a notification's recipient path selects.
func (c *call) targetDevices(v *storage.View, target []pathToken) (ids []entity.ID, err error) {
	if named := target[len(target)-1].Identifier; named != nil {
		id, _ := entity.ParseID(named.Value)
		return []entity.ID{id}, nil
	}
	var position []byte
	for range maxOwnedReads {
		w := walk{Recipients: c.Recipients, ctx: c.Req.Context(), view: v, app: c.Req.App.Number}
		devices, next, err := w.run(appendPathQuery(nil, target, c.Viewer()), position, entities.MaxLimit-len(ids))
		if err != nil {
			return nil, err
		}
		for i := range devices {
			ids = append(ids, devices[i].ID)
		}
		position = next
		if next == nil || len(ids) == entities.MaxLimit {
			break
		}
	}
	return ids, nil
}

// authorizeDeviceList authorizes a request such as /users/{user}/devices/{device}/receipts by
// checking that the caller may also GET the equivalent path under /devices. Permission to read
// everything under a user's path does not by itself grant access to receipts.
func (c *call) authorizeDeviceList(v *storage.View, named bool, ids []entity.ID, word string) error {
	if c.Req.Access.Everything() {
		return nil
	}
	if !named {
		if c.Req.Access.May(auth.Get, []string{deviceCollection, auth.Selected, word}) {
			return nil
		}
		return c.Req.Access.DenialError()
	}
	typ := schema.Default(deviceCollection)
	e, found, err := c.ForType(typ).Find(v, &command.Target{ID: ids[0]})
	if err != nil {
		return err
	}
	if !found {
		return entities.NotFound()
	}
	segments := append(auth.Literal([]string{deviceCollection}), c.Reader().PathElementOf(typ, &e))
	return c.Req.Access.CheckAt(auth.Get, append(segments, auth.Literal([]string{word})...)...)
}

func (c *call) receiptsOfDevices(v *storage.View, path string, ids []entity.ID) (*wire.Response, error) {
	return c.listWhere(v, receiptCollection, path, anyOf("deviceid", ids), len(ids) == 0)
}

// notificationsOfDevices lists the notifications that target one of the devices explicitly or have
// a receipt for one of them.
func (c *call) notificationsOfDevices(v *storage.View, path string, ids []entity.ID) (*wire.Response, error) {
	cond, err := c.deviceTargetCondition(v, ids)
	if err != nil {
		return nil, err
	}
	return c.listWhere(v, notificationCollection, path, cond, len(ids) == 0)
}

// notifiersOfDevices lists the notifiers that a device is registered for.
func (c *call) notifiersOfDevices(v *storage.View, path string, ids []entity.ID) (*wire.Response, error) {
	if len(ids) != 1 {
		return nil, fault.New(fault.UnsupportedAction, "request must select exactly one device to list its notifiers")
	}
	registered, err := c.registeredNotifiers(v, &command.Target{ID: ids[0]})
	if err != nil {
		return nil, err
	}
	return c.listWhere(v, notifierCollection, path, anyOf("uuid", registered), len(registered) == 0)
}

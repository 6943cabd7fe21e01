package notifications

import (
	"encoding/binary"
	"iter"
	"slices"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/query/cursor"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

const (
	maxQueues = 100 // maximum number of notifications whose queues are read by one request
	// maxQueueReads limits the work done to list one page of the devices that are waiting for a
	// notification. Finding the recipients and filtering them may each read at most maxQueueReads
	// batches of devices.
	maxQueueReads = 20
)

// These bytes are the prefixes of the cursors used to list the devices that are waiting for a
// notification. The prefix identifies the format of the rest of the cursor.
const (
	positionInFlight = 'd' // followed by the 8-byte sequence number of the last device
	positionInWalk   = 'w' // followed by a position returned by Recipients.Devices
	positionAtEnd    = 'e' // marks the end of the list after a full page; the next page is empty
)

// errStaleCursor returns the error for a cursor that was issued while the notification was in a
// different state.
func errStaleCursor() error {
	return fault.New(fault.IllegalArgument, "invalid cursor for this listing")
}

// serveQueue handles a GET request for a notification's queue, which lists the devices that have
// not yet received the notification.
func (c *call) serveQueue(p entities.PathSelection) (resp *wire.Response, err error) {
	err = c.Read(func(v *storage.View) error {
		list, path, err := c.selectNotifications(v, &p)
		if err != nil {
			return err
		}
		resp, err = c.queueResponse(v, list, path+"/queue")
		return err
	})
	return resp, err
}

// selectNotifications returns the notifications that a path selects. If the path selects all
// notifications, it returns the most recent ones that have not finished sending.
func (c *call) selectNotifications(v *storage.View, p *entities.PathSelection) ([]entity.Entity, string, error) {
	ids, path, all, err := c.selectedIDs(v, p)
	if err != nil {
		return nil, "", err
	}
	from, err := c.Source(v, c.Type)
	if err != nil {
		return nil, "", err
	}
	var list []entity.Entity
	if all {
		var open []ql.Node
		for _, state := range []string{"created", "scheduled", "started"} {
			open = append(open, &ql.Compare{Property: "state", Op: ql.Equal, Value: entity.Value{Class: entity.StringClass, String: state}})
		}
		page, err := c.Run(v, &query.Request{App: c.Req.App.Number, From: from, Query: &ql.Query{Where: &ql.Or{List: open}}, Limit: maxQueues})
		if err != nil {
			return nil, "", err
		}
		for i := range page.Rows {
			list = append(list, page.Rows[i].Entity)
		}
		return list, path, nil
	}
	for _, id := range ids[:min(len(ids), maxQueues)] {
		e, found, err := storage.ReadEntityByID(v, c.Req.App.Number, from.ID, id)
		if err != nil {
			return nil, "", err
		}
		if found {
			list = append(list, e)
		}
	}
	return list, path, nil
}

// queueResponse returns one page of the devices that are waiting for the notifications in list. If
// list has more than one notification, only the first page is available.
func (c *call) queueResponse(v *storage.View, list []entity.Entity, path string) (*wire.Response, error) {
	deviceCall := c.forCollection(deviceCollection)
	queryReq, err := deviceCall.BuildQuery(&entities.Params{URLQuery: c.Req}, entities.DefaultLimit)
	if err != nil {
		return nil, err
	}
	limit := queryReq.Limit
	var position []byte
	binding := []byte(path)
	if queryReq.Cursor != "" {
		if position, err = c.Engine.DecodeCursor(binding, queryReq.Cursor); err != nil {
			return nil, err
		}
		if len(position) == 0 {
			return nil, errStaleCursor()
		}
		if position[0] == positionAtEnd {
			list = nil
		}
	}
	var waiting []entity.Entity
	var rows []query.Row
	next := position
	for i := range list {
		for reads := 0; reads < maxQueueReads && len(rows) < limit; reads++ {
			batch, rest, err := c.pendingDevices(v, &list[i], next, limit-len(rows))
			if err != nil {
				return nil, err
			}
			waiting = append(waiting, batch...)
			if rows, err = deviceCall.filterDevices(v, &queryReq, waiting); err != nil {
				return nil, err
			}
			next = rest
			if next == nil {
				break
			}
		}
		if len(list) > 1 {
			next = nil
		}
	}
	resp := c.Req.Entities(path)
	page := &query.Page{Rows: rows}
	switch {
	case len(list) == 0:
	case len(next) > 0 && len(next) <= cursor.MaxPosition:
		page.Cursor = c.Engine.EncodeCursor(binding, next)
	case len(rows) > 0 && len(rows) == limit:
		page.Cursor = c.Engine.EncodeCursor(binding, []byte{positionAtEnd})
	}
	return resp, deviceCall.WritePage(v, resp, &queryReq, page)
}

// filterDevices returns the given devices that match the query and that the caller may read,
// without duplicates.
func (c *call) filterDevices(v *storage.View, queryReq *query.Request, devices []entity.Entity) ([]query.Row, error) {
	from, err := c.Source(v, c.Type)
	if err != nil {
		return nil, err
	}
	seen := map[entity.ID]bool{}
	var rows []query.Row
	for i := range devices {
		if !seen[devices[i].ID] {
			seen[devices[i].ID] = true
			rows = append(rows, query.Row{Collection: from.ID, Entity: devices[i], Distance: query.NoDistance})
		}
	}
	all := queryReq.Query.Where == nil && queryReq.Query.Direct == nil
	if len(rows) == 0 || (all && c.Viewer() == query.Unrestricted) {
		return rows, nil
	}
	restricted := *queryReq.Query
	if err := restricted.Restrict(anyOf("uuid", entities.IDsOf(rows))); err != nil {
		return nil, err
	}
	page, err := c.Run(v, &query.Request{App: queryReq.App, From: from, Query: &restricted, Limit: len(rows), Transient: true})
	if err != nil {
		return nil, err
	}
	if !all { // Return the rows in the order that the query specifies.
		return page.Rows, nil
	}
	clear(seen)
	for i := range page.Rows {
		seen[page.Rows[i].Entity.ID] = true
	}
	return slices.DeleteFunc(rows, func(r query.Row) bool { return !seen[r.Entity.ID] }), nil
}

// pendingDevices returns devices that have not yet received a notification. While the notification
// is being sent, these are the devices with a pending delivery. Before sending starts, they are the
// devices that currently match the notification's target.
func (c *call) pendingDevices(v *storage.View, e *entity.Entity, position []byte, limit int) (devices []entity.Entity, next []byte, err error) {
	f, err := entity.ReadNotificationProperties(e.JSON)
	if err != nil {
		return nil, nil, err
	}
	switch entity.NotificationState(f, c.Now()) {
	case entity.NotificationStarted:
		return c.inFlightDevices(v, e.Seq, position, limit)
	case entity.NotificationCreated, entity.NotificationScheduled:
		return c.prospectiveDevices(v, e, position, limit)
	}
	return nil, nil, nil
}

// inFlightDevices returns up to limit devices to which the notification has yet to be delivered. If
// position is not nil, it identifies the last device of the previous page.
func (c *call) inFlightDevices(v *storage.View, notification entity.Seq, position []byte, limit int) (devices []entity.Entity, next []byte, err error) {
	var after entity.Seq
	switch {
	case len(position) == 9 && position[0] == positionInFlight:
		after = entity.Seq(binary.BigEndian.Uint64(position[1:]))
	case position != nil:
		return nil, nil, errStaleCursor()
	}
	app := c.Req.App.Number
	col, ok, err := storage.ReadCollectionID(v, app, deviceCollection)
	if err != nil || !ok {
		return nil, nil, err
	}
	err = storage.OpenDeliveries(v, app, notification, after, func(number entity.Seq, _ entity.Delivery) (bool, error) {
		listed, err := hasEarlierDelivery(v, app, notification, number)
		if err != nil {
			return true, err
		}
		if listed {
			return true, nil
		}
		e, found, err := storage.ReadEntity(v, app, col, entity.DeviceOfDelivery(number))
		if found {
			devices = append(devices, e)
		}
		if len(devices) == limit {
			next = binary.BigEndian.AppendUint64([]byte{positionInFlight}, uint64(number))
			return false, err
		}
		return true, err
	})
	return devices, next, err
}

// hasEarlierDelivery reports whether the device of a delivery has a pending one in a lower slot.
func hasEarlierDelivery(v *storage.View, app entity.AppID, notification, number entity.Seq) (bool, error) {
	device := entity.DeviceOfDelivery(number)
	for slot := uint16(0); entity.DeliveryNumber(device, slot) < number; slot++ {
		d, _, err := tables.Deliveries.In(app).Of(notification).Get(v, entity.DeliveryNumber(device, slot))
		if err != nil {
			return true, err
		}
		if d.State == entity.DeliveryOpen {
			return true, nil
		}
	}
	return false, nil
}

// prospectiveDevices returns the devices that would receive a notification if it were sent now.
func (c *call) prospectiveDevices(v *storage.View, e *entity.Entity, position []byte, limit int) (devices []entity.Entity, next []byte, err error) {
	if position != nil {
		if position[0] != positionInWalk {
			return nil, nil, errStaleCursor()
		}
		position = position[1:]
	}
	notifiers, err := c.payloadNotifiers(v, e)
	if err != nil {
		return nil, nil, err
	}
	if len(notifiers) == 0 {
		return nil, nil, nil
	}
	target, _ := jsontext.Find(e.JSON, "pathQuery")
	filters, _ := jsontext.Find(e.JSON, "filters")
	graph, _ := jsontext.Find(e.JSON, "useGraph")
	next = position
	for reads, size := 0, 0; reads < maxQueueReads && size < maxScanBytes; reads++ {
		batch, rest, err := c.Devices(c.Req.Context(), v, c.Req.App.Number, target.Value, filters.Value, string(graph.Value) == "true", next, limit-len(devices))
		if err != nil {
			return nil, nil, err
		}
		for i := range batch {
			size += len(batch[i].JSON)
			err := c.Req.Compute(len(batch[i].JSON), func() error {
				if c.hasToken(batch[i].JSON, notifiers) {
					devices = append(devices, batch[i].Entity)
				}
				return nil
			})
			if err != nil {
				return nil, nil, err
			}
		}
		next = rest
		if next == nil || len(devices) == limit {
			break
		}
	}
	if next != nil {
		next = append([]byte{positionInWalk}, next...)
	}
	return devices, next, nil
}

// payloadNotifiers returns the notifiers for which a notification has payloads, as from
// [call.briefNotifier]. Each is listed under its UUID and its case-folded name.
func (c *call) payloadNotifiers(v *storage.View, e *entity.Entity) (map[string][][]byte, error) {
	keys, err := c.notifierKeys(v, e)
	if err != nil {
		return nil, err
	}
	notifiers := map[string][][]byte{}
	seen := map[entity.Seq]bool{}
	for key := range keys {
		n, found, err := c.briefNotifier(v, key)
		if err != nil {
			return nil, err
		}
		// A notifier has many spellings, but is kept only once.
		if found && !seen[n.Seq] {
			seen[n.Seq] = true
			name, _ := jsontext.FindText(n.JSON, "name")
			for _, key := range []string{n.ID.String(), casefold.String(name)} {
				notifiers[key] = append(notifiers[key], n.JSON)
			}
		}
	}
	return notifiers, nil
}

// notifierKeys returns the names or UUIDs of the notifiers through which a notification is sent.
func (c *call) notifierKeys(v *storage.View, e *entity.Entity) (iter.Seq[string], error) {
	if hasContent(e.JSON) {
		ids, err := c.notifierIDs(v)
		return slices.Values(ids), err
	}
	payloads, _ := jsontext.Find(e.JSON, "payloads")
	return func(yield func(string) bool) {
		for m := range jsontext.Members(payloads.Value) {
			if m.Value[0] != 'n' && !yield(m.Name()) {
				return
			}
		}
	}, nil
}

// notifierIDs returns the UUIDs of the application's newest notifiers.
func (c *call) notifierIDs(v *storage.View) (ids []string, err error) {
	col, ok, err := storage.ReadCollectionID(v, c.Req.App.Number, notifierCollection)
	if err != nil {
		return nil, err
	}
	if !ok {
		return nil, nil
	}
	page, err := c.engine.Run(c.Req.Context(), v, &query.Request{
		App: c.Req.App.Number, For: query.Unrestricted, From: entities.SourceOf(col, schema.Default(notifierCollection)),
		Query: &ql.Query{}, Limit: maxPayloads, OmitJSON: true,
	})
	if err != nil {
		return nil, err
	}
	for i := range page.Rows {
		ids = append(ids, page.Rows[i].Entity.ID.String())
	}
	return ids, nil
}

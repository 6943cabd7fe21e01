package notifications

import (
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// interceptReceipts rejects POST and PUT requests for receipts, which only the server may write.
func (c *call) interceptReceipts() (*wire.Response, bool, error) {
	_, rest, err := c.SelectFromPath()
	if err != nil {
		return nil, false, err
	}
	isWrite := c.Req.Method() == "POST" || c.Req.Method() == "PUT"
	targetsReceipts := len(rest) == 0 && c.Form() != entities.FormSubresource
	if !isWrite || !targetsReceipts {
		return nil, false, nil
	}
	return nil, true, fault.New(fault.UnsupportedAction, "receipts cannot be created or updated by clients")
}

// selectedIDs returns the IDs of the entities that a path selects in the call's collection. If the
// path selects the whole collection, it returns no IDs and its third result is true.
func (c *call) selectedIDs(v *storage.View, p *entities.PathSelection) (ids []entity.ID, path string, all bool, err error) {
	if !p.SelectAll {
		e, found, err := c.Find(v, &p.Target)
		ids, path = []entity.ID{e.ID}, c.Path+"/"+e.ID.String()
		if err != nil {
			return ids, path, false, err
		}
		if !found {
			return ids, path, false, c.MissingError()
		}
		return ids, path, false, nil
	}
	selected := &entities.Params{Segment: p.Params}
	if text := strings.TrimSpace(selected.Text()); (text == "" || text == "*") && len(selected.All("filter")) == 0 {
		return nil, c.Path, true, nil
	}
	queryReq, err := c.BuildQuery(selected, entities.MaxLimit)
	if err != nil {
		return nil, "", false, err
	}
	if queryReq.From, err = c.Source(v, c.Type); err != nil {
		return nil, "", false, err
	}
	queryReq.Transient = true
	page, err := c.Run(v, &queryReq)
	if err != nil {
		return nil, "", false, err
	}
	return entities.IDsOf(page.Rows), c.Path, false, nil
}

// receiptsOf handles a GET request for the receipts of notifications or devices. The property
// argument is the name of the receipt property that holds the UUID of the notification or device.
func (c *call) receiptsOf(p entities.PathSelection, property string) (resp *wire.Response, err error) {
	err = c.Read(func(v *storage.View) error {
		ids, path, all, err := c.selectedIDs(v, &p)
		if err != nil {
			return err
		}
		resp, err = c.listWhere(v, receiptCollection, path+"/receipts", anyOf(property, ids), !all && len(ids) == 0)
		return err
	})
	return resp, err
}

// notificationsOfReceipts handles a GET request for the notifications that the selected receipts
// belong to, listing each notification once. If the path selects all receipts, each request scans
// only a limited number of notifications, newest first.
func (c *call) notificationsOfReceipts(p entities.PathSelection) (resp *wire.Response, err error) {
	err = c.Read(func(v *storage.View) error {
		ids, path, all, err := c.selectedIDs(v, &p)
		if err != nil {
			return err
		}
		if all {
			resp, err = c.notificationsWithReceipts(v, path+"/notifications")
			return err
		}
		var named []entity.ID
		col, _, err := storage.ReadCollectionID(v, c.Req.App.Number, c.Type.Collection)
		if err != nil {
			return err
		}
		for _, id := range ids {
			e, found, err := storage.ReadEntityByID(v, c.Req.App.Number, col, id)
			if err != nil {
				return err
			}
			if text, ok := jsontext.FindText(e.JSON, "notificationuuid"); ok && found {
				if notificationID, isID := entity.ParseID(text); isID {
					named = append(named, notificationID)
				}
			}
		}
		resp, err = c.listWhere(v, notificationCollection, path+"/notifications", anyOf("uuid", named), len(named) == 0)
		return err
	})
	return resp, err
}

// maxReceiptScan is the maximum number of notifications that one request examines when it lists the
// notifications that have receipts.
const maxReceiptScan = 1000

// maxScanBytes is the total size of the notifications or devices at which a scan ends its page.
const maxScanBytes = 16 << 20

// notificationsWithReceipts lists the notifications that have receipts. It may return a short page
// even if more results follow.
func (c *call) notificationsWithReceipts(v *storage.View, path string) (*wire.Response, error) {
	notificationCall, err := c.forBuiltIn(notificationCollection)
	if err != nil {
		return nil, err
	}
	queryReq, err := notificationCall.BuildQuery(&entities.Params{URLQuery: c.Req}, entities.DefaultLimit)
	if err != nil {
		return nil, err
	}
	if queryReq.From, err = notificationCall.Source(v, notificationCall.Type); err != nil {
		return nil, err
	}
	queryReq.Binding = []byte(path)
	wanted := queryReq.Limit
	found := &query.Page{}
	for scanned, size := 0, 0; scanned < maxReceiptScan && size < maxScanBytes && wanted > 0; {
		queryReq.Limit = wanted
		page, err := c.Run(v, &queryReq)
		if err != nil {
			return nil, err
		}
		scanned += len(page.Rows)
		for i := range page.Rows {
			size += len(page.Rows[i].Entity.JSON)
			receipts, err := c.Receipts(c.Req.Context(), v, c.Req.App.Number, page.Rows[i].Entity.ID, 1)
			if err != nil {
				return nil, err
			}
			if len(receipts) > 0 {
				found.Rows = append(found.Rows, page.Rows[i])
				wanted--
			}
		}
		found.Cursor, found.Plan = page.Cursor, page.Plan
		queryReq.Cursor = page.Cursor
		if page.Cursor == "" {
			break
		}
	}
	resp := c.Req.Entities(path)
	return resp, notificationCall.WritePage(v, resp, &queryReq, found)
}

// notificationsOf handles a GET request for the notifications addressed to the entities in the
// path. For a device, it also includes the notifications for which the device has a receipt. The
// done result is false if the path does not select recipients.
func (c *call) notificationsOf() (resp *wire.Response, done bool, err error) {
	p, rest, err := c.SelectFromPath()
	if err != nil {
		return nil, false, err
	}
	lacksSelector := p.SelectAll && len(c.Segments()) == 2 && len(c.CollectionParams()) == 0
	if len(rest) != 1 || lacksSelector {
		return nil, false, nil
	}
	err = c.Read(func(v *storage.View) error {
		ids, path, all, err := c.selectedIDs(v, &p)
		if err != nil {
			return err
		}
		var cond ql.Node
		if all {
			cond = &ql.Compare{
				Property: "pathquery.pathtokens.collection", Op: ql.Equal, Value: entity.Value{Class: entity.StringClass, String: c.Type.Collection},
			}
		} else if cond, err = c.targetCondition(v, ids); err != nil {
			return err
		}
		resp, err = c.listWhere(v, notificationCollection, path+"/notifications", cond, !all && len(ids) == 0)
		return err
	})
	return resp, true, err
}

// targetCondition returns a condition that matches notifications addressed to any of the entities
// in ids. For devices, it also matches notifications for which any of the devices has a receipt. It
// returns nil if ids is empty.
func (c *call) targetCondition(v *storage.View, ids []entity.ID) (ql.Node, error) {
	if hops[c.Type.Collection].to == "" {
		return c.deviceTargetCondition(v, ids)
	}
	return anyOf("pathquery.pathtokens.identifier.value", ids), nil
}

func (c *call) deviceTargetCondition(v *storage.View, ids []entity.ID) (ql.Node, error) {
	cond := anyOf("pathquery.pathtokens.identifier.value", ids)
	if len(ids) == 0 {
		return cond, nil
	}
	received, err := c.notificationsReceivedBy(v, ids)
	if err != nil {
		return cond, err
	}
	if len(received) > 0 {
		cond = flatten(&ql.Or{List: []ql.Node{cond, anyOf("uuid", received)}})
	}
	return cond, nil
}

// flatten merges the terms of directly nested Or nodes into their parent Or node.
func flatten(n ql.Node) ql.Node {
	or, ok := n.(*ql.Or)
	if !ok {
		return n
	}
	flat := &ql.Or{At: or.At}
	for _, term := range or.List {
		if inner, ok := term.(*ql.Or); ok {
			flat.List = append(flat.List, inner.List...)
		} else {
			flat.List = append(flat.List, term)
		}
	}
	return flat
}

// notificationsReceivedBy returns the IDs of the notifications in the 1000 most recent receipts of
// the given devices.
func (c *call) notificationsReceivedBy(v *storage.View, devices []entity.ID) ([]entity.ID, error) {
	rows, err := c.receiptsBy(c.Req.Context(), v, c.Req.App.Number, anyOf("deviceid", devices), entities.MaxLimit)
	if err != nil {
		return nil, err
	}
	var list []entity.ID
	seen := map[entity.ID]bool{}
	for i := range rows {
		text, _ := jsontext.FindText(rows[i].Entity.JSON, "notificationuuid")
		if id, ok := entity.ParseID(text); ok && !seen[id] {
			seen[id] = true
			list = append(list, id)
		}
	}
	return list, nil
}

// hasToken reports whether a device has a push token for any result of [call.payloadNotifiers].
func (c *call) hasToken(device []byte, notifiers map[string][][]byte) bool {
	for m := range jsontext.Members(device) {
		name, ok := notifierOfToken(m.Name())
		if ok && slices.ContainsFunc(notifiers[name], func(notifier []byte) bool { return c.Push.HasToken(notifier, m.Value) }) {
			return true
		}
	}
	return false
}

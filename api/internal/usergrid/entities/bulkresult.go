package entities

import (
	"encoding/json"
	"slices"

	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// bulkResult tracks the items of a bulk write, which are the elements of an array or the entities
// that a query has selected. [Handlers.Handle] reports every item that is not recorded as changed,
// so a handler cannot skip one silently.
type bulkResult struct {
	items   []bulkItem
	isArray bool
	cursor  string // position after the selected entities, if more may match
}

type bulkItem struct {
	id        entity.ID // zero for an array element that has not been created
	changed   bool
	hidden    bool // whether the caller of a retry may no longer read the entity
	rejection *fault.Error
}

func (item bulkItem) isDecided() bool { return item.changed || item.rejection != nil }

var (
	errNoLongerMatches = &fault.Error{Code: fault.PreconditionFailed, Message: "entity no longer matches the query, or cannot be written"}
	errAborted         = &fault.Error{Code: "aborted", Message: "not written, because the request failed"}
	errUnknownResult   = &fault.Error{Code: fault.Timeout, Message: "may or may not have been written, because the request was interrupted"}
)

// RecordChanged records that a write by query has changed, deleted or unlinked selected entities.
func (c *Call) RecordChanged(list ...entity.Entity) {
	for k := range list {
		for i := range c.bulk.items {
			if item := &c.bulk.items[i]; item.id == list[k].ID {
				item.changed = true
			}
		}
	}
}

// reject records why a selected entity was not written. It ignores a server error, which does not
// concern one entity.
func (b *bulkResult) reject(id entity.ID, err error) {
	f := fault.ClientError(err)
	if fault.Is(err, fault.ServiceResourceNotFound) {
		f = errNoLongerMatches
	}
	for i := range b.items {
		if b.items[i].id == id {
			b.items[i].rejection = f
		}
	}
}

// RejectElement records that element i of the request's array is invalid. If err is a server error,
// it returns err instead.
func (c *Call) RejectElement(i int, err error) error {
	c.bulk.items[i].rejection = fault.ClientError(err)
	if c.bulk.items[i].rejection == nil {
		return err
	}
	return nil
}

// recordElements assigns the results of a command to the first undecided elements of the array. It
// cannot use their UUIDs, because each attempt of a request generates new ones.
func (b *bulkResult) recordElements(created []entity.Entity, skipped []command.ItemError) {
	rejections := make(map[int]*fault.Error, len(skipped))
	for _, e := range skipped {
		rejections[e.Index] = faultOf(e)
	}
	n := 0
	for i := range b.items {
		item := &b.items[i]
		if item.isDecided() {
			continue
		}
		item.rejection = rejections[n]
		if item.rejection == nil && len(created) > 0 {
			item.id = created[0].ID
			item.changed = true
			created = created[1:]
		}
		n++
	}
}

func faultOf(e command.ItemError) *fault.Error {
	return &fault.Error{Code: e.Code, Message: e.Message, Reason: e.Reason, Property: e.Property}
}

// itemErrors describes the unchanged items. undecided is the error of those without a rejection.
func (b *bulkResult) itemErrors(undecided *fault.Error) (list []route.ItemError) {
	for i, item := range b.items {
		if item.changed || item.hidden {
			continue
		}
		f := item.rejection
		if f == nil {
			f = undecided
		}
		e := route.ItemError{Error: string(f.Code), Description: f.Message, Reason: f.Reason, Property: f.Property}
		if b.isArray {
			e.Index = new(i)
		} else {
			e.UUID = item.id.String()
		}
		list = append(list, e)
	}
	return list
}

// reportBulk adds the skipped items and the remaining work to the response of a successful request.
func reportBulk(c *Call, resp *wire.Response) {
	b := &c.bulk
	skipped := b.itemErrors(errNoLongerMatches)
	if len(skipped) > 0 {
		resp.Field("errors", skipped)
	}
	if b.cursor == "" {
		return
	}
	resp.Field("more", true)
	// Without a cursor, a repeated request would select the skipped or updated entities again.
	if len(skipped) > 0 || c.selected.stoppedEarly || c.Req.Method() == "PUT" {
		resp.Cursor(b.cursor)
	}
}

// attachTo adds the result to the error of a request, unless it failed before its first item.
// mayBeRetry specifies that an earlier attempt may have written further items.
func (b *bulkResult) attachTo(failure error, mayBeRetry bool) error {
	if !slices.ContainsFunc(b.items, bulkItem.isDecided) {
		return failure
	}
	undecided := errAborted
	wasRejected := fault.Is(failure, fault.FunctionFailed) || (fault.Is(failure, fault.DiskFull) && !mayBeRetry)
	if fault.ClientError(failure) == nil && !wasRejected {
		undecided = errUnknownResult
	}
	result := route.PartialResult{Errors: b.itemErrors(undecided)}
	for _, item := range b.items {
		if item.changed && !item.hidden {
			result.Entities = append(result.Entities, route.EntityID{UUID: item.id.String()})
		}
	}
	object, _ := json.Marshal(result) // Encoding strings and integers cannot fail.
	return wire.WithFields(object, failure)
}

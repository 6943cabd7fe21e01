package functions

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// maxPageBytes is the size of the call records after which a page of calls ends early.
const maxPageBytes = 8 << 20

var stateNames = []string{entity.CallWaiting: "waiting", entity.CallRetrying: "retrying", entity.CallFailed: "failed"}

// Call is the JSON form of a queued or failed call.
type Call struct {
	ID        string `json:"id"`
	Function  string `json:"function"`
	State     string `json:"state" enum:"waiting,retrying,failed"`
	Due       int64  `json:"due" doc:"Unix milliseconds"`
	Attempts  uint32 `json:"attempts"`
	LastError string `json:"lastError,omitempty"`
}

// parseCallCursor parses "state.order.id", the position of the last call of a page.
func parseCallCursor(text string) (entity.CallState, entity.CallPosition, error) {
	name, rest, _ := strings.Cut(text, ".")
	number, rest, _ := strings.Cut(rest, ".")
	state := slices.Index(stateNames, name)
	order, err := strconv.ParseUint(number, 10, 64)
	id, ok := entity.ParseID(rest)
	if state < 1 || err != nil || !ok {
		return 0, entity.CallPosition{}, invalid("invalid cursor %.100q; it must come from the previous page", text)
	}
	return entity.CallState(state), entity.CallPosition{Order: order, ID: id}, nil
}

// listCalls returns the page of calls that the request's parameters select. Waiting calls come
// first, then retrying and failed calls.
func (s *Service) listCalls(c *route.Call) (*wire.Response, error) {
	req, app := c.Req, c.App
	var err error
	first := entity.CallWaiting
	last := entity.CallFailed
	limit := 100
	if text := req.Query("state"); text != "" {
		if err := fault.CheckKnown("state", text, stateNames[1:]...); err != nil {
			return nil, err
		}
		first = entity.CallState(slices.Index(stateNames, text))
		last = first
	}
	if text := req.Query("limit"); text != "" {
		if limit, err = entities.StrictLimit([]string{text}, 1000); err != nil {
			return nil, err
		}
	}
	var after entity.CallPosition
	if text := req.Query("cursor"); text != "" {
		state, at, err := parseCallCursor(text)
		if err != nil {
			return nil, err
		}
		if state < first || state > last {
			return nil, invalid("the cursor belongs to a list of %s calls; state must not change between pages", stateNames[state])
		}
		first, after = state, at
	}
	calls, cursor := []Call{}, ""
	err = cluster.Read(req.Context(), s.parts.Cluster, app.Number, func(v *storage.View) error {
		size, position := uint64(0), ""
		for state := first; state <= last; state, after = state+1, (entity.CallPosition{}) {
			list, _, err := storage.Calls(v, app.Number, state, after, limit-len(calls)+1)
			if err != nil {
				return err
			}
			for _, at := range list {
				if len(calls) == limit || size > maxPageBytes {
					cursor = position
					return nil
				}
				c, _, err := tables.Calls.In(app.Number).Get(v, at.ID)
				if err != nil {
					return err
				}
				size, position = size+c.Size(), fmt.Sprintf("%s.%d.%s", stateNames[state], at.Order, at.ID)
				calls = append(calls, Call{ID: at.ID.String(), Function: cmp.Or(c.Function, emailFunction), State: stateNames[state], Due: c.Due, Attempts: c.Attempts, LastError: c.LastError})
			}
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	resp, err := EscapedResponse(req, "get function calls", calls, len(calls)*entity.MaxCallError)
	if err != nil {
		return resp, err
	}
	if cursor != "" {
		resp.Field("cursor", cursor)
	}
	return resp, nil
}

// changeCall retries a call or, for a DELETE request, deletes it. Deleting the queued call of a
// schedule skips that time.
func changeCall(c *route.Call) (*wire.Response, error) {
	id := c.Segment("call")
	action := "retry function call"
	change := command.RetryCall
	if c.Req.Method() == "DELETE" {
		action, change = "delete function call", command.DeleteCall
	}
	var call storedCall
	parsed, found := entity.ParseID(id)
	err := c.Read(c.App.Number, func(v *storage.View) (err error) {
		if found {
			call, found, err = readCall(v, c.App.Number, parsed)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	if !found {
		return nil, fault.New(fault.EntityNotFound, "call %.40q not found; it may have completed", id)
	}
	ref, err := call.ref()
	if err == nil {
		err = c.Apply(command.ChangeCall{Call: ref, Change: change})
	}
	return wire.Management(action).Field("data", callReference{ID: id}), err
}

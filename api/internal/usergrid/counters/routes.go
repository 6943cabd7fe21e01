package counters

import (
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
)

// Routes documents the operations of the data route that differ for counters and events.
func Routes() []route.Route {
	return route.DataOperations([]route.Route{{
		Pattern: "GET " + route.InApp + "/counters",
		Doc:     "Returns the values of counters. Without parameters, it lists their names.",
		Params:  countersParams{}, Response: countersResponse{},
	}, {
		Pattern: "GET " + route.InApp + "/events",
		Doc:     "Returns events in the order of a queue. With a query or a cursor, it lists them like other entities.",
		Params:  eventsParams{}, Response: eventsResponse{},
	}})
}

type dimensions struct {
	User     string `json:"user,omitempty" doc:"UUID of the user whose events are counted"`
	Group    string `json:"group,omitempty" doc:"UUID of the group whose events are counted"`
	Category string `json:"category,omitempty" doc:"category of the events that are counted"`
}

type countersParams struct {
	route.CursorParams
	dimensions
	Counter    []string `json:"counter,omitempty" doc:"names of the counters"`
	Resolution string   `json:"resolution,omitempty" doc:"length of each interval, such as minute, hour, day or all"`
	StartTime  int64    `json:"start_time,omitempty" doc:"start of the period, in Unix milliseconds"`
	EndTime    int64    `json:"end_time,omitempty" doc:"end of the period, in Unix milliseconds"`
	Pad        bool     `json:"pad,omitempty" doc:"include the intervals without events"`
}

type countersResponse struct {
	route.Entities
	Data     []string         `json:"data,omitempty" doc:"names of the counters"`
	Counters []seriesResponse `json:"counters,omitempty"`
}

type seriesResponse struct {
	dimensions
	Name   string          `json:"name"`
	Values []valueResponse `json:"values"`
}

type valueResponse struct {
	Timestamp int64 `json:"timestamp" doc:"start of the interval, in Unix milliseconds"`
	Value     int64 `json:"value"`
}

type eventsParams struct {
	entities.ListParams
	Last string `json:"last,omitempty" doc:"UUID of the event after which to continue"`
}

type eventsResponse struct {
	entities.PageResponse
	Messages []route.Object `json:"messages,omitempty" doc:"uuid, category, timestamp and message of each event"`
	Last     string         `json:"last,omitempty" doc:"UUID of the last event"`
}

package changes

import "github.com/trellisdb/trellis/api/internal/base/route"

// This file declares the parameters, requests and responses of the package's routes.

type feedParams struct {
	Since       string `json:"since,omitempty" doc:"position to resume from; now for only future changes; empty for the complete result"`
	Wait        int    `json:"wait,omitempty" doc:"maximum number of seconds to wait for a change; ignored for streams"`
	Strict      bool   `json:"strict,omitempty" doc:"reject unknown parameters and text after a query; reset each query individually"`
	LastEventID string `json:"Last-Event-ID,omitempty" in:"header" doc:"takes precedence over since"`
}

type collectionParams struct {
	feedParams
	QL     string   `json:"ql,omitempty" doc:"query to subscribe to; empty matches all entities"`
	Filter []string `json:"filter,omitempty" doc:"further conditions"`
	Limit  int      `json:"limit,omitempty" doc:"size of a live window, up to 256"`
	Expand []string `json:"expand,omitempty" doc:"related entities to include in a live window"`
}

type applicationParams struct {
	feedParams
	On     []string `json:"on" example:"items" doc:"up to 32 of COLLECTION[:QUERY], _functions/NAME[:JSON], _teams and _teams/UUID/{members,invitations}"`
	Expand []string `json:"expand.0,omitempty" doc:"related entities to include in the first query, which must be a window; expand.N applies to the query with index N"`
}

// messageResponse describes a [message].
type messageResponse struct {
	Reset    bool             `json:"reset,omitempty" doc:"whether to discard the previous results"`
	Changes  []changeResponse `json:"changes"`
	More     bool             `json:"more" doc:"whether further changes follow immediately"`
	Position string           `json:"position" doc:"value for the parameter since"`
}

type changeResponse struct {
	On    int          `json:"on,omitempty" doc:"index of the query"`
	Set   route.Entity `json:"set,omitzero" doc:"entity that was added or changed"`
	Index int          `json:"index,omitempty" doc:"position of that entity in a live window"`
	Out   string       `json:"out,omitempty" doc:"UUID of an entity that left the result"`
	Reset bool         `json:"reset,omitempty" doc:"whether to discard the previous result of this query"`
	Rows  []any        `json:"rows,omitempty" doc:"complete result of an aggregate query or team list, or the result of a function as the only element"`
	More  bool         `json:"more,omitempty" doc:"whether rows is incomplete"`
}

var feedResponse = route.Content{route.JSON: messageResponse{}, "text/event-stream": ""}

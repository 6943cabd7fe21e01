package functions

import "github.com/trellisdb/trellis/api/internal/base/route"

// This file declares the parameters, requests and responses of the package's routes.

// Source is the code of an application's functions.
type Source struct {
	Code      string `json:"code" doc:"ES module that exports the functions"`
	SourceMap string `json:"sourceMap,omitempty" doc:"source map of the module"`
}

// ConfirmationParams holds the parameters of a route that replaces or removes all functions.
type ConfirmationParams struct {
	AllowDestructive bool `json:"allowDestructive,omitempty" doc:"allow changes that make queued calls fail, migrate stored entities or omit a migration that has run"`
}

type deploymentReference struct {
	Number int `json:"number" doc:"number of the deployment"`
}

type callsParams struct {
	route.PageParams
	State string `json:"state,omitempty" enum:"waiting,retrying,failed" doc:"return only the calls in this state"`
}

type callReference struct {
	ID string `json:"id" doc:"UUID of the call"`
}

type secretRequest struct {
	Value string `json:"value"`
}

type logsParams struct {
	Function string `json:"function,omitempty" doc:"return only the runs of this function"`
	Outcome  string `json:"outcome,omitempty" enum:"ok,rejected,failed,overloaded" doc:"return only the runs with this outcome"`
	Since    int64  `json:"since,omitempty" doc:"return the oldest runs that ended at or after this time, instead of the newest"`
	Limit    int    `json:"limit,omitempty" doc:"maximum number of runs, up to 1000"`
}

type logsResponse struct {
	route.List[logRecord]
	Unreachable []string `json:"unreachable,omitempty" doc:"nodes that did not respond"`
}

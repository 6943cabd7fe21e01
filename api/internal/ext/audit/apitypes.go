package audit

import "github.com/trellisdb/trellis/api/internal/base/route"

// This file declares the parameters, requests and responses of the package's routes.

type listParams struct {
	route.PageParams
	Action      string `json:"action,omitempty" doc:"an action, or the first words of an action"`
	Actor       string `json:"actor,omitempty" doc:"name or UUID of the caller"`
	Target      string `json:"target,omitempty" doc:"text that the target contains"`
	Application string `json:"application,omitempty" doc:"name of the application"`
	Result      string `json:"result,omitempty" enum:"success,denied,failure,unknown" doc:"outcome of the action"`
	Address     string `json:"address,omitempty" doc:"IP address of the caller"`
	Since       int64  `json:"since,omitempty" doc:"earliest time, in Unix milliseconds"`
	Until       int64  `json:"until,omitempty" doc:"time before which the events occurred"`
}

package server

import (
	"github.com/trellisdb/trellis/api/internal/base/requestlog"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/storage/entity"
)

// This file declares the parameters, requests and responses of the package's routes.

type clusterSettingsRequest struct {
	Replicas   int `json:"replicas,omitempty" doc:"number of replicas of each application partition: 3 or 5"`
	Partitions int `json:"partitions,omitempty" doc:"number of application partitions, from the current number to 1024"`
}

type removeNodeParams struct {
	Force bool `json:"force,omitempty" doc:"remove the node even if it has replicas"`
}

type applicationsParams struct {
	route.PageParams
	Partition int    `json:"partition,omitempty" doc:"list only the applications in this partition"`
	Sort      string `json:"sort,omitempty" enum:"used,requests,reads,writes" doc:"sort key, in descending order"`
	Minutes   int    `json:"minutes,omitempty" doc:"period over which the rates are averaged, from 1 to 10 (the default)"`
}

type clusterTasks struct {
	More       bool               `json:"more" doc:"whether the list is incomplete"`
	Partitions []entity.Partition `json:"partitions" nullable:"true" doc:"partitions whose tasks are listed"`
	Tasks      []taskView         `json:"tasks"`
}

type taskReference struct {
	ID string `json:"id" doc:"ID of the task"`
}

type requestsParams struct {
	Q           string `json:"q,omitempty" doc:"words that must all occur in the request, or the ID of a request, caller or error"`
	Status      string `json:"status,omitempty" doc:"a status such as 404, a class such as 5xx, or errors for 4xx and 5xx"`
	Application string `json:"application,omitempty" doc:"list only the requests for this application, as ORG/APP"`
	MinMs       int    `json:"min_ms,omitempty" doc:"minimum duration, in milliseconds"`
	Limit       int    `json:"limit,omitempty" doc:"maximum number of requests, up to 1000"`
}

type healthParams struct {
	Period string `json:"period,omitempty" enum:"hour,day" doc:"the last hour by minute, which is the default, or the last day by half hour"`
}

type healthResult struct {
	route.Result[requestlog.Health]
	Missing []missingNode `json:"missing,omitempty" doc:"nodes whose requests are not included"`
}

type slowQueriesParams struct {
	Scope string `json:"scope,omitempty" enum:"node,cluster" doc:"nodes to search; by default, only this one"`
}

// gathered is a list to which every node contributes.
type gathered[T any] struct {
	route.List[T]
	Missing []missingNode `json:"missing,omitempty" doc:"nodes whose entries are not included"`
}

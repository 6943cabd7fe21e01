package api

import "github.com/trellisdb/trellis/api/internal/base/route"

// This file declares the parameters, requests and responses of the package's routes.

// statusResponse is a response whose field "status" is an object.
type statusResponse[T any] struct {
	route.Envelope
	Status T `json:"status"`
}

type healthParams struct {
	IgnoreError bool `json:"ignore_error,omitempty" doc:"if false, return an error when the node cannot serve requests"`
	CaughtUp    bool `json:"caught_up,omitempty" doc:"also return 503 while a replica of the node is not up to date or does not vote yet"`
}

type queueInfo struct {
	Depth    int    `json:"depth" doc:"always 0"`
	Provider string `json:"provider" doc:"always LOCAL"`
}

type heapInfo struct {
	Allocated string `json:"allocated" doc:"heap memory obtained from the operating system"`
	Free      string `json:"free" doc:"unused part of the heap"`
	Max       string `json:"max" doc:"all memory obtained from the operating system"`
	Used      string `json:"used" doc:"used part of the heap, such as 52.1 MB"`
}

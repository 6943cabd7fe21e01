// Package api implements the HTTP server. It limits every resource that a client can consume and
// dispatches requests to the packages that handle them.
//
// Requests are checked in an order that clients can observe: CORS and preflight, JSONP,
// credentials, the application named in the path, authorization, and finally the body and the
// handler. Access to an application is denied by default.
//
// The features declare their routes with [route.Route], including who may call them. A path with no
// route refers to application data or is not found. The tables also drive the per-route metrics and
// the coverage of the authorization and cluster tests. Paths are split into segments before they
// are decoded, and both routing and permission checks use only those segments, so the two always
// agree.
//
// A panic fails the request but does not crash the process. The server keeps no state between
// requests, apart from the counters for rate limits.
package api

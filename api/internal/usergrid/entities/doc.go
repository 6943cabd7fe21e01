// Package entities serves the REST API for the entities of an application. It resolves the path of
// a request, authorizes the caller, and creates, reads, updates, deletes and lists entities.
//
// [Handlers.Handle] creates a [Call] for each request and passes it to the handler functions. The
// Call holds the parsed path and other per-request state. Permissions are checked against every
// name of each entity in the path. This check comes first, so that an error response reveals
// nothing to an unauthorized caller.
//
// [Call.Fetch] is the read function that REST requests, live queries and functions share.
//
// The rest of the data API is implemented by other packages, whose handlers are passed to [New]:
//   - Package connections serves the part of a path that follows an entity.
//   - Package collections serves settings and other subresources.
//   - Package roles serves roles, groups and permissions.
//
// A [Kind] describes a collection with special behavior, such as users or events; see
// docs/contributing/built-in-collections.md.
//
// Package document parses a request body once, before the command is proposed. The state machine
// decides everything that depends on stored data: existence, uniqueness, merging and order.
// Unsupported parts of the API return a NotImplemented error instead of a wrong result.
package entities

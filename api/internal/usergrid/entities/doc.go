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
//
// # Reading order
//
//  1. handlers.go lists the steps of every request, and call.go defines its state.
//  2. path.go parses the path, access.go authorizes it, and target.go finds the entity that it
//     names.
//  3. get.go, create.go, update.go and delete.go serve single entities, and propose.go submits
//     their commands.
//  4. list.go serves queries. params.go and listquery.go build a query, fetch.go runs it, and
//     response.go encodes the result.
//  5. kind.go and hooks.go define how built-in collections change these steps.
//
// The other files can be read in any order:
//   - Writes by query: bulk.go selects the entities, bulkrecheck.go writes those that still match,
//     and bulkresult.go reports the skipped ones.
//   - Other writes: batch.go builds atomic batches, direct.go builds the commands of mutations,
//     conditions.go applies preconditions, and replay.go responds to retries.
//   - Names: reservednames.go rejects names that have another meaning in a path, multisegment.go
//     resolves names with slashes, and missing.go chooses the error for a failed lookup.
//   - Hidden data: visible.go filters entities, and redact.go keeps writes and errors from
//     revealing them.
//   - Reads: expandparse.go and expand.go implement the parameter expand, readset.go records the
//     dependencies of a read, and indexnames.go lists indexed properties.
//   - Limits and checks: memory.go, truncate.go and strict.go.
//   - Files: blobs.go and fileurl.go.
//   - Audit log and API description: audit.go, routes.go and apitypes.go.
package entities

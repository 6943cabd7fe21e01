// Package transfer exports and imports applications. An export is streamed as it is generated, and
// an import converts its input lines into commands. A background job exports or imports a single
// collection, using a CSV, .xlsx or JSON file stored in the cluster (see file.go).
//
// Importing an application is idempotent: existing entities, files, edges and daily counter values
// are left unchanged. Entities keep their IDs and timestamps. An import has two passes: the first
// imports the entities of all input files, and the second imports the edges and other lines that
// refer to entities. A planner builds the batches for one pass.
//
// An export restores the collections that are unused, or all of them if it replaces existing data
// (see restore.go). The first pass then locks them and stores their entities unchecked, and a short
// third pass gives them their rules. Any other import is a data import, which checks each entity
// and never changes the settings of a collection that is in use (see inuse.go).
//
// Attached files are imported in chunks, one command per chunk. If new files are written to an
// object store, their chunks are staged in the cluster until all have arrived.
//
// Data flows as follows:
//
//	import: request or task step → planner → batch → command
//	export: view → exporter → lines → response
package transfer

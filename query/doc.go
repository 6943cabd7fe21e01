// Package query executes queries over a collection, over the entities connected to an entity, or
// over a list of activities.
//
// A query runs on a single storage view, so each page is a consistent snapshot. A full page
// includes a cursor for the next page, which may be empty. Results are totally ordered and a cursor
// is a position in that order. Pagination therefore returns each matching entity exactly once as
// long as its position does not change, regardless of concurrent inserts and deletes.
//
// # Execution
//
//   - Every query runs on behalf of a [Viewer]. A search that can encounter entities hidden from
//     the viewer is called restricted. It evaluates the read rule before the query's condition, has
//     a random key limit, and uses its own plans (restricted.go), so that its result depends
//     only on readable entities.
//   - A query with "near" uses the same plans, and skips candidates by their entries in a vector
//     index (vector.go).
//   - Probes evaluate subqueries for each candidate (subquery.go). The values of a subquery only
//     help to find candidates (subqueryplan.go).
//   - A matcher (matcher.go) evaluates the condition with package cond, and computes the sort
//     values. It checks every part of the condition that an index does not guarantee, so every plan
//     returns the same entities in the same order as a full scan.
//   - Index settings affect only the cost of a query, unless it has Usergrid's semantics, in which
//     a property that is not indexed counts as missing (settingsFor in exact.go).
//   - The planner (plan.go) chooses indexes by reading a few keys from each candidate. If a plan
//     examines too many keys at run time, another plan resumes from the same position.
//   - Plans skip the few entities that indexes describe poorly. Those entities are evaluated
//     separately and merged into the result (separate.go).
//   - Rank iterators (rows.go) yield entities in the default order, and walks (walk.go) yield them
//     in index order. An entity's rank is its position in the default order. Other index ranges are
//     collected into sets of bounded size (collect.go).
//
// # Limits
//
// The configuration limits both memory and work. A query that would examine too many keys fails
// with a QueryTooCostly error, whose message suggests a suitable index. A restricted search also
// has a time limit.
//
// The package reads keys and records. It is independent of HTTP, URL paths and permissions.
package query

// Package query executes queries over a collection, over the entities connected to an entity, or
// over a list of activities.
//
// A query runs on a single storage view, so each page is a consistent snapshot. A full page
// includes a cursor for the next page, which may be empty. Results are totally ordered and a cursor
// is a position in that order. Pagination therefore returns each matching entity exactly once as
// long as its position does not change, regardless of concurrent inserts and deletes.
//
// # Reading order
//
// The first four steps follow an ordinary query. The others can be read in any order.
//
//  1. request.go defines the input and the result. In engine.go, [Engine.Run] creates a search,
//     which is one execution of a request. collectionstate.go loads a collection's settings and
//     read rule, and meter.go enforces the limits.
//  2. order.go defines the sort order, and matcher.go evaluates an entity. fullscan.go uses both to
//     execute a query without indexes. scan.go reads keys, and fetch.go loads entities.
//  3. catalog.go describes a collection's indexes. term.go, termleaves.go and indexrange.go
//     translate a condition into operations on those indexes.
//  4. plan.go executes a query in the default order, with collector.go and with rankiterator.go,
//     which intersects and merges index runs. sortplan.go executes a sorted query, with walk.go,
//     walkreader.go and topk.go.
//  5. Read rules: viewer.go, restricted.go, rival.go, rankfilter.go and readablerange.go. They
//     combine sets of entities with package internal/rankset, as do the null tests in nulltest.go.
//  6. Subqueries and joins: subquery.go, subqueryplan.go and join.go.
//  7. Aggregates: aggregation.go, aggregateplan.go, indexaggregate.go and minmax.go. Their
//     arithmetic is in decimalsum.go and shortestdecimal.go.
//  8. Text, locations and vectors: textsearch.go, relevance.go, georings.go, vector.go and
//     approximate.go.
//  9. Other sources of entities: edges.go, activitylist.go and direct.go.
//  10. Live queries: scope.go, scopematcher.go, scopedependency.go, timerules.go and liveresult.go.
//  11. Column segments: columnrace.go, columnpage.go, columnranking.go, columnaggregate.go and
//     package columns.
//  12. Diagnostics: explain.go, advice.go, slowlog.go and inefficientqueries.go.
//
// # Execution
//
//   - Every query runs on behalf of a [Viewer]. A search that can encounter entities hidden from
//     the viewer is restricted. It evaluates the read rule before the query's condition, has a
//     random key limit, and uses its own plans (restricted.go), so that its result depends only on
//     readable entities.
//   - A search with subqueries, joins or "near" is also restricted, because it uses the same plans.
//     Its key limit is random only if it can encounter hidden entities.
//   - A query with "near" skips candidates by their entries in a vector index (vector.go).
//   - Probes evaluate subqueries for each candidate (subquery.go). The values of a subquery only
//     help to find candidates (subqueryplan.go).
//   - A matcher (matcher.go) evaluates the condition with package cond, and computes the sort
//     values. It checks every part of the condition that an index does not guarantee, so every plan
//     returns the same entities in the same order as a full scan.
//   - Index settings affect only the cost of a query, unless it has Usergrid's semantics, in which
//     a property that is not indexed counts as missing (settingsFor in indexsettings.go).
//   - The planner (plan.go) chooses indexes by reading a few keys from each candidate. If a plan
//     examines too many keys at run time, another plan resumes from the same position.
//   - Plans skip the few entities that indexes describe poorly. Those entities are evaluated
//     separately and merged into the result (separate.go).
//   - Rank iterators (rankiterator.go) yield entities in the default order, and walks (walk.go)
//     yield them in index order. An entity's rank is its position in the default order. Other index
//     ranges are collected into sets of bounded size (collector.go).
//   - Rank filters (rankfilter.go) test ranks in any order. Package internal/rankset combines them
//     without reordering them, so a restricted search merges filters instead of rank iterators.
//
// # Limits
//
// The configuration limits both memory and work. A query that would examine too many keys fails
// with a QueryTooCostly error, whose message suggests a suitable index. A restricted search also
// has a time limit.
//
// The package reads keys and records. It is independent of HTTP, URL paths and permissions.
package query

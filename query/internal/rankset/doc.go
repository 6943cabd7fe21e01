// Package rankset implements lazy unions, intersections and complements of sets of ranks. A rank is
// an entity's position in the default order of a query.
//
// The package reads no storage. A caller implements [Filter] for each of its sources, such as a run
// of index keys, combines the filters as [Superset] values, and then tests or enumerates the
// result.
//
// # Order of evaluation
//
// Every operation consults its operands in the order in which they were given, and only until the
// result is known. It keeps no statistics and never reorders them. Queries under a read rule depend
// on this, because the operands also contain entities that the rule hides, and those entities must
// not affect the order. The operands also charge a query for the keys that they read, so an
// additional call can change whether the query exceeds its limit.
//
// Filters and iterators are not safe for concurrent use.
package rankset

// Package columns keeps the values of properties in arrays, and evaluates conditions on them.
//
// A [Segment] holds one [Column] for the entities of one block of sequence numbers. A [Table] gives
// a query the segments of its view. It takes them from the node's cache, and reads the entities
// that have changed since they were cached. A [Filter] evaluates a condition with package cond,
// once for each distinct value.
//
// A value that a segment cannot represent is an exception. The caller must load such an entity. See
// docs/design/queries.md#column-segments.
package columns

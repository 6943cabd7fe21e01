// Package counters serves requests for events and counters. Creating an event atomically updates
// its counters, and an event is immutable afterward. Counters are read as sums over time intervals.
//
// [Kinds] registers both collections with package entities. Package requests maintains the request
// counters.
package counters

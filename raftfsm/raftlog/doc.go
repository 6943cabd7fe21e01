// Package raftlog stores a partition's Raft metadata in the log DB: log entries, the current term
// and vote, and snapshots.
//
// # Guarantees
//
// Data is durable when a call returns, except for the commands that a leader appends, which it
// syncs in the background; see [Store.Overlap]. Writes that the Raft library needs to be atomic are
// committed together: the term and candidate of a vote, and the first term and first entry of a
// bootstrap.
//
// The log may have gaps and does not implement raft.MonotonicLogStore, because a monotonic store
// would discard entries after a received snapshot that the library still needs.
//
// A snapshot of the local state is only a marker. It records an index, a term and a configuration,
// and guarantees that the state DB has durably applied all entries up to that index. A marker has
// no payload until a follower needs one, at which point [Snapshots.Open] writes the partition's
// current state to a spool. A received snapshot is kept in a file until it has been installed. If
// the node stops before then, storage.Open installs it on the next start, before Raft starts.
//
// The store must not be wrapped in raft.LogCache, because receiving a snapshot rewrites the log
// entry at the snapshot's index, which would leave the cache stale.
package raftlog

// Package storage manages a node's data directory, which contains two Pebble databases shared by
// all partitions and a few small files:
//
//	identity   node and cluster IDs; written last during the first start
//	creating   exists during the first start, until identity is written
//	unfinished exists during a restore or recovery; blocks any other use
//	LOCK       held while the store is open
//	state/     state DB: state machine data; has no write-ahead log
//	log/       log DB: Raft logs, votes and markers; writes are synced
//	marks      high-water mark of each partition's log, kept outside the log DB
//	spool/     snapshots being sent, received or restored
//	corrupt    partitions whose state has a corrupt file, as a JSON object
//	rejected   reason why no node may start on this directory
//
// # Guarantees
//
// Writes acknowledged by [Log] are durable. The writes of a [Batch] become visible atomically but
// are durable only after the next [State.Flush], because the Raft log serves as the write-ahead log
// of the state DB. A partition's log is therefore truncated only up to its [Marker], and a marker
// is set only after the state it covers is durable.
//
// Lost data is never mistaken for an empty store. [Open] fails if the identity file exists but a
// database is missing, if a log is behind its high-water mark, or if a partition's state is behind
// its marker. Open also installs any snapshot that was received but not installed before a crash.
//
// A replica is registered with [Store.Adopt] before any of its data is written, and is removed
// atomically by [Store.Drop]. After a crash, either the whole replica remains or Open completes the
// removal. The next replica of that partition starts empty.
//
// If a disk error or corruption makes it unsafe to continue, the store calls Config.Halt. A failed
// write is never reported as successful: if Halt returns, the goroutine that encountered the error
// blocks forever.
//
// Apart from the typed read helpers such as those in records.go, the package does not depend on
// Raft or interpret keys and values. No other package imports Pebble.
//
// # Locks
//
// logPart.mu serializes writes to one partition's log and is held while they are synced; marks.mu
// is acquired after it. State.restores is held while a partition is replaced or dropped; a drop
// acquires logPart.mu after it. The locks of two partitions are never held at the same time.
package storage

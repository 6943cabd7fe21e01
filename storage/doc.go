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
// Apart from the typed read helpers listed below, the package does not depend on Raft or interpret
// keys and values. No other package of the server imports Pebble, except in tests.
//
// # Reading order
//
// The first four steps cover the path of a write and a read. The others can be read in any order.
//
//  1. store.go opens the data directory, and state.go opens and flushes the state DB.
//  2. log.go stores the Raft logs. marker.go records how far a log may be truncated, and
//     highwater.go detects a log that has lost writes.
//  3. batch.go collects and commits the writes of the state machine. savepoint.go undoes some of
//     them, and mergeoperator.go combines updates of bitmaps (bitmap.go) and sums (sum.go).
//  4. view.go reads a partition from a Pebble snapshot (sharedsnapshot.go), within a memory budget
//     (readbudget.go).
//  5. The typed read helpers decode the data of one subject each. Start with collections.go,
//     entities.go, settings.go, properties.go and edges.go. Packages keys, entity and tables define
//     the formats.
//  6. replica.go registers a replica, and drop.go removes it. A Raft snapshot is written by
//     spool.go, received by receive.go and installed by restore.go.
//  7. Caches shorten reads without changing their results: rowcache.go, rangecache.go,
//     namecache.go, settingscache.go, uuidhints.go and gapcache.go.
//  8. options.go configures Pebble. pacer.go, bulkwrites.go, bulkreads.go, rangedeletions.go and
//     reclaim.go control its flushes, compactions and block cache.
//  9. corruption.go, blobcheck.go and digest.go detect corrupt data, and diskmonitor.go detects a
//     stalled disk.
//
// # Locks
//
// logPart.mu serializes writes to one partition's log and is held while they are synced; marks.mu
// is acquired after it. State.restores is held while a partition is replaced or dropped; a drop
// acquires logPart.mu after it. The locks of two partitions are never held at the same time.
package storage

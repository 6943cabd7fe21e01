// Package raftfsm implements the replicated state machine of a partition. It applies committed
// commands to the state DB in log order.
//
// # Guarantees
//
//   - Applying a command is deterministic. The outcome depends only on the state and the command,
//     never on a clock, randomness, map iteration order or node configuration. Replicas that have
//     applied the same log store identical bytes, regardless of how Raft batched the entries and
//     how often the replicas were restarted or restored.
//   - Log entries are applied atomically. The effects of a batch of entries, their outcomes in the
//     deduplication window, and the applied index are committed to the state DB in a single write.
//   - Retries are safe. A command whose request ID is in the deduplication window returns the
//     recorded outcome. The window is measured in log entries, not in time. Outcomes of requests
//     with an idempotency key are kept until a command removes them.
//   - A command with invalid input is rejected and changes nothing. The apply
//     loop reverts the writes of a rejected command. A disk error or an unknown command halts the
//     node, because a replica that missed a write must not serve requests.
//
// # Structure
//
// This package contains the apply loop, deduplication and snapshots. The table in handlers.go maps
// each operation to a function in an internal package, such as data, sessions or registry, which
// receives the command's transaction from package txn. Package dedup maintains the deduplication
// window, package catalog caches collections with their properties and settings, and package
// counters maintains counters. Package write runs every write of an entity, with the checks of
// packages rowrules, constraints and verdicts. Package verify checks the consistency of a
// partition.
//
// The state DB has no write-ahead log. A snapshot is therefore only a marker (see snapshot.go):
// taking it flushes the state to disk but does not copy the state.
//
// # Adding a command
//
// The encoding of a command is frozen once it is released, so add one only if the records of
// api/internal/base/records are not enough.
//
//  1. Declare the operation in package command. Its fields method both encodes and decodes it.
//     Include every value that replicas must not choose themselves, such as IDs and settings.
//  2. Add a kind and a row to command/kinds.go, with the unreleased protocol as since.
//  3. Write the handler in an internal package, and add it to the table in handlers.go. Use tx.Time
//     instead of the clock. Reject invalid input with command.Reject; any other error is treated as
//     a storage failure. Call tx.Charge before work that grows with the input. To write an
//     entity, pass a policy to tx.Writer.
//  4. Declare any new table in storage/tables, and describe it in docs/format/state.md.
//  5. Append a sample to command/codec_test.go, and add an example to handlers_test.go and a
//     workload to workloadfeatures_test.go. Then run "make upgrade".
//
// A command of a released protocol must keep its writes, its outcome and its cost. Put new
// behavior, including any additional read, behind a check of tx.Protocol; see
// docs/contributing/releases.md.
package raftfsm

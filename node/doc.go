// Package node hosts the replicas of one Trellis process and manages the process's cluster
// membership.
//
// Each partition is a separate Raft group, and all groups on a node share the node's two databases.
// Package replica runs a single replica. Callers use a partition in two ways. [Node.Propose]
// replicates a command through the partition's leader and returns the command's outcome.
// [Node.View] returns a consistent read-only snapshot that meets the request's freshness
// requirement.
//
// # Writes
//
// Propose encodes the command and sends it to the leader of its partition (route.go). The leader
// queues commands and packs the queued commands into one log entry as soon as the previous entry
// has been applied (replica/queue.go), so batches grow with the load. Raft commits the entry, the
// state machine applies it, and the outcomes are returned to the callers.
//
// A node that is not the leader forwards the command, batched with other commands for the same
// leader. If the leader changes or does not respond, the node retries with the same request ID.
//
// # Reads
//
// Reads use Raft's read index protocol (replica/reads.go). The leader records its commit index and
// confirms its term with a quorum. The local replica applies the log up to that index and opens a
// Pebble snapshot. Concurrent reads share one request to the leader. A node without a replica
// returns a NotHere error, and [Node.ForwardTargets] lists the nodes that have a replica.
//
// # Membership and placement
//
// The system partition stores the member table and the placement table, and every node has a
// replica of it. The code in membership.go bootstraps or joins a cluster, host.go runs the replicas
// assigned to the node, and manage.go updates the placement table and the Raft configurations using
// the pure functions of node/internal/placement. Gossip provides node addresses and liveness, but
// is never authoritative. The code in background.go runs the tasks of the partitions led by the
// node, unless its membership or its clock is in doubt (suspension.go). Leadership moves away from
// a node that is less healthy than another voter (health.go).
//
// # Components
//
// The following packages in node/internal own their state, and reach the node only through a Host
// interface that each declares. [Start] runs their loops, and [Node.Close] waits for them.
//
//   - links holds the connections to other nodes and monitors their health.
//   - outages tracks for how long members have been down.
//   - clock compares the node's clock with those of its peers; see [Node.Clock].
//   - diskspace rejects writes while disks are nearly full.
//   - load measures partitions and applications; see [Node.Load].
//   - verifier compares the replicas of a partition; see [Node.Verifier].
//   - integrity stops replicas that have bad data.
//   - repairer rebuilds a partition that cannot elect a leader; see [Node.Repairer].
//   - mover moves applications between partitions.
//   - archiver copies the Raft logs to the backup store.
//
// One periodic call to each peer (poll.go) provides the input for the first four.
//
// # Locking
//
// The package needs no lock order, because no lock is held during Raft, disk or network calls or
// while another lock is acquired. The only exception is Node.bootstrapMu, which prevents a node
// from joining two clusters concurrently.
package node

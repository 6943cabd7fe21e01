// Package node hosts the replicas of one Trellis process and manages the process's cluster
// membership.
//
// Each partition is a separate Raft group, and all groups on a node share the node's two databases.
// Package replica runs a single replica. Callers use a partition in two ways. [Node.Propose]
// replicates a command through the partition's leader and returns the command's outcome.
// [Node.View] returns a consistent read-only snapshot that meets the request's freshness
// requirement.
//
// # Reading order
//
//  1. node.go has [Start] and [Node.Close], and components.go connects the components.
//  2. requests.go lists the reads and writes. Follow them into the packages router and replica.
//  3. join.go bootstraps or joins a cluster, and shares.go forms one from a restore.
//  4. status.go builds the node's [Report], decides whether the node is ready, and describes the
//     cluster.
//  5. tasks.go runs background tasks, unless suspension.go forbids it.
//  6. services.go lists the calls that other nodes make.
//
// Each of the other files has one subject and can be read alone.
//
// # Writes
//
// Propose encodes the command and sends it to the leader of its partition (router/propose.go). The
// leader queues commands and packs the queued commands into one log entry as soon as the previous
// entry has been applied (replica/queue.go), so batches grow with the load. Raft commits the entry,
// the state machine applies it, and the outcomes are returned to the callers.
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
// replica of it. Package manager updates the placement table and the Raft configurations, and
// package hosting runs the replicas that the table assigns to the node. Gossip provides node
// addresses and liveness, but is never authoritative.
//
// # Components
//
// The components are in node/internal. Each owns its state, and receives the components that it
// uses from earlier in this list. A few also call the node through a function or a small Host
// interface. [Start] runs their loops, and [Node.Close] waits for them.
//
//   - replica.Set holds the local replicas.
//   - systables reads the tables of the system partition.
//   - membership tracks which nodes are alive, and their addresses.
//   - links holds the connections to other nodes and monitors their health.
//   - datadir rejects a data directory that is corrupt or was rolled back.
//   - clock compares the node's clock with those of its peers; see [Node.Clock].
//   - diskspace rejects writes while disks are nearly full.
//   - mover moves applications between partitions.
//   - router sends writes to leaders and opens views for reads.
//   - outages tracks for how long members have been down.
//   - health polls the peers, and moves leadership away from a less healthy node.
//   - status collects the reports of the members.
//   - manager places replicas and removes members.
//   - load measures partitions and applications; see [Node.Load].
//   - verifier compares the replicas of a partition; see [Node.Verifier].
//   - integrity stops replicas that have bad data.
//   - repairer rebuilds a partition that cannot elect a leader; see [Node.Repairer].
//   - hosting opens and removes the local replicas.
//   - archiver copies the Raft logs to the backup store.
//
// # Locking
//
// The package needs no lock order, because no lock is held during Raft, disk or network calls or
// while another lock is acquired. The only exception is Node.bootstrapMu, which prevents a node
// from joining two clusters concurrently.
package node

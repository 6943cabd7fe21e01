// Package links holds a node's RPC connections to the other nodes, and monitors their health.
//
// A [Link] batches the proposals, read index requests and heartbeats of all partitions that go to
// one node. A [Set] probes each link that stops responding, and rejects the Raft messages of that
// node (health.go). It also stores what the other nodes report about their own links
// (connectivity.go) and leaders (leaderless.go), so that leadership and requests can avoid a node
// that is cut off.
package links

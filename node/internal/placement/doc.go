// Package placement assigns partition replicas to nodes, and determines the steps that take a Raft
// group from its current configuration to the planned one.
//
// The work is done by two pure functions, which are run whenever their inputs may have changed:
//
//	members, table, health ──Plan──▶ next version of a few placements (leader of the system partition)
//	placement, configuration ─Reconcile─▶ next step of one group (leader of that group)
//
// Both functions are stateless. All decisions are recorded in the placement table and the Raft
// configurations, so a new leader can resume the work. Results do not depend on the order of the
// input.
//
// # The system partition
//
// Every member has a replica of the system partition. The voters are an odd number of active, live
// members, at most SystemVoters, spread over as many zones as possible. Existing voters are
// preferred. Draining and dead members vote only if there would otherwise be fewer than three
// voters, and live voters must always be a majority.
//
// A removed member loses its vote immediately. It remains a non-voter until it has exited and
// belongs to no other group, because it must learn from the table that it should hand over its
// replicas, and because it serves requests while shutting down.
//
// # Application partitions
//
// A partition has Replication replicas, each on a different active, live node, or fewer if there
// are not enough nodes. A node receives replicas only after it has a replica of the system
// partition, and only if twice the replica's size is free above its reserve. Nodes are chosen by
// zone diversity first, then by [Weight], then by replica count.
//
//   - A change adds at most one replica to a partition, with the highest replica number. The next
//     change waits until that replica is a voter. A node receives at most two replicas at a time.
//   - A live replica is removed in a separate change, after its replacement has become a voter.
//     This applies to draining nodes, removed nodes and rebalancing, so no copy is lost if the
//     replacement fails first.
//   - A dead replica is removed in the same change that adds its replacement. The same applies to a
//     failed replica, even if the partition is unsettled. Its own node can host the replacement.
//   - If no node can host a replacement, a replica on a dead node is kept because the node may
//     recover, and it still counts toward the quorum size. A replica on a draining node is also
//     kept, because draining must not reduce the number of copies. A replica on a removed node is
//     dropped. The last live replica is never dropped, and live replicas must outnumber dead ones.
//   - A partition is not changed while it is not yet formed, while a majority of its voters is
//     dead, or while it is unsettled (its Raft configuration differs from its placement). Two
//     exceptions prevent a partition from staying unsettled forever. First, a replica on a dead
//     node is replaced or removed if an older replica is alive, because it may be the target of an
//     unfinished change. Second, a replica is added if the live replicas are not a majority of the
//     planned ones, because the group could otherwise not remove any server.
//   - Replicas are rebalanced one at a time, and only when the whole cluster is settled and needs
//     no repair. A brief node outage never triggers a move. Moves balance the nodes' weights, or
//     their replica counts while all weights are 0.
//
// The first replica in a placement is the preferred leader. It is on an active, live node if
// possible, and preferred leaders are distributed evenly across nodes. A brief outage does not
// change the preferred leader: Raft elects another leader, which transfers leadership back once the
// preferred replica has caught up.
//
// # Raft configuration changes
//
// Changes are made one at a time. Planned servers join as non-voters and are promoted once they
// have caught up. Surplus voters then lose their votes; the leader goes last and transfers
// leadership first. A dead voter is removed just before a new server is promoted, so that the group
// can then tolerate another failure. See [Reconcile].
//
// If the plan has changed, the table may list a new replica on a node whose old replica is still a
// voter. The old replica then substitutes for the new one. If the old replica is dead or a
// non-voter, it is removed first, because a node runs only one replica of a partition at a time.
//
// # Caller responsibilities
//
// A node may delete a replica only after the replica has been removed from the group's committed
// configuration; removal from the table is not sufficient. A server may be reported to Reconcile as
// alive only if its node runs the replica with that exact number.
//
// A leader must call Reconcile only while its node's replica of the system partition is up to date.
// Otherwise two leaders with different versions of the table could transfer leadership back and
// forth indefinitely, and a removed leader would never learn of its removal.
package placement

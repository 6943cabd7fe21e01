package node

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/node/internal/router"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// This file has the methods with which the API reads and writes the data of applications.

// Request is the state of a client's request.
type Request = router.Request

// ReadBudgets creates the budget of each view.
type ReadBudgets = router.ReadBudgets

// Propose replicates cmd in the partition of app and returns the outcome, forwarding the command to
// the leader if necessary. See [router.Router.Propose].
func (n *Node) Propose(ctx context.Context, app entity.AppID, cmd command.Command) (command.Outcome, error) {
	return n.router.Propose(ctx, app, cmd)
}

// View returns a snapshot of the application's partition that meets the freshness requirement in
// ctx. See [router.Router.View].
func (n *Node) View(ctx context.Context, app entity.AppID) (*storage.View, error) {
	return n.router.View(ctx, app)
}

// LongView is like [Node.View], but is intended for scans that may take minutes. See
// [router.Router.LongView].
func (n *Node) LongView(ctx context.Context, app entity.AppID) (*storage.View, error) {
	return n.router.LongView(ctx, app)
}

// StaleView returns a view of the local replica without contacting other nodes, together with an
// upper bound on the age of the data. See [router.Router.StaleView].
func (n *Node) StaleView(ctx context.Context, app entity.AppID) (*storage.View, time.Duration, error) {
	return n.router.StaleView(ctx, app)
}

// LocalView returns a possibly stale view of this node's replica of partition p. See
// [router.Router.LocalView].
func (n *Node) LocalView(p entity.Partition) (*storage.View, error) {
	return n.router.LocalView(p)
}

// Version returns the version of app that a read with ctx would observe. See
// [router.Router.Version].
func (n *Node) Version(ctx context.Context, app entity.AppID) (entity.Version, error) {
	return n.router.Version(ctx, app)
}

// WaitApplied blocks until the local replica of the application's partition has reached an
// application index (see [storage.AppIndex]) and [Node.Version] reflects the changes up to it. See
// [router.Router.WaitApplied].
func (n *Node) WaitApplied(ctx context.Context, app entity.AppID, index uint64) error {
	return n.router.WaitApplied(ctx, app, index)
}

// PollCommitIndex causes the local replica of the application's partition to poll its leader, so
// that the replica applies committed entries with minimal delay. See
// [router.Router.PollCommitIndex].
func (n *Node) PollCommitIndex(ctx context.Context, app entity.AppID) (stop func(), err error) {
	return n.router.PollCommitIndex(ctx, app)
}

// Moves returns the running and the most recent moves, oldest first. See [router.Router.Moves].
func (n *Node) Moves(ctx context.Context) ([]entity.Move, error) {
	return n.router.Moves(ctx)
}

// CheckLocal returns a NotHere error if another node should handle requests for app. See
// [router.Router.CheckLocal].
func (n *Node) CheckLocal(app entity.AppID) error {
	return n.router.CheckLocal(app)
}

// CheckLeader returns a NotHere error if another node is known to lead an application's partition
// and is believed to be able to serve requests. See [router.Router.CheckLeader].
func (n *Node) CheckLeader(ctx context.Context, app entity.AppID) error {
	return n.router.CheckLeader(ctx, app)
}

// ForwardTargets returns the nodes to which a request that failed with a NotHere error can be
// forwarded, in order of preference. See [router.Router.ForwardTargets].
func (n *Node) ForwardTargets(err error) []string {
	return n.router.ForwardTargets(err)
}

// FirstPartition returns the partition to which this node routes an application, or 0 if it is
// unknown. It is meant for [command.Command.FirstPartition].
func (n *Node) FirstPartition(ctx context.Context, app entity.AppID) entity.Partition {
	p, _ := n.router.PartitionOf(ctx, app) // The proposal reports the error.
	return p
}

// SyncRoutes waits briefly for this node to learn of all moves that have switched.
func (n *Node) SyncRoutes(ctx context.Context) {
	_ = n.router.SyncRegistry(ctx) // Without a quorum, the known routes are the best guess.
}

// Residences returns the immutable residence records of the local replica of p, if there is one.
func (n *Node) Residences(p entity.Partition) map[entity.AppID]entity.Residence {
	if r := n.replicas.Running(p); r != nil {
		return r.Machine().Residences()
	}
	return nil
}

// IsRegistryRecent reports whether this node's replica of the registry is known to contain every
// acknowledged change. It does not block.
func (n *Node) IsRegistryRecent() bool {
	r := n.replicas.System()
	return r != nil && (r.Standalone() || r.Recent(time.Now()))
}

// ApplicationName returns the name of an application, which may be deleted, or its number if the
// name is unavailable. It returns "" for [entity.NoApp].
func (n *Node) ApplicationName(app entity.AppID) string {
	if app == entity.NoApp {
		return ""
	}
	view := n.store.State().View(entity.System)
	defer func() { _ = view.Close() }()
	route, routed, _ := tables.Routes.Get(view, app)
	for _, rules := range []command.Rules{command.Applications(), command.DeletedApplications()} {
		if records, found, _ := storage.ReadCollectionID(view, entity.Management, rules.Collection); found && routed {
			if record, found, _ := storage.ReadEntityByID(view, entity.Management, records, route.ID); found {
				name, _ := jsontext.FindText(record.JSON, "name")
				return strings.Clone(name)
			}
		}
	}
	return fmt.Sprint(app)
}

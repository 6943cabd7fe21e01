package node

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// The registry is the management application, which stores organizations, applications,
// administrators and their tokens. Each node authorizes requests using its local replica of the
// registry, which may be slightly stale (see Node.Version). A registry change is therefore
// acknowledged only after every node has either applied it or stopped using its stale copy.

// publishTimeout is the maximum time to wait for unresponsive nodes to confirm a change to the
// registry (the management application). After this time, those nodes are guaranteed to have
// stopped using the old data. The timeout exceeds [replica.RecentAge] by 10% to allow for clock
// drift.
const publishTimeout = replica.RecentAge + replica.RecentAge/10

// publish blocks until every node has stopped authorizing requests with outdated registry data.
func (n *Node) publish(ctx context.Context) {
	if n.network == nil {
		return
	}
	// Ignore cancellation, because the change is committed even if the client has stopped waiting.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), publishTimeout)
	defer cancel()
	r := n.replicas.System()
	if r.Await(ctx, time.Now()) != nil {
		<-ctx.Done()
		return
	}
	var missed atomic.Bool
	var wg sync.WaitGroup
	for _, s := range r.Servers() {
		to, ok := entity.ParseServerID(string(s.ID))
		if !ok || to.Node == n.ID() {
			continue
		}
		wg.Go(func() {
			client, err := n.links.Client(to.Node)
			if err == nil {
				err = client.SyncRegistry(ctx)
			}
			if err != nil {
				missed.Store(true)
			}
		})
	}
	wg.Wait()
	// A node that did not respond may keep using stale registry data for up to publishTimeout, so
	// wait for the full timeout. Do the same if the Raft configuration changed recently, because a
	// server that has just left the group may still be serving requests.
	if missed.Load() || r.ConfigAge() < publishTimeout {
		<-ctx.Done()
	}
}

// IsRegistryRecent reports whether this node's replica of the registry is known to contain every
// acknowledged change. It does not block.
func (n *Node) IsRegistryRecent() bool {
	r := n.replicas.System()
	return r != nil && (r.Standalone() || r.Recent(time.Now()))
}

// changesRegistry reports whether cmd can change registry data that is used to authorize requests.
func changesRegistry(app entity.AppID, cmd *command.Command) bool {
	return app == entity.Management && !cmd.KeepsVersion()
}

// serveSyncRegistry blocks until this node's replica of the registry is up to date.
func (n *Node) serveSyncRegistry(ctx context.Context) error {
	r := n.replicas.System()
	if r == nil {
		return replica.NotHere(entity.System)
	}
	ctx, cancel := context.WithTimeout(ctx, publishTimeout)
	defer cancel()
	return r.Await(ctx, time.Now())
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

package router

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// The registry is the management application, which stores organizations, applications,
// administrators and their tokens. Each node authorizes requests using its local replica of the
// registry, which may be slightly stale (see Router.Version). A registry change is therefore
// acknowledged only after every node has either applied it or stopped using its stale copy.

// publishTimeout is the maximum time to wait for unresponsive nodes to confirm a change to the
// registry (the management application). After this time, those nodes are guaranteed to have
// stopped using the old data. The timeout exceeds [replica.RecentAge] by 10% to allow for clock
// drift.
const publishTimeout = replica.RecentAge + replica.RecentAge/10

// Publish blocks until every node has stopped authorizing requests with outdated registry data.
func (rt *Router) Publish(ctx context.Context) {
	if rt.cfg.Links.Network() == nil {
		return
	}
	// Ignore cancellation, because the change is committed even if the client has stopped waiting.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), publishTimeout)
	defer cancel()
	r := rt.cfg.Replicas.System()
	if r.Await(ctx, time.Now()) != nil {
		<-ctx.Done()
		return
	}
	var missed atomic.Bool
	var wg sync.WaitGroup
	for _, s := range r.Servers() {
		to, ok := entity.ParseServerID(string(s.ID))
		if !ok || to.Node == rt.cfg.Members.Self() {
			continue
		}
		wg.Go(func() {
			client, err := rt.cfg.Links.Client(to.Node)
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

// changesRegistry reports whether cmd can change registry data that is used to authorize requests.
func changesRegistry(app entity.AppID, cmd *command.Command) bool {
	return app == entity.Management && !cmd.KeepsVersion()
}

// SyncRegistry blocks until this node's replica of the registry is up to date.
func (rt *Router) SyncRegistry(ctx context.Context) error {
	r := rt.cfg.Replicas.System()
	if r == nil {
		return replica.NotHere(entity.System)
	}
	ctx, cancel := context.WithTimeout(ctx, publishTimeout)
	defer cancel()
	return r.Await(ctx, time.Now())
}

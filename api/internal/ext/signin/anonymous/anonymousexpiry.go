package anonymous

import (
	"cmp"
	"context"
	"math"
	"sync"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/records"
	"github.com/trellisdb/trellis/api/internal/ext"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	anonymousSweepInterval = time.Hour
	anonymousPage          = 256 // number of markers read at a time
)

// startExpiring starts a goroutine that calls [Expire] every hour, unless the node's clock is in
// doubt. Closing the host stops the goroutine and waits for it to exit.
func startExpiring(h *ext.Host) {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			select {
			case <-ctx.Done():
				return
			case now := <-time.After(anonymousSweepInterval):
				if !h.Node.MayExpire() {
					continue
				}
				if err := Expire(ctx, h.Accounts, h.Cluster, now); err != nil && ctx.Err() == nil {
					h.Accounts.Log.Warn("failed to expire anonymous users; retrying in an hour", "error", err)
				}
			}
		}
	})
	h.OnClose(func(context.Context) {
		cancel()
		wg.Wait()
	})
}

// Expire deletes the anonymous users of all applications that have expired at the given
// time. It proposes the deletions through data, so that references and hooks apply as they do to an
// administrator's request. Several nodes can run it concurrently.
func Expire(ctx context.Context, s *accounts.Accounts, data cluster.Proposer, now time.Time) error {
	// The deadline also ensures that no deletion outlives its record in [directory.Upgrades].
	ctx, cancel := context.WithTimeout(ctx, anonymousSweepInterval)
	defer cancel()
	names, err := s.Directory.AllApplications(ctx, false, math.MaxInt32)
	for _, name := range names {
		app, appErr := s.Directory.ApplicationByID(ctx, name.ID)
		if appErr == nil {
			appErr = expireAnonymousIn(ctx, s, data, app, now.UnixMilli())
		}
		if err == nil && !fault.Is(appErr, fault.OrganizationApplicationNotFound) {
			err = appErr
		}
	}
	return err
}

// readAnonymousCount returns an application's counter with a renewed expiry.
func readAnonymousCount(ctx context.Context, s *accounts.Accounts, app entity.AppID) (records.Record[anonymousCount], error) {
	r, err := anonymousCounts.Get(records.Latest(ctx, s.Cluster), app, "")
	r.Expires = time.Now().Add(365 * day).UnixMilli()
	return r, err
}

func expireAnonymousIn(ctx context.Context, s *accounts.Accounts, data cluster.Proposer, app *directory.Application, now int64) error {
	before, err := readAnonymousCount(ctx, s, app.Number)
	if err != nil {
		return err
	}
	cutoff := now - int64(cmp.Or(app.SignIn.AnonymousExpiryDays, defaultAnonymousExpiryDays))*day.Milliseconds()
	live := int64(0)
	for after := ""; ; {
		markers, err := anonymousMarkers.List(records.Latest(ctx, s.Cluster), app.Number, records.Page{After: after, Limit: anonymousPage})
		if err != nil {
			return err
		}
		if len(markers) == 0 {
			break
		}
		for i := range markers {
			after = markers[i].Key
			deleted, err := expireUser(ctx, s, data, app.Number, after, cutoff, now)
			if err != nil && fault.ClientError(err) == nil {
				return err
			}
			if !deleted { // A reference or a hook can reject the deletion.
				live++
			}
		}
	}
	return records.Retry(func() error {
		count, err := readAnonymousCount(ctx, s, app.Number)
		if err != nil {
			return err
		}
		next := live + count.Value.Created - before.Value.Created
		if next == count.Value.Live {
			return nil
		}
		count.Value.Live = next
		change, err := count.Put()
		if err == nil {
			_, err = s.Do(ctx, app.Number, records.Change(change))
		}
		return err
	})
}

// expireUser deletes the user with the given UUID if its last use is before cutoff. Otherwise it
// copies the last use from the sessions to the marker, at most once a day, because sessions expire.
func expireUser(ctx context.Context, s *accounts.Accounts, data cluster.Proposer, app entity.AppID, user string, cutoff, now int64) (gone bool, err error) {
	r, err := anonymousMarkers.Get(records.Latest(ctx, s.Cluster), app, user)
	if err != nil {
		return false, err
	}
	if !r.Exists() {
		return true, nil
	}
	if r.Value.Used > now-day.Milliseconds() {
		return false, nil
	}
	a, err := s.Directory.FindAccount(ctx, app, user)
	if err != nil {
		return false, err
	}
	if a == nil {
		return false, nil
	}
	used := cmp.Or(r.Value.Used, now)
	for from := (entity.ID{}); ; {
		var sessions []directory.Session
		if sessions, from, err = s.Directory.Sessions(ctx, a, from, anonymousPage); err != nil {
			return false, err
		}
		for i := range sessions {
			used = max(used, sessions[i].LastUsed, sessions[i].Created)
		}
		if from.IsZero() {
			break
		}
	}
	if used < cutoff {
		upgrade := directory.Upgrades.Absent(user)
		notUpgraded := records.Change(upgrade.Unchanged())
		remove := command.DeleteEntity{Collection: accounts.UserRealm.Rules.Collection, Target: command.Target{ID: a.ID}}
		_, err := cluster.Do(ctx, data, command.Unrestricted(), app, command.Together{First: remove, Then: []command.Op{notUpgraded}})
		return err == nil, err
	}
	if used == r.Value.Used {
		return false, nil
	}
	change, err := accounts.PutOwned(r, a, anonymousMarker{used})
	if err == nil {
		_, err = s.Do(ctx, app, records.Change(change))
	}
	return false, err
}

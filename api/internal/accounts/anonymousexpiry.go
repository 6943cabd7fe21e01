package accounts

import (
	"cmp"
	"context"
	"errors"
	"math"
	"strings"
	"sync"
	"time"

	"github.com/trellisdb/trellis/api/internal/cluster"
	"github.com/trellisdb/trellis/api/internal/directory"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/tables"
)

const (
	anonymousSweepInterval = time.Hour
	anonymousPage          = 256 // number of markers read at a time
)

// StartExpiringAnonymous starts a goroutine that calls [Accounts.ExpireAnonymous] every hour. The
// returned function stops it and waits for it to exit.
func (s *Accounts) StartExpiringAnonymous(data cluster.Proposer) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			select {
			case <-ctx.Done():
				return
			case now := <-time.After(anonymousSweepInterval):
				if err := s.ExpireAnonymous(ctx, data, now); err != nil && ctx.Err() == nil {
					s.log.Warn("failed to expire anonymous users; retrying in an hour", "error", err)
				}
			}
		}
	})
	return func() { cancel(); wg.Wait() }
}

// ExpireAnonymous deletes the anonymous users of all applications that have expired at the given
// time. It proposes the deletions through data, so that references and hooks apply as they do to an
// administrator's request. Several nodes can run it concurrently.
func (s *Accounts) ExpireAnonymous(ctx context.Context, data cluster.Proposer, now time.Time) error {
	// The deadline also ensures that no deletion outlives a [directory.UpgradedRecord].
	ctx, cancel := context.WithTimeout(ctx, anonymousSweepInterval)
	defer cancel()
	names, err := s.dir.AllApplications(ctx, false, math.MaxInt32)
	for _, name := range names {
		app, failed := s.dir.ApplicationByID(ctx, name.ID)
		if failed == nil {
			failed = s.expireAnonymousIn(ctx, data, app, now.UnixMilli())
		}
		if err == nil && !fault.Is(failed, fault.OrganizationApplicationNotFound) {
			err = failed
		}
	}
	return err
}

// readAnonymousCount returns an application's counter, and its record with a renewed expiry.
func (s *Accounts) readAnonymousCount(ctx context.Context, app entity.AppID) (r authRecord, count anonymousCount, err error) {
	if r, err = s.readRecord(ctx, app, anonymousCountRecord); err == nil && r.exists() {
		err = r.decode(&count)
	}
	r.Expires = time.Now().Add(365 * day).UnixMilli()
	return r, count, err
}

func (s *Accounts) expireAnonymousIn(ctx context.Context, data cluster.Proposer, app *directory.Application, now int64) error {
	_, before, err := s.readAnonymousCount(ctx, app.Number)
	if err != nil {
		return err
	}
	cutoff := now - int64(cmp.Or(app.SignIn.AnonymousExpiryDays, defaultAnonymousExpiryDays))*day.Milliseconds()
	live := int64(0)
	for after := ""; ; {
		names, err := s.anonymousMarkers(ctx, app.Number, after)
		if err != nil {
			return err
		}
		if len(names) == 0 {
			break
		}
		for _, after = range names {
			deleted, err := s.expireUser(ctx, data, app.Number, after, cutoff, now)
			if err != nil && fault.ClientError(err) == nil {
				return err
			}
			if !deleted { // A reference or a hook can reject the deletion.
				live++
			}
		}
	}
	return retryOnConflict(func() error {
		r, count, err := s.readAnonymousCount(ctx, app.Number)
		next := anonymousCount{live + count.Created - before.Created, count.Created}
		if err != nil || next == count {
			return err
		}
		change, err := r.put(nil, next)
		if err == nil {
			_, err = s.do(ctx, app.Number, changeRecords(change))
		}
		return err
	})
}

// anonymousMarkers returns one page of the names of anonymous markers that follow the given name.
func (s *Accounts) anonymousMarkers(ctx context.Context, app entity.AppID, after string) (names []string, err error) {
	err = cluster.Read(ctx, s.cluster, app, func(v *storage.View) error {
		lower := tables.Records.In(app).Key(v.Partition(), cmp.Or(after, entity.AnonymousRecordPrefix)+"\x00")
		it, err := v.Scan(lower, tables.Records.In(app).Key(v.Partition(), entity.AnonymousRecordPrefix+"\xff"))
		if err != nil {
			return err
		}
		for ok := it.First(); ok && len(names) < anonymousPage; ok = it.Next() {
			name, _, _ := tables.Decode(tables.Records.In(app), it.Key(), it.Value())
			names = append(names, name)
		}
		return errors.Join(it.Err(), it.Close())
	})
	return names, err
}

// expireUser deletes the user with the given marker if its last use is before cutoff. Otherwise it
// copies the last use from the sessions to the marker, at most once a day, because sessions expire.
func (s *Accounts) expireUser(ctx context.Context, data cluster.Proposer, app entity.AppID, name string, cutoff, now int64) (gone bool, err error) {
	r, err := s.readRecord(ctx, app, name)
	if err != nil || !r.exists() {
		return err == nil, err
	}
	var marker anonymousMarker
	if err := r.decode(&marker); err != nil || marker.Used > now-day.Milliseconds() {
		return false, err
	}
	a, err := s.dir.FindAccount(ctx, app, strings.TrimPrefix(name, entity.AnonymousRecordPrefix))
	if err != nil || a == nil {
		return false, err
	}
	used := cmp.Or(marker.Used, now)
	for from := (entity.ID{}); ; {
		var sessions []directory.Session
		if sessions, from, err = s.dir.Sessions(ctx, a, from, anonymousPage); err != nil {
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
		notUpgraded := changeRecords(command.RecordChange{Name: directory.UpgradedRecord(a.ID), CheckOnly: true})
		remove := command.DeleteEntity{Collection: users.rules.Collection, Target: command.Target{ID: a.ID}}
		_, err := cluster.Do(ctx, data, command.Unrestricted(), app, command.Together{First: remove, Then: []command.Op{notUpgraded}})
		return err == nil, err
	}
	if used == marker.Used {
		return false, nil
	}
	change, err := r.put(a, anonymousMarker{used})
	if err == nil {
		_, err = s.do(ctx, app, changeRecords(change))
	}
	return false, err
}

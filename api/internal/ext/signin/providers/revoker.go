package providers

import (
	"cmp"
	"context"
	"errors"
	"math"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trellisdb/trellis/api/internal/base/background"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/records"
	"github.com/trellisdb/trellis/api/internal/ext"
	"github.com/trellisdb/trellis/api/internal/ext/signin/idp"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/internal/backoff"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/metrics"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// taskRevokeGrants is the kind of the [revoker]'s task. Nodes of earlier releases skip it.
const taskRevokeGrants = "revoke-apple-grants"

const (
	defaultScanInterval = 15 * time.Second
	// scanDelayPerGrant lengthens the interval of a large application, so that its scans use a
	// constant share of the CPU.
	scanDelayPerGrant = 10 * time.Millisecond
	maxScanInterval   = time.Hour
	grantPage         = 256 // number of grants read at a time

	maxRevocationBackoff = time.Hour
	// maxFailureDuration is the time after its first failed revocation at which a grant expires.
	maxFailureDuration = 7 * 24 * time.Hour
)

// revoker revokes the grants of Apple identities that are no longer linked to a user, as Apple
// requires when an account is deleted.
//
// Each application with grants has one permanent task, which compares them with the links. Many
// commands remove links, including cascades, imports and password resets, and the comparison covers
// all of them. A grant's record is removed only after Apple has confirmed the revocation.
type revoker struct {
	accounts *accounts.Accounts
	client   Client
	interval time.Duration
	results  *prometheus.CounterVec
}

func newRevoker(h *ext.Host, cfg Config) *revoker {
	results := metrics.CounterVec(h.Metrics, "trellis_apple_revocations_total",
		"Attempts to revoke the Sign in with Apple authorization of a deleted or unlinked user, by result.", "result")
	results.WithLabelValues("success")
	results.WithLabelValues("failure")
	return &revoker{accounts: h.Accounts, client: cfg.Client, interval: cmp.Or(cfg.Revocation.Interval, defaultScanInterval), results: results}
}

// task returns the kind of the task. It has no retry limit, because only problems in the cluster
// make it fail, and no timeout, because a step waits for any number of calls to Apple.
func (r *revoker) task() background.Kind {
	return background.Kind{Name: taskRevokeGrants, Run: r.scan, Timeout: math.MaxInt64 / 2, MaxAttempts: math.MaxInt}
}

// scan checks all grants of the task's application. It writes nothing unless a grant needs it.
func (r *revoker) scan(ctx context.Context, t *entity.Task, host background.Host) (background.Step, error) {
	app, err := r.accounts.Directory.ApplicationByNumber(ctx, t.App)
	if fault.Is(err, fault.OrganizationApplicationNotFound) { // The application may be restored.
		return r.idle(0), nil
	}
	if err != nil {
		return background.Step{}, err
	}
	count := 0
	released := false
	for after := ""; ctx.Err() == nil; {
		page, err := readGrantPage(host, t.App, after)
		if err != nil {
			return background.Step{}, err
		}
		if len(page.due) > 0 && !released {
			host.Release()
			released = true
		}
		for _, key := range page.due {
			if err := r.reconcile(ctx, app, key); err != nil {
				return background.Step{}, err
			}
		}
		count += page.count
		if page.count < grantPage {
			break
		}
		after = page.last
	}
	return r.idle(count), ctx.Err()
}

// idle returns the step that waits for the next scan of the given number of grants.
func (r *revoker) idle(grants int) background.Step {
	delay := min(time.Duration(grants)*scanDelayPerGrant, maxScanInterval)
	return background.Step{Idle: true, NotBefore: time.Now().Add(max(delay, r.interval))}
}

// scannedGrants is the result of checking one page of grants.
type scannedGrants struct {
	count int
	last  string   // key of the last grant
	due   []string // keys of the grants that need an action
}

// readGrantPage checks the grants that follow the given key in the local replica.
func readGrantPage(host background.Host, app entity.AppID, after string) (page scannedGrants, err error) {
	view, err := host.View()
	if err != nil {
		return page, err
	}
	err = cluster.WithView(view, func(v *storage.View) error {
		return grantRecords.Scan(v, app, records.Page{After: after, Limit: grantPage}, func(h *records.Header) error {
			page.count++
			page.last = h.Key
			_, action, err := readGrant(v, app, h.Key)
			if action != keepGrant {
				page.due = append(page.due, h.Key)
			}
			return err
		})
	})
	return page, err
}

// grantAction is the next action that a grant needs.
type grantAction int

const (
	keepGrant    grantAction = iota
	confirmGrant             // the identity has been linked, so the grace period or the retries end
	revokeGrant
)

// readGrant reads a grant and decides on its next action.
func readGrant(v *storage.View, app entity.AppID, key string) (records.Record[storedGrant], grantAction, error) {
	grant, err := grantRecords.Read(v, app, key)
	if err != nil {
		return grant, keepGrant, err
	}
	if !grant.Exists() {
		return grant, keepGrant, nil
	}
	linked, err := isLinked(v, app, &grant)
	if err != nil {
		return grant, keepGrant, err
	}
	switch {
	case linked && grant.Value.NotBefore != 0:
		return grant, confirmGrant, nil
	case linked, grant.Value.NotBefore > time.Now().UnixMilli():
		return grant, keepGrant, nil
	}
	users, _, err := storage.SettingsByName(v, app, accounts.UserRealm.Rules.Collection)
	if err != nil {
		return grant, keepGrant, err
	}
	if strings.HasPrefix(users.UpdatedBy, entity.RestoreLockPrefix) { // The user may be restored.
		return grant, keepGrant, nil
	}
	return grant, revokeGrant, nil
}

// reconcile performs the next action of a grant. It reads the grant again, linearizably, because a
// revocation cannot be undone.
func (r *revoker) reconcile(ctx context.Context, app *directory.Application, key string) error {
	var grant records.Record[storedGrant]
	var action grantAction
	err := records.Latest(ctx, r.accounts.Cluster).Read(app.Number, func(v *storage.View) (err error) {
		grant, action, err = readGrant(v, app.Number, key)
		return err
	})
	if err != nil {
		return err
	}
	var change command.RecordChange
	switch action {
	case keepGrant:
		return nil
	case confirmGrant:
		grant.Value.NotBefore = 0
		grant.Value.Failures = 0
		grant.Expires = 0
		change, err = grant.Put()
	case revokeGrant:
		change, err = r.attempt(ctx, app, &grant)
	}
	if err != nil {
		return err
	}
	_, err = r.accounts.Do(ctx, app.Number, records.Change(change))
	if fault.Is(err, fault.Conflict) { // A sign-in or a key rotation has rewritten the record.
		return nil
	}
	return err
}

// attempt tries to revoke a grant. It returns the change that removes the grant, or that schedules
// the next attempt.
func (r *revoker) attempt(ctx context.Context, app *directory.Application, grant *records.Record[storedGrant]) (command.RecordChange, error) {
	err := r.revoke(ctx, app, grant)
	if err == nil {
		r.results.WithLabelValues("success").Inc()
		return grant.Remove(), nil
	}
	if ctx.Err() != nil {
		return command.RecordChange{}, ctx.Err()
	}
	now := time.Now()
	grant.Expires = cmp.Or(grant.Expires, now.Add(maxFailureDuration).UnixMilli())
	grant.Value.NotBefore = now.Add(backoff.Delay(r.interval, maxRevocationBackoff, grant.Value.Failures)).UnixMilli()
	grant.Value.Failures++
	r.results.WithLabelValues("failure").Inc()
	r.accounts.Log.Warn("failed to revoke authorization at Apple; retrying",
		"app", app.ID, "provider", grant.Value.Provider, "attempt", grant.Value.Failures, "until", time.UnixMilli(grant.Expires), "error", err)
	return grant.Put()
}

// revoke sends a grant's refresh token to the provider that issued it, and to no other issuer.
func (r *revoker) revoke(ctx context.Context, app *directory.Application, grant *records.Record[storedGrant]) error {
	all, _, err := ProviderSettings(ctx, r.accounts, app.ID)
	if err != nil {
		return err
	}
	settings := all[grant.Value.Provider]
	if settings == nil || r.client == nil {
		return errors.New("provider is no longer configured")
	}
	p, err := ReadProvider(grant.Value.Provider, settings)
	if err != nil {
		return err
	}
	if p.Type != providerApple || p.Issuer != grant.Value.Issuer {
		return errors.New("provider has another type or issuer than the authorization")
	}
	token, err := grant.Open(r.accounts.Directory)
	if err != nil {
		return err
	}
	return r.client.Revoke(ctx, p, idp.AppleGrant{ClientID: grant.Value.ClientID, RefreshToken: string(token)})
}

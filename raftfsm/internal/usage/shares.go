package usage

import (
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// This file keeps one user from exhausting a limit that an application's users have in common. Any
// user can fill the limit. Above it is a reserve, of which each user can take only a share. Nothing
// is recorded below the limit, so shares cost ordinary writes nothing. They need no storage quota.

// These constants are part of the replication protocol.
const (
	shareDivisor   = 16                     // ratio of a limit to a user's share
	reserveDivisor = 2                      // ratio of a limit to its reserve
	priceReset     = 100 * work.Microsecond // cost of deleting all shares of a resource
)

// Resource is a [tables.Allowance] or one of the following counts. The values are stored.
type Resource byte

// Resources that are not measured in bytes.
const (
	CollectionCount Resource = 128 + iota
	CallCount
	TaskCount
)

// Level is an application's current use of a resource.
type Level struct {
	App         entity.AppID
	Resource    Resource
	Used, Limit uint64
}

// Level returns the current use of an allowance.
func (l *Ledger) Level(app entity.AppID, a tables.Allowance) Level {
	return Level{App: app, Resource: Resource(a), Used: l.Used(app, a), Limit: a.Limit(l.Quota(app))}
}

// ExceedsReserve reports whether the reserve is exhausted. c multiplies its size.
func (v Level) ExceedsReserve(c Ceiling) bool {
	return v.Used > v.Limit+uint64(c)*v.Limit/reserveDivisor
}

// ChargeShare records that a user has changed the use of a resource by delta, which v already
// includes. The zero ID represents all guests.
func (l *Ledger) ChargeShare(v Level, user entity.ID, delta int64) {
	if delta == 0 || v.Used <= v.Limit {
		return
	}
	shares := tables.Shares.In(v.App).Of(byte(v.Resource))
	excess := int64(v.Used - v.Limit) // #nosec G115 -- a small multiple of entity.MaxQuota at most
	if delta >= excess {              // The reserve was unused, so all recorded shares are outdated.
		l.meter.Add(priceReset)
		l.batch.DeleteRange(shares.Range(l.partition))
	}
	l.meter.Add(priceMeasuredKey)
	taken, _, err := shares.Get(l.batch, user)
	if !l.failed(err) {
		putByteCount(l, shares, user, min(max(taken+delta, 0), excess))
	}
}

// ExceedsShare reports whether a user has taken more than a share, or the reserve is exhausted. c
// multiplies the size of both.
func (l *Ledger) ExceedsShare(v Level, user entity.ID, c Ceiling) bool {
	share := uint64(c) * v.Limit / shareDivisor
	if v.Used <= v.Limit+share {
		return false
	}
	taken, _, err := tables.Shares.In(v.App).Of(byte(v.Resource)).Get(l.batch, user)
	l.failed(err)
	return uint64(max(taken, 0)) > share || v.ExceedsReserve(c)
}

// RemoveShares deletes the records of a deleted user's shares.
func (l *Ledger) RemoveShares(app entity.AppID, user entity.ID) {
	resources := []Resource{CollectionCount, CallCount, TaskCount, Resource(tables.CallBytes), Resource(tables.TaskBytes)}
	for a := tables.OutcomeBytes; a <= tables.LastAllowance; a++ {
		if hasShares(a) {
			resources = append(resources, Resource(a))
		}
	}
	for _, r := range resources {
		l.meter.Add(priceMeasuredKey)
		shares := tables.Shares.In(app).Of(byte(r))
		if found, err := shares.Has(l.batch, user); !l.failed(err) && found {
			shares.Delete(l.batch, user)
		}
	}
}

// hasShares reports whether [Ledger.CheckAllowances] applies shares to an allowance. The data of an
// account has its own limits, and only administrators start jobs.
func hasShares(a tables.Allowance) bool {
	return a.Rejects() && a != tables.AccountBytes && a != tables.JobBytes
}

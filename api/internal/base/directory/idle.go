package directory

import (
	"context"
	"crypto/sha256"
	"sync"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// tokenUsage records when this node has seen a token being used. It is tracked only for users who
// have a role with an idle timeout.
type tokenUsage struct {
	mu       sync.Mutex
	last     int64 // time of the last use, in milliseconds since the Unix epoch
	longest  int64 // longest gap between two uses, in milliseconds
	recorded int64 // last-use time that was most recently written to the token's record
}

// recordsPerIdleTimeout limits how often a token's last-use time is written to storage: at most
// this many times within one idle timeout period. Other nodes see only the stored time, so they may
// overestimate how long the token has been idle by up to timeout/recordsPerIdleTimeout.
const recordsPerIdleTimeout = 20

// idle records a use of the principal's token. It reports whether the gap between any two
// consecutive uses, on any node, has exceeded limit milliseconds.
func (d *Directory) idle(ctx context.Context, app entity.AppID, p *auth.Principal, limit int64) (bool, error) {
	if p.Token == "" {
		return false, nil
	}
	hash := sha256.Sum256([]byte(p.Token))
	u, _, ok := d.usages.get(hash)
	if !ok {
		u = new(tokenUsage)
		d.usages.put(hash, u, 0)
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	now := time.Now().UnixMilli()
	// The token may have been used more recently on another node, so check its stored record.
	if u.last == 0 || now-u.last > limit {
		if err := d.loadUsage(ctx, app, hash, u); err != nil {
			return false, err
		}
	}
	longer := now-u.last > u.longest
	u.longest = max(u.longest, now-u.last)
	u.last = max(u.last, now)
	if now-u.recorded > limit/recordsPerIdleTimeout || (longer && u.longest > limit) {
		// A full disk must not prevent reads. Without this record, other nodes can only overestimate
		// the time for which the token has been idle.
		_, err := d.propose(ctx, app, command.TouchToken{Hash: hash, Accessed: u.last, Inactive: u.longest})
		if err == nil {
			u.recorded = u.last
		} else if !fault.Is(err, fault.DiskFull) {
			return false, err
		}
	}
	return u.longest > limit, nil
}

// loadUsage updates u from the token's stored record.
func (d *Directory) loadUsage(ctx context.Context, app entity.AppID, hash [32]byte, u *tokenUsage) error {
	return d.withView(ctx, app, func(v *storage.View) error {
		t, ok, err := tables.Tokens.In(app).Get(v, hash)
		if err != nil {
			return wrapRead("read token", err)
		}
		if !ok {
			return nil
		}
		u.last = max(u.last, t.Accessed, t.Created)
		u.longest = max(u.longest, t.Inactive)
		u.recorded = max(u.recorded, t.Accessed)
		return nil
	})
}

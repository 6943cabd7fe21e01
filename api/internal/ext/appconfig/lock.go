package appconfig

import (
	"time"

	"github.com/trellisdb/trellis/api/internal/base/records"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
)

const (
	lockLifetime = 30 * time.Second
	maxLockID    = 64 // in bytes
	lockKey      = "lock"
)

// deployLock is a lease that keeps the requests of two deployments from interleaving.
type deployLock struct {
	ID      string `json:"id"`
	Started int64  `json:"started"` // in Unix milliseconds
}

var deployLocks = records.Declare[deployLock]("deploy/", records.Unlimited)

func lockID(c *route.Call) (string, error) {
	id := c.Req.Query("id")
	if id == "" || len(id) > maxLockID {
		return "", invalid("parameter id must be 1 to %d bytes long", maxLockID)
	}
	return id, c.InitializeApp()
}

func acquireLock(c *route.Call) (*wire.Response, error) {
	id, err := lockID(c)
	if err != nil {
		return nil, err
	}
	err = deployLocks.Update(c, c.App.Number, lockKey, func(r *records.Record[deployLock]) error {
		switch {
		case r.Value.ID == id:
		case r.Exists():
			return fault.New(fault.Conflict, "another deployment has been in progress since %s", time.UnixMilli(r.Value.Started).UTC().Format(time.RFC3339))
		case c.Req.Query("renew") == "true":
			return fault.New(fault.Conflict, "deployment lock has expired")
		default:
			r.Value = deployLock{id, c.Now()}
		}
		r.Expires = c.Now() + lockLifetime.Milliseconds()
		return nil
	})
	if err != nil {
		return nil, err
	}
	return wire.Management("acquire deployment lock"), nil
}

func releaseLock(c *route.Call) (*wire.Response, error) {
	id, err := lockID(c)
	if err != nil {
		return nil, err
	}
	lock, err := deployLocks.Get(c, c.App.Number, lockKey)
	if err == nil && lock.Value.ID == id {
		err = c.Apply(records.Change(lock.Remove()))
	}
	if err != nil {
		return nil, err
	}
	return wire.Management("release deployment lock"), nil
}

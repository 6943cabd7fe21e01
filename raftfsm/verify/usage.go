package verify

import (
	"bytes"
	"maps"
	"slices"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/internal/usage"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// appUsage compares the usage counters of one application with a recount.
type appUsage struct {
	enabled         bool
	stored, recount entity.Usage
	users           map[entity.ID]int64 // recount of each user's usage, minus the stored counter
}

// startUsage starts the recount of the current application.
func (c *checker) startUsage() (err error) {
	c.usage = appUsage{users: map[entity.ID]int64{}}
	c.usage.stored, c.usage.enabled, err = tables.Usage.In(c.app).Get(c.view)
	if fault.Is(err, fault.Corrupt) {
		return nil // tableRecord reports the malformed record.
	}
	return err
}

// recount adds a record to the recount. The check for the key's kind reports a malformed record.
func (c *checker) recount(k, v []byte) {
	u := &c.usage
	if !u.enabled || !usage.IsCounted(&u.stored, k) {
		return
	}
	size, _ := storage.RecordUsage(k, v)
	u.recount.Bytes += size
	if keys.KindOf(k) == keys.KindBlob {
		u.recount.FileBytes += size
	}
}

// validCount reports a problem and returns false unless n is positive and the application's usage
// is being counted.
func (c *checker) validCount(k []byte, n int64) bool {
	if !c.usage.enabled {
		c.problem(k, "usage record of application %d is missing or malformed", c.app)
	} else if n <= 0 {
		c.problem(k, "malformed usage counter")
	}
	return c.usage.enabled && n > 0
}

func (c *checker) userUsage(k []byte, user entity.ID, n *int64) error {
	if c.pending.Activated || c.validCount(k, *n) { // Until the user is charged, a deletion can credit too much.
		c.usage.users[user] -= *n
	}
	return nil
}

func (c *checker) reservation(k []byte, blob entity.ID, n *int64) error {
	if !c.validCount(k, *n) {
		return nil
	}
	c.usage.recount.Bytes += *n
	c.usage.recount.FileBytes += *n
	b, _, err := tables.Blobs.In(c.app).Get(c.view, blob)
	isUploaded := b.State == entity.BlobOpen || b.State == entity.BlobUploading
	return c.require(isUploaded, err, k, "space is reserved for blob %s, which is not being uploaded", blob)
}

// userReservation adds a file that is being stored to the recount of the user who uploads it.
func (c *checker) userReservation(k []byte, blob entity.ID, r *entity.UserReservation) error {
	c.usage.users[r.User] += r.Bytes
	reserved, _, err := tables.Reservations.In(c.app).Get(c.view, blob)
	return c.require(r.Bytes <= reserved, err, k, "user %s is charged more than is reserved for blob %s", r.User, blob)
}

// creator adds an entity and its file to the recount of the user who created the entity.
func (c *checker) creator(k []byte, end entity.End, user *entity.ID) error {
	c.usage.recount.Creators++
	e, found, err := storage.ReadEntity(c.view, c.app, end.Collection, end.Seq)
	if err != nil {
		return err
	}
	if !found {
		c.problem(k, "creator is recorded for nonexistent entity %d of collection %d", end.Seq, end.Collection)
		return nil
	}
	c.usage.users[*user] += e.Usage()
	if e.Blob.IsZero() {
		return nil
	}
	b, _, err := tables.Blobs.In(c.app).Get(c.view, e.Blob)
	c.usage.users[*user] += b.Usage()
	return err
}

// connectionCreator adds a connection to the recount of the user who created it.
func (c *checker) connectionCreator(k []byte, edge entity.Seq, user *entity.ID) error {
	c.usage.recount.Creators++
	c.usage.users[*user] += entity.ConnectionUsage
	if edge >= c.nextEdge {
		c.problem(k, "creator is recorded for unallocated edge %d", edge)
	}
	return nil
}

// endUsage compares the counters of the current application with the recount.
func (c *checker) endUsage() {
	u, p := &c.usage, c.view.Partition()
	if s, r := &u.stored, &u.recount; s.Bytes != r.Bytes || s.FileBytes != r.FileBytes || s.Creators != r.Creators {
		c.problem(tables.Usage.In(c.app).Key(p), "stored usage is %d bytes (files: %d, creators: %d), but found %d bytes (files: %d, creators: %d)",
			s.Bytes, s.FileBytes, s.Creators, r.Bytes, r.FileBytes, r.Creators)
	}
	for _, user := range slices.SortedFunc(maps.Keys(u.users), func(a, b entity.ID) int { return bytes.Compare(a[:], b[:]) }) {
		if difference := u.users[user]; difference != 0 {
			c.problem(tables.UserUsage.In(c.app).Key(p, user), "stored usage of user %s differs from the recount by %d bytes", user, -difference)
		}
	}
}

package verify

import (
	"bytes"
	"encoding/binary"
	"maps"
	"slices"

	"github.com/trellisdb/trellis/raftfsm/internal/usage"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/keys"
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
	c.usage.stored, c.usage.enabled, err = storage.ReadUsage(c.view, c.app)
	if fault.Is(err, fault.Corrupt) {
		return nil // usageKey reports the malformed record.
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
	if u.recount.Bytes += size; keys.KindOf(k) == keys.KindBlob {
		u.recount.FileBytes += size
	}
}

// usageKey checks a key of kind [keys.KindUsage].
func (c *checker) usageKey(k, v []byte) error {
	typ, rest, _ := keys.DecodeUsage(k)
	n, size := binary.Varint(v)
	isCount := len(rest) == len(entity.ID{}) && size == len(v) && n > 0
	end, isEnd := keys.DecodeEnd(rest)
	switch {
	case !c.usage.enabled:
		c.problem(k, "usage record of application %d is missing or malformed", c.app)
	case typ == keys.UsageTotal && len(rest) == 0:
	case typ == keys.UsageUser && isCount:
		c.usage.users[entity.ID(rest)] -= n
	case typ == keys.UsageReservation && isCount:
		c.usage.recount.Bytes += n
		c.usage.recount.FileBytes += n
		b, _, err := storage.ReadBlob(c.view, c.app, entity.ID(rest))
		if err == nil && b.State != entity.BlobOpen {
			c.problem(k, "space is reserved for blob %s, which is not being uploaded", entity.ID(rest))
		}
		return err
	case typ == keys.UsageCreator && isEnd && len(v) == len(entity.ID{}):
		return c.creator(k, end, entity.ID(v))
	default:
		c.problem(k, "malformed usage key or value")
	}
	return nil
}

// creator adds an entity and its file to the recount of the user who created the entity.
func (c *checker) creator(k []byte, end entity.End, user entity.ID) error {
	c.usage.recount.Creators++
	e, found, err := storage.ReadEntity(c.view, c.app, end.Collection, end.Seq)
	if err != nil {
		return err
	}
	if !found {
		c.problem(k, "creator is recorded for nonexistent entity %d of collection %d", end.Seq, end.Collection)
		return nil
	}
	c.usage.users[user] += e.Usage()
	if e.Blob.IsZero() {
		return nil
	}
	b, _, err := storage.ReadBlob(c.view, c.app, e.Blob)
	c.usage.users[user] += b.Usage()
	return err
}

// endUsage compares the counters of the current application with the recount.
func (c *checker) endUsage() {
	u, p := &c.usage, c.view.Partition()
	if s, r := &u.stored, &u.recount; s.Bytes != r.Bytes || s.FileBytes != r.FileBytes || s.Creators != r.Creators {
		c.problem(keys.AppendUsage(nil, p, c.app), "stored usage is %d bytes (files: %d, creators: %d), but found %d bytes (files: %d, creators: %d)",
			s.Bytes, s.FileBytes, s.Creators, r.Bytes, r.FileBytes, r.Creators)
	}
	for _, user := range slices.SortedFunc(maps.Keys(u.users), func(a, b entity.ID) int { return bytes.Compare(a[:], b[:]) }) {
		if difference := u.users[user]; difference != 0 {
			c.problem(keys.AppendUserUsage(nil, p, c.app, user), "stored usage of user %s differs from the recount by %d bytes", user, -difference)
		}
	}
}

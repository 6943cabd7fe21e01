package verify

import (
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// lists holds the state for checking the activity lists (feeds and outboxes) of the current
// application.
type lists struct {
	activities entity.CollectionID
	owners     [2]entity.CollectionID // IDs of the users and groups collections; 0 if the collection does not exist
	last       entity.End             // most recently checked list owner
}

// loadLists initializes c.lists for an application.
func (c *checker) loadLists(app entity.AppID) (err error) {
	c.lists = lists{}
	for name, id := range map[string]*entity.CollectionID{
		"activities": &c.lists.activities, "users": &c.lists.owners[0], "groups": &c.lists.owners[1],
	} {
		if *id, _, err = storage.ReadBuiltInID(c.view, app, name); err != nil {
			return err
		}
	}
	return nil
}

// listed checks an entry in a feed or outbox. The scan visits all task keys before any such entry,
// so c.pendingCleanup already lists every deleted entity whose entries are waiting to be removed.
func (c *checker) listed(k, v []byte) error {
	owner, list, published, seq, ok := keys.DecodeListed(k)
	validList := list == keys.Outbox || list == keys.Feed
	if !ok || len(v) != 0 || !validList {
		c.problem(k, "malformed activity list entry")
		return nil
	}
	c.report.Listed++
	reverseTime, hasReverse, err := storage.Listed(c.view, c.app, seq, owner, list)
	if err != nil {
		return err
	}
	if !hasReverse || reverseTime != published {
		c.problem(k, "activity %d is listed with publication time %d but has no matching reverse entry", seq, published)
	}
	if owner != c.lists.last {
		c.lists.last = owner
		if owner.Collection == 0 || (owner.Collection != c.lists.owners[0] && owner.Collection != c.lists.owners[1]) {
			c.problem(k, "activity list belongs to entity %d of collection %d, which is not a user or group", owner.Seq, owner.Collection)
		}
		if err := c.existsOrPendingCleanup(k, owner); err != nil {
			return err
		}
	}
	return c.existsOrPendingCleanup(k, entity.End{Collection: c.lists.activities, Seq: seq})
}

// existsOrPendingCleanup checks that an entity referenced by an activity list exists. A deleted
// entity is also accepted if a pending task will remove the references to it.
func (c *checker) existsOrPendingCleanup(k []byte, end entity.End) error {
	if _, pending := c.pendingCleanup[appEnd{c.app, end}]; pending {
		return nil
	}
	_, ok, err := storage.ReadEntity(c.view, c.app, end.Collection, end.Seq)
	if err != nil {
		return err
	}
	if !ok {
		c.problem(k, "activity list refers to nonexistent entity %d of collection %d", end.Seq, end.Collection)
	}
	return nil
}

// listedIn checks a reverse entry, which maps an activity to a list that contains it.
func (c *checker) listedIn(k, v []byte) error {
	seq, owner, list, ok := keys.DecodeListedIn(k)
	published, valid := keys.DecodePublished(v)
	if !ok || !valid {
		c.problem(k, "malformed reverse entry for an activity list")
		return nil
	}
	c.key = keys.AppendListed(c.key[:0], c.view.Partition(), c.app, owner, list, published, seq)
	_, ok, err := c.get(c.key)
	if err != nil {
		return err
	}
	if !ok {
		c.problem(c.key, "missing list entry for activity %d, which is referenced by key %x", seq, k)
	}
	return nil
}

package load

import (
	"bytes"
	"errors"
	"maps"
	"slices"
	"sync"

	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// AppCounts holds the number of applications in each partition.
type AppCounts map[appClass]int

// Regular returns the number of applications in partition p that are not sandboxes.
func (c AppCounts) Regular(p entity.Partition) int { return c[appClass{p, false}] }

// Sandboxes returns the number of sandboxes in partition p.
func (c AppCounts) Sandboxes(p entity.Partition) int { return c[appClass{p, true}] }

// CountApplications counts the applications that are not deleted. In a large cluster, deletions and
// moves may be counted late.
func (t *Tracker) CountApplications() (AppCounts, error) {
	return t.appCounter.count(t.cfg.Store.State())
}

// appsPerBlock is the maximum number of applications in an [appBlock].
const appsPerBlock = 64

// appClass is the key by which applications are counted.
type appClass struct {
	partition entity.Partition
	sandbox   bool
}

// appBlock caches the classes of consecutive application records.
type appBlock struct {
	start []byte // lower bound of the records' keys
	apps  []appClass
}

// appCounter counts the applications that are not deleted. After its first use, its cost does not
// depend on their number: it reads the first block, which has the newest records, and two other
// blocks in rotation. With more than three blocks, deletions and moves are therefore counted late.
type appCounter struct {
	mu     sync.Mutex
	blocks []appBlock
	older  int // index of the block that the rotation has read last
	counts AppCounts
}

func (c *appCounter) count(state *storage.State) (_ AppCounts, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	view := state.View(entity.System)
	defer func() { err = errors.Join(err, view.Close()) }()
	records, found, err := storage.ReadCollectionID(view, entity.Management, command.Applications().Collection)
	if err != nil {
		return nil, err
	}
	if !found {
		return nil, nil
	}
	lower, upper := keys.EntityRange(entity.System, entity.Management, records.FirstStorage())
	if c.blocks == nil {
		c.blocks = []appBlock{{start: lower}}
		c.counts = AppCounts{}
	}
	if err := c.reread(view, 0, upper); err != nil {
		return maps.Clone(c.counts), err
	}
	for i := 0; i < min(2, len(c.blocks)-1); i++ {
		c.older = c.older%(len(c.blocks)-1) + 1
		if err := c.reread(view, c.older, upper); err != nil {
			return maps.Clone(c.counts), err
		}
	}
	return maps.Clone(c.counts), nil
}

// reread reads block i again, and splits it in half whenever it is full. upper is the upper bound
// of all records.
func (c *appCounter) reread(view *storage.View, i int, upper []byte) error {
	if i+1 < len(c.blocks) {
		upper = c.blocks[i+1].start
	}
	for _, class := range c.blocks[i].apps {
		c.counts[class]--
	}
	c.blocks[i].apps = c.blocks[i].apps[:0]
	var middle []byte // key at which the second half of the block starts
	return view.Each(c.blocks[i].start, upper, func(key, value []byte) error {
		record, err := entity.DecodeRecord(value)
		if err != nil {
			return err
		}
		if apps := c.blocks[i].apps; len(apps) == appsPerBlock {
			c.blocks[i].apps = apps[:appsPerBlock/2]
			i++
			c.blocks = slices.Insert(c.blocks, i, appBlock{middle, slices.Clone(apps[appsPerBlock/2:])})
		}
		if len(c.blocks[i].apps) == appsPerBlock/2 {
			middle = bytes.Clone(key)
		}
		a, err := command.ApplicationOf(&record)
		open, _ := jsontext.Find(record.JSON, "open")
		class := appClass{a.Partition, string(open.Value) == "true"}
		c.blocks[i].apps = append(c.blocks[i].apps, class)
		c.counts[class]++
		return err
	})
}

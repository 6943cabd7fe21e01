// Package verify checks a partition for corruption, that is, for data that is malformed or
// inconsistent with other data in the partition.
//
// It checks the invariants of the state machine on any view of a partition, whether from a running
// node, a data directory or a backup. It never modifies or repairs data. The checker scans all keys
// once, in order, and validates each key according to its table or kind. Sums and counts are
// compared after the scan.
package verify

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"hash/maphash"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// maxProblems is the maximum number of problems listed in a report. Further problems are only
// counted.
const maxProblems = 1000

// Report contains statistics about a partition and the problems found in it.
type Report struct {
	Partition    entity.Partition
	Applied      uint64
	Keys         uint64
	Applications uint64
	Collections  uint64
	Entities     uint64
	Edges        uint64
	Listed       uint64 // number of activity list entries
	Tasks        uint64
	Blobs        uint64
	Found        uint64    // total number of problems found
	Problems     []Problem // the first problems found, up to a fixed limit
}

// Problem describes a key that is malformed or inconsistent with other data in the partition.
type Problem struct {
	Key         []byte
	Description string
}

// String returns the key in hexadecimal, followed by the description.
func (p Problem) String() string { return fmt.Sprintf("key %x: %s", p.Key, p.Description) }

// Partition scans an entire partition and verifies its invariants, for example that every entity
// has its index entries, every edge is listed at both endpoints, and every counter has the correct
// sum. Violations are listed in the report. An error is returned only if the partition could not be
// read.
func Partition(ctx context.Context, v *storage.View) (Report, error) {
	c := checker{
		view: v, collections: make(map[collectionKey]*collectionStats), seed: maphash.MakeSeed(), pendingCleanup: make(map[appEnd]struct{}),
	}
	c.report.Partition, c.checks = v.Partition(), c.newTableChecks()
	if err := c.walk(ctx); err != nil {
		return Report{}, fmt.Errorf("verify partition %d: %w", v.Partition(), err)
	}
	return c.report, nil
}

type checker struct {
	view           *storage.View
	report         Report
	checks         tableChecks
	residences     map[entity.AppID]entity.Residence
	collections    map[collectionKey]*collectionStats
	order          []collectionKey
	app            entity.AppID // application of the most recently visited key
	pending        entity.Build // pending deployment of app
	entries        index.Set
	pendingCleanup map[appEnd]struct{} // deleted entities whose edges a task is removing
	run            edgeRun
	nextEdge       entity.Seq // next edge sequence number of the current application
	counted        appCounters
	lists          lists
	chunks         chunkRun
	usage          appUsage
	idempotency    idempotencyShards
	key, value     []byte
	seed           maphash.Seed
	calls          map[entity.AppID]entity.CallQueue // totals of the calls found
	admins         map[entity.ID]uint64              // number of admin roles found in the current application, by team
}

func (c *checker) problem(key []byte, format string, args ...any) {
	c.report.Found++
	if len(c.report.Problems) < maxProblems {
		c.report.Problems = append(c.report.Problems, Problem{Key: bytes.Clone(key), Description: fmt.Sprintf(format, args...)})
	}
}

// require reports a problem unless ok is true or err, the error of the reads that computed ok, is
// not nil. It returns err.
func (c *checker) require(ok bool, err error, key []byte, format string, args ...any) error {
	if err == nil && !ok {
		c.problem(key, format, args...)
	}
	return err
}

// isIncoming reports whether an application is being copied, so that its keys may be inconsistent.
func (c *checker) isIncoming(app entity.AppID) bool {
	return c.residences[app].State == entity.ResidenceIncoming
}

func (c *checker) walk(ctx context.Context) error {
	c.residences = map[entity.AppID]entity.Residence{}
	// The scan below reports any error again.
	_ = tables.Each(c.view, tables.Residences, func(app entity.AppID, r entity.Residence) {
		c.residences[app] = r
		if c.isIncoming(app) {
			c.report.Applications++ // The scan skips its keys.
		}
	})
	it, err := c.view.Scan(keys.PartitionRange(c.view.Partition()))
	if err != nil {
		return err
	}
	for ok := it.First(); ok && err == nil; ok = it.Next() {
		c.report.Keys++
		if c.report.Keys%1024 == 0 {
			err = ctx.Err()
		}
		if err == nil {
			if err = c.visit(it.Key(), it.Value()); fault.Is(err, fault.Corrupt) {
				c.problem(it.Key(), "cannot read referenced data: %v", err)
				err = nil
			}
		}
	}
	if err == nil {
		err = it.Err()
	}
	if closeErr := it.Close(); err == nil {
		err = closeErr
	}
	if err == nil {
		err = c.endRun()
	}
	if err != nil {
		return err
	}
	c.endChunks()
	c.endUsage()
	c.endSeries()
	c.finishIdempotencyShards()
	c.compareCounters()
	return c.compareIndexes(ctx)
}

// visit checks one key. It returns an error only if reading fails.
func (c *checker) visit(k, v []byte) error {
	kind := keys.KindOf(k)
	app, ok := keys.AppOf(k)
	if kind == 0 || !ok {
		c.problem(k, "key is too short or has no kind")
		return nil
	}
	if app != c.app {
		if c.isIncoming(app) {
			return nil
		}
		if c.residences[app].State == entity.ResidenceGone {
			c.problem(k, "application %d has left the partition but still has keys", app)
		}
		c.endSeries()
		c.finishIdempotencyShards()
		c.endUsage()
		c.app = app
		if err := c.startUsage(); err != nil {
			return err
		}
		c.report.Applications++
		c.pending, _, _ = tables.Build.In(app).Get(c.view) // The scan reports any error again.
		purged, err := tables.Purged.Has(c.view, app)
		if err != nil {
			return err
		}
		if purged {
			c.problem(k, "application %d was purged but still has keys", app)
		}
		if err := c.edgeCounter(); err != nil {
			return err
		}
		if err := c.loadLists(app); err != nil {
			return err
		}
	}
	if stored := keys.StorageOf(k); stored != 0 && app != entity.NoApp {
		used, err := c.view.StorageOf(app, stored.Collection())
		if err != nil {
			return err
		}
		if used != stored { // A copy is checked once it is in use.
			return c.require(c.pending.HasStorage(stored), nil, k, "key belongs to a storage that is not in use")
		}
	}
	c.recount(k, v)
	if table := tables.Find(k); table != nil {
		return c.tableRecord(table, k, v)
	}
	if app == entity.NoApp {
		return c.meta(k, v)
	}
	switch kind {
	case keys.KindEntity:
		return c.entity(k, v)
	case keys.KindUUID:
		return c.where(k, v)
	case keys.KindUnique:
		return c.unique(k, v)
	case keys.KindOrdered, keys.KindComposite, keys.KindWord, keys.KindGeo, keys.KindLeftOut, keys.KindConstraint, keys.KindSearch:
		return c.indexEntry(k, v)
	case keys.KindPresent:
		return c.present(k, v)
	case keys.KindProperty:
		_, id, _, _, ok := keys.DecodeIndex(k)
		if ok {
			_, err := c.storageStats(app, id)
			return err
		}
		return c.collectionMetadata(k, 0, ok)
	case keys.KindSettings:
		id, ok := keys.DecodeSettings(k)
		return c.collectionMetadata(k, id, ok)
	case keys.KindCollection:
		return c.counters(k)
	case keys.KindName:
		return c.name(k, v)
	case keys.KindDue:
		return c.due(k, v)
	case keys.KindEdgeOut, keys.KindEdgeIn:
		return c.edge(k, v)
	case keys.KindEdge:
		return c.connected(k, v)
	case keys.KindVerb:
		return c.verbCount(k, v)
	case keys.KindChunk:
		return c.chunk(k, v)
	case keys.KindCounter:
		return c.sum(k, v)
	case keys.KindCounterName:
		return c.counterName(k, v)
	case keys.KindListed:
		return c.listed(k, v)
	case keys.KindListedIn:
		return c.listedIn(k, v)
	case keys.KindChange:
		return c.change(k, v)
	case keys.KindEdges:
		if c.isEdgeCounter(k) {
			return nil
		}
	}
	c.problem(k, "key is malformed or has unknown kind %q", kind)
	return nil
}

// meta checks a key that belongs to the partition itself rather than to an application.
func (c *checker) meta(k, v []byte) error {
	if bytes.Equal(k, keys.AppendApplied(nil, c.view.Partition())) {
		if len(v) == 8 {
			c.report.Applied = binary.BigEndian.Uint64(v)
		}
		return c.require(len(v) == 8, nil, k, "malformed applied index")
	}
	if _, _, ok := keys.DecodeDedup(k); ok {
		if _, err := command.DecodeRecord(v); err != nil {
			c.problem(k, "%v", err)
		}
		return nil
	}
	if q, ok := keys.DecodeQueued(k); ok {
		return c.queued(k, v, q)
	}
	c.problem(k, "unknown key in partition metadata")
	return nil
}

func (c *checker) get(key []byte) ([]byte, bool, error) {
	v, ok, err := c.view.Get(c.value[:0], key)
	c.value = v
	return v, ok, err
}

// Package verify checks a partition for corruption, that is, for data that is malformed or
// inconsistent with other data in the partition.
//
// It checks the invariants of the state machine on any view of a partition, whether from a running
// node, a data directory or a backup. It never modifies or repairs data. The checker scans all keys
// once, in order, and validates each key according to its kind. Sums and counts are compared after
// the scan.
package verify

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"hash/maphash"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/keys"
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
	c.report.Partition = v.Partition()
	if err := c.walk(ctx); err != nil {
		return Report{}, fmt.Errorf("verify partition %d: %w", v.Partition(), err)
	}
	return c.report, nil
}

type checker struct {
	view           *storage.View
	report         Report
	collections    map[collectionKey]*collectionStats
	order          []collectionKey
	app            entity.AppID // application of the most recently visited key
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

func (c *checker) walk(ctx context.Context) error {
	it, err := c.view.Scan(keys.PartitionRange(c.view.Partition()))
	if err != nil {
		return err
	}
	for ok := it.First(); ok && err == nil; ok = it.Next() {
		if c.report.Keys++; c.report.Keys%1024 == 0 {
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
	if closed := it.Close(); err == nil {
		err = closed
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
	if app == entity.NoApp {
		if known, err := c.taskKey(k, v); known || err != nil {
			return err
		}
		c.meta(k, v)
		return nil
	}
	if app != c.app {
		c.endSeries()
		c.finishIdempotencyShards()
		c.endUsage()
		c.app = app
		if err := c.startUsage(); err != nil {
			return err
		}
		c.report.Applications++
		purged, err := storage.IsPurged(c.view, app)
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
	c.recount(k, v)
	switch kind {
	case keys.KindUsage:
		return c.usageKey(k, v)
	case keys.KindEntity:
		return c.entity(k, v)
	case keys.KindUUID:
		return c.where(k, v)
	case keys.KindUnique:
		return c.unique(k, v)
	case keys.KindOrdered, keys.KindComposite, keys.KindWord, keys.KindGeo, keys.KindLeftOut, keys.KindConstraint, keys.KindSearch:
		return c.indexEntry(k, v)
	case keys.KindModel:
		return c.modelRecord(k, v)
	case keys.KindPresent:
		return c.present(k, v)
	case keys.KindProperty:
		_, id, _, _, ok := keys.DecodeIndex(k)
		return c.collectionMetadata(k, id, ok)
	case keys.KindSettings:
		id, ok := keys.DecodeSettings(k)
		return c.collectionMetadata(k, id, ok)
	case keys.KindCollectionDefaults:
		if _, err := entity.DecodeCollectionDefaults(v); err != nil || !bytes.Equal(k, keys.AppendCollectionDefaults(nil, c.view.Partition(), app)) {
			c.problem(k, "malformed collection defaults record")
		}
		return nil
	case keys.KindCollection:
		return c.counters(k)
	case keys.KindName:
		return c.name(k, v)
	case keys.KindFunction:
		return c.function(k, v)
	case keys.KindCredential:
		if _, name, ok := keys.DecodeSecret(k); ok {
			if len(name) > entity.MaxSecretName || len(v) == 0 || len(v) > entity.MaxSealedSecret {
				c.problem(k, "malformed function secret")
			}
			return nil
		}
		return c.credential(k, v)
	case keys.KindToken:
		_, _, ok := keys.DecodeToken(k)
		if _, err := entity.DecodeToken(v); err != nil || !ok {
			c.problem(k, "malformed token record")
		}
		return nil
	case keys.KindAPIKey:
		return c.apiKey(k, v)
	case keys.KindSessionEpoch:
		return c.sessionEpoch(k, v)
	case keys.KindSession:
		return c.session(k, v)
	case keys.KindAuthRecord:
		return c.authRecord(k, v)
	case keys.KindAuthOwner:
		return c.authOwner(k)
	case keys.KindGrant:
		return c.grant(k, v)
	case keys.KindDelivery:
		return c.delivery(k, v)
	case keys.KindDue:
		return c.due(k, v)
	case keys.KindLink:
		return c.link(k)
	case keys.KindRoute:
		return c.route(k, v)
	case keys.KindEdgeOut, keys.KindEdgeIn:
		return c.edge(k, v)
	case keys.KindEdge:
		return c.connected(k, v)
	case keys.KindVerb:
		return c.verbCount(k, v)
	case keys.KindChunk:
		return c.chunk(k, v)
	case keys.KindBlob:
		return c.blob(k, v)
	case keys.KindSite:
		return c.site(k, v)
	case keys.KindSiteHost:
		return c.siteHost(k, v)
	case keys.KindCounter:
		return c.sum(k, v)
	case keys.KindCounterName:
		return c.counterName(k, v)
	case keys.KindListed:
		return c.listed(k, v)
	case keys.KindListedIn:
		return c.listedIn(k, v)
	case keys.KindJob:
		return c.job(k, v)
	case keys.KindResponse:
		return c.idempotencyRecord(k, v)
	case keys.KindAuditEvent, keys.KindAuditIndex, keys.KindAuditState:
		return c.audit(k, v)
	case keys.KindChange:
		return c.change(k, v)
	case keys.KindEdges:
		if c.isEdgeCounter(k) {
			return nil
		}
	}
	c.problem(k, "key has unknown kind %q", kind)
	return nil
}

// meta checks a key that belongs to the partition itself rather than to an application.
func (c *checker) meta(k, v []byte) {
	p := c.view.Partition()
	if bytes.Equal(k, keys.AppendApplied(nil, p)) {
		if len(v) != 8 {
			c.problem(k, "malformed applied index")
			return
		}
		c.report.Applied = binary.BigEndian.Uint64(v)
		return
	}
	if _, _, ok := keys.DecodeDedup(k); ok {
		if _, err := command.DecodeRecord(v); err != nil {
			c.problem(k, "%v", err)
		}
		return
	}
	if p == entity.System && bytes.Equal(k, keys.AppendCluster(nil)) {
		if _, err := entity.DecodeCluster(v); err != nil {
			c.problem(k, "%v", err)
		}
		return
	}
	if p == entity.System && bytes.Equal(k, keys.AppendNextApp(nil)) {
		if n, size := binary.Uvarint(v); size != len(v) || n < uint64(entity.FirstApp) {
			c.problem(k, "malformed application counter")
		}
		return
	}
	if id, ok := keys.DecodeMember(k); ok && p == entity.System {
		if m, err := entity.DecodeMember(v); err != nil || m.ID != id {
			c.problem(k, "malformed member record for node %s", id)
		}
		return
	}
	if p == entity.System && keys.IsNode(k) {
		return
	}
	if at, ok := keys.DecodePlacement(k); ok && p == entity.System {
		if placement, err := entity.DecodePlacement(v); err != nil || placement.Partition != at {
			c.problem(k, "malformed placement for partition %d", at)
		}
		return
	}
	if p == entity.System && bytes.Equal(k, keys.AppendPaused(nil)) {
		return
	}
	if p == entity.System && bytes.Equal(k, keys.AppendProtocol(nil)) {
		if _, n := binary.Uvarint(v); n != len(v) {
			c.problem(k, "malformed protocol version")
		}
		return
	}
	if p == entity.System && bytes.Equal(k, keys.AppendReplication(nil)) {
		if replicas, ok := storage.DecodeNumber(v); !ok || replicas != 3 && replicas != 5 {
			c.problem(k, "malformed replication factor")
		}
		return
	}
	c.problem(k, "unknown key in partition metadata")
}

func (c *checker) get(key []byte) ([]byte, bool, error) {
	v, ok, err := c.view.Get(c.value[:0], key)
	c.value = v
	return v, ok, err
}

package workload

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/data"
	"github.com/trellisdb/trellis/bench/internal/load"
)

// The workloads read and update the entities in readCollection, and create new entities in
// createCollection.
const (
	readCollection   = "items"
	createCollection = "orders"
	namePrefix       = "item"
	idBytes          = 36 // length of a UUID string
)

// Config configures a [Set].
type Config struct {
	Seed     uint64
	Entities int              // number of entities in the collection that is read
	PageSize int              // page size of the list workload
	Progress func(stored int) // optional progress callback; see [Entities.Fill]
}

// Set is a populated collection, together with the IDs and the key distribution needed to generate
// requests for it.
type Set struct {
	target client.Target
	cfg    Config
	run    uint64   // run ID that keeps the names of created entities unique across runs
	ids    [][]byte // UUID of each entity, indexed by entity number
	zipf   *data.Zipf

	readPath string // collection path, relative to the application

	created atomic.Uint64 // number of entities that workers have attempted to create
}

// Prepare returns a Set for the collection described by cfg. It populates the collection first if
// any entities are missing.
func Prepare(ctx context.Context, target client.Application, cfg Config) (*Set, error) {
	switch {
	case cfg.Entities < 2:
		return nil, fmt.Errorf("entity count must be at least 2 (got %d)", cfg.Entities)
	case cfg.PageSize < 1 || cfg.PageSize > 1000:
		return nil, fmt.Errorf("page size must be between 1 and 1000 (got %d)", cfg.PageSize)
	}
	zipf, err := data.NewZipf(uint64(cfg.Entities), data.Theta)
	if err != nil {
		return nil, err
	}
	s := &Set{target: target.Target, cfg: cfg, run: uint64(time.Now().UnixMilli()), ids: make([][]byte, cfg.Entities), zipf: zipf,
		readPath: "/" + readCollection}
	if err := s.loadIDs(); err == nil {
		return s, nil
	}
	items := Entities{readCollection, func(dst []byte, n uint64) []byte { return data.AppendEntity(dst, namePrefix, cfg.Seed, n) }}
	if err := items.Fill(ctx, target, cfg.Entities, cfg.Progress); err != nil {
		return nil, err
	}
	if err := s.loadIDs(); err != nil {
		return nil, err
	}
	return s, nil
}

// loadIDs scans the collection and records the UUID of every entity.
func (s *Set) loadIDs() error {
	c := client.NewConn(s.target.Addr, client.Timeout)
	defer c.Close() //nolint:errcheck // there are no pending writes
	missing := s.cfg.Entities
	clear(s.ids)
	prefix := strings.TrimSuffix(data.Name(namePrefix, s.cfg.Seed, 0), "0")
	err := s.target.Walk(c, readCollection, 1000, func(raw json.RawMessage) error {
		var e struct {
			UUID string `json:"uuid"`
			Name string `json:"name"`
		}
		if err := json.Unmarshal(raw, &e); err != nil {
			return fmt.Errorf("decode entity: %w", err)
		}
		number, hasPrefix := strings.CutPrefix(e.Name, prefix)
		n, err := strconv.Atoi(number)
		isInSet := hasPrefix && err == nil && n >= 0 && n < len(s.ids)
		if !isInSet {
			return nil // Skip entities that were generated with a different seed or for a larger data set.
		}
		if len(e.UUID) != idBytes {
			return fmt.Errorf("entity %s has invalid UUID %q", e.Name, e.UUID)
		}
		if s.ids[n] == nil {
			missing--
		}
		s.ids[n] = []byte(e.UUID)
		return nil
	})
	if err != nil {
		return fmt.Errorf("load entity IDs: %w", err)
	}
	if missing > 0 {
		return fmt.Errorf("load entity IDs: %d of %d entities are missing from collection %s", missing, s.cfg.Entities, readCollection)
	}
	return nil
}

// EntityPath returns the URL path of one entity in the set.
func (s *Set) EntityPath() string { return s.target.Path(readCollection, string(s.ids[0])) }

// PagePath returns the URL path of the list workload's first page.
func (s *Set) PagePath() string {
	return s.target.Path(readCollection) + "?limit=" + strconv.Itoa(s.cfg.PageSize)
}

// Worker returns a worker that sends requests to the node at addr. If addr is empty, it uses the
// node on which the set was prepared. The sequence of entities that the worker accesses is
// determined by the workload kind and the connection number, so it is the same in every run.
func (s *Set) Worker(addr string, kind Kind, connection int) load.Worker {
	return s.newWorker(s.shapeOf(kind), cmp.Or(addr, s.target.Addr), connection)
}

func (s *Set) newWorker(template shape, addr string, connection int) load.Worker {
	w := &queryWorker{
		target: s.target.At(addr),
		shape:  template,
		conn:   client.NewConn(addr, client.Timeout),
		rng:    rand.New(rand.NewPCG(s.cfg.Seed, uint64(connection))),
		root:   s.target.Path(),
	}
	if template.stale {
		w.headers = []string{"X-Trellis-Consistency: stale"}
	}
	return w
}

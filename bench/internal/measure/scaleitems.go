package measure

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/data"
	"github.com/trellisdb/trellis/bench/internal/load"
	"github.com/trellisdb/trellis/bench/internal/workload"
)

const (
	scaleCollection   = "items"
	scaleNamePrefix   = "item"
	scaleBatchSize    = 1000            // entities per request; the server's maximum
	scaleBatchTimeout = 5 * time.Minute // time limit for retrying one batch
	scalePageSize     = 100
	scaleQuerySize    = 10
	scaleQuery        = "select * where category = '%s' order by price desc"
)

// scaleItems loads the collection of the scale command and generates requests for it.
type scaleItems struct {
	target  client.Target
	seed    uint64
	path    string        // URL path of the collection
	count   int           // number of stored entities
	ids     [][]uuid.UUID // entity IDs, by batch
	workers uint64        // number of workers created so far
	retries atomic.Int64  // number of load requests that did not complete their batch
}

func newScaleItems(target client.Target, seed uint64, capacity int) *scaleItems {
	return &scaleItems{target: target, seed: seed, path: target.Path(scaleCollection), ids: make([][]uuid.UUID, capacity/scaleBatchSize+1)}
}

// grow loads at least one batch, and continues until the collection has the given size or expired
// returns true. The current size must be a multiple of scaleBatchSize.
func (s *scaleItems) grow(ctx context.Context, size, connections int, expired func() bool) error {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	var claimed, stored atomic.Int64
	claimed.Store(int64(s.count))
	stored.Store(int64(s.count))
	var loaders, printer sync.WaitGroup
	printer.Go(func() {
		for previous := stored.Load(); client.Sleep(ctx, scaleProgressInterval) == nil; {
			n := stored.Load()
			fmt.Fprintf(os.Stderr, "loaded %d of %d entities, %.0f/s, %d retries\n", n, size, float64(n-previous)/scaleProgressInterval.Seconds(), s.retries.Load())
			previous = n
		}
	})
	for range connections {
		loaders.Go(func() {
			conn := client.NewConn(s.target.Addr, scaleBatchTimeout)
			defer conn.Close() //nolint:errcheck // no request is in flight
			for more := true; more; more = ctx.Err() == nil && !expired() {
				first := int(claimed.Add(scaleBatchSize)) - scaleBatchSize
				if first >= size {
					return
				}
				ids := make([]uuid.UUID, min(scaleBatchSize, size-first))
				if err := client.Retry(ctx, scaleBatchTimeout, func() error { return s.storeBatch(conn, first, ids) }); err != nil {
					stop(fmt.Errorf("load the batch at entity %d: %w", first, err))
					return
				}
				s.ids[first/scaleBatchSize] = ids
				stored.Add(int64(len(ids)))
			}
		})
	}
	loaders.Wait()
	err := context.Cause(ctx)
	stop(nil)
	printer.Wait()
	s.count = int(stored.Load())
	return err
}

// storeBatch creates entity first+i for each ids[i] that is zero, and fills in the IDs. It returns
// an error if any remain zero. Retries are safe because names are unique. Idempotency keys are not
// used, because the stored responses would distort the load rate and the disk space.
func (s *scaleItems) storeBatch(conn *client.Conn, first int, ids []uuid.UUID) error {
	body := append(make([]byte, 0, 1+len(ids)*(data.EntityBytes+1)), '[')
	for i, id := range ids {
		if id == uuid.Nil {
			body = append(data.AppendEntity(body, scaleNamePrefix, s.seed, uint64(first+i)), ',')
		}
	}
	body[len(body)-1] = ']'
	status, resp, err := conn.Do(s.target.Request(http.MethodPost, s.path, body))
	s.recordIDs(resp, first, ids)
	if !slices.Contains(ids, uuid.Nil) {
		return nil
	}
	s.retries.Add(1)
	if err != nil {
		return err
	}
	incomplete := fmt.Errorf("response with status %d lacks entities and ends with %q", status, resp[max(0, len(resp)-400):])
	if !bytes.Contains(resp, []byte("duplicate_unique_property_exists")) {
		return incomplete
	}
	// An earlier attempt stored some entities without returning their IDs.
	for i, id := range ids {
		if id != uuid.Nil {
			continue
		}
		if _, resp, err = conn.Do(s.target.Request(http.MethodGet, s.path+"/"+s.name(first+i), nil)); err != nil {
			return err
		}
		s.recordIDs(resp, first, ids)
	}
	if slices.Contains(ids, uuid.Nil) {
		return incomplete
	}
	return nil
}

// recordIDs sets ids[i] if the response contains entity first+i. It pairs the nth name with the nth
// UUID, because decoding the JSON would take CPU time from the server.
func (s *scaleItems) recordIDs(resp []byte, first int, ids []uuid.UUID) {
	namePrefix := `name":"` + strings.TrimSuffix(s.name(0), "0")
	for names, uuids := resp, resp; ; {
		var number, text []byte
		number, names = cutJSONString(names, namePrefix)
		text, uuids = cutJSONString(uuids, `uuid":"`)
		n, numberErr := strconv.Atoi(string(number))
		id, idErr := uuid.ParseBytes(text)
		if numberErr != nil || idErr != nil {
			return
		}
		if n < first || n >= first+len(ids) {
			return
		}
		ids[n-first] = id
	}
}

// cutJSONString returns the bytes between the first occurrence of prefix and the next quotation
// mark, and the remaining input. Both are empty if prefix does not occur.
func cutJSONString(input []byte, prefix string) (value, rest []byte) {
	_, rest, _ = bytes.Cut(input, []byte(prefix))
	value, rest, _ = bytes.Cut(rest, []byte{'"'})
	return value, rest
}

func (s *scaleItems) name(n int) string { return data.Name(scaleNamePrefix, s.seed, uint64(n)) }

// checkCount returns an error unless the node at addr reports the expected number of entities.
func (s *scaleItems) checkCount(addr string) error {
	conn := client.NewConn(addr, client.Timeout)
	defer conn.Close() //nolint:errcheck // no request is in flight
	counts, err := s.target.At(addr).Counts(conn)
	if err != nil {
		return err
	}
	if counts[scaleCollection] != s.count {
		return fmt.Errorf("collection has %d entities, want %d", counts[scaleCollection], s.count)
	}
	return nil
}

// scaleRequest is a request whose response must contain the string match exactly rows times.
type scaleRequest struct {
	method, path string
	body         []byte
	match        string
	rows         int
}

// scaleGenerator returns the next request of a workload.
type scaleGenerator func(*rand.Rand) scaleRequest

// get requests a uniformly random entity by ID.
func (s *scaleItems) get(rng *rand.Rand) scaleRequest {
	n := rng.IntN(s.count)
	id := s.ids[n/scaleBatchSize][n%scaleBatchSize]
	return scaleRequest{method: http.MethodGet, path: s.path + "/" + id.String(), match: `name":"` + s.name(n) + `"`, rows: 1}
}

// mixed gets or updates a uniformly random entity.
func (s *scaleItems) mixed(rng *rand.Rand) scaleRequest {
	r := s.get(rng)
	if rng.Float64() >= workload.MixedReads {
		r.method, r.body = http.MethodPut, data.AppendUpdate(nil, rng)
	}
	return r
}

// page requests the first page of the collection.
func (s *scaleItems) page(*rand.Rand) scaleRequest {
	return scaleRequest{method: http.MethodGet, path: s.path + "?limit=" + strconv.Itoa(scalePageSize), match: `uuid":"`, rows: scalePageSize}
}

// query requests the first page of a random category from the composite index.
func (s *scaleItems) query(rng *rand.Rand) scaleRequest {
	category := data.RandomCategory(rng)
	path := fmt.Sprintf("%s?limit=%d&ql=%s", s.path, scaleQuerySize, url.QueryEscape(fmt.Sprintf(scaleQuery, category)))
	return scaleRequest{method: http.MethodGet, path: path, match: `category":"` + category + `"`, rows: scaleQuerySize}
}

// worker returns a worker that sends requests to addr. Every worker has a different random
// sequence, so that it does not repeat keys that an earlier measurement left in the cache. The
// method is not safe for concurrent use.
func (s *scaleItems) worker(addr string, next scaleGenerator) load.Worker {
	s.workers++
	rng := rand.New(rand.NewPCG(s.seed, s.workers))
	var r scaleRequest
	var buf []byte
	return workload.NewWorker(addr, func() []byte {
		r = next(rng)
		buf = client.AppendRequest(buf[:0], r.method, r.path, addr, s.target.Token, r.body)
		return buf
	}, func(resp []byte) error {
		if n := bytes.Count(resp, []byte(r.match)); n != r.rows {
			return fmt.Errorf("%s %s: got %d matching entities, want %d", r.method, r.path, n, r.rows)
		}
		return nil
	})
}

// declareIndex configures the composite index of the query, and waits until it is ready.
func (s *scaleItems) declareIndex(ctx context.Context) error {
	const timeout = 15 * time.Minute
	conn := client.NewConn(s.target.Addr, client.Timeout)
	defer conn.Close() //nolint:errcheck // there are no pending writes
	path := s.target.Path(scaleCollection, "_settings")
	declaration := map[string]any{"fields": "all", "indexes": [][]string{{"category", "price desc"}}}
	if err := s.target.Call(conn, http.MethodPost, path, declaration, nil); err != nil {
		return fmt.Errorf("declare composite index: %w", err)
	}
	return client.Retry(ctx, timeout, func() error {
		var settings struct {
			Data struct {
				Indexes []struct{ State string }
			}
		}
		if err := s.target.Call(conn, http.MethodGet, path, nil, &settings); err != nil {
			return err
		}
		if indexes := settings.Data.Indexes; len(indexes) != 1 || indexes[0].State != "ready" {
			return fmt.Errorf("composite index is not ready: %+v", indexes)
		}
		return nil
	})
}

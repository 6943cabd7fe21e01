// Package sandbox runs untrusted JavaScript in QuickJS-NG, compiled to WebAssembly.
//
// An [Engine] shares memory and CPU time among organizations. A [Program] is a bundle that has been
// loaded into a snapshot. A [Run] starts from that snapshot and reaches the outside only through
// its [Host]. The bundle shares a realm with the trusted modules, so everything that comes out of
// the guest is hostile.
package sandbox

import (
	"container/list"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trellisdb/trellis/internal/backoff"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/storage/entity"
)

const maxWaiters = 1 << 16

// memoryPerSlot is the part of [Config.Memory] that each default slot requires. A host call can
// briefly use almost that much on the Go heap.
const memoryPerSlot = 128 << 20

// Config configures an [Engine].
type Config struct {
	Memory  int64                 // size of the memory pool, in bytes
	Slots   int                   // number of runs that execute concurrently; 0 means half of the CPUs, if Memory allows
	Log     *slog.Logger          // nil means the default logger
	Metrics prometheus.Registerer // may be nil
}

// Engine divides a node's memory and CPU slots among runs. It is safe for concurrent use.
type Engine struct {
	config    Config
	pool      *fairshare.Pool
	slots     *fairshare.Queue // rotates among organizations
	instances atomic.Int64
	closed    atomic.Bool
	compiling sync.Once
	compiled  chan struct{}  // closed once compileOnce no longer blocks
	loads     sync.WaitGroup // goroutines that load programs, which start while mu is held

	// mu guards the following fields, and the cached state of every program and organization.
	mu     sync.Mutex
	orgs   map[entity.ID]*organization
	cached list.List // every *Program that has an image, least recently used first
}

// organization is the state that the open runs of one organization share.
type organization struct {
	slots      *fairshare.Queue // rotates among client addresses
	runs       int
	background int64 // memory held by background runs
}

// New returns an engine. The WebAssembly module is compiled when the process first loads a program.
func New(config Config) (*Engine, error) {
	if config.Slots <= 0 {
		config.Slots = max(1, min(fairshare.NumCPU/2, int(config.Memory/memoryPerSlot)))
	}
	if config.Log == nil {
		config.Log = slog.Default()
	}
	e := &Engine{config: config, pool: fairshare.NewPool(config.Memory), slots: fairshare.NewQueue(config.Slots, maxWaiters), orgs: map[entity.ID]*organization{}}
	e.compiled = make(chan struct{})
	if config.Metrics == nil {
		return e, nil
	}
	gauge := func(name, help string, value func() int64) error {
		return config.Metrics.Register(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, func() float64 { return float64(value()) }))
	}
	if err := errors.Join(
		gauge("trellis_functions_memory_bytes", "Memory reserved for functions, including caches.", e.pool.Used),
		gauge("trellis_functions_memory_limit_bytes", "Size of the memory pool for functions.", func() int64 { return config.Memory }),
		gauge("trellis_functions_instances", "Number of active and idle sandbox instances.", e.instances.Load),
	); err != nil {
		return nil, fmt.Errorf("register function metrics: %w", err)
	}
	e.pool.Export(config.Metrics, "function_bytes")
	return e, nil
}

// Close frees all caches and makes current and future runs fail with [ErrClosed]. The owner of each
// run must still close it.
func (e *Engine) Close() {
	e.closed.Store(true)
	defer e.loads.Wait()
	e.mu.Lock()
	defer e.mu.Unlock()
	for e.cached.Len() > 0 {
		e.cached.Front().Value.(*Program).dropImage()
	}
}

// Reserve takes n bytes of an organization's share for memory outside of runs, such as logs and
// request bodies. It evicts caches if necessary and does not block. If it returns true, the caller
// must call [Engine.Release].
func (e *Engine) Reserve(org entity.ID, n int64) bool {
	if n < 0 || n > e.config.Memory {
		return false
	}
	for !e.pool.Take(fairshare.ID(org), n) {
		if !e.evict(org) {
			return false
		}
	}
	return true
}

// checkPoolSize returns an error if a bundle needs a larger pool, because a retry cannot succeed.
func (e *Engine) checkPoolSize(needed int64) error {
	if needed <= e.config.Memory {
		return nil
	}
	return &Exception{Message: fmt.Sprintf("the loaded bundle is too large for this server; remove imports, or raise --functions-mb above %d", needed>>20+1)}
}

// Release returns bytes that [Engine.Reserve] took.
func (e *Engine) Release(org entity.ID, n int64) { e.pool.Release(fairshare.ID(org), n) }

// evict frees an idle instance or an unused image of the least recently used program that has one,
// on behalf of org. The other organizations together keep an eighth of the pool. Otherwise an
// organization that requests more than its share would empty their caches on every attempt.
func (e *Engine) evict(org entity.ID) bool {
	onlyOwn := e.pool.UsedByOthers(fairshare.ID(org)) <= e.config.Memory/8
	e.mu.Lock()
	defer e.mu.Unlock()
	for element := e.cached.Front(); element != nil; element = element.Next() {
		p := element.Value.(*Program)
		if onlyOwn && p.source.Org != org {
			continue
		}
		if in := p.popIdle(); in != nil {
			p.discardIdle(in)
			return true
		}
		if p.image.refs == 1 {
			p.dropImage()
			return true
		}
	}
	return false
}

// waitFor retries try with exponential backoff until it succeeds or ctx is canceled.
func (e *Engine) waitFor(ctx context.Context, try func() bool) error {
	for retry := 0; !try(); retry++ {
		if e.closed.Load() {
			return ErrClosed
		}
		if !backoff.Sleep(ctx, backoff.Delay(time.Millisecond, 100*time.Millisecond, retry)) {
			return waitError(ctx)
		}
	}
	return nil
}

// waitError returns the error for a failed wait for memory or a CPU slot.
func waitError(ctx context.Context) error {
	if errors.Is(ctx.Err(), context.Canceled) {
		return fmt.Errorf("%w: %w", ErrCanceled, ctx.Err())
	}
	return ErrOverloaded
}

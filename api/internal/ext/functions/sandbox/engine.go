// Package sandbox runs untrusted JavaScript in QuickJS-NG, compiled to WebAssembly.
//
// A [Program] is a bundle that has been loaded into a snapshot, which an [Engine] caches.
// A [Run] starts from that snapshot, takes its memory and CPU time from a
// [fairshare.ResourceBudget], and reaches the outside only through its [Host]. The bundle shares a
// realm with the trusted modules, so everything that comes out of the guest is hostile.
package sandbox

import (
	"container/list"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/storage/entity"
)

// Config configures an [Engine].
type Config struct {
	Resources  *fairshare.Resources  // pays for loads; nil means no limits
	CacheBytes int64                 // maximum total size of the cached snapshots and idle instances
	Log        *slog.Logger          // nil means the default logger
	Metrics    prometheus.Registerer // may be nil
}

// Engine loads and caches a node's programs. It is safe for concurrent use.
type Engine struct {
	config    Config
	instances atomic.Int64
	closed    atomic.Bool
	lifetime  context.Context // ends the waits of loads when the engine is closed
	cancel    context.CancelFunc
	compiling sync.Once
	compiled  chan struct{}  // closed once compileOnce no longer blocks
	loads     sync.WaitGroup // goroutines that load programs, which start while mu is held

	// mu guards the following fields, and the cached state of every program.
	mu                    sync.Mutex
	imageBytes, idleBytes int64
	cached                list.List // every *Program that has an image, least recently used first
}

// New returns an engine. The WebAssembly module is compiled when the process first loads a program.
func New(config Config) (*Engine, error) {
	if config.Log == nil {
		config.Log = slog.Default()
	}
	e := &Engine{config: config, compiled: make(chan struct{})}
	e.lifetime, e.cancel = context.WithCancel(context.Background())
	if config.Metrics == nil {
		return e, nil
	}
	gauge := func(name, help string, value func() int64) error {
		return config.Metrics.Register(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, func() float64 { return float64(value()) }))
	}
	if err := errors.Join(
		gauge("trellis_functions_memory_bytes", "Memory of cached snapshots and idle instances.", e.cachedBytes),
		gauge("trellis_functions_memory_limit_bytes", "Size of the cache for snapshots and idle instances.", func() int64 { return config.CacheBytes }),
		gauge("trellis_functions_instances", "Number of active and idle sandbox instances.", e.instances.Load),
	); err != nil {
		return nil, fmt.Errorf("register function metrics: %w", err)
	}
	return e, nil
}

// Close frees all caches and makes current and future runs fail with [ErrClosed]. The owner of each
// run must still close it.
func (e *Engine) Close() {
	e.closed.Store(true)
	e.cancel()
	defer e.loads.Wait()
	e.mu.Lock()
	defer e.mu.Unlock()
	for e.cached.Len() > 0 {
		e.cached.Front().Value.(*Program).dropImage()
	}
}

func (e *Engine) cachedBytes() int64 {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.imageBytes + e.idleBytes
}

// trimCache evicts until the cache has its size. Idle instances are cheap to replace, so they keep
// only a quarter of a full cache. Otherwise the organization with the most cached code loses its
// least recently used program. The caller must hold e.mu.
func (e *Engine) trimCache() {
	for e.imageBytes+e.idleBytes > e.config.CacheBytes {
		var victim *Program
		sizes := map[entity.ID]int64{}
		onlyIdle := e.idleBytes > e.config.CacheBytes/4
		for element := e.cached.Back(); element != nil; element = element.Prev() {
			p := element.Value.(*Program)
			sizes[p.source.Org] += p.image.footprint
			if onlyIdle && len(p.idle) == 0 {
				continue
			}
			if onlyIdle || victim == nil || sizes[p.source.Org] >= sizes[victim.source.Org] {
				victim = p
			}
		}
		if in := victim.popIdle(); in != nil {
			in.close()
		} else {
			victim.dropImage()
		}
	}
}

// waitError returns the error for a failed wait for memory or a CPU slot.
func waitError(ctx context.Context) error {
	if errors.Is(ctx.Err(), context.Canceled) {
		return fmt.Errorf("%w: %w", ErrCanceled, ctx.Err())
	}
	return ErrOverloaded
}

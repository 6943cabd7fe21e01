package sandbox

import (
	"bytes"
	"container/list"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync/atomic"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/panics"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	// loadCPU is the CPU limit of a load, and also its increase for each MiB of code. Real packages
	// need about a third of that, which leaves a margin for slower nodes.
	loadCPU = 4 * time.Second
	// reloadDelay is the time for which a program reports a failure of its top-level code, instead of
	// running that code again.
	reloadDelay = 30 * time.Second
	// minMappedBytes is the size from which a snapshot is mapped, because copying it would cost more
	// than the page faults of a typical run.
	minMappedBytes = 3 << 20
)

const (
	bundleName    = "bundle.js" // file name of the bundle in unmapped stack traces
	libraryModule = "trellis"
	hostModule    = "trellis:host"
	mainModule    = "trellis:main"
	bundleModule  = "trellis:bundle"
	preludeName   = "trellis:prelude"
)

// Bundle is untrusted code: one ES module that may import only "trellis".
type Bundle struct {
	Code      string
	SourceMap string // optional; if it is malformed, stack traces refer to bundle.js
}

// Source describes a program.
type Source struct {
	Org     entity.ID
	Library *Library
	// Bundle returns the code. It is called again after the snapshot has been evicted, so that an
	// unused program holds no memory, and must return the same bundle or an error.
	Bundle func(context.Context) (Bundle, error)
}

// Program is a bundle from which runs can start. It is safe for concurrent use.
type Program struct {
	engine  *Engine
	source  Source
	loading chan struct{} // mutex for loading, whose wait can be canceled
	closed  atomic.Bool

	deferredBy *randomnessError // error of an earlier load, or nil; guarded by loading

	// The following fields are guarded by engine.mu.
	image    *image        // nil if evicted
	element  *list.Element // position in engine.cached
	idle     []*instance
	failure  error // last error of the top-level code, or nil
	failedAt time.Time
}

// image is the state of the guest after loading. Only refs changes.
type image struct {
	size      int      // bytes of linear memory above the stack
	file      *os.File // that memory, if runs map it copy-on-write
	memory    []byte   // that memory, if file is nil
	isZero    []bool   // for each part of memory with the size of zeroPage
	footprint int64    // bytes, including the source map
	handles   handles
	sourceMap *sourceMap
	budget    *fairshare.ResourceBudget // pays for the image while runs use it outside the cache
	refs      int                       // one for the program's cache and one for each run

	deferredBy *randomnessError // reason why the top-level code has not run, or nil
}

// copyTo restores the snapshot in memory, which must have its size. Much of a snapshot is free heap
// that most runs never write, so clearing it is faster than copying it.
func (img *image) copyTo(memory []byte) error {
	if img.file != nil {
		_, err := unix.MmapPtr(int(img.file.Fd()), 0, unsafe.Pointer(&memory[0]), uintptr(img.size), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_FIXED)
		return err
	}
	for i, isZero := range img.isZero {
		offset := i * len(zeroPage)
		if page := memory[offset:][:len(zeroPage)]; isZero {
			clearSparse(page)
		} else {
			copy(page, img.memory[offset:])
		}
	}
	return nil
}

// NewProgram returns a program, which the caller must close. [Program.Start] loads it on demand: it
// runs the top-level code without a [Host], and takes a snapshot. Top-level code that uses random
// values runs in the first [Run.Call] of each run instead.
func (e *Engine) NewProgram(source Source) *Program {
	return &Program{engine: e, source: source, loading: make(chan struct{}, 1)}
}

// Close frees the program's caches and stops its load. Runs that have started can continue.
func (p *Program) Close() {
	p.engine.mu.Lock()
	defer p.engine.mu.Unlock()
	p.closed.Store(true)
	p.dropImage()
}

// newBudget returns a budget for memory that the program's callers share.
func (p *Program) newBudget() *fairshare.ResourceBudget {
	return p.engine.config.Resources.NewBudget(fairshare.Client{}.For(p.source.Org))
}

// load returns a reference to the image, and loads the bundle unless another caller has done so.
func (p *Program) load(ctx context.Context) (*image, error) {
	select {
	case p.loading <- struct{}{}:
	case <-ctx.Done():
		return nil, waitError(ctx)
	}
	r := p.newRun(Options{Budget: p.newBudget(), CPU: loadCPU})
	started := false
	defer func() {
		if !started {
			r.Close()
			<-p.loading
		}
	}()
	img, err := p.cachedImage()
	if err != nil {
		return img, err
	}
	if img != nil {
		return img, nil
	}
	if err := p.prepareLoad(ctx, r); err != nil {
		return nil, err
	}
	// The load outlives ctx. Otherwise a busy node would start it again for each request, and never
	// finish it.
	e := p.engine
	results := make(chan loadResult)
	abandoned := make(chan struct{})
	defer close(abandoned)
	e.mu.Lock()
	started = !e.closed.Load()
	if started {
		e.loads.Go(func() { p.finishLoad(r, results, abandoned) })
	}
	e.mu.Unlock()
	if !started {
		return nil, ErrClosed
	}
	select {
	case result := <-results:
		return result.image, result.err
	case <-ctx.Done():
		return nil, waitError(ctx)
	}
}

type loadResult struct {
	image *image
	err   error
}

// finishLoad caches the image of a prepared run, closes the run and releases p.loading. It sends a
// reference to the image unless abandoned is closed.
func (p *Program) finishLoad(r *Run, results chan<- loadResult, abandoned <-chan struct{}) {
	defer func() { <-p.loading }()
	e := p.engine
	var img *image
	err := panics.Catch(e.config.Log, "load functions", func() (err error) {
		defer r.Close()
		img, err = p.takeSnapshot(r)
		return err
	})
	e.mu.Lock()
	if err == nil {
		img.refs++
		p.image, p.element = img, e.cached.PushBack(p)
		e.imageBytes += img.footprint
		if p.closed.Load() || e.closed.Load() {
			p.dropImage()
		}
		e.trimCache()
	}
	if isCodeFailure(err) {
		p.failure, p.failedAt = err, time.Now()
	}
	e.mu.Unlock()
	select {
	case results <- loadResult{img, err}:
	case <-abandoned:
		if err == nil {
			e.mu.Lock()
			defer e.mu.Unlock()
			p.unref(img)
		}
	}
}

// isCodeFailure reports whether the program's own code caused err, by throwing an exception,
// exceeding a limit or misusing the host.
func isCodeFailure(err error) bool {
	exceedsLimit := errors.Is(err, ErrCPU) || errors.Is(err, ErrMemory) || errors.Is(err, ErrStack)
	return exceedsLimit || errors.As(err, new(*Exception)) || errors.Is(err, ErrMisuse)
}

func (p *Program) cachedImage() (*image, error) {
	e := p.engine
	e.mu.Lock()
	defer e.mu.Unlock()
	if p.closed.Load() || e.closed.Load() {
		return nil, ErrClosed
	}
	if p.failure != nil && time.Since(p.failedAt) < reloadDelay {
		return nil, p.failure
	}
	if p.image != nil {
		p.image.refs++
		e.cached.MoveToBack(p.element)
	}
	return p.image, nil
}

// prepareLoad gives r an instance and the bundle.
func (p *Program) prepareLoad(ctx context.Context, r *Run) error {
	if err := p.engine.awaitCompilation(ctx); err != nil {
		return err
	}
	// Wait for memory first, so that a waiting load does not hold a bundle.
	r.memory.charged = entity.MaxCode + entity.MaxSourceMap
	if err := r.instantiate(ctx, initialMemory); err != nil {
		return err
	}
	bundle, err := p.source.Bundle(ctx)
	switch {
	case err != nil:
		return err
	case len(bundle.Code) > entity.MaxCode:
		return &Exception{Message: fmt.Sprintf("code must be at most %d bytes (got %d)", entity.MaxCode, len(bundle.Code))}
	case len(bundle.SourceMap) > entity.MaxSourceMap:
		return &Exception{Message: fmt.Sprintf("sourceMap must be at most %d bytes (got %d)", entity.MaxSourceMap, len(bundle.SourceMap))}
	}
	r.options.CPU += (loadCPU * time.Duration(len(bundle.Code)) >> 20).Truncate(time.Second)
	r.loading = true
	r.code = bundle.Code
	r.sourceMap = &sourceMap{text: bundle.SourceMap}
	r.memory.charged = len(bundle.Code) + len(bundle.SourceMap)
	return nil
}

// takeSnapshot runs the top-level code of the bundle, unless that code is deferred.
func (p *Program) takeSnapshot(r *Run) (*image, error) {
	mapBytes := len(r.sourceMap.text)
	r.gated = p.deferredBy != nil
	if r.gated {
		r.code += "\n;import '" + gateModule + "'"
	}
	err := r.enter(p.engine.lifetime, func() {
		r.loadLibrary()
		r.invoke("load", "", "")
		if !r.gated {
			r.requireLoaded()
		}
		r.instance.call("free", r.instance.call("malloc", heapHeadroom))
		r.instance.clearFreeHeap()
		// If the snapshot were just below the threshold, every run would collect the entire heap.
		r.instance.call("qjs_set_gc_threshold", max(r.instance.call("qjs_get_gc_threshold"), uint64(r.instance.memory.size-stackBytes)))
	})
	if reason, ok := errors.AsType[*randomnessError](err); ok {
		p.deferredBy = reason
	}
	if err != nil {
		return nil, err
	}
	memory := r.instance.memory.bytes()[stackBytes:]
	img := &image{size: len(memory), handles: r.instance.handles, sourceMap: r.sourceMap, budget: p.newBudget(), footprint: int64(len(memory) + 2*mapBytes), refs: 1, deferredBy: p.deferredBy}
	if img.footprint > p.engine.config.CacheBytes {
		return nil, &Exception{Message: fmt.Sprintf("the loaded bundle is too large for this server; remove imports, or raise --functions-mb above %d", 3*img.footprint>>20)}
	}
	if img.size >= minMappedBytes {
		img.file = newMemoryFile(memory)
		if img.file != nil {
			return img, nil
		}
	}
	img.memory = bytes.Clone(memory)
	for page := range slices.Chunk(memory, len(zeroPage)) {
		img.isZero = append(img.isZero, bytes.Equal(page, zeroPage[:]))
	}
	return img, nil
}

// The following methods require engine.mu.

func (p *Program) unref(img *image) {
	img.refs--
	if img.refs == 0 {
		if img.file != nil {
			img.file.Close()
		}
		img.budget.Close()
	}
}

func (p *Program) popIdle() *instance {
	last := len(p.idle) - 1
	if last < 0 {
		return nil
	}
	in := p.idle[last]
	p.idle[last], p.idle = nil, p.idle[:last]
	p.engine.idleBytes -= in.footprint()
	return in
}

func (p *Program) dropImage() {
	for len(p.idle) > 0 {
		p.popIdle().close()
	}
	if p.image != nil {
		p.engine.cached.Remove(p.element)
		p.engine.imageBytes -= p.image.footprint
		// Until its last run ends, the image delays the organization's further loads and runs.
		p.image.budget.Overdraw(int(p.image.footprint))
		p.unref(p.image)
		p.image, p.element = nil, nil
	}
}

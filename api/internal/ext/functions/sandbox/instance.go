package sandbox

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"strings"
	"sync"

	"github.com/tetratelabs/wazero"
	"github.com/tetratelabs/wazero/api"
	"github.com/tetratelabs/wazero/experimental"
	"golang.org/x/sys/unix"

	"github.com/trellisdb/trellis/api/internal/ext/functions/sandbox/meter"
)

//go:embed quickjs/quickjs.wasm
var engineWasm []byte

const (
	pageBytes        = 64 << 10
	stackBytes       = 1 << 20 // the C stack, at the start of linear memory
	initialMemory    = 18 * pageBytes
	heapHeadroom     = 256 << 10 // free heap in a snapshot, so that small runs do not grow the memory
	instanceOverhead = 512 << 10 // estimate of an instance's tables and shallow native stacks
)

type compiledModule struct {
	runtime     wazero.Runtime
	module      wazero.CompiledModule
	interpreted bool
}

// instanceKey is the context key under which imported functions find their *instance.
type instanceKey struct{}

var compilation struct {
	once   sync.Once
	module *compiledModule
	err    error
}

// compileOnce compiles the engine. The result lives as long as the process.
func compileOnce() (*compiledModule, error) {
	compilation.once.Do(func() { compilation.module, compilation.err = compileEngine() })
	return compilation.module, compilation.err
}

// awaitCompilation waits until compileOnce has finished, successfully or not. The compilation takes
// seconds and cannot be interrupted, so it must not run on the goroutine of a request.
func (e *Engine) awaitCompilation(ctx context.Context) error {
	e.mu.Lock()
	closed := e.closed.Load()
	if !closed {
		e.compiling.Do(func() { e.loads.Go(e.compile) })
	}
	e.mu.Unlock()
	if closed {
		return ErrClosed
	}
	select {
	case <-e.compiled:
		return nil
	case <-ctx.Done():
		return waitError(ctx)
	}
}

func (e *Engine) compile() {
	defer close(e.compiled)
	if module, err := compileOnce(); err == nil && module.interpreted {
		e.config.Log.Warn("executable memory is unavailable, so functions run about 50 times slower; remove MemoryDenyWriteExecute from the systemd unit")
	}
	if _, err := openPageMap(); err != nil && !errors.Is(err, errors.ErrUnsupported) {
		e.config.Log.Warn("failed to open the page map, so fewer actions with large bundles can wait concurrently", "error", err)
	}
}

func compileEngine() (c *compiledModule, err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("compile the engine: %v", p)
		}
	}()
	wasm, err := meter.Rewrite(engineWasm, "host_interrupt")
	if err != nil {
		return nil, err
	}
	ctx := context.Background()
	c = &compiledModule{runtime: wazero.NewRuntimeWithConfig(ctx, wazero.NewRuntimeConfig().WithDebugInfoEnabled(false)), interpreted: !canExecuteMemory()}
	if c.module, err = c.runtime.CompileModule(ctx, wasm); err != nil {
		return nil, err
	}
	builders := map[string]wazero.HostModuleBuilder{}
	for _, definition := range c.module.ImportedFunctions() {
		module, name, _ := definition.Import()
		serve := importedFunction(name)
		if serve == nil {
			return nil, fmt.Errorf("unknown import %s.%s", module, name)
		}
		if builders[module] == nil {
			builders[module] = c.runtime.NewHostModuleBuilder(module)
		}
		builders[module].NewFunctionBuilder().WithGoFunction(api.GoFunc(func(ctx context.Context, stack []uint64) {
			for i := range stack {
				stack[i] = uint64(uint32(stack[i])) // The upper half of an i32 is undefined.
			}
			stack[0] = serve(ctx.Value(instanceKey{}).(*instance).run, stack)
		}), definition.ParamTypes(), definition.ResultTypes()).Export(name)
	}
	for _, builder := range builders {
		if _, err := builder.Instantiate(ctx); err != nil {
			return nil, err
		}
	}
	return c, nil
}

func canExecuteMemory() bool {
	page, err := unix.Mmap(-1, 0, pageBytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE)
	if err != nil {
		return false
	}
	defer func() { _ = unix.Munmap(page) }()
	return unix.Mprotect(page, unix.PROT_READ|unix.PROT_EXEC) == nil
}

// linearMemory is an instance's memory, mapped outside the Go heap. Only the charged part is
// accessible, so that the kernel cannot round it up to a huge page.
type linearMemory struct {
	instance *instance
	mapping  []byte
	size     int // bytes that are charged
}

func (m *linearMemory) bytes() []byte { return m.mapping[:m.size] }

// Reallocate implements [experimental.LinearMemory]. It aborts the run instead of reporting a
// failure, because the guest could catch the resulting exception.
func (m *linearMemory) Reallocate(size uint64) []byte {
	if size > MaxMemoryBytes {
		abortOn(fmt.Errorf("%w of %d MiB", ErrMemory, MaxMemoryBytes>>20))
	}
	if int(size) > m.size {
		r := m.instance.run
		r.memory.linear = int(size)
		abortOn(r.updateCharge(r.ctx))
		m.size = int(size)
	}
	if err := unix.Mprotect(m.bytes(), unix.PROT_READ|unix.PROT_WRITE); err != nil {
		abortOn(fmt.Errorf("%w: grow the memory: %w", ErrInternal, err))
	}
	return m.mapping[:size:size]
}

// Free implements [experimental.LinearMemory]. It does nothing, because the instance owns the
// mapping.
func (m *linearMemory) Free() {}

// handles are addresses in linear memory that stay valid in a snapshot.
type handles struct{ context, enter, undefined, scratch uint64 }

// instance is an instantiated engine. Its methods that call the guest panic if the guest traps.
type instance struct {
	engine    *Engine
	run       *Run // nil while idle
	ctx       context.Context
	module    api.Module
	memory    linearMemory
	functions map[string]*export
	handles   handles

	stackIsZero bool // whether the stack of an idle instance needs no clearing
	keptStack   int  // charge for the native stacks of an idle instance

	stackPointer, depth api.Global
	depthLimit          api.MutableGlobal
}

// instantiate gives the run an idle or new instance with size bytes of linear memory.
func (r *Run) instantiate(ctx context.Context, size int) (err error) {
	p, e := r.program, r.program.engine
	r.memory.linear = size
	if err := r.updateCharge(ctx); err != nil {
		return err
	}
	e.mu.Lock()
	if p.image == r.image {
		r.instance = p.popIdle()
	}
	e.mu.Unlock()
	if r.instance != nil {
		r.instance.run = r
		r.nativeStack = r.instance.keptStack
		if !r.instance.stackIsZero {
			clearSparse(r.instance.memory.bytes()[:stackBytes])
		}
		return nil
	}
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("%v", p)
		}
		if err != nil {
			err = fmt.Errorf("%w: create an instance: %w", ErrInternal, err)
			r.err = err
		}
	}()
	compiled, err := compileOnce()
	if err != nil {
		return err
	}
	mapping, err := unix.Mmap(-1, 0, MaxMemoryBytes, unix.PROT_NONE, unix.MAP_ANON|unix.MAP_PRIVATE|unix.MAP_NORESERVE)
	if err != nil {
		return err
	}
	in := &instance{engine: e, run: r, functions: map[string]*export{}}
	in.memory = linearMemory{instance: in, mapping: mapping, size: size}
	in.ctx = context.WithValue(context.Background(), instanceKey{}, in)
	r.instance = in
	e.instances.Add(1)
	allocator := experimental.MemoryAllocatorFunc(func(_, _ uint64) experimental.LinearMemory { return &in.memory })
	in.module, err = compiled.runtime.InstantiateModule(experimental.WithMemoryAllocator(in.ctx, allocator), compiled.module, wazero.NewModuleConfig().WithName("").WithStartFunctions())
	if err != nil {
		return err
	}
	in.grow(size)
	in.stackPointer, in.depth = in.module.ExportedGlobal("__stack_pointer"), in.module.ExportedGlobal(meter.Depth)
	in.depthLimit = in.module.ExportedGlobal(meter.DepthLimit).(api.MutableGlobal)
	return nil
}

// grow extends the linear memory to size bytes, which must be a multiple of pageBytes.
func (in *instance) grow(size int) {
	in.module.Memory().Grow((uint32(size) - in.module.Memory().Size()) / pageBytes)
}

func (in *instance) footprint() int64 { return int64(in.memory.size + instanceOverhead + in.keptStack) }

func (in *instance) close() {
	if in.module != nil {
		_ = in.module.Close(in.ctx) // The module has no resources that can fail to close.
	}
	_ = unix.Munmap(in.memory.mapping) // This fails only for an invalid mapping.
	in.engine.instances.Add(-1)
}

// export is an exported function, which has its own native stack and is not reentrant.
type export struct {
	function  api.Function
	stack     [6]uint64 // arguments and result
	isRunning bool
}

// call calls an export whose result, if it has one, is an i32.
func (in *instance) call(name string, args ...uint64) uint64 {
	return uint64(uint32(in.call64(name, args...)))
}

// call64 calls an export whose result is an i64.
func (in *instance) call64(name string, args ...uint64) uint64 {
	f := in.functions[name]
	if f == nil || f.isRunning {
		f = &export{function: in.module.ExportedFunction(name)}
		in.functions[name] = f
	}
	copy(f.stack[:], args)
	f.isRunning = true
	if err := f.function.CallWithStack(in.ctx, f.stack[:]); err != nil {
		panic(err)
	}
	f.isRunning = false
	return f.stack[0]
}

// slice returns a range of linear memory that the guest has specified.
func (in *instance) slice(address, length uint64) []byte {
	if address+length > uint64(in.memory.size) {
		abortOn(fmt.Errorf("%w: address out of range", ErrInternal))
	}
	return in.memory.mapping[address : address+length]
}

// allocate returns the address of size bytes on the guest's heap.
func (in *instance) allocate(size int) uint64 {
	return allocated(in.call("malloc", uint64(min(size, MaxMemoryBytes))))
}

// cString copies s and a NUL byte to the guest's heap.
func (in *instance) cString(s string) uint64 {
	address := in.allocate(len(s) + 1)
	b := in.slice(address, uint64(len(s)+1))
	b[copy(b, s)] = 0
	return address
}

// newString returns a handle to a JavaScript string, which the caller owns.
func (in *instance) newString(s string) uint64 {
	s = strings.ToValidUTF8(s, "\uFFFD")
	address := in.cString(s)
	handle := in.call("qjs_new_string", address, uint64(len(s)))
	in.call("free", address)
	return handle
}

// clearFreeHeap erases the compiler's garbage from the large free blocks of the heap. It allocates
// them until it approaches the end of the memory, which the allocator uses last.
func (in *instance) clearFreeHeap() {
	const size = 32 << 10
	var blocks []uint64
	for range in.memory.size / size {
		address := in.call("malloc", size)
		clear(in.slice(address, size))
		blocks = append(blocks, address)
		if address+3*size > uint64(in.memory.size) {
			break
		}
	}
	for _, address := range blocks {
		in.call("free", address)
	}
}

// initialize creates the JavaScript runtime.
func (in *instance) initialize() {
	in.call("_initialize")
	in.call("qjs_init")
	in.call("qjs_set_max_stack_size", 0) // The guest could catch the engine's own overflow error.
	in.call("qjs_set_module_loader", 1)
	in.call("qjs_set_promise_rejection_handler", 1)
	in.handles = handles{context: in.call("qjs_get_context_ptr"), undefined: in.call("qjs_get_undefined"), scratch: in.allocate(scratchSize)}
}

// boot initializes the engine and runs the prelude.
func (in *instance) boot() {
	in.initialize()
	name := in.cString("__host")
	in.call("qjs_set_prop_string", in.call("qjs_get_global"), name, in.call("qjs_new_host_function", name, uint64(len("__host")), 2))
	in.handles.enter = in.run.evalPrelude()
}

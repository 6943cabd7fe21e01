package sandbox

import (
	"bytes"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

const (
	maxNameBytes  = 256 // operation or module name
	maxRejections = 1000
)

// importedFunction returns the implementation of one of the engine's imports, or nil.
func importedFunction(name string) func(r *Run, args []uint64) uint64 {
	switch name {
	case "host_interrupt":
		return func(r *Run, _ []uint64) uint64 { r.tick(); return 0 }
	case "host_call":
		return (*Run).hostCall
	case "host_module_normalize":
		return (*Run).resolveModule
	case "host_module_load":
		return (*Run).loadModule
	case "host_promise_rejection":
		return (*Run).trackRejection
	case "host_get_timezone_offset":
		return func(*Run, []uint64) uint64 { return 0 }
	case "clock_time_get":
		return func(r *Run, args []uint64) uint64 {
			binary.LittleEndian.PutUint64(r.instance.slice(args[2], 8), uint64(time.Now().Truncate(time.Millisecond).UnixNano()))
			return 0
		}
	case "random_get":
		return func(r *Run, args []uint64) uint64 {
			_, _ = rand.Read(r.instance.slice(args[0], args[1])) // Read never fails.
			return 0
		}
	case "fd_close", "fd_fdstat_get", "fd_seek", "fd_write":
		const badFileDescriptor = 8
		return func(*Run, []uint64) uint64 { return badFileDescriptor }
	}
	return nil
}

// invoke calls the prelude's enter function with strings and runs all pending jobs.
func (r *Run) invoke(mode, op, payload string) {
	r.invokeWith(r.instance.newString(mode), r.instance.newString(op), r.instance.newString(payload))
}

// invokeWith is like invoke, but takes handles and frees them.
func (r *Run) invokeWith(args ...uint64) {
	in := r.instance
	for i, arg := range args {
		binary.LittleEndian.PutUint32(in.slice(in.handles.scratch+uint64(4*i), 4), uint32(arg))
	}
	r.dropStack("qjs_execute_pending_job")
	result := in.call("qjs_call", in.handles.enter, in.handles.undefined, uint64(len(args)), in.handles.scratch)
	r.dropStack("qjs_call")
	failed := in.call("qjs_is_exception", result) != 0
	for _, handle := range append(args, result) {
		in.call("qjs_free_value", handle)
	}
	if failed {
		abortOn(&Exception{Message: "an exception was thrown that cannot be described"})
	}
	for {
		status := int32(in.call("qjs_execute_pending_job"))
		if status == 0 {
			return
		}
		if status < 0 { // A callback of queueMicrotask or of a FinalizationRegistry has thrown.
			exception := in.call("qjs_get_exception")
			r.invokeWith(in.newString("throw"), exception)
		}
	}
}

// dropStack frees the native stack that an export may have grown, because a run pays for only one.
func (r *Run) dropStack(export string) {
	if r.mustDropStacks() {
		delete(r.instance.functions, export)
	}
}

// hostCall serves the host function. Its arguments are (name, name length, this, argc, argv). The
// guest passes an operation and a payload. For "exchange" in js/prelude.js, it also passes the
// prototypes of objects and arrays, and the payload and the result may then be plain data.
func (r *Run) hostCall(args []uint64) uint64 {
	in, isExchange := r.instance, args[3] == 4
	if r.inHost || (args[3] != 2 && !isExchange) {
		abortOn(fmt.Errorf("%w: the host function takes two strings and is not reentrant", ErrMisuse))
	}
	r.inHost = true
	argument := func(i uint64) uint64 { return in.uint32At(args[4] + 4*i) }
	op := r.readString(argument(0), maxNameBytes, "")
	var handle uint64
	if data := in.valueAt(argument(1)); isExchange && data.tag() == tagObject {
		encoder := jsonEncoder{run: r, op: op, objectPrototype: in.valueAt(argument(2)), arrayPrototype: in.valueAt(argument(3))}
		if payload, ok := encoder.encode(data); ok {
			handle = r.serve(op, payload, true)
		} else {
			handle = in.newHandle(tagged(tagUndefined, 0))
		}
	} else {
		handle = r.serve(op, r.readString(argument(1), MaxPayloadBytes, op), isExchange)
	}
	r.memory.scratch = 0
	abortOn(r.Check())
	r.inHost = false
	return handle
}

// serve runs an operation. It returns a handle to the result, or 0 after it has thrown an error. If
// parses is set, the result may be parsed JSON instead of a string.
func (r *Run) serve(op, payload string, parses bool) uint64 {
	var result string
	var err error
	switch {
	case op == "$module":
		return r.evalModule(payload)
	case strings.HasPrefix(op, "$"):
		result, err = r.builtin(op, payload)
	case r.options.Host == nil:
		err = ThrowError("this operation is only available inside a function, not in top-level code")
	default:
		result, err = r.options.Host(r.ctx, r, op, payload)
	}
	var thrown ThrowError
	if errors.As(err, &thrown) {
		r.throw(string(thrown))
		return 0
	}
	abortOn(err)
	if parses {
		if handle := r.parseJSON(result); handle != 0 {
			return handle
		}
	}
	return r.instance.newString(result)
}

// scratchBytes returns an upper bound on the memory for serving op with a payload of n bytes.
func scratchBytes(op string, n int) int {
	const copies = 5 // the payload, its decoded forms and the result
	const maxDeflateRatio = 1032
	switch name, _, _ := strings.Cut(op, ":"); name {
	case "$decompress":
		return codecOverhead + n + 4*min(maxDeflateRatio*n, maxCodecBytes)
	case "$compress", "$multipart":
		return codecOverhead + copies*n
	case "$transcode":
		return (copies + 3) * n
	}
	return copies * n
}

// readString copies a string out of the guest, after charging the memory that op needs for it. It
// rejects other values, because converting them would run guest code.
func (r *Run) readString(handle, limit uint64, op string) string {
	in := r.instance
	if in.call("qjs_is_string", handle) == 0 {
		abortOn(fmt.Errorf("%w: arguments must be strings", ErrMisuse))
	}
	address := allocated(in.call("qjs_get_string_len", handle, in.handles.scratch+scratchLength))
	length := in.uint32At(in.handles.scratch + scratchLength)
	if length > limit {
		abortOn(fmt.Errorf("%w: a string must be at most %d bytes (got %d)", ErrMisuse, limit, length))
	}
	r.memory.scratch = scratchBytes(op, int(length))
	abortOn(r.updateCharge(r.ctx))
	s := strings.ToValidUTF8(string(in.slice(address, length)), "\uFFFD")
	in.call("qjs_free_cstring", address)
	return s
}

// throw sets the guest's pending exception to a string, because creating an Error could run guest
// code.
func (r *Run) throw(message string) {
	handle := r.instance.newString(message)
	r.instance.call("qjs_free_value", r.instance.call("qjs_throw", handle))
	r.instance.call("qjs_free_value", handle)
}

func (r *Run) readName(address uint64) string {
	name, _, _ := bytes.Cut(r.instance.slice(address, min(maxNameBytes, uint64(r.instance.memory.size)-min(address, uint64(r.instance.memory.size)))), []byte{0})
	return string(name)
}

// resolveModule decides whether an import is allowed. Its arguments are (importer, specifier).
func (r *Run) resolveModule(args []uint64) uint64 {
	importer := r.readName(args[0])
	name := r.readName(args[1])
	modules := r.program.source.Library.Modules
	trusted := importer == preludeName || modules[importer] != ""
	switch {
	case trusted && name == bundleModule:
		return r.instance.cString(bundleName)
	case trusted && name == hostModule, r.gated && name == gateModule, modules[name] != "" && (trusted || name == libraryModule):
		return r.instance.cString(name)
	}
	if strings.HasPrefix(name, "node:") {
		r.throw(fmt.Sprintf("cannot import %q: the bundle does not contain this Node.js module; use a web API, or a module that trellis deploy provides", name))
		return 0
	}
	r.throw(fmt.Sprintf("cannot import %q: a bundle can import only %q", name, libraryModule))
	return 0
}

// loadModule returns the source of a resolved module. Its arguments are (name, address of length).
func (r *Run) loadModule(args []uint64) uint64 {
	var source string
	switch name := r.readName(args[0]); name {
	case bundleName:
		if r.sourceMap == nil { // Only runs of a bundle have one.
			abortOn(fmt.Errorf("%w: a precompiled module imports the bundle", ErrInternal))
		}
		source = r.code
	case gateModule:
		source = gateSource
	case hostModule:
		source = "export const { host, exchange, inspect, describe, require, preload } = globalThis.__host; delete globalThis.__host"
	default:
		source = r.program.source.Library.Modules[name]
	}
	binary.LittleEndian.PutUint32(r.instance.slice(args[1], 4), uint32(len(source)))
	return r.instance.cString(source)
}

// rejection is a rejected promise that has not been reported. The run owns both handles.
type rejection struct {
	identity, promise, reason uint64
	handled                   bool // whether the promise got a handler after an earlier report
}

// trackRejection records unhandled rejections. Its arguments are (promise, reason, is handled).
func (r *Run) trackRejection(args []uint64) uint64 {
	current := rejection{binary.LittleEndian.Uint64(r.instance.slice(args[0], 8)), args[0], args[1], args[2] != 0}
	i := slices.IndexFunc(r.rejected, func(o rejection) bool { return o.identity == current.identity })
	needsEvent := !current.handled || r.unhandled
	if i < 0 && needsEvent && len(r.rejected) < maxRejections {
		r.rejected = append(r.rejected, current)
		return 0
	}
	free := []uint64{current.promise, current.reason}
	if i >= 0 {
		free = append(free, r.rejected[i].promise, r.rejected[i].reason)
		r.rejected = slices.Delete(r.rejected, i, i+1)
	}
	for _, handle := range free {
		r.instance.call("qjs_free_value", handle)
	}
	return 0
}

func (r *Run) reportRejections() {
	for len(r.rejected) > 0 {
		first := r.rejected[0]
		r.rejected = r.rejected[1:]
		r.unhandled = true
		event := "unhandledrejection"
		if first.handled {
			event = "rejectionhandled"
		}
		r.invokeWith(r.instance.newString(event), first.reason, first.promise)
	}
}

// Unhandled reports whether a call has left a rejected promise without a handler. Unlike the
// console, it is not subject to a limit on output.
func (r *Run) Unhandled() bool { return r.unhandled }

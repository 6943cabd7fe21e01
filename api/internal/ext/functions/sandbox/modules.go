package sandbox

import (
	"cmp"
	"context"
	"embed"
	"encoding/binary"
	"fmt"
	"io/fs"
	"sync"
	"time"
)

//go:embed js/*.js js/lazy/*.js
var scripts embed.FS

// moduleScope lists the names that the prelude passes to each lazy module.
const moduleScope = "host, require, bytesOf, wellFormed, randomBytes, tag, cloners"

// bytecodes maps the name of a script to a function that compiles it once per process.
var bytecodes sync.Map

// evalPrelude returns a handle to the function through which Go enters the guest.
func (r *Run) evalPrelude() uint64 {
	return r.evalScript(preludeName, "(() => {'use strict';", "js/*.js", "return install()})()")
}

// evalModule returns a handle to a function that returns the exports of a file in js/lazy.
func (r *Run) evalModule(name string) uint64 {
	file := "js/lazy/" + name + ".js"
	if _, err := fs.Stat(scripts, file); err != nil {
		abortOn(fmt.Errorf("%w: unknown module", ErrMisuse))
	}
	return r.evalScript("trellis:"+name, "(function ("+moduleScope+") {'use strict';{", file, "}})")
}

// runTrusted calls f with a new instance. All organizations share the results of f, so they must
// come from an instance that has never run a bundle.
func runTrusted(library *Library, f func(*Run)) error {
	e, err := New(Config{})
	if err != nil {
		return err
	}
	r := (&Program{engine: e, source: Source{Library: library}}).newRun(Options{CPU: time.Hour})
	defer r.Close()
	if err := r.instantiate(context.Background(), initialMemory); err != nil {
		return err
	}
	return r.enter(context.Background(), func() { f(r) })
}

// compileScript returns the bytecode of a trusted script.
func compileScript(name, source string) (bytecode string, err error) {
	err = runTrusted(nil, func(r *Run) {
		r.instance.initialize()
		bytecode = r.compile(name, source, 0)
	})
	return bytecode, err
}

// compile returns the bytecode of trusted code, without running it. The flags are those of JS_Eval.
func (r *Run) compile(name, source string, flags uint64) string {
	const stripSource = 1 << 4
	in := r.instance
	address := in.call("qjs_compile", in.cString(source), uint64(len(source)), in.cString(name), flags, stripSource, in.handles.scratch)
	if address == 0 {
		abortOn(fmt.Errorf("%w: compile %s: %s", ErrInternal, name, r.readName(in.call("qjs_get_string", in.call("qjs_get_exception")))))
	}
	return string(in.slice(address, uint64(binary.LittleEndian.Uint32(in.slice(in.handles.scratch, 4)))))
}

// evalScript runs the files that match pattern as one script, and returns a handle to its value,
// which must be a function. The run does not pay for the compilation, so that the first run in a
// process has the same limits as later ones.
func (r *Run) evalScript(name, prefix, pattern, suffix string) uint64 {
	compile, _ := bytecodes.LoadOrStore(name, sync.OnceValues(func() (string, error) {
		source := []byte(prefix)
		files, _ := fs.Glob(scripts, pattern) // The patterns are valid.
		for _, file := range files {
			text, err := scripts.ReadFile(file)
			if err != nil {
				return "", err
			}
			source = append(source, text...)
		}
		return compileScript(name, string(source)+suffix)
	}))
	var bytecode string
	var err error
	blockErr := r.Block(func() { bytecode, err = compile.(func() (string, error))() })
	abortOn(cmp.Or(err, blockErr))
	address := r.instance.cString(bytecode)
	handle := r.instance.call("qjs_eval_bytecode", address, uint64(len(bytecode)))
	r.instance.call("free", address)
	if r.instance.call("qjs_is_function", handle) == 0 {
		abortOn(fmt.Errorf("%w: a built-in script threw an exception", ErrInternal))
	}
	return handle
}

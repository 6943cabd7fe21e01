package sandbox

import (
	"bytes"
	"cmp"
	"fmt"
	"sync"
)

// Library is the trusted code of programs. It must not be modified after its first use, and is then
// safe for concurrent use.
type Library struct {
	// Modules maps names to ES modules. It must contain "trellis:main", whose default export is the
	// function that [Run.Call] calls. Other names must be "trellis" or start with "trellis:". The
	// modules can import each other, "trellis:bundle", and {host, exchange, inspect, describe,
	// require, preload} from "trellis:host".
	Modules map[string]string
	// Precompiled lists modules that are compiled once, together with their imports, instead of in
	// every load. They must not import "trellis:bundle", even indirectly. They still run in each load.
	Precompiled []string

	once sync.Once
	base *image // state from which every load starts; has only memory and handles
	err  error
}

// prepare runs the prelude, compiles the modules in l.Precompiled, and sets l.base or l.err.
func (l *Library) prepare() {
	l.err = runTrusted(l, func(r *Run) {
		in := r.instance
		in.boot()
		var imports string
		for _, name := range l.Precompiled {
			imports += fmt.Sprintf("import %q;", name)
		}
		const asModule = 1
		r.compile(preludeName, imports, asModule) // The engine keeps the imported modules.
		l.base = &image{memory: bytes.Clone(in.memory.bytes()[stackBytes:]), handles: in.handles}
	})
}

// loadLibrary puts a new instance into the state from which a bundle is loaded. The run does not
// pay for preparing that state, so that the first load in a process has the same limits as others.
func (r *Run) loadLibrary() {
	l := r.program.source.Library
	blockErr := r.Block(func() { l.once.Do(l.prepare) })
	abortOn(cmp.Or(l.err, blockErr))
	in := r.instance
	in.grow(stackBytes + len(l.base.memory))
	copy(in.memory.bytes()[stackBytes:], l.base.memory)
	in.handles = l.base.handles
}

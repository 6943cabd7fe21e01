package sandbox

import "time"

// A random value in a snapshot would repeat in every run, and so would the IDs and nonces that a
// package derives from it. If top-level code requests one, the program is loaded again with an
// import of gateModule. That snapshot has the compiled bundle, and each run evaluates it.
const (
	gateModule = "trellis:gate"
	gateSource = "await new Promise((resolve) => { globalThis.__resume = resolve })"
)

// deferredCPU limits the top-level code of one run. It is the limit that 0.2 had for a whole load.
const deferredCPU = 2 * time.Second

// SetupCPU returns the CPU time that the run has spent on deferred top-level code. [Run.CPU] does
// not include it.
func (r *Run) SetupCPU() time.Duration { return r.setupCPU }

// randomnessError stops a load whose top-level code requests a random value.
type randomnessError struct{ stack string }

func (e *randomnessError) Error() string {
	return "The top-level code runs again for every call, because it uses random values. To save that time, move this use into a handler:\n" + e.stack
}

// evaluateDeferred runs the top-level code that the snapshot omits. As in a load, that code has no
// host, no console and its own CPU limit.
func (r *Run) evaluateDeferred() {
	options := r.options
	r.options.Host = nil
	r.options.Console = nil
	r.options.CPU = deferredCPU
	r.loading = true
	r.invoke("resume", "", "")
	r.requireLoaded()
	r.options, r.rejected = options, nil
	r.setupCPU = r.CPU()
	r.cpu, r.cpuMark = 0, threadCPU()
	if options.Console != nil {
		options.Console("debug", r.image.deferredBy.Error())
	}
}

// requireLoaded aborts the run unless the top-level code has finished.
func (r *Run) requireLoaded() {
	if r.loading {
		abortOn(&Exception{Message: "the top-level code awaits a promise that never settles"})
	}
}

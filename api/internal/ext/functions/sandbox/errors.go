package sandbox

import "errors"

// Errors that end a run. Guest code cannot catch them. Test for them with [errors.Is].
var (
	ErrCPU        = errors.New("the function exceeded its CPU time limit")
	ErrMemory     = errors.New("the function exceeded its memory limit")
	ErrStack      = errors.New("the function exceeded the maximum call stack size; check for unbounded recursion")
	ErrOverloaded = errors.New("no CPU or memory became available for the function in time")
	// ErrCanceled also wraps the error of the context.
	ErrCanceled = errors.New("the function was canceled")
	// ErrMisuse means that the guest violated the rules of the host function.
	ErrMisuse = errors.New("invalid call to the host")
	// ErrInternal means that the engine trapped or that the host panicked. Its details are for the
	// operator.
	ErrInternal = errors.New("the JavaScript engine failed")
	// ErrClosed means that the engine, the program or the run is closed.
	ErrClosed = errors.New("the sandbox is closed")
)

// Exception is an exception that the guest did not catch, or an error in loading a bundle. The
// guest controls both fields.
type Exception struct {
	Message string // for example, "TypeError: not a function"
	Stack   string // frames of the bundle, one per line, mapped to the original source
}

func (e *Exception) Error() string { return e.Message }

// ThrowError is an error that a [Host] returns to throw a JavaScript Error with this message, which
// the guest can catch.
type ThrowError string

func (e ThrowError) Error() string { return string(e) }

// abortError carries the reason for ending a run through the guest's stack, as a panic.
type abortError struct{ cause error }

func (e abortError) Error() string { return e.cause.Error() }

// abortOn unwinds the current call into the guest with a panic if err is not nil. [Run.enter]
// recovers the panic.
func abortOn(err error) {
	if err != nil {
		panic(abortError{err})
	}
}

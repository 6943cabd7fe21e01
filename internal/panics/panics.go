// Package panics keeps a panic in the work of one client from stopping the node.
package panics

import (
	"fmt"
	"log/slog"
	"runtime/debug"
)

// Catch calls f and returns its error. If f panics, Catch logs the stack and returns an error.
//
// f must release its locks and reservations in deferred calls, and after an error the caller must
// discard any state that f may have left incomplete. A state machine must halt, because continuing
// could make replicas diverge.
func Catch(log *slog.Logger, work string, f func() error) (err error) {
	defer func() {
		if v := recover(); v != nil {
			log.Error("recovered from a panic", "work", work, "panic", fmt.Sprint(v), "stack", string(debug.Stack()))
			err = fmt.Errorf("panic: %v", v)
		}
	}()
	return f()
}

// Run is like [Catch], for a function without a result. It reports whether f returned normally.
func Run(log *slog.Logger, work string, f func()) bool {
	return Catch(log, work, func() error { f(); return nil }) == nil
}

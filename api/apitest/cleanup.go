package apitest

import "testing"

// Cleanup is like [testing.T.Cleanup], but drops its reference to f when it calls f. Use it if f
// refers to a server. Package testing retains the cleanup functions of a parallel test until all
// tests have finished, so every closed server and its in-memory databases would stay on the heap.
func Cleanup(tb testing.TB, f func()) {
	tb.Cleanup(func() {
		cleanup := f
		f = nil
		cleanup()
	})
}

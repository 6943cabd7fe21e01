//go:build !cgo

package serve

// cachesInHeap reports whether Pebble allocates its memtables and block cache on the Go heap, which
// it does without cgo.
const cachesInHeap = true

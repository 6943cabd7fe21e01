//go:build !cgo

package main

// cachesInHeap reports whether Pebble allocates its memtables and block cache on the Go heap, which
// it does without cgo.
const cachesInHeap = true

//go:build !linux || cgo

package main

import "log/slog"

// relaxTimers does nothing. Only Linux has a timer slack, and Go cannot reach all threads of a program with C.
func relaxTimers(*slog.Logger) {}

//go:build !linux

package sandbox

import "os"

// newMemoryFile returns nil, because only Linux has anonymous files.
func newMemoryFile([]byte) *os.File { return nil }

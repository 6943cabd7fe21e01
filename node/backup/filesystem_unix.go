//go:build unix

package backup

import (
	"os"
	"path/filepath"
	"syscall"
)

// sameFileSystem reports whether two directories are on the same file system, or would be if they
// were created.
func sameFileSystem(a, b string) bool {
	x, y := statNearest(a), statNearest(b)
	return x != nil && y != nil && x.Dev == y.Dev
}

// statNearest returns the status of path or of its nearest accessible ancestor, or nil if there is
// none.
func statNearest(path string) *syscall.Stat_t {
	for {
		if info, err := os.Stat(path); err == nil {
			stat, _ := info.Sys().(*syscall.Stat_t)
			return stat
		}
		parent := filepath.Dir(path)
		if parent == path {
			return nil
		}
		path = parent
	}
}

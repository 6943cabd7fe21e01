//go:build !unix

package backup

import (
	"path/filepath"
	"strings"
)

// sameFileSystem reports whether two directories are on the same volume.
func sameFileSystem(a, b string) bool {
	a, errA := filepath.Abs(a)
	b, errB := filepath.Abs(b)
	return errA == nil && errB == nil && strings.EqualFold(filepath.VolumeName(a), filepath.VolumeName(b))
}

//go:build !unix

package client

import "io/fs"

// isWritableByOthers returns false, because this platform has no Unix permissions.
func isWritableByOthers(fs.FileInfo) bool { return false }

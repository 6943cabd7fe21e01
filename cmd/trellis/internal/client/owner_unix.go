//go:build unix

package client

import (
	"io/fs"
	"os"
	"syscall"
)

// isWritableByOthers reports whether a file is writable by all users, or belongs to a user other
// than the current one and root.
func isWritableByOthers(info fs.FileInfo) bool {
	stat, ok := info.Sys().(*syscall.Stat_t)
	return info.Mode()&0o002 != 0 || (ok && stat.Uid != 0 && int(stat.Uid) != os.Geteuid())
}

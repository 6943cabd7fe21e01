//go:build unix

package storage

import "syscall"

// OpenFileLimit returns the number of files that the process may open, or 0 if it is unknown.
func OpenFileLimit() uint64 {
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		return 0
	}
	return uint64(limit.Cur) //nolint:unconvert // the field is signed on FreeBSD
}

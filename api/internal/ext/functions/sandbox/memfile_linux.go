package sandbox

import (
	"os"

	"golang.org/x/sys/unix"
)

// newMemoryFile returns a file in memory that contains data, or nil if the system cannot create it.
func newMemoryFile(data []byte) *os.File {
	fd, err := unix.MemfdCreate("snapshot", unix.MFD_CLOEXEC)
	if err != nil {
		return nil
	}
	file := os.NewFile(uintptr(fd), "snapshot")
	if _, err := file.Write(data); err != nil {
		file.Close()
		return nil
	}
	return file
}

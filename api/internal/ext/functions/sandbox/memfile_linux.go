package sandbox

import (
	"encoding/binary"
	"os"
	"sync"
	"unsafe"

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

// openPageMap returns a file that has an entry for each page of the process. It stays open.
var openPageMap = sync.OnceValues(func() (*os.File, error) { return os.Open("/proc/self/pagemap") })

// privatePages returns the offsets of the pages of a mapping that have their own physical memory.
// See proc_pid_pagemap(5).
func privatePages(memory []byte) (offsets []int, err error) {
	const entryBytes, present, swapped, fileBacked = 8, 1 << 63, 1 << 62, 1 << 61
	file, err := openPageMap()
	if err != nil {
		return nil, err
	}
	page := os.Getpagesize()
	entries := make([]byte, len(memory)/page*entryBytes)
	_, err = file.ReadAt(entries, int64(uintptr(unsafe.Pointer(&memory[0])))/int64(page)*entryBytes)
	for i := range len(memory) / page {
		if flags := binary.NativeEndian.Uint64(entries[i*entryBytes:]); flags&(present|swapped) != 0 && flags&fileBacked == 0 {
			offsets = append(offsets, i*page)
		}
	}
	return offsets, err
}

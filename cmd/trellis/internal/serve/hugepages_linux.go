package serve

import (
	"bytes"
	"os"
	"runtime/debug"
	"strings"

	"golang.org/x/sys/unix"
)

// adviseHugePages asks Linux to back the next size bytes of the Go heap with transparent huge
// pages, which make random reads of the storage caches cheaper. It grows the heap without touching
// the memory and frees it again, and the runtime then reuses that address range.
//
// It does nothing unless the kernel uses huge pages only on request, or if the operator has
// disabled them for the Go heap.
func adviseHugePages(size int64) error {
	// The file is missing if the kernel has no transparent huge pages.
	mode, _ := os.ReadFile("/sys/kernel/mm/transparent_hugepage/enabled")
	if size == 0 || !bytes.Contains(mode, []byte("[madvise]")) || strings.Contains(os.Getenv("GODEBUG"), "disablethp=1") {
		return nil
	}
	defer debug.FreeOSMemory()
	return unix.Madvise(make([]byte, size), unix.MADV_HUGEPAGE)
}

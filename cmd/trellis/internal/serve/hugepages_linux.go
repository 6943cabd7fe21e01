package serve

import (
	"bytes"
	"os"
	"runtime"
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
	// The runtime clears all of an allocation that includes a previously used page, so a single
	// allocation could make the whole range resident.
	const chunkBytes = 16 << 20
	chunks := make([][]byte, size/chunkBytes)
	for i := range chunks {
		chunks[i] = make([]byte, chunkBytes)
		if err := unix.Madvise(chunks[i], unix.MADV_HUGEPAGE); err != nil {
			return err
		}
	}
	runtime.KeepAlive(chunks)
	return nil
}

//go:build cgo

package serve

/*
#include <stdlib.h>

#ifdef __GLIBC__
#include <malloc.h>

// By default, glibc raises this threshold whenever a larger block is freed. The blocks of large
// entities then stay in per-thread arenas after their eviction from the cache. With a fixed
// threshold, their memory is returned to the kernel.
__attribute__((constructor)) static void fix_mmap_threshold(void) {
	mallopt(M_MMAP_THRESHOLD, 512 << 10);
}
#endif
*/
import "C"

// cachesInHeap reports whether the memtables and the block cache are allocated on the Go heap. With
// cgo, they are allocated outside the heap.
const cachesInHeap = false

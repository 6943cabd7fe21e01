package schema_test

import (
	"runtime"
	"strings"
	"testing"
	"unsafe"
	"weak"

	"github.com/trellisdb/trellis/api/schema"
)

func TestCacheDoesNotRetainPaths(t *testing.T) {
	var cache schema.Cache
	path := "cats/" + strings.Repeat("x", 1<<20)
	retained := weak.Make(unsafe.StringData(path))
	if _, err := cache.Of(path[:4]); err != nil {
		t.Fatal(err)
	}
	if runtime.GC(); retained.Value() != nil {
		t.Error("the cache retains the whole path")
	}
	runtime.KeepAlive(&cache)
}

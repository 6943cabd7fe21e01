package storage_test

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/debug"
	"testing"

	"github.com/trellisdb/trellis/storage"
)

// sumTo adds the integers from 1 to n recursively.
func sumTo(n int) int {
	if n == 0 {
		return 0
	}
	return n + sumTo(n-1)
}

func TestFatalErrorBlamesTheRecordedEntry(t *testing.T) {
	const dirVariable = "TEST_CRASH_IN_STORE"
	record := storage.ApplyRecord{Replica: 3, First: 7, Last: 7, Crashes: 2}
	open := func(dir string) *storage.Store {
		store, err := storage.Open(storage.DefaultConfig(dir))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { store.Close() })
		return store
	}
	if dir := os.Getenv(dirVariable); dir != "" {
		store := open(dir)
		if err := store.SetApplyRecord(1, record, false); err != nil {
			t.Fatal(err)
		}
		store.CaptureCrash(1)
		debug.SetMaxStack(1 << 20)
		t.Fatal("the stack did not overflow; the sum is", sumTo(1<<20))
	}

	dir := t.TempDir()
	child := exec.Command(os.Args[0], "-test.run", "^"+t.Name()+"$")
	child.Env = append(os.Environ(), dirVariable+"="+dir)
	if out, _ := child.CombinedOutput(); !bytes.Contains(out, []byte("stack overflow")) {
		t.Fatalf("the child process did not overflow its stack:\n%s", out)
	}
	store := open(dir)
	record.Blamed = true
	if got, found, err := store.ApplyRecord(1, 3); err != nil || !found || got != record {
		t.Errorf("got record %+v (found %v, error %v), want %+v", got, found, err, record)
	}
	if _, found, err := store.ApplyRecord(1, 4); err != nil || found {
		t.Errorf("another replica has found the record (error %v)", err)
	}
	if err := os.Truncate(filepath.Join(dir, "applying-1"), 100); err != nil {
		t.Fatal(err)
	}
	if _, found, err := store.ApplyRecord(1, 3); err != nil || found {
		t.Errorf("a torn record was not ignored (error %v)", err)
	}
}

package nodetest

import (
	"path/filepath"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/trellisdb/trellis/storage"
)

// Gate blocks goroutines while it is closed. Unlike a mutex, it does not stop the clock of a
// synctest bubble. The zero value is open. It is safe for concurrent use.
type Gate struct{ opened atomic.Pointer[chan struct{}] }

// Close makes calls of Wait block.
func (g *Gate) Close() { g.opened.CompareAndSwap(nil, new(make(chan struct{}))) }

// Open releases the waiting goroutines. It has no effect on an open gate.
func (g *Gate) Open() {
	if opened := g.opened.Swap(nil); opened != nil {
		close(*opened)
	}
}

// Wait blocks while the gate is closed.
func (g *Gate) Wait() {
	if opened := g.opened.Load(); opened != nil {
		<-*opened
	}
}

// GateLogSyncs returns a file system on which syncs of the log DB wait at the gate. The store holds
// a partition's mutex during a sync, so a second write to that partition stops a simulated clock.
func GateLogSyncs(fs storage.FS, g *Gate) storage.FS {
	return errorfs.Wrap(fs, errorfs.InjectorFunc(func(op errorfs.Op) error {
		isSync := op.Kind == errorfs.OpFileSync || op.Kind == errorfs.OpFileSyncData || op.Kind == errorfs.OpFileSyncTo
		if isSync && filepath.Base(filepath.Dir(op.Path)) == "log" {
			g.Wait()
		}
		return nil
	}))
}

package membership

import (
	"sync"
	"testing"

	"github.com/trellisdb/trellis/node/internal/gossip"
)

// A node serves the calls of its peers before its gossip has started. The race detector reports an
// unsynchronized read.
func TestGossipCanBeReadWhileItStarts(t *testing.T) {
	tracker := New(Config{})
	started := new(gossip.Gossip)
	var readers sync.WaitGroup
	readers.Go(func() { tracker.Gossip() })
	tracker.SetGossip(started)
	readers.Wait()
	if tracker.Gossip() != started {
		t.Error("Gossip does not return the value that was set")
	}
}

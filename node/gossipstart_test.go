package node_test

import (
	"sync"
	"testing"

	"github.com/trellisdb/trellis/node/internal/gossip"
	"github.com/trellisdb/trellis/node/internal/membership"
)

// A node serves the calls of its peers before its gossip has started. The race detector reports an
// unsynchronized read.
func TestGossipCanBeReadWhileItStarts(t *testing.T) {
	tracker := membership.New(membership.Config{})
	started := new(gossip.Gossip)
	var readers sync.WaitGroup
	readers.Go(func() { tracker.Gossip() })
	tracker.SetGossip(started)
	readers.Wait()
	if tracker.Gossip() != started {
		t.Error("Gossip does not return the value that was set")
	}
}

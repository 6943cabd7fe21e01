package changes

import (
	"context"
	"time"

	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

// The numbers of streams, long polls and listeners that remain while memory is low.
const lowMemoryPerAddress, lowMemoryPerApp, lowMemoryTotal = 4, 64, 1024

var errLowMemory = fault.New(fault.Overloaded, "node is low on memory; retry later")

func (h *Handlers) lowMemory() bool { return h.cfg.LowMemory != nil && h.cfg.LowMemory() }

// watchMemory checks the memory periodically and after each new subscriber, until h is closed.
func (h *Handlers) watchMemory() {
	for h.ctx.Err() == nil {
		if wait(h.ctx, h.subscribed, 500*time.Millisecond); h.lowMemory() {
			h.shed()
		}
	}
}

// shed ends arbitrary subscribers until the rest are within the limits for low memory.
func (h *Handlers) shed() {
	h.mu.Lock()
	defer h.mu.Unlock()
	byAddress, byApp := map[fairshare.Client]int{}, map[entity.AppID]int{}
	kept := map[*feed]context.CancelCauseFunc{}
	for f, cancel := range h.mu.subscribers {
		address, app := f.client.In(uint32(entity.NoApp)), f.app.Number
		if byAddress[address] == lowMemoryPerAddress || byApp[app] == lowMemoryPerApp || len(kept) == lowMemoryTotal {
			cancel(errLowMemory)
			continue
		}
		byAddress[address]++
		byApp[app]++
		kept[f] = cancel
	}
	h.mu.subscribers = kept
}

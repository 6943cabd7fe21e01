package api

import (
	"github.com/trellisdb/trellis/api/internal/fairshare"
	"github.com/trellisdb/trellis/api/internal/wire"
	"github.com/trellisdb/trellis/storage/fault"
)

// lowMemoryRequests is the number of concurrent requests that a node admits while it is low on
// memory. One address gets about an eighth of them.
const lowMemoryRequests = 64

// lowMemory reports whether the node must shed load, and logs each change of that state.
func (s *Server) lowMemory() bool {
	low := s.cfg.LowMemory != nil && s.cfg.LowMemory()
	switch {
	case s.wasLowMemory.Load() == low || s.wasLowMemory.Swap(low) == low:
	case low:
		s.log.Warn("live heap is near the memory limit; limiting requests and closing streams")
	default:
		s.log.Info("live heap is below the memory limit again")
	}
	return low
}

// dispatchWithLowMemory dispatches a request only if few others are running. Health checks and
// monitoring are exempt.
func (s *Server) dispatchWithLowMemory(req *wire.Request) (*wire.Response, error) {
	if req.Monitoring || req.Path() == "/status" {
		return s.safeDispatch(req)
	}
	client := fairshare.Address(req.Address())
	if !s.lowMemorySlots.TakeSpare(client, 1) {
		s.metrics.shed.Inc()
		return nil, fault.New(fault.Overloaded, "node is low on memory; retry later")
	}
	defer s.lowMemorySlots.Release(client, 1)
	return s.safeDispatch(req)
}

package functions

import (
	"context"
	"encoding/base64"
	"errors"
	"io"
	"net"
	"sync"
	"time"

	"github.com/trellisdb/trellis/api/internal/ext/functions/sandbox"
	"github.com/trellisdb/trellis/internal/panics"
)

const (
	// streamCPU replaces the limit on the CPU time of an endpoint that streams its response.
	streamCPU = time.Minute
	// disconnectGrace is the time for which a run continues after its client has disconnected.
	disconnectGrace = 5 * time.Second
)

// responseStream is the streamed body of an endpoint's response. It implements [wire.LiveBody].
//
// It owns the run after the handler has returned. The event loop runs only within Read and Close,
// so a slow client also slows the timers and the fetches of the run.
type responseStream struct {
	run          *run
	chunk        []byte // bytes that the guest has written and the server has not read yet
	pulling      bool   // whether the guest has been asked for a chunk
	ended        bool   // whether the guest has written the whole body
	err          error  // result of Read after the run has finished
	disconnected chan struct{}
	startGrace   func() // limits the rest of the run to disconnectGrace
	freeSlot     func() // releases the slot in Limits.Streams
}

func newResponseStream(r *run, first []byte) *responseStream {
	r.guest.SetCPULimit(streamCPU)
	abort := r.loop.abort
	startGrace := sync.OnceFunc(func() {
		time.AfterFunc(disconnectGrace, func() {
			abort(exceeded("the function must finish within %v after its client disconnects; stop its timers and requests when request.signal is aborted", disconnectGrace))
		})
	})
	return &responseStream{run: r, chunk: first, disconnected: make(chan struct{}), startGrace: startGrace}
}

// opWrite responds to a "pull" with the next chunk in base64, which is empty at the end.
func opWrite(_ context.Context, r *run, payload string) (string, error) {
	s := r.stream
	chunk, err := base64.StdEncoding.DecodeString(payload)
	if err != nil {
		return "", sandbox.ErrMisuse
	}
	if s == nil || !s.pulling {
		return "", sandbox.ErrMisuse
	}
	s.chunk = chunk
	s.pulling = false
	s.ended = len(chunk) == 0
	r.loop.responseBytes = len(chunk)
	return "", nil
}

// Read returns the next bytes of the body. At the end or after a failure, it finishes the run.
func (s *responseStream) Read(p []byte) (int, error) {
	if s.err != nil {
		return 0, s.err
	}
	err := panics.Catch(s.run.service.parts.Log, "streamed response", s.fill)
	switch {
	case errors.Is(err, errInterrupted):
		return 0, net.ErrClosed // Close finishes the run.
	case err != nil || s.ended:
		s.finish(err)
		return 0, s.err
	}
	n := copy(p, s.chunk)
	s.chunk = s.chunk[n:]
	return n, nil
}

// fill runs the event loop until the guest has written a chunk or the end of the body.
func (s *responseStream) fill() error {
	r := s.run
	if err := r.loop.ctx.Err(); err != nil {
		return err
	}
	if len(s.chunk) > 0 {
		return nil
	}
	// A stream that always has a chunk ready must not starve the timers and the requests.
	if err := r.handleReadyEvent(); err != nil {
		return err
	}
	s.pulling = true
	if err := r.guest.Call(r.loop.ctx, "pull", ""); err != nil {
		return err
	}
	for s.pulling {
		if r.loop.isIdle() {
			return r.stalled("the stream of the response was not closed, and has no timer or request to wait for")
		}
		if err := r.handleEvent(s.disconnected); err != nil {
			return err
		}
	}
	return nil
}

// Interrupt implements [wire.LiveBody].
func (s *responseStream) Interrupt() {
	s.startGrace()
	close(s.disconnected)
}

// Close cancels the stream unless it has ended, and waits until the run has finished.
func (s *responseStream) Close() error {
	if s.err == nil {
		s.finish(panics.Catch(s.run.service.parts.Log, "streamed response", s.cancel))
	}
	return nil
}

// cancel notifies the guest of a disconnect, and lets it complete its timers and requests.
func (s *responseStream) cancel() error {
	r := s.run
	r.console("info", "the client disconnected before the end of the response")
	s.startGrace()
	if err := r.guest.Call(r.loop.ctx, "disconnect", ""); err != nil {
		return err
	}
	for !r.loop.isIdle() {
		if err := r.handleEvent(nil); err != nil {
			return err
		}
	}
	return nil
}

// finish stops the run and logs it.
func (s *responseStream) finish(err error) {
	r := s.run
	if err != nil {
		err = r.explainInterruption(err)
	} else {
		r.warnOfUnfinishedRequests()
	}
	s.stop()
	s.chunk, s.err = nil, r.finish(r.result, err)
	if s.err == nil {
		s.err = io.EOF
	}
}

func (s *responseStream) stop() {
	s.run.loop.stop()
	s.freeSlot()
}

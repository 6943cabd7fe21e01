package uploads

import (
	"errors"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/backoff"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	// stallTime is the time after which a blocked read counts as a stalled connection.
	stallTime = 200 * time.Millisecond
	// maxAwait limits the time for which a HEAD waits for a PATCH that is not stalled.
	maxAwait = 3 * time.Second
	// awaitInterval is the interval at which such a HEAD checks the PATCH.
	awaitInterval = 10 * time.Millisecond
)

// patchBody is the body of a PATCH. It reports a failed read as the end of the body, so that the
// bytes that have arrived are stored. Only isStalled is safe for concurrent use.
type patchBody struct {
	src   *wire.Upload
	read  int64 // number of bytes read
	ended bool
	err   error // error that has ended the body, if it is incomplete

	readingSince atomic.Pointer[time.Time] // nil unless a read is in progress
}

// Read implements io.Reader. It returns no error other than io.EOF.
func (b *patchBody) Read(p []byte) (int, error) {
	if b.ended {
		return 0, io.EOF
	}
	b.readingSince.Store(new(time.Now()))
	n, err := b.src.Read(p)
	b.readingSince.Store(nil)
	b.read += int64(n)
	if err == nil {
		return n, nil
	}
	b.ended = true
	if !errors.Is(err, io.EOF) {
		b.err = err
	}
	return n, io.EOF
}

// skip discards up to n bytes, and returns their number.
func (b *patchBody) skip(n int64) int64 {
	skipped, _ := io.CopyN(io.Discard, b, n) // The only possible error is io.EOF.
	return skipped
}

func (b *patchBody) isStalled() bool {
	since := b.readingSince.Load()
	return since != nil && time.Since(*since) > stallTime
}

// activeBodies tracks the newest PATCH that this node is serving for each upload. It interrupts the
// older ones, so that they release their part of the spool. The zero value is ready to use, and it
// is safe for concurrent use.
type activeBodies struct {
	mu     sync.Mutex
	bodies map[uploadKey]activeBody
}

type activeBody struct {
	*patchBody
	writer uint64
}

type uploadKey struct {
	app entity.AppID
	id  entity.ID
}

// add tracks the body of a writer until the caller calls remove, which must precede closing it.
func (a *activeBodies) add(req *wire.Request, id entity.ID, writer uint64, b *patchBody) (remove func()) {
	key := uploadKey{req.App.Number, id}
	a.mu.Lock()
	defer a.mu.Unlock()
	other, found := a.bodies[key]
	if found && other.writer > writer {
		b.src.Interrupt()
		return func() {}
	}
	if found {
		other.src.Interrupt()
	}
	if a.bodies == nil {
		a.bodies = map[uploadKey]activeBody{}
	}
	a.bodies[key] = activeBody{b, writer}
	return func() {
		a.mu.Lock()
		defer a.mu.Unlock()
		if a.bodies[key].patchBody == b {
			delete(a.bodies, key)
		}
	}
}

// interrupt ends the body of the PATCH of an upload, if there is one.
func (a *activeBodies) interrupt(req *wire.Request, id entity.ID) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if b, found := a.bodies[uploadKey{req.App.Number, id}]; found {
		b.src.Interrupt()
	}
}

// await waits briefly for a PATCH of an upload that is still storing bytes. A client asks for the
// offset as soon as its connection breaks, and would otherwise send those bytes again. await does
// not wait for a stalled connection.
func (a *activeBodies) await(req *wire.Request, id entity.ID) error {
	isBusy := func() bool {
		a.mu.Lock()
		defer a.mu.Unlock()
		b, found := a.bodies[uploadKey{req.App.Number, id}]
		return found && !b.isStalled()
	}
	if !isBusy() {
		return nil
	}
	ctx := req.StreamContext()
	return req.Budget().Pause(ctx, func() {
		for start := time.Now(); isBusy() && time.Since(start) < maxAwait; {
			if !backoff.Sleep(ctx, awaitInterval) {
				return
			}
		}
	})
}

package main

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"net/http"
	"sync"
	"time"

	"github.com/trellisdb/trellis/bench/internal/client"
)

// sseStream is a stream of server-sent events.
type sseStream struct{ in *bufio.Reader }

// openSSE opens a stream and returns the data of its first event. Canceling ctx closes the stream.
func openSSE(ctx context.Context, user client.Target, path string) (*sseStream, []byte, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+user.Addr+path, nil)
	if err != nil {
		return nil, nil, err
	}
	req.Header = http.Header{"Accept": {"text/event-stream"}, "Accept-Encoding": {"identity"}, "Authorization": {"Bearer " + user.Token}}
	resp, err := http.DefaultClient.Do(req) //nolint:bodyclose // canceling ctx closes the connection
	if err != nil {
		return nil, nil, err
	}
	if resp.StatusCode != http.StatusOK {
		return nil, nil, fmt.Errorf("open stream %s: status %s", path, resp.Status)
	}
	s := &sseStream{bufio.NewReader(resp.Body)}
	first, err := s.next()
	return s, first, err
}

// next returns the data of the next event.
func (s *sseStream) next() ([]byte, error) {
	for {
		line, err := s.in.ReadBytes('\n')
		if data, ok := bytes.CutPrefix(line, []byte("data:")); ok || err != nil {
			return data, err
		}
	}
}

// fanOut tracks the delivery of messages to a set of subscribers. It is safe for concurrent use.
type fanOut struct {
	subscribers int
	cancel      context.CancelFunc
	readers     sync.WaitGroup

	mu      sync.Mutex
	pending map[int64]*fanOutDelivery // by message number
}

// fanOutDelivery is the delivery state of one message.
type fanOutDelivery struct {
	received map[int]bool // by subscriber
	done     chan struct{}
}

// newFanOut opens the given number of subscriptions, distributed across the users.
func newFanOut(ctx context.Context, s *shopBackend, subscribers int) (*fanOut, error) {
	f := &fanOut{subscribers: subscribers, pending: map[int64]*fanOutDelivery{}}
	ctx, f.cancel = context.WithCancel(ctx)
	for i := range subscribers {
		stream, err := s.listen(ctx, s.users[i%shopUsers])
		if err != nil {
			f.close()
			return nil, err
		}
		f.readers.Go(func() {
			for data, err := stream.next(); err == nil; data, err = stream.next() {
				f.record(i, jsonNumbers(data, "number"))
			}
		})
	}
	return f, nil
}

func (f *fanOut) record(subscriber int, numbers []float64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, number := range numbers {
		if d := f.pending[int64(number)]; d != nil && !d.received[subscriber] {
			if d.received[subscriber] = true; len(d.received) == f.subscribers {
				close(d.done)
				delete(f.pending, int64(number))
			}
		}
	}
}

// expect starts tracking a message. It must be called before the message is created.
func (f *fanOut) expect(number int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.pending[number] = &fanOutDelivery{make(map[int]bool, f.subscribers), make(chan struct{})}
}

// wait waits until every subscriber has received an expected message.
func (f *fanOut) wait(number int64) error {
	f.mu.Lock()
	d := f.pending[number]
	f.mu.Unlock()
	if d == nil {
		return nil
	}
	select {
	case <-d.done:
		return nil
	case <-time.After(client.Timeout):
		return fmt.Errorf("message %d did not reach all subscribers within %s", number, client.Timeout)
	}
}

func (f *fanOut) close() {
	f.cancel()
	f.readers.Wait()
}

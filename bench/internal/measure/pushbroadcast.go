package measure

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/trellisdb/trellis/bench/internal/apns"
	"github.com/trellisdb/trellis/bench/internal/client"
)

const (
	broadcastBody = `{"title":"Storm warning","body":"Trains between Oslo and Bergen are canceled until Monday.","url":"/alerts/17"}`
	singleText    = "Your code is 4711"
	// singleInterval is the pause between the single messages, which also sample the node's memory.
	singleInterval = 250 * time.Millisecond
	// stallTimeout is the time for which the benchmark waits for a single message.
	stallTimeout = time.Minute
)

// arrivals tracks the requests of one broadcast at the fake service.
type arrivals struct {
	service *apns.Service
	started chan struct{} // closed after the first message of the broadcast
	single  chan struct{} // receives a value for each single message

	// Only the service's callback changes these fields.
	counts  []uint8 // messages by device
	missing int
	first   apns.Broadcast
	end     time.Time // time at which the last device got its message
}

func watchArrivals(service *apns.Service, devices int) *arrivals {
	a := &arrivals{
		service: service, started: make(chan struct{}), single: make(chan struct{}, 1),
		counts: make([]uint8, devices), missing: devices,
	}
	service.Observe(a.record)
	return a
}

func (a *arrivals) record(r *http.Request, payload []byte) {
	if bytes.Contains(payload, []byte(singleText)) {
		select {
		case a.single <- struct{}{}:
		default:
		}
		return
	}
	if a.first.Payload == nil {
		a.first = apns.Broadcast{URL: a.service.URL(), CA: a.service.CA(), Header: r.Header.Clone(), Payload: payload, Devices: len(a.counts)}
		close(a.started)
	}
	number, err := strconv.ParseInt(strings.TrimPrefix(r.URL.Path, "/3/device/"), 16, 64)
	if err != nil {
		return // A device then misses its message.
	}
	device := int(number-1) % len(a.counts)
	a.counts[device]++
	if a.counts[device] > 1 {
		return
	}
	a.missing--
	if a.missing == 0 {
		a.end = time.Now()
	}
}

// check stops the tracking, and returns an error unless every device got exactly one message.
func (a *arrivals) check() error {
	a.service.Observe(nil)
	if device := slices.IndexFunc(a.counts, func(n uint8) bool { return n != 1 }); device >= 0 {
		return fmt.Errorf("device %d got %d messages", device, a.counts[device])
	}
	return nil
}

// broadcast notifies all devices, and returns the requests that the service received. The CPU time
// includes the single messages, and the compactions that follow the broadcast.
func (p *pushBench) broadcast(ctx context.Context, round *broadcastRound) (*apns.Broadcast, error) {
	before := p.FirstNodeUsage()
	if before == nil {
		return nil, errors.New("cannot read the node's resource usage")
	}
	round.residentBytes = before[0].ResidentBytes
	seen := watchArrivals(p.service, p.devices)
	var created struct{ Entities [1]struct{ UUID string } }
	start := time.Now()
	if err := p.call(ctx, "POST", "devices/*/notifications", []byte(broadcastBody), &created); err != nil {
		return nil, err
	}
	if err := await(ctx, seen.started); err != nil {
		return nil, fmt.Errorf("wait for first message: %w", err)
	}
	for finished := false; !finished; {
		if err := p.sendSingle(ctx, seen, round); err != nil {
			return nil, err
		}
		if err := client.Sleep(ctx, singleInterval); err != nil {
			return nil, err
		}
		var status struct{ Entities [1]struct{ Finished int64 } }
		if err := p.call(ctx, "GET", "notifications/"+created.Entities[0].UUID, nil, &status); err != nil {
			return nil, err
		}
		finished = status.Entities[0].Finished != 0
	}
	if err := seen.check(); err != nil {
		return nil, err
	}
	cpu, err := p.idleCPU(ctx)
	round.cpu = cpu - before[0].CPU
	round.took = seen.end.Sub(start)
	return &seen.first, err
}

// sendSingle notifies one device through the notifier of the broadcast, and waits for the message.
func (p *pushBench) sendSingle(ctx context.Context, seen *arrivals, round *broadcastRound) error {
	start := time.Now()
	if err := p.call(ctx, "POST", "devices/first/notifications", map[string]string{"body": singleText}, nil); err != nil {
		return err
	}
	if err := await(ctx, seen.single); err != nil {
		return fmt.Errorf("wait for single message: %w", err)
	}
	round.singles = append(round.singles, time.Since(start))
	if usage := p.FirstNodeUsage(); usage != nil {
		round.peakBytes = max(round.peakBytes, usage[0].ResidentBytes)
	}
	return nil
}

func await(ctx context.Context, event <-chan struct{}) error {
	ctx, cancel := context.WithTimeout(ctx, stallTimeout)
	defer cancel()
	select {
	case <-event:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

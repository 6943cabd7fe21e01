package faults

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/url"
	"time"

	"github.com/trellisdb/trellis/bench/internal/apns"
	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/workload"
)

// broadcastWork sends a push notification to every device of an application.
type broadcastWork struct {
	client.Application
	provider string
	devices  int
	apple    *apns.Service // fake APNs service; nil for the noop provider
	out      io.Writer
	uuid     string
}

// notificationStatus is the delivery status of a notification, as reported by the server.
type notificationStatus struct {
	State      string
	Finished   int64
	Statistics struct{ Sent, Errors int }
}

// token returns the push token of device k.
func (w *broadcastWork) token(k int) string { return apns.Token(k) }

func (w *broadcastWork) prepare(ctx context.Context) error {
	notifier := map[string]string{"name": "bell", "provider": w.provider}
	if w.apple != nil {
		var err error
		notifier, err = w.apple.Notifier("bell")
		if err != nil {
			return err
		}
	}
	body, err := json.Marshal(notifier)
	if err != nil {
		return fmt.Errorf("encode notifier: %w", err)
	}
	q := w.Caller(0)
	if err := q.Call(ctx, "POST", w.Path("notifiers"), body, "notifier", nil); err != nil {
		return err
	}
	if err := q.Close(); err != nil {
		return err
	}
	return workload.Entities{Collection: "devices", Append: func(dst []byte, n uint64) []byte {
		return fmt.Appendf(dst, `{"bell.notifier.id":%q,"number":%d}`, w.token(int(n)), n)
	}}.Fill(ctx, w.Application, w.devices, nil)
}

func (w *broadcastWork) run(ctx context.Context) error {
	q := w.Caller(0)
	var created struct{ Entities []struct{ UUID string } }
	body := []byte(`{"payloads":{"bell":"to everybody"},"debug":true}`)
	startTime := time.Now()
	if err := q.Call(ctx, "POST", w.Path("devices")+"/*/notifications", body, "broadcast", &created); err != nil {
		return err
	}
	if len(created.Entities) != 1 {
		return fmt.Errorf("server created %d notifications, want 1", len(created.Entities))
	}
	w.uuid = created.Entities[0].UUID
	responseTime := time.Since(startTime)
	updates := 0
	seen := 0
	for {
		n, err := w.fetchStatus(ctx, q)
		if err != nil {
			return err
		}
		if n.Statistics.Sent < seen {
			return fmt.Errorf("sent count decreased from %d to %d", seen, n.Statistics.Sent)
		}
		if n.Statistics.Sent > seen {
			updates++
			seen = n.Statistics.Sent
		}
		if n.Finished > 0 {
			took := time.Since(startTime)
			fmt.Fprintf(w.out, "%s: responded in %s, then %.0f deliveries/s; statistics updated %d times\n",
				w.provider, responseTime.Round(time.Millisecond), float64(seen)/took.Seconds(), updates)
			return q.Close()
		}
		if err := client.Sleep(ctx, 200*time.Millisecond); err != nil {
			return fmt.Errorf("wait for notification to finish (%d sent so far): %w", seen, err)
		}
	}
}

func (w *broadcastWork) fetchStatus(ctx context.Context, q *client.Caller) (notificationStatus, error) {
	var page struct{ Entities []notificationStatus }
	err := q.Call(ctx, "GET", w.Path("notifications", w.uuid), nil, "", &page)
	if err != nil {
		return notificationStatus{}, err
	}
	if len(page.Entities) != 1 {
		return notificationStatus{}, fmt.Errorf("found %d entities for the notification, want 1", len(page.Entities))
	}
	return page.Entities[0], nil
}

func (w *broadcastWork) verify(ctx context.Context) error {
	q := w.Caller(0)
	n, err := w.fetchStatus(ctx, q)
	if err != nil {
		return err
	}
	if n.State != "FINISHED" || n.Statistics.Sent != w.devices || n.Statistics.Errors != 0 {
		return fmt.Errorf("notification status is %+v, want it sent to %d devices", n, w.devices)
	}
	if err := w.verifyReceipts(ctx, q); err != nil {
		return err
	}
	if w.apple != nil {
		return errors.Join(w.verifyDeliveries(), q.Close())
	}
	return q.Close()
}

// verifyReceipts reads all receipts and checks that each device has exactly one.
func (w *broadcastWork) verifyReceipts(ctx context.Context, q *client.Caller) error {
	hasReceipt := make(map[string]bool, w.devices)
	cursor := ""
	for {
		var page struct {
			Entities []struct {
				DeviceID, NotifierID string
				Sent                 int64
			}
			Cursor string
		}
		path := w.Path("notifications", w.uuid, "receipts") + "?limit=1000&cursor=" + url.QueryEscape(cursor)
		if err := q.Call(ctx, "GET", path, nil, "", &page); err != nil {
			return err
		}
		for _, r := range page.Entities {
			if hasReceipt[r.DeviceID] || r.Sent == 0 || r.DeviceID == "" {
				return fmt.Errorf("duplicate or incomplete receipt: %+v", r)
			}
			hasReceipt[r.DeviceID] = true
		}
		cursor = page.Cursor
		if cursor == "" {
			break
		}
	}
	if len(hasReceipt) != w.devices {
		return fmt.Errorf("%d devices have a receipt, want %d", len(hasReceipt), w.devices)
	}
	return nil
}

// verifyDeliveries checks that the fake APNs service received exactly one distinct notification for
// each device and none for unknown devices. Duplicates are allowed, because requests that were in
// flight when a node was killed are sent again.
func (w *broadcastWork) verifyDeliveries() error {
	got := w.apple.Devices()
	duplicates := 0
	for k := range w.devices {
		d := got[w.token(k)]
		if d.IDs != 1 {
			return fmt.Errorf("device %d received %d distinct notifications, want 1", k, d.IDs)
		}
		duplicates += d.Requests - 1
	}
	if len(got) != w.devices || w.apple.Rejected() > 0 {
		return fmt.Errorf("push service saw %d devices (want %d) and rejected %d requests (want 0)", len(got), w.devices, w.apple.Rejected())
	}
	fmt.Fprintf(w.out, "%s: %d duplicate deliveries with the same ID among %d devices\n", w.provider, duplicates, w.devices)
	return nil
}

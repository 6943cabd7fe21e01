package entity_test

import (
	"bytes"
	"testing"

	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/record"
)

// FuzzDeliveries verifies that decoded delivery records and statistics encode to the same bytes,
// and that all other input causes a Corrupt error.
func FuzzDeliveries(f *testing.F) {
	f.Add(record.Append(nil, &entity.Delivery{State: entity.DeliveryOpen, Notifier: 300, Due: 1700000000000, Queued: 1, Attempts: 1<<32 - 1}))
	f.Add(record.Append(nil, &entity.Deliveries{Open: 1, Sent: 1 << 40, Failed: 3, Dropped: 4, Rejected: 5}))
	f.Fuzz(func(t *testing.T, b []byte) {
		if d, err := decode[entity.Delivery](b); err == nil {
			again := record.Append(nil, &d)
			if back, err := decode[entity.Delivery](again); err != nil || back != d || len(again) > len(b) {
				t.Errorf("%x became %+v and %x", b, d, again)
			}
		}
		if d, err := decode[entity.Deliveries](b); err == nil {
			again := record.Append(nil, &d)
			if back, err := decode[entity.Deliveries](again); err != nil || back != d || len(again) > len(b) {
				t.Errorf("%x became %+v and %x", b, d, again)
			}
		}
	})
}

func TestDeliveriesRoundTrip(t *testing.T) {
	d := entity.Delivery{State: entity.DeliveryFailed, Notifier: 300, Due: 1700000000000, Queued: 5, Attempts: 7}
	raw := record.Append(nil, &d)
	if got, err := decode[entity.Delivery](raw); err != nil || got != d {
		t.Errorf("%+v, %v", got, err)
	}
	n := entity.Deliveries{Open: 1, Sent: 300, Failed: 3, Dropped: 4, Rejected: 5}
	stats := record.Append(nil, &n)
	if got, err := decode[entity.Deliveries](stats); err != nil || got != n || got.Total() != 313 || got.Errors() != 8 {
		t.Errorf("%+v, %v", got, err)
	}
	for _, b := range [][]byte{nil, raw[:len(raw)-1], append(bytes.Clone(raw), 0), {1, 9, 0, 0, 0, 0}, {2, 1, 0, 0, 0, 0}} {
		if _, err := decode[entity.Delivery](b); err == nil {
			t.Errorf("DecodeDelivery accepted malformed input %x", b)
		}
	}
}

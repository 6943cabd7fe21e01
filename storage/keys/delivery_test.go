package keys_test

import (
	"bytes"
	"cmp"
	"testing"

	"pgregory.net/rapid"

	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// TestDueKeys verifies that delivery queue keys survive a round trip and sort in tuple order, and
// that DueOfNotificationRange contains exactly the deliveries that are due.
func TestDueKeys(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		draw := func(what string) keys.Due {
			number := rapid.SampledFrom([]uint64{0, 1, 2, 255, 256, 1<<64 - 1})
			return keys.Due{
				Notifier: entity.Seq(number.Draw(t, what+" notifier")), Notification: entity.Seq(number.Draw(t, what+" notification")),
				At: rapid.SampledFrom([]int64{0, 1, 255, 256, 1<<63 - 1}).Draw(t, what+" at"), Device: entity.Seq(number.Draw(t, what+" device")),
			}
		}
		a, b := draw("a"), draw("b")
		ka, kb := keys.AppendDue(nil, 2, 16, a), keys.AppendDue(nil, 2, 16, b)
		if got, ok := keys.DecodeDue(ka); !ok || got != a {
			t.Fatalf("%+v became %+v, %v", a, got, ok)
		}
		want := cmp.Or(cmp.Compare(a.Notifier, b.Notifier), cmp.Compare(a.Notification, b.Notification), cmp.Compare(a.At, b.At), cmp.Compare(a.Device, b.Device))
		if got := bytes.Compare(ka, kb); got != want {
			t.Fatalf("%+v and %+v: order %d, want %d", a, b, got, want)
		}
		lower, upper := keys.DueOfNotificationRange(2, 16, a.Notifier, a.Notification, a.At)
		within := bytes.Compare(lower, kb) <= 0 && bytes.Compare(kb, upper) < 0
		if want := a.Notifier == b.Notifier && a.Notification == b.Notification && b.At <= a.At; within != want {
			t.Fatalf("%+v is within the range of %+v: %v", b, a, within)
		}
	})
}

package wire

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/storage/entity"
)

func FuzzCountMembers(f *testing.F) {
	f.Add(`a":\`)
	f.Fuzz(func(t *testing.T, s string) {
		text := append(jsontext.AppendString([]byte("\"invalid line\n{\"a\" :"), s), `,"b":{"c":0}}`...)
		if n := countMembers(text); n != 3 {
			t.Errorf("%s has %d members, want 3", text, n)
		}
	})
}

func TestRetainDropsSpareCapacity(t *testing.T) {
	list := []entity.Entity{{JSON: append(make([]byte, 0, 1<<20), "{}"...)}}
	requestFrom(t.Context(), testLimits(), 1).Retain(list)
	if got := list[0].JSON; string(got) != "{}" || cap(got) > 1024 {
		t.Errorf("got %q with a capacity of %d", got, cap(got))
	}
}

func testLimits() *Limits {
	return &Limits{Resources: fairshare.NewResources(16<<20, nil), Timeout: time.Minute}
}

// requestFrom returns a request from the IP address 192.0.2.<host>.
func requestFrom(ctx context.Context, l *Limits, host byte) *Request {
	r := newRequest(ctx, new(fasthttp.RequestCtx), l)
	r.App = &Application{Number: 5}
	r.SetClient(netip.AddrFrom4([4]byte{192, 0, 2, host}), false)
	return r
}

// TestBurstOfBodiesSucceeds sends far more bodies than fit in the pool. Each is admitted by its
// length, and then needs more memory for its members and its response.
func TestBurstOfBodiesSucceeds(t *testing.T) {
	for _, size := range []int{40 << 10, 200 << 10, 500 << 10} {
		for _, hosts := range []int{1, 30} {
			synctest.Test(t, func(t *testing.T) {
				l, body := testLimits(), []byte(strings.Repeat(`"name":"a typical value",`, size/25))
				var requests sync.WaitGroup
				for i := range 100 {
					requests.Go(func() {
						r := requestFrom(t.Context(), l, byte(i%hosts))
						defer r.Abandon()
						err := r.chargeBody(size, size/typicalMemberSize)
						time.Sleep(time.Millisecond)
						err = cmp.Or(err, r.admit(body), r.ReserveResponse(size))
						if err != nil {
							t.Errorf("%d bytes from %d hosts: %v", size, hosts, err)
						}
						time.Sleep(time.Millisecond)
					})
				}
				requests.Wait()
				if used := l.Resources.Memory.Used(); used != 0 {
					t.Errorf("%d bytes leaked", used)
				}
			})
		}
	}
}

func TestParkedRequestsStayWithinTheirShare(t *testing.T) {
	l := testLimits()
	l.Streams = fairshare.NewPool(1000)
	memory, parked := l.Resources.Memory, int64(0)
	size := memory.Size() / 50
	for range 100 {
		if _, err := requestFrom(t.Context(), l, 1).Park(int(size)); err == nil {
			parked++
		}
	}
	if parked == 0 || parked > 25 || memory.Used() != parked*size || l.Streams.Used() != parked {
		t.Errorf("%d parked requests hold %d slots and %d of %d bytes", parked, l.Streams.Used(), memory.Used(), memory.Size())
	}
}

func TestHoldIgnoresWorkWithASeparateBudget(t *testing.T) {
	l := testLimits()
	r := requestFrom(t.Context(), l, 1)
	feed := fairshare.WithBudget(r.Context(), l.Resources.NewBudget(r.Budget().Client()))
	err := cmp.Or(Hold(r.Context(), new(int), 1000), Hold(feed, new(int), 2000))
	if used := r.Budget().Used(); err != nil || used != 1000 {
		t.Errorf("the request holds %d bytes, want 1000; error: %v", used, err)
	}
}

func TestFieldIsMeasuredBeforeItIsEncoded(t *testing.T) {
	type row struct{ Name any }
	// Encoding would fail at the first row, with another error.
	rows, name := []*row{{func() {}}}, strings.Repeat("\x01", 1<<20)
	for range 11 {
		rows = append(rows, &row{name})
	}
	if err := Object().Field("data", map[string]any{"rows": rows}).err; !fault.Is(err, fault.QueryTooCostly) {
		t.Errorf("got %v, want an error about the size", err)
	}
}

func TestDecompressionStopsAtTheDeadline(t *testing.T) {
	var compressed bytes.Buffer
	z := gzip.NewWriter(&compressed)
	for compressed.Len() < 2*yieldInterval {
		if err := z.Flush(); err != nil { // Each call writes an empty block.
			t.Fatal(err)
		}
	}
	if err := z.Close(); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	r := requestFrom(ctx, testLimits(), 1)
	r.body.limit = 1 << 20
	if _, err := r.gunzip(compressed.Bytes()); !fault.Is(err, fault.Overloaded) {
		t.Errorf("got %v, want an Overloaded error", err)
	}
}

package wire

import (
	"bytes"
	"compress/gzip"
	"context"
	"fmt"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/auth"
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
	(&Request{budget: new(budget)}).Retain(list)
	if got := list[0].JSON; string(got) != "{}" || cap(got) > 1024 {
		t.Errorf("got %q with a capacity of %d", got, cap(got))
	}
}

func testLimits() *Limits {
	l := &Limits{Bodies: fairshare.NewPool(16 << 20), CPU: NewCPUQueue(1, 10)}
	l.SetWorkingMemory(16<<20, 10)
	return l
}

// admitNow requests memory for a body sent from the IP address 192.0.2.<host>. It fails instead of
// waiting if none is available.
func admitNow(t *testing.T, l *Limits, host byte, body string) (*Request, error) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	r := &Request{limits: l, budget: new(budget), App: &Application{Number: 5}}
	r.ctx = newDeadlineContext(ctx, time.Now(), time.Now().Add(time.Hour))
	r.ctx.address = netip.AddrFrom4([4]byte{192, 0, 2, host})
	t.Cleanup(r.releaseBody)
	return r, r.admit([]byte(body))
}

func TestOneBodyDoesNotBlockOthers(t *testing.T) {
	l := testLimits()
	dense, large := "{"+strings.Repeat(`"":0,`, 200_000), `"`+strings.Repeat(":", 300<<10)+`"`
	for i, step := range []struct {
		host     byte
		body     string
		admitted bool
	}{{1, dense, true}, {1, dense, false}, {2, dense, true}, {3, dense, false}, {3, large, true}, {1, large, true}} {
		if _, err := admitNow(t, l, step.host, step.body); (err == nil) != step.admitted {
			t.Errorf("step %d: %v", i, err)
		}
	}
}

func TestOneTenantCannotTakeAllWorkingMemory(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	admit := func(l *Limits, from string, organization entity.ID, body []byte) (*Request, error) {
		r := &Request{limits: l, budget: new(budget), App: &Application{Number: 5}}
		r.App.Organization = organization
		r.ctx = newDeadlineContext(ctx, time.Now(), time.Now().Add(time.Hour))
		r.ctx.address = netip.MustParseAddr(from)
		return r, r.admit(body)
	}
	own, network := entity.NewID(), func(i int) string { return fmt.Sprintf("2001:db8:0:%x::1", i) }
	large, oversized := make([]byte, 512<<10), make([]byte, 2<<20)
	for _, test := range []struct {
		name   string
		body   []byte
		sender func(i int) (string, entity.ID)
	}{
		{"oversized, one site", oversized, func(i int) (string, entity.ID) { return network(i), entity.NewID() }},
		{"oversized, one organization", oversized, func(i int) (string, entity.ID) { return fmt.Sprint("192.0.2.", i), own }},
		{"large, one organization", large, func(i int) (string, entity.ID) { return fmt.Sprint("192.0.2.", i), own }},
		{"large, two sites", large, func(i int) (string, entity.ID) { return []string{"192.0.2.1", network(i)}[i%2], entity.NewID() }},
	} {
		l := testLimits()
		for i := range 20 {
			from, organization := test.sender(i)
			_, _ = admit(l, from, organization, test.body) // Most of these bodies are rejected.
		}
		other := entity.NewID()
		for range 2 { // The second body needs the share that the first one has released.
			r, err := admit(l, "198.51.100.1", other, test.body)
			if err != nil {
				t.Errorf("%s: %v", test.name, err)
			}
			r.releaseBody()
		}
	}
}

func TestBurstOfMediumBodiesIsAdmitted(t *testing.T) {
	l, body := testLimits(), strings.Repeat("x", 240<<10)
	for i := range 9 { // Together, these bodies need more working memory than Limits.Bodies allows a single client.
		r, err := admitNow(t, l, 1, body)
		if err == nil {
			err = r.Reserve(len(body))
		}
		if err != nil {
			t.Fatalf("body %d: %v", i, err)
		}
	}
}

func TestMembersOutsideTheBodyAreReserved(t *testing.T) {
	r, err := admitNow(t, testLimits(), 1, "")
	if err == nil {
		err = r.ReserveMembers([]byte(strings.Repeat(`"":0,`, 1000)))
	}
	if err != nil || r.budget.body != 1000*memberBytes {
		t.Errorf("reserved %d bytes: %v", r.budget.body, err)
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
	r, _ := admitNow(t, testLimits(), 1, "")
	r.body.limit = 1 << 20
	if _, err := r.gunzip(compressed.Bytes()); !fault.Is(err, fault.Overloaded) {
		t.Errorf("got %v, want an Overloaded error", err)
	}
}

func TestGuestCannotKeepWorkingMemoryFromOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, oversized := testLimits(), []byte(strings.Repeat(":", 100_000))
		request := func(host byte, kind auth.Kind) *Request {
			r := &Request{limits: l, budget: new(budget), App: &Application{Number: 5}, Principal: &auth.Principal{Kind: kind}}
			r.ctx = newDeadlineContext(t.Context(), time.Now(), time.Now().Add(time.Minute))
			r.App.Organization, r.ctx.address = entity.ID{1}, netip.AddrFrom4([4]byte{192, 0, 2, host})
			if kind == auth.Admin {
				r.App, r.Principal.Organizations = nil, []entity.ID{{1}}
			}
			return r
		}
		// hold returns how long r can keep its slot while the other request waits.
		hold := func(r, other *Request) time.Duration {
			start := time.Now()
			if err := r.admit(oversized); err != nil {
				t.Fatal(err)
			}
			var waiting sync.WaitGroup
			waiting.Go(func() { _ = other.admit(oversized); other.releaseBody() })
			<-r.ctx.Done()
			r.releaseBody()
			waiting.Wait()
			return time.Since(start)
		}
		if held := hold(request(1, auth.AppUser), request(2, auth.Admin)); held != maxHolding {
			t.Errorf("a user delayed another site for %v", held)
		}
		if held := hold(request(1, auth.AppUser), request(1, auth.AppUser)); held != time.Minute {
			t.Errorf("a user's own request displaced it after %v", held)
		}
		if held := hold(request(1, auth.Admin), request(2, auth.AppUser)); held != time.Minute {
			t.Errorf("a user displaced an administrator after %v", held)
		}
	})
}

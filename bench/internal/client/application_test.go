package client

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"sync/atomic"
	"testing"
	"time"
)

func TestCallerFailsOverWithSameIdempotencyKey(t *testing.T) {
	busy, _ := serve(t, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusServiceUnavailable) })
	keys := make(chan string, 1)
	good, _ := serve(t, func(w http.ResponseWriter, r *http.Request) {
		keys <- r.Header.Get("Idempotency-Key")
		_ = json.NewEncoder(w).Encode(map[string]string{"cursor": "here"})
	})
	a := Application{Target: Target{Org: "o", App: "a"}, Nodes: []string{busy, good}}
	c := a.Caller(2)
	var page Page
	if err := c.Call(t.Context(), http.MethodPost, a.Path("items"), []byte("{}"), "k1", &page); err != nil || page.Cursor != "here" {
		t.Errorf("%+v, %v", page, err)
	}
	if key := <-keys; key != "k1" {
		t.Errorf("idempotency key %q", key)
	}
	if err := c.Close(); err != nil {
		t.Error(err)
	}
}

func TestCallerDoesNotRetryClientErrors(t *testing.T) {
	var requests atomic.Int64
	addr, _ := serve(t, func(w http.ResponseWriter, _ *http.Request) {
		requests.Add(1)
		w.WriteHeader(http.StatusNotFound)
	})
	c := Application{Nodes: []string{addr}}.Caller(0)
	defer c.Close()
	if err := c.Call(t.Context(), http.MethodGet, "/x", nil, "", nil); StatusOf(err) != http.StatusNotFound || requests.Load() != 1 {
		t.Errorf("%v after %d requests", err, requests.Load())
	}
}

func TestEachVisitsAllOrStopsAtFirstError(t *testing.T) {
	a := Application{Nodes: []string{"nowhere:1"}}
	const n = 100
	var done [n]atomic.Int64
	if err := a.Each(t.Context(), n, func(_ context.Context, _ *Caller, i int) error {
		done[i].Add(1)
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	for i := range done {
		if times := done[i].Load(); times != 1 {
			t.Errorf("item %d was visited %d times, want 1", i, times)
		}
	}
	broken := errors.New("broken")
	if err := a.Each(t.Context(), n, func(ctx context.Context, _ *Caller, i int) error {
		if i == 7 {
			return broken
		}
		<-ctx.Done()
		return nil
	}); !errors.Is(err, broken) {
		t.Errorf("error %v, want %v", err, broken)
	}
}

func TestRetryReturnsSuccessOrLastError(t *testing.T) {
	tries, broken := 0, errors.New("broken")
	if err := Retry(t.Context(), time.Minute, func() error {
		if tries++; tries < 3 {
			return broken
		}
		return nil
	}); err != nil || tries != 3 {
		t.Errorf("got %v after %d attempts, want success after 3", err, tries)
	}
	if err := Retry(t.Context(), 0, func() error { return broken }); !errors.Is(err, broken) {
		t.Errorf("error %v, want %v", err, broken)
	}
}

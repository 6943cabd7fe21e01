package wire

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

// newTimedRequest returns a request that expires in a second, and whose timeout is a minute.
func newTimedRequest(t *testing.T) *Request {
	now := time.Now()
	r := &Request{limits: &Limits{Timeout: time.Minute}, scope: newRequestScope(t.Context(), now, now.Add(time.Second))}
	t.Cleanup(r.scope.finish)
	return r
}

func TestDerivedContextsFollowAMovedDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTimedRequest(t)
		direct, cancel := context.WithCancel(r.Context())
		defer cancel()
		// A value context hides AfterFunc, so package context watches Done in a goroutine.
		belowValue, cancel := context.WithCancel(context.WithValue(r.Context(), slotKey{}, nil))
		defer cancel()
		synctest.Wait()

		start := time.Now()
		r.ResetDeadline()
		r.scope.extend(time.Minute)
		for _, child := range []context.Context{direct, belowValue} {
			<-child.Done()
			if got := time.Since(start); got != 2*time.Minute || !errors.Is(child.Err(), context.DeadlineExceeded) {
				t.Errorf("got %v after %v, want an exceeded deadline after 2m", child.Err(), got)
			}
		}
	})
}

// Package context panics if a parent reports no error after it has closed its channel.
func TestExpiredContextRemainsDoneAfterANewDeadline(t *testing.T) {
	for name, observe := range map[string]func(context.Context){
		"unused": func(context.Context) { time.Sleep(time.Second) },
		"polled": func(ctx context.Context) {
			for ctx.Err() == nil {
				time.Sleep(time.Second)
			}
		},
		"awaited": func(ctx context.Context) { <-ctx.Done() },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newTimedRequest(t)
				old := r.Context()
				observe(old)
				r.ResetDeadline()
				if !errors.Is(old.Err(), context.DeadlineExceeded) {
					t.Fatalf("old context: got %v, want an exceeded deadline", old.Err())
				}
				<-old.Done()

				current := r.Context()
				if SlotOf(current) != SlotOf(old) {
					t.Error("the new context has lost the request's values")
				}
				start := time.Now()
				<-current.Done()
				if got := time.Since(start); got != time.Minute {
					t.Errorf("the new context ended after %v, want 1m", got)
				}
			})
		})
	}
}

func TestNewDeadlineDoesNotRestartAFinishedRequest(t *testing.T) {
	for _, hasTimer := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			r := newTimedRequest(t)
			if hasTimer {
				r.Context().Done()
			}
			r.scope.finish()
			r.ResetDeadline()
			<-r.Context().Done()
			if err := r.Context().Err(); !errors.Is(err, context.Canceled) {
				t.Errorf("timer %t: got %v, want a canceled context", hasTimer, err)
			}
		})
	}
}

func TestContextEndsWithTheServer(t *testing.T) {
	parent, shutDown := context.WithCancel(t.Context())
	s := newRequestScope(parent, time.Now(), time.Now().Add(time.Hour))
	defer s.finish()
	if err := s.current.Load().Err(); err != nil {
		t.Errorf("new context: got %v, want no error", err)
	}
	shutDown()
	s.extend(time.Hour)
	ctx := s.current.Load()
	<-ctx.Done()
	if !errors.Is(ctx.Err(), context.Canceled) {
		t.Errorf("after the shutdown: got %v, want a canceled context", ctx.Err())
	}
}

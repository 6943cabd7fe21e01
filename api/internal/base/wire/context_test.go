package wire

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestDerivedContextsSurviveNewDeadlines(t *testing.T) {
	c := newDeadlineContext(t.Context(), time.Now(), time.Now().Add(time.Hour))
	defer c.finish()
	for range 1000 {
		_, cancel := context.WithCancel(c)
		cancel()
		c.extend(time.Second)
	}
	child, cancel := context.WithCancel(c)
	defer cancel()
	c.reset(time.Now(), 0)
	<-child.Done()
	if <-c.Done(); !errors.Is(child.Err(), context.DeadlineExceeded) {
		t.Errorf("got %v, want an exceeded deadline", child.Err())
	}
}

// A value context hides AfterFunc, so package context watches Done in a goroutine.
func TestContextBelowAValueSurvivesAMovedDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDeadlineContext(t.Context(), time.Now(), time.Now().Add(time.Second))
		defer c.finish()
		child, cancel := context.WithCancel(context.WithValue(c, slotKey{}, nil))
		defer cancel()
		synctest.Wait()
		start := time.Now()
		c.reset(start, time.Minute)
		c.extend(time.Minute)
		<-child.Done()
		if got := time.Since(start); got != 2*time.Minute || !errors.Is(child.Err(), context.DeadlineExceeded) {
			t.Errorf("got %v after %v, want an exceeded deadline after 2m", child.Err(), got)
		}
	})
}

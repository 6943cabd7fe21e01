package wire

import (
	"context"
	"errors"
	"testing"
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

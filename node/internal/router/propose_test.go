package router

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/node/internal/rpc"
	"github.com/trellisdb/trellis/raftfsm/command"
)

func TestRejectionDoesNotHideAnUnknownOutcome(t *testing.T) {
	rt := New(Config{Retried: prometheus.NewCounter(prometheus.CounterOpts{}), Stopping: func() bool { return false }})
	lost := unknownOutcomeError{fault.New(fault.NoQuorum, "no response")}
	overloaded := fault.New(fault.Overloaded, "busy")
	for name, tc := range map[string]struct {
		first, second error // a nil error means that the attempt is throttled
		want          fault.Code
	}{
		"overloaded":      {lost, overloaded, fault.NoQuorum},
		"throttled":       {lost, nil, fault.NoQuorum},
		"disk full":       {lost, fault.New(fault.DiskFull, "full"), fault.NoQuorum},
		"stopping":        {lost, fault.New(fault.Stopping, "stopping"), fault.NoQuorum},
		"lost leadership": {raft.ErrLeadershipLost, overloaded, fault.NoQuorum},
		"never accepted":  {raft.ErrNotLeader, overloaded, fault.Overloaded},
	} {
		ctx, cancel := context.WithCancel(t.Context())
		_, err := rt.propose(ctx, rpc.Proposal{}, func(_ context.Context, _ rpc.Proposal, attempt int) (command.Outcome, <-chan struct{}, error) {
			if attempt == 0 {
				return command.Outcome{}, nil, tc.first
			}
			cancel()
			return command.Outcome{Throttled: tc.second == nil}, nil, tc.second
		})
		cancel()
		if !fault.Is(err, tc.want) {
			t.Errorf("%s: got %v, want code %v", name, err, tc.want)
		}
	}
}

func TestDeadlineDuringAnAttempt(t *testing.T) {
	const timeout = 15 * time.Second
	rt := New(Config{Retried: prometheus.NewCounter(prometheus.CounterOpts{}), Stopping: func() bool { return false }})
	noLeader := retryableError{fault.New(fault.NoQuorum, "no leader")}
	noResponse := unknownOutcomeError{fault.New(fault.Timeout, "no response")}
	for name, tc := range map[string]struct {
		first     error         // error of the first attempt
		remaining time.Duration // time from the end of the first attempt until the deadline
		want      fault.Code
	}{
		"no leader":                  {noLeader, 20 * time.Millisecond, fault.NoQuorum},
		"busy leader":                {noResponse, 20 * time.Millisecond, fault.Timeout},
		"busy leader after election": {noLeader, 4 * time.Second, fault.Timeout},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()
			_, err := rt.propose(ctx, rpc.Proposal{}, func(ctx context.Context, _ rpc.Proposal, attempt int) (command.Outcome, <-chan struct{}, error) {
				if attempt == 0 {
					time.Sleep(timeout - tc.remaining)
					return command.Outcome{}, nil, tc.first
				}
				<-ctx.Done()
				return command.Outcome{}, nil, noResponse
			})
			if !fault.Is(err, tc.want) {
				t.Errorf("%s: got %v, want code %v", name, err, tc.want)
			}
		})
	}
}

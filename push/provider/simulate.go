package provider

import (
	"context"
	"strconv"
	"strings"
	"time"
)

// maxSimulatedDelay is the longest delay that a "slow:" token can request.
const maxSimulatedDelay = time.Minute

// Simulate returns a delivery result without contacting a push service. It reports success unless
// the device token has one of these forms:
//
//	fail:CODE   the message fails with the given code
//	gone:       the token is reported as invalid
//	retry:N     the first N attempts fail with a transient error
//	move:NEW    the message is sent, and the token is replaced with NEW
//	slow:MS     the message is sent after MS milliseconds, at most one minute
//	block:CODE  the credentials are rejected with the given code
//
// A number can be followed by a colon and any text, which makes the token unique.
func Simulate(ctx context.Context, m Message) Result {
	if ctx.Err() != nil {
		return NetResult(ctx, ctx.Err())
	}
	verb, argument, ok := strings.Cut(m.Token, ":")
	if !ok {
		return Result{}
	}
	number, _, _ := strings.Cut(argument, ":")
	switch verb {
	case "fail":
		return Fail(clip(argument, 64), "simulated failure")
	case "block":
		return Block(clip(argument, 64), "simulated credential rejection")
	case "gone":
		return FailInvalidToken("gone", "simulated invalid token", time.Time{})
	case "move":
		return Result{NewToken: argument}
	case "retry":
		if n, err := strconv.Atoi(number); err == nil && m.Attempt <= n {
			return Transient(TokenLevel, "retry", "simulated transient failure")
		}
	case "slow":
		if ms, err := strconv.ParseUint(number, 10, 32); err == nil {
			return simulateDelay(ctx, min(time.Duration(ms), maxSimulatedDelay/time.Millisecond)*time.Millisecond)
		}
	}
	return Result{}
}

func simulateDelay(ctx context.Context, wait time.Duration) Result {
	timer := time.NewTimer(wait)
	defer timer.Stop()
	select {
	case <-timer.C:
		return Result{}
	case <-ctx.Done():
		return NetResult(ctx, ctx.Err())
	}
}

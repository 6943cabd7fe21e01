//go:build !cgo

package main

import (
	"log/slog"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// Linux may wake a sleeping thread later than it asked for, by the thread's timer slack.
const (
	defaultSlack = 50 * time.Microsecond
	timerSlack   = 400 * time.Microsecond
)

// relaxTimers raises the timer slack of all threads, unless the operator has chosen one. Go's monitor thread
// naps for 20 µs at a time while anything runs, which takes a fifth of the processor time of a lone write:
// docs/decisions/0066-timers-have-slack.md.
func relaxTimers(log *slog.Logger) {
	slack, err := unix.PrctlRetInt(unix.PR_GET_TIMERSLACK, 0, 0, 0, 0)
	if err == nil && time.Duration(slack) == defaultSlack {
		if _, _, errno := syscall.AllThreadsSyscall(unix.SYS_PRCTL, unix.PR_SET_TIMERSLACK, uintptr(timerSlack), 0); errno != 0 {
			err = errno
		}
	}
	if err != nil {
		log.Info("timer slack stays as it is", "part", "serve", "err", err)
	}
}

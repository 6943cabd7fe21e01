package main

import (
	"fmt"
	"io"
	"time"
)

// progress shows how far a command is: on a terminal in one line that changes, elsewhere in
// a line now and then.
type progress struct {
	to       io.Writer
	terminal bool
	total    uint64
	done     uint64
	began    time.Time
	next     time.Time // when it is shown again
	drawn    bool      // a line stands on the terminal
}

// How often progress is shown.
const (
	everyOnTerminal = 200 * time.Millisecond
	everyElsewhere  = 10 * time.Second
)

// start begins to count up to a total; 0: how much there is, is just found out.
func (p *progress) start(to io.Writer, total uint64) {
	*p = progress{to: to, total: total, terminal: isTerminal(to), began: time.Now()}
	p.next = p.began.Add(p.every())
}

func (p *progress) every() time.Duration {
	if p.terminal {
		return everyOnTerminal
	}
	return everyElsewhere
}

// add counts what was done, and shows it if it is time.
func (p *progress) add(n uint64) {
	p.done += n
	now := time.Now()
	if now.Before(p.next) {
		return
	}
	p.next = now.Add(p.every())
	text := describe(p.done, p.total, now.Sub(p.began))
	if p.terminal {
		fmt.Fprintf(p.to, "\r\x1b[K%s", text)
		p.drawn = true
		return
	}
	fmt.Fprintln(p.to, text)
}

// describe says how much is done, how fast, and how long the rest will take.
func describe(done, total uint64, took time.Duration) string {
	rate := float64(done) / max(took.Seconds(), 1e-3)
	if total == 0 {
		return fmt.Sprintf("%d lines read, %.0f/s", done, rate)
	}
	left := "soon done"
	if total > done && rate > 0 {
		left = (time.Duration(float64(total-done)/rate) * time.Second).String() + " left"
	}
	return fmt.Sprintf("%d of %d lines (%d%%), %.0f/s, %s", done, total, 100*done/total, rate, left)
}

// clear removes the line from the terminal, for another one.
func (p *progress) clear() {
	if p.drawn {
		fmt.Fprint(p.to, "\r\x1b[K")
		p.drawn = false
	}
}

package main

import (
	"fmt"
	"io"
	"strings"
	"time"
)

// progress reports the progress of a command. On a terminal, it redraws a single line. Otherwise,
// it periodically prints a new line.
type progress struct {
	out       io.Writer
	terminal  bool
	task      string // if not empty, the progress counts entities instead of lines, and has a bar
	skipped   uint64 // initial value of done, which does not count toward the rate
	total     uint64
	done      uint64
	startTime time.Time
	next      time.Time // time of the next update
	drawn     bool      // whether a progress line is currently displayed on the terminal
}

// Intervals between progress updates.
const (
	terminalProgressInterval = 200 * time.Millisecond
	logProgressInterval      = 10 * time.Second
)

// start resets the progress counter. A total of 0 means that the total is not yet known.
func (p *progress) start(out io.Writer, total uint64) {
	*p = progress{out: out, total: total, terminal: isTerminal(out), startTime: time.Now()}
	p.next = p.startTime.Add(p.interval())
}

// startEntities is like start for a named task that has already processed some entities.
func (p *progress) startEntities(out io.Writer, task string, done uint64) {
	p.start(out, 0)
	p.task, p.done, p.skipped = task, done, done
}

func (p *progress) interval() time.Duration {
	if p.terminal {
		return terminalProgressInterval
	}
	return logProgressInterval
}

// add records n more processed items, and prints an update if one is due.
func (p *progress) add(n uint64) {
	p.done += n
	now := time.Now()
	if now.Before(p.next) {
		return
	}
	p.next = now.Add(p.interval())
	text := p.format(now.Sub(p.startTime))
	if p.terminal {
		fmt.Fprintf(p.out, "\r\x1b[K%s", text)
		p.drawn = true
		return
	}
	fmt.Fprintln(p.out, text)
}

// format formats the number of items processed, the processing rate and the estimated
// remaining time.
func (p *progress) format(elapsed time.Duration) string {
	done, total, prefix, unit := p.done, p.total, "", " lines"
	rate := float64(done-p.skipped) / max(elapsed.Seconds(), 1e-3)
	if p.task != "" { // A line that is wider than the terminal cannot be redrawn.
		const width = 10
		total, unit = max(total, done, 1), ""
		prefix = fmt.Sprintf("%.18s [%-*s] ", p.task, width, strings.Repeat("=", int(width*done/total)))
	}
	if total == 0 {
		return fmt.Sprintf("%d lines read, %.0f/s", done, rate)
	}
	remaining := "almost done"
	if total > done && rate > 0 {
		remaining = (time.Duration(float64(total-done)/rate) * time.Second).String() + " left"
	}
	return fmt.Sprintf("%s%d of %d%s (%d%%), %.0f/s, %s", prefix, done, total, unit, 100*done/total, rate, remaining)
}

// clear erases the progress line from the terminal, so that other output can be printed.
func (p *progress) clear() {
	if p.drawn {
		fmt.Fprint(p.out, "\r\x1b[K")
		p.drawn = false
	}
}

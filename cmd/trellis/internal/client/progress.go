package client

import (
	"fmt"
	"io"
	"strings"
	"time"
)

// Progress reports the progress of a command. On a terminal, it redraws a single line. Otherwise,
// it periodically prints a new line.
type Progress struct {
	out       io.Writer
	terminal  bool
	task      string // if not empty, the progress counts entities instead of lines, and has a bar
	isBytes   bool   // whether it counts bytes instead of entities
	skipped   uint64 // initial value of Done, which does not count toward the rate
	Total     uint64 // number of items, or 0 if it is not yet known
	Done      uint64 // number of processed items
	startTime time.Time
	next      time.Time // time of the next update
	drawn     bool      // whether a progress line is currently displayed on the terminal
}

// Intervals between progress updates.
const (
	TerminalProgressInterval = 200 * time.Millisecond
	logProgressInterval      = 10 * time.Second
)

// Start resets the progress counter. A total of 0 means that the total is not yet known.
func (p *Progress) Start(out io.Writer, total uint64) {
	*p = Progress{out: out, Total: total, terminal: IsTerminal(out), startTime: time.Now()}
	p.next = p.startTime.Add(p.interval())
}

// StartEntities is like [Progress.Start] for a named task that has already processed some entities.
func (p *Progress) StartEntities(out io.Writer, task string, done uint64) {
	p.Start(out, 0)
	p.task = task
	p.Done = done
	p.skipped = done
}

// StartBytes is like [Progress.Start] for a named task that processes a file of the given size.
func (p *Progress) StartBytes(out io.Writer, task string, size int64) {
	p.StartEntities(out, task, 0)
	p.Total = uint64(size) // #nosec G115 -- not negative
	p.isBytes = true
}

func (p *Progress) interval() time.Duration {
	if p.terminal {
		return TerminalProgressInterval
	}
	return logProgressInterval
}

// Add records n more processed items, and prints an update if one is due.
func (p *Progress) Add(n uint64) {
	p.Done += n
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
func (p *Progress) format(elapsed time.Duration) string {
	done := p.Done
	total := p.Total
	prefix := ""
	unit := " lines"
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
	if p.isBytes && done == 0 {
		return prefix + "0%"
	}
	if p.isBytes {
		return fmt.Sprintf("%s%d%%, %s", prefix, 100*done/total, remaining)
	}
	return fmt.Sprintf("%s%d of %d%s (%d%%), %.0f/s, %s", prefix, done, total, unit, 100*done/total, rate, remaining)
}

// Clear erases the progress line from the terminal, so that other output can be printed.
func (p *Progress) Clear() {
	if p.drawn {
		fmt.Fprint(p.out, "\r\x1b[K")
		p.drawn = false
	}
}

// CountingReader counts the bytes read from Source.
type CountingReader struct {
	Source io.Reader
	count  int64
}

// Read implements [io.Reader].
func (c *CountingReader) Read(b []byte) (int, error) {
	n, err := c.Source.Read(b)
	c.count += int64(n)
	return n, err
}

// Throughput formats the number of bytes read and the average transfer rate since the given time.
func (c *CountingReader) Throughput(since time.Time) string {
	elapsed := time.Since(since)
	return fmt.Sprintf("%d bytes in %s (%.1f MB/s)", c.count, elapsed.Round(time.Millisecond), float64(c.count)/1e6/elapsed.Seconds())
}

package regex

import (
	"bytes"
	"math"
	"sync"
	"time"

	"github.com/dlclark/regexp2/v2"
)

// A backtracking match cannot yield the CPU. It therefore first runs with small limits, which
// suffice for ordinary input. The caller decides when to repeat it with the large limits.
const (
	quickTimeout      = 10 * time.Millisecond
	quickStack        = 4096      // slots, in addition to those for the nodes of the expression
	maxQuickScanSteps = 1_000_000 // see backtracker.scanSteps

	slowTimeout      = 500 * time.Millisecond
	slowStack        = 1 << 20
	maxSlowScanSteps = 50_000_000

	clockPeriod = 10 * time.Millisecond // A timeout can be late by twice this period.
	stepTime    = 10 * time.Nanosecond

	// capturingSlotCost is the factor by which captures can increase the memory for a stack slot.
	capturingSlotCost = 8
)

var configureClock = sync.OnceFunc(func() { regexp2.SetTimeoutCheckPeriod(clockPeriod) })

// backtracker is an expression that regexp2 matches.
type backtracker struct {
	quick        *regexp2.Regexp
	stack        int // stack limit of quick, in slots
	slowStack    int
	slotBytes    int
	compileSteps int
	classSteps   int
}

func newBacktracker(t *translation, meter Meter) (*backtracker, error) {
	// The optimizer compares nodes in pairs, and sorts a class after each addition.
	quadratic := t.nodes*t.nodes/32 + t.spans*t.spans/4
	b := &backtracker{
		stack:        quickStack + 16*t.nodes,
		slowStack:    slowStack,
		slotBytes:    8,
		compileSteps: 4*stepsPerCompile + 20*t.Len() + 200*t.nodes + quadratic + t.tableSteps,
		classSteps:   max(1, t.classSteps),
	}
	if t.captures {
		// Each slot can keep the captures of a lookaround, which can have filled a stack of its own.
		reduce := func(slots int) int {
			return int(math.Pow(float64(slots/(1+t.lookaroundGroups)), 1/float64(max(1, t.loopLevels))))
		}
		b.slowStack = reduce(slowStack / capturingSlotCost)
		b.slotBytes *= capturingSlotCost
		if t.lookaroundGroups > 0 {
			b.stack = reduce(b.stack)
		}
	}
	b.stack = min(b.stack, b.slowStack)
	if !meter(b.compileSteps) {
		return nil, ErrTooComplex
	}
	var err error
	b.quick, err = compileBacktracking(t.String(), b.stack, quickTimeout)
	return b, err
}

func compileBacktracking(expression string, stack int, timeout time.Duration) (*regexp2.Regexp, error) {
	configureClock()
	const options = regexp2.ECMAScript | regexp2.Unicode | regexp2.RightToLeft // See translateForBacktracking.
	re, err := regexp2.Compile(expression, options, regexp2.OptionMaxBacktrackingStackSize(stack))
	if err != nil {
		return nil, ErrTooComplex // The syntax is valid, so the expression exceeds a limit of regexp2.
	}
	re.MatchTimeout = timeout
	return re, nil
}

// stackBytes returns the memory that regexp2 may keep between two quick matches.
func (b *backtracker) stackBytes() int { return b.slotBytes * max(b.stack, quickStack) }

// scanSteps returns the cost of one instruction that scans the whole text, such as a loop over a
// class. regexp2 checks its timeout only between instructions.
func (b *backtracker) scanSteps(text []byte) int { return b.classSteps * len(text) }

func (m *Matcher) backtrack(b *backtracker, text []byte, meter Meter) (bool, error) {
	if b.scanSteps(text) > maxQuickScanSteps {
		return false, ErrSlow
	}
	if !meter(stepsPerMatch + len(text)) {
		return false, ErrTooComplex
	}
	if cap(m.runes) < len(text) {
		m.runes = make([]rune, len(text))
	}
	m.runes = m.runes[:0]
	for _, r := range string(text) {
		m.runes = append(m.runes, r)
	}
	start := time.Now()
	matched, ok := run(b.quick, m.runes)
	// The match has not used more CPU time than this, even if the process was paused.
	elapsed := min(time.Since(start), quickTimeout+2*clockPeriod)
	switch {
	case !meter(int(elapsed / stepTime)):
		return false, ErrTooComplex
	case !ok:
		return false, ErrSlow
	}
	return matched, nil
}

// MatchSlowly repeats a match for which [Matcher.Match] has returned [ErrSlow]. It can run for about
// a second and allocate 32 MiB plus 4 bytes per byte of text, so the caller must limit concurrent
// calls. It returns [ErrTooComplex] if the result is still unknown.
func (p *Program) MatchSlowly(text []byte, meter Meter) (bool, error) {
	b := p.backtracking
	if b.scanSteps(text) > maxSlowScanSteps || !meter(b.compileSteps+len(text)) {
		return false, ErrTooComplex
	}
	// A compiled expression keeps its stack for reuse, so this one must not be cached.
	re, err := compileBacktracking(b.quick.String(), b.slowStack, slowTimeout)
	if err != nil {
		return false, err
	}
	start := time.Now()
	matched, ok := run(re, bytes.Runes(text))
	if !meter(int(time.Since(start)/stepTime)) || !ok {
		return false, ErrTooComplex
	}
	return matched, nil
}

// run matches text, and reports whether the match finished within its limits.
func run(re *regexp2.Regexp, text []rune) (matched, ok bool) {
	// regexp2 can overrun its stack if the limit allows the stack to grow only slightly.
	defer func() { ok = recover() == nil && ok }()
	matched, err := re.MatchRunes(text)
	return matched, err == nil
}

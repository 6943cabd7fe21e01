package regex

import (
	"slices"
	"unicode/utf8"
)

const (
	stepsPerCharge = 1_000   // work after which a match calls its meter
	stepsPerFold   = 10      // cost of finding the other cases of a character
	maxFrames      = 1 << 19 // maximum size of the backtracking stack

	none = -1 // a missing character or position
)

// Matcher holds the buffers of a match, which the next match reuses. The zero value is ready for
// use. A Matcher is not safe for concurrent use.
type Matcher struct {
	program *Program
	text    []byte
	meter   StepMeter
	steps   int // work that has not been charged yet
	stopped bool

	// State of an NFA. A lookaround uses the tops of the same two stacks, and has separate
	// instructions.
	visited    []uint64 // last generation in which each instruction ran
	generation uint64
	active     []int32 // instructions to run at the current position
	advanced   []int32 // instructions to run at the next position
	tables     []byte  // see [Matcher.table]

	// State of a backtracking match.
	slots  []int32
	frames []frame
}

// frame is an alternative to resume at a position. If pc is negative, the frame instead holds the
// former position in the slot ^pc.
type frame struct{ pc, position int32 }

func (p *Program) frameLimit(textBytes int) int {
	return min(maxFrames, 2*len(p.code)+16*(textBytes+16))
}

// MatchMemory returns an upper bound on the bytes that a [Matcher] holds for a text of the given
// length.
func (p *Program) MatchMemory(textBytes int) int {
	stack := 512 * min(p.lookarounds, maxNesting)
	if p.slots > 0 {
		return stack + 8*int(p.slots) + 20*p.frameLimit(textBytes)
	}
	return stack + 32*len(p.code) + len(p.tables)*(textBytes/8+1)
}

// Match reports whether text contains a match of p. It returns [ErrTooComplex] if the result is
// unknown, which the caller must not treat as a mismatch.
func (m *Matcher) Match(p *Program, text []byte, meter StepMeter) (matched bool, err error) {
	m.program = p
	m.text = text
	m.meter = meter
	m.steps = 5
	m.stopped = false
	first := &p.code[p.start]
	anchored := first.op == opStart && len(first.class.spans) == 0
	if p.slots > 0 {
		matched = m.search(anchored)
	} else {
		if len(m.visited) < len(p.code) {
			m.visited = make([]uint64, len(p.code))
			m.steps += len(p.code) / 4
		}
		m.fillTables()
		matched = m.simulate(p.start, 0, false, anchored, nil)
	}
	if m.stopped || !meter(m.steps) {
		return false, ErrTooComplex
	}
	return matched, nil
}

// step accounts for one instruction, and reports whether the match may continue.
func (m *Matcher) step() bool {
	m.steps++
	if m.steps >= stepsPerCharge {
		m.flush()
	}
	return !m.stopped
}

func (m *Matcher) flush() { m.stopped, m.steps = m.stopped || !m.meter(m.steps), 0 }

// read returns the character next to a position, or none, and the position on its other side.
func (m *Matcher) read(position int32, backward bool) (rune, int32) {
	switch {
	case backward && position > 0:
		r, size := utf8.DecodeLastRune(m.text[:position])
		return r, position - int32(size)
	case !backward && int(position) < len(m.text):
		r, size := utf8.DecodeRune(m.text[position:])
		return r, position + int32(size)
	}
	return none, position
}

func (m *Matcher) contains(c *class, r rune) bool {
	m.steps += c.steps(r)
	return r != none && c.contains(r)
}

// holds evaluates opStart, opEnd or opBoundary.
func (m *Matcher) holds(i *instruction, position int32) bool {
	r, _ := m.read(position, i.op == opStart)
	if i.op != opBoundary {
		return r == none || m.contains(i.class, r)
	}
	m.steps++
	before, _ := m.read(position, true)
	return (m.contains(i.class, before) != m.contains(i.class, r)) != i.negated
}

// table returns the bit set of the positions at which the lookaround of a [table] matches.
func (m *Matcher) table(i int) []byte {
	size := len(m.text)/8 + 1
	return m.tables[i*size:][:size]
}

func (m *Matcher) fillTables() {
	m.tables = make([]byte, len(m.program.tables)*(len(m.text)/8+1))
	for i, t := range m.program.tables {
		var position int32
		if t.backward {
			position = int32(len(m.text))
		}
		m.simulate(t.start, position, t.backward, false, m.table(i))
	}
}

// simulate runs the NFA at start. It runs each instruction at most once for each position. If ends
// is not nil, it adds the end of every match to that bit set instead of returning at the first.
func (m *Matcher) simulate(start, position int32, backward, anchored bool, ends []byte) bool {
	code := m.program.code
	activeBase := len(m.active)
	advancedBase := len(m.advanced)
	m.active = append(m.active, start)
	for len(m.active) > activeBase {
		m.generation++
		m.steps++
		generation := m.generation
		r, following := m.read(position, backward)
		for len(m.active) > activeBase {
			pc := m.active[len(m.active)-1]
			m.active = m.active[:len(m.active)-1]
			for ok := true; ok && m.visited[pc] != generation; pc = code[pc].next {
				m.visited[pc] = generation
				switch i := &code[pc]; {
				case !m.step(), i.op == opMatch && ends == nil:
					m.active = m.active[:activeBase]
					m.advanced = m.advanced[:advancedBase]
					return !m.stopped
				case i.op == opClass:
					if ok = false; m.contains(i.class, r) {
						m.advanced = append(m.advanced, i.next)
					}
				case i.op == opSplit:
					m.active = append(m.active, i.arg)
				case i.op == opLookahead, i.op == opLookbehind:
					ok = m.simulate(i.arg, position, i.op == opLookbehind, true, nil) != i.negated
				case i.op == opTable:
					ok = (m.table(int(i.arg))[position/8]&(1<<(position%8)) != 0) != i.negated
				case i.op == opMatch:
					ends[position/8] |= 1 << (position % 8)
					ok = false
				default:
					ok = m.holds(i, position)
				}
			}
		}
		m.active = append(m.active, m.advanced[advancedBase:]...)
		m.advanced = m.advanced[:advancedBase]
		position = following
		if !anchored && r != none {
			m.active = append(m.active, start)
		}
	}
	return false
}

// search attempts a backtracking match at each position.
func (m *Matcher) search(anchored bool) bool {
	m.frames = m.frames[:0]
	m.slots = m.slots[:0]
	for range m.program.slots {
		m.slots = append(m.slots, none)
	}
	m.steps += len(m.slots) / 4
	for position := int32(0); !m.backtrack(m.program.start, position, false); _, position = m.read(position, false) {
		if anchored || m.stopped || int(position) == len(m.text) {
			return false
		}
	}
	return true
}

func (m *Matcher) push(f frame) {
	m.steps++
	m.frames = append(m.frames, f)
	m.stopped = m.stopped || len(m.frames) > m.program.frameLimit(len(m.text))
}

func (m *Matcher) store(slot, position int32) {
	m.push(frame{^slot, m.slots[slot]})
	m.slots[slot] = position
}

// backtrack runs the program at pc. If it fails, the slots are unchanged. If it succeeds, the stack
// keeps only the frames that restore them, because a lookaround is never resumed.
func (m *Matcher) backtrack(pc, position int32, backward bool) bool {
	for base := len(m.frames); m.step(); {
		i, ok := &m.program.code[pc], true
		switch pc = i.next; i.op {
		case opMatch:
			m.steps += len(m.frames) - base
			m.frames = m.frames[:base+len(slices.DeleteFunc(m.frames[base:], func(f frame) bool { return f.pc >= 0 }))]
			return true
		case opClass:
			var r rune
			r, position = m.read(position, backward)
			ok = m.contains(i.class, r)
		case opSplit:
			m.push(frame{i.arg, position})
		case opSave:
			m.store(i.arg, position)
		case opClear:
			m.store(i.arg, none)
		case opProgress:
			ok = m.slots[i.arg] != position
		case opLookahead, opLookbehind:
			ok = m.backtrack(i.arg, position, i.op == opLookbehind) != i.negated
		case opBackreference:
			position, ok = m.consumeGroup(i, position, backward)
		default:
			ok = m.holds(i, position)
		}
		for !ok {
			if len(m.frames) == base {
				return false
			}
			f := m.frames[len(m.frames)-1]
			m.frames = m.frames[:len(m.frames)-1]
			if f.pc < 0 {
				m.slots[^f.pc] = f.position
			} else {
				pc = f.pc
				position = f.position
				ok = true
			}
		}
	}
	return false
}

// consumeGroup evaluates a backreference. A group that has not matched counts as empty.
func (m *Matcher) consumeGroup(i *instruction, position int32, backward bool) (int32, bool) {
	from := m.slots[i.arg]
	to := m.slots[i.arg+1]
	if to == none {
		return position, true
	}
	if (from < to) == backward {
		from, to = to, from
	}
	for from != to && m.step() {
		var want, got rune
		want, from = m.read(from, backward)
		got, position = m.read(position, backward)
		if got != want && !m.contains(&class{spans: []span{{want, want}}, ignoreCase: i.class.ignoreCase}, got) {
			return position, false
		}
	}
	return position, true
}

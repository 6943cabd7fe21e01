package regex

// offsets is the range of positions in a text, in characters, at which a match can reach a node.
// The upper bound may be unbounded.
type offsets struct{ low, high int }

func (o offsets) union(other offsets) offsets {
	if o.high == unbounded || other.high == unbounded {
		return offsets{min(o.low, other.low), unbounded}
	}
	return offsets{min(o.low, other.low), max(o.high, other.high)}
}

// measurer visits the instructions that a syntax tree has if its repetitions are expanded.
type measurer struct {
	size, maxSize int
	meter         Meter
	failed        bool
	changes       []int // for each position, its cost minus the cost of the previous position
}

// measure returns the number of instructions of an expression, and the maximum steps that Go's
// regexp package needs for one character. In an expression such as ^.{1,1000}$, only a few
// instructions can be active at each position. measure fails if there are more than maxSize
// instructions, or if the meter stops it.
func measure(root *node, maxSize int, meter Meter) (size, width int, ok bool) {
	m := measurer{maxSize: maxSize, meter: meter}
	m.count(m.visit(root, offsets{0, unbounded}), 1) // The last instruction reports the match.
	steps := 0
	for _, change := range m.changes {
		steps += change
		width = max(width, steps)
	}
	return m.size, width, !m.failed
}

// count records one instruction.
func (m *measurer) count(at offsets, steps int) {
	for len(m.changes) < max(at.low, at.high)+2 {
		m.changes = append(m.changes, 0)
	}
	m.changes[at.low] += steps
	if at.high != unbounded {
		m.changes[at.high+1] -= steps
	}
	m.size++
	m.failed = m.failed || m.size > m.maxSize
}

// visit records the instructions of n, and returns the positions that can follow it.
func (m *measurer) visit(n *node, at offsets) offsets {
	m.failed = m.failed || !m.meter(5)
	switch {
	case m.failed:
		return at
	case n.op == opRepeat:
		return m.visitRepeat(n, at)
	case n.op == opClass:
		m.count(at, n.class.steps())
		at.low++
		if at.high != unbounded {
			at.high++
		}
		return at
	case n.op == opAlternatives:
		end := m.visit(n.children[0], at)
		for _, child := range n.children[1:] {
			m.count(at, 1)
			end = end.union(m.visit(child, at))
		}
		return end
	case n.op == opLookaround, len(n.children) == 0:
		m.count(at, 1)
	}
	if n.text == "^" {
		return offsets{0, 0}
	}
	for _, child := range n.children {
		at = m.visit(child, at)
	}
	return at
}

func (m *measurer) visitRepeat(n *node, at offsets) offsets {
	operand, required := n.children[0], n.min
	if n.max == 0 {
		m.count(at, 1)
	} else if n.max == unbounded {
		required-- // The loop includes the last required iteration.
	}
	for ; required > 0 && !m.failed; required-- {
		at = m.visit(operand, at)
	}
	if n.max == unbounded {
		at.high = unbounded
		m.count(at, 2)
		return at.union(m.visit(operand, at))
	}
	end := at
	for i := n.min; i < n.max && !m.failed; i++ {
		m.count(at, 1)
		at = m.visit(operand, at)
		end = end.union(at)
	}
	return end
}

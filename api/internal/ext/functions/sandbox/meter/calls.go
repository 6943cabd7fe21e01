package meter

// maxUncheckedCalls is the maximum number of calls, outside of loops, that a call of a function
// without a check can cause, including itself. It also bounds their depth.
const maxUncheckedCalls = 32

// function is a function that the module defines.
type function struct {
	locals, code []byte
	callees      []uint64 // index of the callee of each direct call
	isChecked    bool     // whether the function starts with a check

	isVisited, isActive bool // state of [callGraph.visit]
	uncheckedCalls      int  // see maxUncheckedCalls
}

// callGraph selects the functions that check the fuel and the depth. A check costs more than the
// body of a small function, because the possible tick makes it save its registers.
type callGraph struct {
	imports   uint64 // number of imported functions, whose indexes come first
	functions []function
}

// readCallGraph reads a code section, and selects the functions that need a check.
func readCallGraph(r *reader, imports uint64) *callGraph {
	g := &callGraph{imports: imports}
	for n := r.uint(); n > 0 && r.err == nil; n-- {
		body := r.vector()
		code := &reader{data: body}
		for groups := code.uint(); groups > 0 && code.err == nil; groups-- { // local variables
			code.uint()
			code.byte()
		}
		f := function{locals: body[:len(body)-len(code.data)], code: code.data}
		for len(code.data) > 0 {
			switch in := code.instruction(); in.op {
			case opCall:
				f.callees = append(f.callees, in.callee)
			case opCallIndirect: // The callee is unknown, so it could be the function itself.
				f.isChecked = true
			}
		}
		r.fail(code.err)
		g.functions = append(g.functions, f)
	}
	for i := range g.functions {
		g.visit(&g.functions[i])
	}
	return g
}

// visit searches the graph depth first. Every cycle has a call of a function whose visit is active,
// so checking those functions bounds all recursion.
func (g *callGraph) visit(f *function) {
	if f.isActive {
		f.isChecked = true
	}
	if f.isVisited {
		return
	}
	f.isVisited, f.isActive = true, true
	f.uncheckedCalls = 1
	for _, index := range f.callees {
		if index < g.imports || index-g.imports >= uint64(len(g.functions)) {
			continue // The host checks its own functions, and the runtime rejects an invalid index.
		}
		callee := &g.functions[index-g.imports]
		g.visit(callee)
		if !callee.isChecked {
			f.uncheckedCalls += callee.uncheckedCalls
		}
	}
	f.isActive = false
	if f.uncheckedCalls > maxUncheckedCalls {
		f.isChecked = true
	}
}

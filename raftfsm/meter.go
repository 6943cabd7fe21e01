package raftfsm

// metered reports whether the current command has a budget. Only such commands have the behavior
// that protocol 10 introduced.
func (m *Machine) metered() bool { return m.budget != 0 }

package raftfsm

import (
	"errors"
	"slices"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/panics"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// maxCopyWork is the work on copies after which a command must not change another entity. It
// admits about as many entities as a command could delete outside a build.
const maxCopyWork = command.DefaultBudget

// BuildGuard bounds the work that commands of protocol 13 do on the copies of a deployment's build.
// Delete it together with that protocol.
//
// Under protocol 13, a write removes its entity's index entries from the copy, and the state
// machine neither charges nor limits that work. The leader must therefore not propose a command
// that does too much of it. Which entities a command changes depends on the stored data, so the
// guard executes the commands speculatively and discards their writes. It does so only during a
// build.
//
// A BuildGuard is not safe for concurrent use, but may be used concurrently with its [Machine].
type BuildGuard struct {
	machine    *Machine
	admitLarge func() (release func())
	stored     *storage.Batch // always empty; reads the state DB without the cost of a view
}

// NewBuildGuard returns a guard for the commands that are proposed to m. It calls admitLarge as
// described for [Config.AdmitLarge].
func NewBuildGuard(m *Machine, admitLarge func() (release func())) *BuildGuard {
	return &BuildGuard{machine: m, admitLarge: admitLarge, stored: m.cfg.State.NewBatch(m.cfg.Partition)}
}

// Admission specifies which commands may form the next log entry. The commands that are neither
// admitted nor rejected must wait for a later entry. The first command never has to wait.
type Admission struct {
	// Admitted is the number of leading commands that may be proposed.
	Admitted int
	// Rejection, if not nil, is the Overloaded error of the command that follows the admitted ones.
	Rejection error
	// Uncharged contains, for each of the leading commands that the guard has executed, the work
	// that no outcome will report.
	Uncharged []work.Units
}

// Rejects reports whether the command at index i is rejected.
func (a *Admission) Rejects(i int) bool { return i == a.Admitted && a.Rejection != nil }

// Admit decides which of the encoded commands may form the next log entry. The machine must already
// have reported the outcomes of all earlier entries.
func (g *BuildGuard) Admit(commands [][]byte) Admission {
	// The state DB can lack the previous entry. If that entry started a build, its copies are empty.
	building, err := g.buildingApplications(commands)
	if err != nil {
		return Admission{Rejection: g.checkFailed(err)}
	}
	if len(building) == 0 {
		return Admission{Admitted: len(commands)}
	}
	cmds, err := command.DecodeEntry(command.AppendEncoded(nil, commands))
	if err != nil {
		return Admission{Rejection: g.checkFailed(err)}
	}
	// Only the commands up to the last one that may change a copied entity need to be executed.
	n := 0
	for i := range cmds {
		if cmds[i].Protocol < 14 && slices.Contains(building, cmds[i].App) && cmds[i].Kind() != command.KindBuildStep {
			n = i + 1
		}
	}
	if n == 0 {
		return Admission{Admitted: len(commands)}
	}
	admission := g.speculate(cmds[:n])
	if admission.Admitted == n {
		admission.Admitted = len(commands)
	}
	return admission
}

// buildingApplications returns the applications whose build has copies, among those of the encoded
// commands of protocol 13.
func (g *BuildGuard) buildingApplications(commands [][]byte) ([]entity.AppID, error) {
	var seen, building []entity.AppID
	for _, encoded := range commands {
		if command.ProtocolOf(encoded) >= 14 {
			continue
		}
		app := command.OriginOf(encoded).App
		if app < entity.FirstApp || slices.Contains(seen, app) {
			continue
		}
		seen = append(seen, app)
		build, _, err := tables.Build.In(app).Get(g.stored)
		if err != nil {
			return nil, err
		}
		if len(build.Copies) > 0 {
			building = append(building, app)
		}
	}
	return building, nil
}

// speculate executes commands as the next log entry, on a fork of the machine. It stops like
// [Machine.run], except that the work on copies also counts.
func (g *BuildGuard) speculate(cmds []command.Command) Admission {
	m := g.machine
	m.applying.Lock()
	defer m.applying.Unlock()
	if m.halted {
		return Admission{Rejection: g.checkFailed(errors.New("state machine is halted"))}
	}
	fork := g.fork()
	defer fork.releaseMemory()
	tx := fork.tx

	var admission Admission
	var used work.Units
	for i := range cmds {
		if i > 0 && (tx.EndsEntry || used >= sliceOf(&cmds[i])) {
			break
		}
		err := panics.Catch(m.log, "check write during build", func() error {
			_, err := fork.applyOnce(&cmds[i])
			return err
		})
		cost := tx.Meter.Used() + tx.CopyWork
		if tx.CopyWorkExceeded {
			admission.Rejection = command.ErrBuildLimit
		} else if err != nil {
			admission.Rejection = g.checkFailed(err)
		}
		if admission.Rejection != nil {
			admission.Uncharged = append(admission.Uncharged, cost)
			break
		}
		admission.Admitted++
		admission.Uncharged = append(admission.Uncharged, tx.CopyWork)
		used += cost
	}
	return admission
}

// fork returns a machine that has started the next log entry. It shares no cache with g.machine,
// and must never commit. The caller must hold g.machine.applying for as long as it uses the fork.
func (g *BuildGuard) fork() *Machine {
	m := g.machine
	fork := &Machine{
		cfg:    Config{Partition: m.cfg.Partition, AdmitLarge: g.admitLarge, AwaitDurable: func() error { return nil }},
		window: m.window.Fork(),
	}
	fork.tx = fork.newTx(m.cfg.State)
	fork.tx.MaxCopyWork = maxCopyWork
	fork.tx.Residences.CopyFrom(m.residences)
	fork.tx.Reset(m.tx.Index)
	fork.tx.StartEntry(m.tx.Index + 1)
	fork.window.Advance(fork.tx.Index)
	return fork
}

// checkFailed logs an unexpected error, and returns the rejection for the command that could not be
// checked.
func (g *BuildGuard) checkFailed(err error) error {
	g.machine.log.Error("failed to check write during build", "error", err)
	return fault.Wrap(err, fault.Overloaded, "the write could not be checked; retry later")
}

// Package mover moves applications between partitions while they serve requests. The leader of a
// move's source partition carries it out, and the leader of every partition removes the fences and
// copies that no running attempt needs. See docs/design/cluster.md#moving-an-application.
package mover

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/trellisdb/trellis/internal/backoff"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// Host is the interface through which a Mover accesses its node.
type Host interface {
	// ProposeIn replicates cmd in partition p.
	ProposeIn(ctx context.Context, p entity.Partition, cmd command.Command) (command.Outcome, error)
	// Publish makes all nodes apply the committed changes of routes.
	Publish(ctx context.Context)
	// CheckTarget returns an error while partition p cannot receive an application.
	CheckTarget(ctx context.Context, p entity.Partition) error
	// Progress returns the lowest and the highest applied log index among the replicas of partition
	// p that respond. It returns a DiskFull error if a replica's node is below its disk reserve.
	Progress(ctx context.Context, p entity.Partition) (lowest, highest uint64, err error)
	// CheckCleanup returns an error while a backup is running, or while the archive or a replica of
	// partition p may lack an entry that was committed before the given time.
	CheckCleanup(ctx context.Context, p entity.Partition, committed time.Time) error
}

// Step names a point in a move.
type Step string

// The steps of a move, in order. StepCopy precedes each chunk, also after the fence.
const (
	StepStart    Step = "start"
	StepCopy     Step = "copy"
	StepFence    Step = "fence"
	StepSwitch   Step = "switch"
	StepActivate Step = "activate"
	StepCleanUp  Step = "clean up"
)

// Config configures a [Mover].
type Config struct {
	Replicas     *replica.Set
	Log          *slog.Logger
	Poll         time.Duration // interval at which the moves and residences are checked
	CleanupDelay time.Duration // minimum time for which the source keeps its copy
	// BeforeStep, if not nil, is called before each step. Tests use it to inject faults.
	BeforeStep func(context.Context, entity.Move, Step)
	// OnFence receives the time for which a move has stopped its application.
	OnFence func(time.Duration)
}

// Mover carries out a node's share of the moves. It is safe for concurrent use.
type Mover struct {
	cfg      Config
	host     Host
	trackers sync.Map // maps the entity.Partition of a source to its *tracker
	running  sync.WaitGroup

	// The remaining fields are accessed only by the Run goroutine.
	jobs    map[jobKey]*job
	moves   []entity.Move
	applied uint64 // log index of the system partition at which moves was read
}

// jobKey identifies the work on one move or, if move is 0, on a partition's residences.
type jobKey struct {
	replica *replica.Replica
	term    uint64
	move    uint32
}

type job struct {
	cancel context.CancelFunc
	done   chan struct{}
}

// New returns a Mover. Call [Mover.Run] to start it.
func New(cfg Config, host Host) *Mover { return &Mover{cfg: cfg, host: host, jobs: map[jobKey]*job{}} }

// Run works on the partitions that the node leads until ctx is canceled and all work has stopped.
func (m *Mover) Run(ctx context.Context) {
	defer m.running.Wait()
	for backoff.Sleep(ctx, m.cfg.Poll) {
		replicas := m.cfg.Replicas.AllRunning()
		if err := m.refresh(replicas[0]); err != nil {
			m.cfg.Log.Debug("failed to read moves; retrying", "error", err)
			continue
		}
		wanted := m.plan(replicas[1:])
		for key, j := range m.jobs {
			select {
			case <-j.done:
				delete(m.jobs, key)
			default:
				if !slices.Contains(wanted, key) {
					j.cancel()
				}
			}
		}
		for _, key := range wanted {
			if m.jobs[key] == nil {
				m.start(ctx, key)
			}
		}
	}
}

func (m *Mover) refresh(system *replica.Replica) error {
	applied := system.Applied()
	if applied == m.applied {
		return nil
	}
	return read(system, func(v *storage.View) error {
		list, err := tables.Values(v, tables.Moves)
		if err == nil {
			m.moves = slices.DeleteFunc(list, func(move entity.Move) bool { return move.IsFinished() })
			m.applied = applied
		}
		return err
	})
}

// plan returns the jobs that should be running, according to possibly stale records.
func (m *Mover) plan(replicas []*replica.Replica) (wanted []jobKey) {
	for _, r := range replicas {
		term := r.LeaderTerm()
		if term == 0 {
			continue
		}
		for i := range m.moves {
			if m.moves[i].From == r.Partition() {
				wanted = append(wanted, jobKey{r, term, m.moves[i].ID})
			}
		}
		for _, residence := range r.Machine().Residences() {
			if isObsolete(residence, m.moves) || awaitedActivation(residence, m.moves) != nil {
				wanted = append(wanted, jobKey{r, term, 0})
			}
		}
	}
	return wanted
}

func (m *Mover) start(ctx context.Context, key jobKey) {
	ctx, cancel := context.WithCancel(ctx)
	j := &job{cancel, make(chan struct{})}
	m.jobs[key] = j
	m.running.Go(func() {
		defer close(j.done)
		defer cancel()
		var err error
		if key.move == 0 {
			err = m.reconcile(ctx, key.replica)
		} else {
			err = (&attempt{Mover: m, source: key.replica, term: key.term}).run(ctx, key.move)
		}
		if err != nil && ctx.Err() == nil {
			m.cfg.Log.Warn("failed to advance the move of an application; retrying", "partition", key.replica.Partition(), "error", err)
		}
	})
}

// isObsolete reports whether r is a fence or an incoming copy of an attempt that has ended.
func isObsolete(r entity.Residence, moves []entity.Move) bool {
	return (r.State == entity.ResidenceFenced || r.State == entity.ResidenceIncoming) &&
		!slices.ContainsFunc(moves, func(m entity.Move) bool { return m.Attempt == r.Attempt && !m.IsFinished() })
}

// awaitedActivation returns the activation of an incoming copy whose move has switched, or nil.
func awaitedActivation(r entity.Residence, moves []entity.Move) *command.SetResidence {
	for _, m := range moves {
		if r.State == entity.ResidenceIncoming && m.Attempt == r.Attempt && m.State == entity.MoveMoved {
			return &command.SetResidence{App: m.App, Attempt: m.Attempt, Sequence: m.Sequence, Index: m.Index}
		}
	}
	return nil
}

// reconcile lifts the obsolete fences of the applications that are routed to a partition, and
// deletes its other obsolete copies. It also activates copies, in case their source is unavailable.
func (m *Mover) reconcile(ctx context.Context, r *replica.Replica) error {
	// Read the records first, so that the view of the system partition includes their attempts.
	residences := r.Machine().Residences()
	var ops []command.SetResidence
	err := m.readSystem(ctx, func(v *storage.View) error {
		moves, err := tables.Values(v, tables.Moves)
		if err != nil {
			return err
		}
		for app, residence := range residences {
			if op := awaitedActivation(residence, moves); op != nil {
				ops = append(ops, *op)
			}
			if !isObsolete(residence, moves) {
				continue
			}
			op := command.SetResidence{App: app, State: entity.ResidenceGone, Attempt: residence.Attempt}
			route, _, err := tables.Routes.Get(v, app)
			if err != nil {
				return err
			}
			if route.Partition == r.Partition() {
				op.State = entity.ResidenceActive
				op.Reset = slices.ContainsFunc(moves, func(m entity.Move) bool { return m.Attempt == op.Attempt && m.Sequence != 0 })
			}
			ops = append(ops, op)
		}
		return nil
	})
	if err != nil {
		return err
	}
	for _, op := range ops {
		_, failure := m.propose(ctx, r.Partition(), entity.NoApp, op)
		if !fault.Is(failure, fault.Conflict) { // A conflict means that a later attempt has changed the record.
			err = errors.Join(err, failure)
		}
	}
	return err
}

// readSystem performs a linearizable read of the system partition.
func (m *Mover) readSystem(ctx context.Context, f func(*storage.View) error) error {
	system := m.cfg.Replicas.AllRunning()[0]
	if err := system.Await(ctx, time.Now()); err != nil {
		return err
	}
	return read(system, f)
}

func read(r *replica.Replica, f func(*storage.View) error) error {
	v, err := r.View()
	if err != nil {
		return err
	}
	return errors.Join(f(v), v.Close())
}

// propose applies op in partition p and returns a rejection as an error. It waits while the
// partition is overloaded, because that is a common reason for a move.
func (m *Mover) propose(ctx context.Context, p entity.Partition, app entity.AppID, op command.Op) (command.Outcome, error) {
	cmd := command.Command{Request: command.RequestID(entity.NewID()), App: app, Op: op}
	for {
		out, err := m.host.ProposeIn(ctx, p, cmd)
		if fault.Is(err, fault.Overloaded) && backoff.Sleep(ctx, 10*time.Millisecond) {
			continue
		}
		if err != nil {
			return out, err
		}
		if out.Fault != nil {
			return out, out.Fault
		}
		return out, nil
	}
}

// Delays reports whether the leader of partition p should make the proposer of an encoded command
// retry later, because the command's application changes faster than it is being copied.
func (m *Mover) Delays(p entity.Partition, data []byte) bool {
	stored, _ := m.trackers.Load(p)
	t, copying := stored.(*tracker)
	return copying && command.OriginOf(data).App == t.app && t.isAhead()
}

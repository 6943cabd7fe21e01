package tasks

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// Host is the interface through which the runner accesses its node.
type Host interface {
	// LedPartitions returns the partitions whose tasks this node must run, because it believes that it
	// is their leader.
	LedPartitions() []entity.Partition
	// View returns a view of the locally applied state of partition p. The caller must close it.
	View(p entity.Partition) (*storage.View, error)
	// ProposeIn is like Propose, but takes a partition instead of an application.
	ProposeIn(ctx context.Context, p entity.Partition, cmd command.Command) (command.Outcome, error)
	// Propose replicates cmd in the partition of app and returns the outcome.
	Propose(ctx context.Context, app entity.AppID, cmd command.Command) (command.Outcome, error)
	// Organization returns the ID of the organization that owns app, or the zero ID if the
	// application has no owner or the owner is unknown.
	Organization(app entity.AppID) entity.ID
}

// Kind defines a type of task and its handler.
type Kind struct {
	Name string // must satisfy entity.ValidTaskKind
	Run  Handler
	// Timeout is the timeout for one step. If it is zero, Config.StepTimeout applies.
	Timeout time.Duration
	// MaxAttempts is the number of failed attempts after which the task is marked as dead. If it is
	// zero, Config.MaxAttempts applies.
	MaxAttempts int
	// EveryPartition makes the task periodic, with one instance in each partition. A periodic task
	// never finishes and is never marked as dead. Its first step is due after Delay.
	EveryPartition bool
	// OncePerCluster is like EveryPartition, but only the system partition has an instance of the
	// task.
	OncePerCluster bool
	Delay          time.Duration
	// MaxDelay is the longest time by which the handler delays its next step. A task that is due
	// later is rescheduled, because a wrong clock has set its due time. Zero means one hour.
	MaxDelay time.Duration
	// Needs is the feature that a periodic task requires, if any. The task is not created until the
	// cluster's protocol has it.
	Needs protocol.Feature
}

// isPeriodicIn reports whether partition p has a periodic task of this kind.
func (k *Kind) isPeriodicIn(p entity.Partition) bool {
	return k.EveryPartition || (k.OncePerCluster && p == entity.System)
}

// Handler runs one step of a task and returns the step's effect and the task's new state. It must
// return promptly when ctx is canceled. The context has a [fairshare.ResourceBudget] for the task's
// organization, which is closed after the step has been proposed.
type Handler func(ctx context.Context, job *Job) (Step, error)

// Job is the input to a [Handler]. It describes the task whose step is being run.
type Job struct {
	Task      entity.Task
	Partition entity.Partition
	Now       time.Time
	Paused    bool // whether the cluster is paused; see [Config.Paused]
	host      Host
	release   func()
	halvings  int // number of times that the batch size has been halved; see BatchSize
}

// BatchSize returns the maximum number of items that this step should process, given the usual
// batch size. The result is reduced if earlier steps exceeded their work budget, but is always at
// least 1.
func (j *Job) BatchSize(usual int) int { return max(1, usual>>j.halvings) }

// Release frees the step's worker for other tasks. A handler calls it at most once, before waiting
// for an external system that may be arbitrarily slow. The handler is then responsible for limiting
// its own concurrency.
func (j *Job) Release() { j.release() }

// Organization returns the ID of the organization that owns the task's application, or the zero ID
// if the application has no owner or the owner is unknown.
func (j *Job) Organization() entity.ID { return j.host.Organization(j.Task.App) }

// View returns a view of the task's partition that includes the effect of the task's previous step.
// The caller must close the view promptly, because an open view delays compaction. View returns
// [command.ErrMoved] if the task's application is no longer active in the partition. A step that
// returns this error is repeated later, and does not count as a failure.
func (j *Job) View() (*storage.View, error) { return activeView(j.host, j.Partition, j.Task.App) }

// Propose applies op to an application in any partition. If the state machine rejects op, Propose
// returns the rejection as an error. The change is not atomic with the step and may be repeated
// after a crash, so op must be idempotent.
func (j *Job) Propose(ctx context.Context, app entity.AppID, op command.Op) error {
	out, err := command.Complete(command.Command{Op: op}, func(part command.Command) (command.Outcome, error) {
		return j.host.Propose(ctx, app, part)
	})
	if err != nil {
		return err
	}
	if out.Fault != nil {
		return out.Fault
	}
	return nil
}

// proposeIn is like [Job.Propose] for an indivisible operation in partition p.
func (j *Job) proposeIn(ctx context.Context, p entity.Partition, app entity.AppID, op command.Op) error {
	out, err := j.host.ProposeIn(ctx, p, command.Command{App: app, Op: op})
	if err != nil {
		return err
	}
	if out.Fault != nil {
		return out.Fault
	}
	return nil
}

// Keep returns a [Step] that preserves the task's current Done, Total and Body fields.
func (j *Job) Keep() Step {
	return Step{Done: j.Task.Done, Total: j.Task.Total, Body: j.Task.Body}
}

// Step is the result of a [Handler]. It contains the change to apply to the task's partition and
// the task's new state.
type Step struct {
	Effect    command.Op // operation to apply to the task's application atomically with the step; may be nil
	Finish    bool       // whether the task is complete
	NotBefore time.Time  // earliest time of the next step; zero means immediately
	Done      uint64     // number of items processed so far
	Total     uint64     // total number of items; 0 if unknown
	Body      []byte     // handler state for the next step, at most entity.MaxTaskBody bytes
	// Idle reports that the task had no work to do. All other fields except NotBefore are then
	// ignored, and nothing is written. The task remains due: this node runs it again at NotBefore
	// or after [Runner.WakeTask], and a new leader runs it immediately.
	Idle bool
	// Propose, if not nil, proposes the step's command. An Effect that writes entities needs it to
	// pass through schemas and hooks. An outcome with a Fault counts as a failure of the step.
	Propose func(context.Context, command.Command) (command.Outcome, error)
}

// Permanent wraps err to indicate that retrying cannot succeed. A task whose handler returns such
// an error is immediately marked as dead.
func Permanent(err error) error { return permanent{err} }

type permanent struct{ error }

func (p permanent) Unwrap() error { return p.error }

func isPermanent(err error) bool {
	var p permanent
	return errors.As(err, &p)
}

// Config configures a [Runner]. Use [DefaultConfig] to obtain default values.
type Config struct {
	Workers     int           // maximum number of concurrent steps on this node; one organization may use at most half
	PerApp      int           // maximum number of concurrent steps per application and partition
	StepTimeout time.Duration // default for Kind.Timeout
	MaxAttempts int           // default for Kind.MaxAttempts
	Backoff     time.Duration // retry delay after the first failure; doubles after each further failure
	MaxBackoff  time.Duration
	Poll        time.Duration // interval at which the runner scans the task queues if Wake is not called
	Log         *slog.Logger
	// Paused reports whether the cluster is paused, in which case the runner skips every task that
	// can affect another system. Once it has returned false, it must never return true.
	Paused func() bool
	// ClockJump returns the time to which the clock has recently jumped ahead, or the zero time. Tasks
	// that expire data, or whose deadline the jump has skipped, wait while it is not zero.
	ClockJump func() time.Time
	// Protocol returns the protocol version that the cluster uses.
	Protocol func() uint32
	// LowMemory reports whether the heap is almost full, in which case only two workers are used.
	LowMemory func() bool
	// Resources provides the budget of each step. If it is nil, the budgets have no limits.
	Resources *fairshare.Resources
}

// DefaultConfig returns the default configuration. The caller must set Log.
func DefaultConfig() Config {
	return Config{
		Workers:     12,
		PerApp:      4,
		StepTimeout: 30 * time.Second,
		MaxAttempts: 12, // with the backoff below, the attempts span about half an hour
		Backoff:     time.Second,
		MaxBackoff:  5 * time.Minute,
		Poll:        5 * time.Second,
		LowMemory:   func() bool { return false },
		Paused:      func() bool { return false },
		ClockJump:   func() time.Time { return time.Time{} },
		Protocol:    func() uint32 { return protocol.Newest },
	}
}

func (c *Config) validate() error {
	switch {
	case c.Workers < 1:
		return fmt.Errorf("tasks: Workers must be positive (got %d)", c.Workers)
	case c.PerApp < 1:
		return fmt.Errorf("tasks: PerApp must be positive (got %d)", c.PerApp)
	case c.MaxAttempts < 1:
		return fmt.Errorf("tasks: MaxAttempts must be positive (got %d)", c.MaxAttempts)
	case c.StepTimeout <= 0:
		return fmt.Errorf("tasks: StepTimeout must be positive (got %v)", c.StepTimeout)
	case c.Backoff <= 0:
		return fmt.Errorf("tasks: Backoff must be positive (got %v)", c.Backoff)
	case c.Poll <= 0:
		return fmt.Errorf("tasks: poll interval must be positive (got %v)", c.Poll)
	case c.MaxBackoff < c.Backoff:
		return fmt.Errorf("tasks: MaxBackoff (%v) must not be less than Backoff (%v)", c.MaxBackoff, c.Backoff)
	case c.Paused == nil, c.ClockJump == nil, c.Protocol == nil:
		return fmt.Errorf("tasks: Config.Paused, Config.ClockJump and Config.Protocol must not be nil")
	case c.Log == nil:
		return fmt.Errorf("tasks: Config.Log must not be nil")
	}
	return nil
}

// Kinds returns the built-in task kinds that maintain the partitions. The files argument is nil if
// no object store is configured.
func Kinds(files *Files) []Kind {
	kinds := []Kind{
		PurgeApplication(files), PurgeOrganization(), ExpireTokens(), ExpireResponses(), ExpireJobs(), DropEdges(), UnlinkDevices(), DropEndedLinks(), Reindex(), ClearCollection(), DropBlob(files), FanOut(), Follow(),
		DropCollection(), Cascade(), MoveFiles(files), ExpireUploads(), CleanUpload(files),
	}
	kinds = append(kinds, conversions()...)
	if files != nil {
		kinds = append(kinds, ExpireObjects(files))
	}
	return kinds
}

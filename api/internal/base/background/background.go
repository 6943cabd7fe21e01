// Package background lets a feature declare its kinds of durable tasks. It mirrors a part of
// package node/tasks, which the API packages must not import; see that package for details.
package background

import (
	"context"
	"time"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// Kind declares a kind of task.
type Kind struct {
	Name string
	// Run runs the next step of a task, on the leader of its partition. A step can be repeated.
	Run         func(context.Context, *entity.Task, Host) (Step, error)
	Timeout     time.Duration // timeout for one step; zero selects the default
	MaxAttempts int           // failures after which the task is dead; zero selects the default
	// Reseal returns the task's body encrypted with the first key, or false if the body needs no
	// other key. It is required if the body contains sealed values.
	Reseal func(*entity.Task) ([]byte, bool, error)
}

// Host provides the services that a task step needs from the task runner.
type Host interface {
	// View returns a view of the task's partition. The caller must close it.
	View() (*storage.View, error)
	// Propose proposes a command for an application other than the task's own. The command must be
	// idempotent.
	Propose(ctx context.Context, app entity.AppID, op command.Op) error
	// Organization returns the ID of the organization that owns the task's application, or zero if
	// it is unknown.
	Organization() entity.ID
	// Release frees the worker slot that the calling task occupies, so that another task can use
	// it. The calling task keeps running.
	Release()
	// Waker returns a function that runs the idle task before its NotBefore. The function may be
	// called after the step has returned, and does not keep the task in memory.
	Waker() func()
	// BatchSize takes the default maximum number of items per command and returns the maximum that
	// the current task step should use.
	BatchSize(usual int) int
}

// Step is the result of running one step of a task.
type Step struct {
	Effect    command.Op // operation to apply atomically with the step; may be nil
	Finish    bool       // whether the task is complete
	NotBefore time.Time  // earliest time of the next step; zero means immediately
	Done      uint64     // number of items processed so far
	Total     uint64     // total number of items; it never decreases
	Body      []byte     // state for the next step
	Idle      bool       // whether there is nothing to store; only NotBefore is then used
	// Propose, if not nil, proposes the step's command. An Effect that writes entities needs it to
	// pass through schemas and hooks. An outcome with a Fault counts as a failure of the step.
	Propose func(context.Context, command.Command) (command.Outcome, error)
}

// Package tasks runs background work. Commands create tasks in a partition, and the partition's
// leader runs each task as a sequence of steps.
//
// # Guarantees
//
//   - The effect of a step is applied exactly once. A handler reads the state and returns the
//     changes to make. A single command applies the changes and advances the task, provided that
//     the task has not changed since the handler read it. A step may run again after a crash, a
//     leader change or an unknown outcome, but only one of its proposals is applied.
//   - Any other action of a handler, such as sending an email or modifying another partition,
//     happens at least once and must be safe to repeat.
//   - Steps of the same task never overlap on one node. A deposed leader may still run a step, but
//     its proposal is rejected.
//   - A failed step is retried with exponential backoff. After too many failures, the task is
//     marked as dead until an operator retries it. A panic counts as a failure; losing leadership
//     or shutting down does not.
//
// # Scheduling
//
// Tasks with a lower priority number run first, and applications are served round-robin within a
// priority. To prevent starvation, every eighth scheduling pass reverses the priority order. An
// application runs at most Config.PerApp steps concurrently in a partition, and a node runs at most
// Config.Workers steps in total. Steps that are waiting for external systems do not count toward
// these limits; see [Job.Release]. After a failed proposal, the tasks of that application back off,
// and those of other applications continue.
//
// # Concurrency
//
// A single goroutine makes all scheduling decisions and owns the scheduling state. Each step runs
// in its own goroutine and reports back to the scheduling goroutine. [Runner.Run] returns after all
// steps have finished. The only lock guards the data that [Runner.Wake] and [Runner.Stats] share
// with the scheduling goroutine, and no external code is called while it is held.
package tasks

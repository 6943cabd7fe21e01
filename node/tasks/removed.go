package tasks

import "context"

// Removed returns a task kind that an earlier release has created, and that has no work to do in
// this one. Its tasks finish at their first step, so they neither fail nor stay in the queue.
// During a rolling upgrade, a node of the earlier release can create them again.
func Removed(name string) Kind {
	return Kind{Name: name, Run: func(context.Context, *Job) (Step, error) { return Step{Finish: true}, nil }}
}

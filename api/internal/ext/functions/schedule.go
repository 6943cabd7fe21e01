package functions

import (
	"cmp"
	"context"
	"math"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// maxDue is the latest time that a JavaScript Date can hold, in Unix milliseconds.
const maxDue = 8.64e15

// scheduleOps are the operations of js/schedule.js. They work with and without a transaction.
var scheduleOps = map[string]hostOp{"schedule": opSchedule, "sendEmail": opSendEmail}

func parseSchedule(payload string, m *entity.Manifest) (call command.NewCall, f *entity.Function, err error) {
	var in struct {
		Name string
		Args rawJSON
		At   float64
	}
	if len(payload) > entity.MaxCallArgs+1024 {
		return call, nil, invalid("arguments of a scheduled call must be at most %d bytes long (got about %d)", entity.MaxCallArgs, len(payload))
	}
	if err := decode([]byte(payload), &in); err != nil {
		return call, nil, invalid("invalid scheduled call: %.200s", err.Error())
	}
	f = m.Function(in.Name)
	switch {
	case f == nil || !isSchedulable(f):
		return call, nil, invalid("cannot schedule %.128q: it must be an exported mutation or action", in.Name)
	case len(in.Args) == 0 || len(in.Args) > entity.MaxCallArgs:
		return call, nil, invalid("arguments of a scheduled call must be 1 to %d bytes long (got %d)", entity.MaxCallArgs, len(in.Args))
	case in.At < 0 || in.At > maxDue:
		return call, nil, invalid("at must be a time in milliseconds since the epoch, from 0 to %.0f (got %g)", maxDue, in.At)
	}
	return command.NewCall{Function: f.Name, Args: in.Args, Due: int64(math.Ceil(in.At))}, f, nil
}

func isSchedulable(f *entity.Function) bool {
	return f.Kind == entity.FunctionMutation || f.Kind == entity.FunctionAction
}

func opSchedule(ctx context.Context, r *run, payload string) (string, error) {
	call, f, err := parseSchedule(payload, &r.deployment.manifest)
	if err != nil {
		return "", err
	}
	// The run validates them again, because the schema can change until then.
	if err := r.validateArgs(ctx, f, call.Args); err != nil {
		return "", err
	}
	return "null", r.enqueue(ctx, call)
}

func opSendEmail(ctx context.Context, r *run, payload string) (string, error) {
	call := command.NewCall{Args: []byte(payload)}
	if _, err := parseEmail(entity.NewID(), call.Args); err != nil {
		return "", err
	}
	return "null", r.enqueue(ctx, call)
}

// enqueue adds a call to the run's transaction, or queues it immediately if there is none.
func (r *run) enqueue(ctx context.Context, call command.NewCall) error {
	call.ID = entity.NewID()
	if r.tx == nil {
		op := command.QueueCalls{Calls: []command.NewCall{call}, Cause: r.caller.Cause, Background: r.caller.label == labelSchedule || r.caller.label == labelCron}
		var err error
		blockErr := r.guest.BlockCounted(func() {
			_, err = cluster.Run(ctx, r.service.parts.Cluster, command.Unrestricted(), command.Command{App: r.app.Number, Request: command.RequestID(call.ID), Op: op})
		})
		return cmp.Or(blockErr, err)
	}
	if err := r.tx.countWrite(len(call.Function) + len(call.Args)); err != nil {
		return err
	}
	r.tx.commit.Calls = append(r.tx.commit.Calls, call)
	return nil
}

package functions

import (
	"context"
	"errors"
	"slices"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/ext/functions/spelling"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// actionKey is the context key of the [*actionInput] of a request to ctx.app.
type actionKey struct{}

// actionInput is the undeclared input of the action or endpoint that has sent a request.
type actionInput struct {
	app   entity.AppID
	input *spelling.Input
}

// actionProposer checks the properties that actions and endpoints write.
type actionProposer struct {
	service *Service
	next    cluster.Proposer
}

// Propose implements [cluster.Proposer].
func (p actionProposer) Propose(ctx context.Context, app entity.AppID, cmd command.Command) (command.Outcome, error) {
	sender, _ := ctx.Value(actionKey{}).(*actionInput)
	if sender != nil && sender.input != nil && sender.app == app {
		err := p.check(ctx, sender, cmd.Op)
		if r, ok := errors.AsType[*hookRejection](err); ok {
			f := &fault.Error{Code: fault.Rejected, Reason: r.reason, Message: r.message, Property: r.property}
			return command.Outcome{Fault: f}, f
		}
		if err != nil {
			return command.Outcome{}, err
		}
	}
	return p.next.Propose(ctx, app, cmd)
}

func (p actionProposer) check(ctx context.Context, sender *actionInput, root command.Op) error {
	for op := range command.All(root) {
		if _, isMutation := op.(command.Commit); isMutation { // It has checked its own writes.
			return nil
		}
		collection, objects := writtenBy(op)
		if err := p.checkObjects(ctx, sender, collection, objects); err != nil {
			return err
		}
	}
	return nil
}

func (p actionProposer) checkObjects(ctx context.Context, sender *actionInput, collection string, objects [][]byte) error {
	paths := p.service.newStoredPaths(ctx, sender.app, collection)
	defer paths.memory.Release()
	for _, object := range objects {
		err := paths.Compute(len(object), func() error { return sender.input.Check(object, paths.get) })
		if err != nil {
			return rejectionOf(collection, err)
		}
	}
	return nil
}

// writtenBy returns the new entities and the patches of an operation, without its nested
// operations.
func writtenBy(op command.Op) (collection string, objects [][]byte) {
	switch op := op.(type) {
	case command.CreateEntities:
		for _, item := range op.Items {
			objects = append(objects, item.JSON)
		}
		return op.Rules.Collection, objects
	case command.UpdateEntity:
		return op.Rules.Collection, [][]byte{op.Patch}
	case command.UpdateEntities:
		return op.Rules.Collection, [][]byte{op.Patch}
	case command.Connect:
		return op.Rules.Collection, [][]byte{op.Patch}
	case command.CreateTeam:
		return "groups", [][]byte{op.Team.JSON}
	case command.UpdateTeam:
		return "groups", [][]byte{op.Patch}
	case command.When:
		collection, _ = writtenBy(command.Main(op))
		for _, a := range op.Add {
			object := []byte("1")
			for _, name := range slices.Backward(slices.Concat([]string{a.Property}, a.Nested)) {
				object = jsontext.ObjectOf(jsontext.Member{Key: model.Quote(name), Value: object})
			}
			objects = append(objects, object)
		}
	}
	return collection, objects
}

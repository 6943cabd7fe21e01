package validation

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	compiledsettings "github.com/trellisdb/trellis/api/internal/base/compiled"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/revision"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// protocol12Check applies [model.Paths.CheckUser] to the commands of users and guests during a
// rolling upgrade, because the state machine of protocol 12 accepts arrays and spellings that
// bypass a rule. It is stricter than protocol 13: it rejects the whole command, even for a value
// that is already stored. Delete it together with protocol 12.
type protocol12Check struct {
	*Proposer
	views     cluster.Viewer
	protocol  func() uint32
	validator *Validator
}

// Propose implements [cluster.Proposer].
func (c *protocol12Check) Propose(ctx context.Context, app entity.AppID, cmd command.Command) (command.Outcome, error) {
	if !cmd.By.SubjectToRules || c.protocol() >= 13 {
		return c.Proposer.Propose(ctx, app, cmd)
	}
	meter := &work.Meter{Limit: command.DefaultBudget}
	for collection, objects := range writtenObjects(cmd.Op) {
		err := revision.ClientError(c.check(ctx, meter, app, collection, objects))
		f := fault.ClientError(err)
		if f != nil {
			return command.Outcome{Fault: fault.Wrap(cluster.ErrNotProposed, f.Code, "%s", f.Message).WithProperty(f.Property)}, nil
		}
		if err != nil {
			return notWritten(err)
		}
	}
	return c.Proposer.Propose(ctx, app, cmd)
}

// check checks the objects that a command writes to one collection.
func (c *protocol12Check) check(ctx context.Context, meter *work.Meter, app entity.AppID, collection string, objects [][]byte) (err error) {
	// Authorizing the request has brought the local replica up to date. Reads must not wait for
	// memory, because other readers may be waiting for the CPU slot.
	v, err := c.views.View(entity.WithFreshness(ctx, entity.Freshness{Stale: true}), app)
	if err != nil {
		return err
	}
	defer func() { err = cmp.Or(v.Close(), err) }()
	s, _, err := storage.SettingsByName(v, app, collection)
	if err != nil || !s.HasRules() && len(s.Dependents) == 0 {
		return err
	}
	session := c.validator.Start(ctx)
	defer session.Close()
	err = session.nextSlice()
	if err != nil {
		return err
	}
	// The number of CPU slots bounds the memory of the paths.
	paths, err := compiledsettings.Paths(compiledsettings.InSlot(func(int64) error { return nil }), v, app, collection, &s)
	if err != nil {
		return err
	}
	meter.Add(paths.Cost)
	for i := 0; i < len(objects) && err == nil; i++ {
		_, err = paths.CheckUser(meter, objects[i], nil, nil)
	}
	return err
}

// writtenObjects returns the new entities and the patches of an operation, by collection.
func writtenObjects(op command.Op) map[string][][]byte {
	objects := map[string][][]byte{}
	add := func(rules command.Rules, patch []byte, item *command.NewEntity) {
		if len(patch) > 0 {
			objects[rules.Collection] = append(objects[rules.Collection], patch)
		}
		if item != nil {
			objects[rules.Collection] = append(objects[rules.Collection], item.JSON)
		}
	}
	for op := range command.All(op) {
		if post, ok := op.(command.Post); ok {
			op = post.Create
		}
		switch op := op.(type) {
		case command.CreateEntities:
			for i := range op.Items {
				add(op.Rules, nil, &op.Items[i])
			}
		case command.CreateTeam:
			add(op.Rules, nil, &op.Team)
		case command.UpdateEntity:
			add(op.Rules, op.Patch, op.Create)
		case command.AttachBlob:
			add(op.Change.Rules, op.Change.Patch, op.Change.Create)
		case command.Connect:
			add(op.Rules, op.Patch, op.Create)
		case command.UpdateEntities:
			add(op.Rules, op.Patch, nil)
		case command.UpdateTeam:
			add(op.Rules, op.Patch, nil)
		case command.ReviseEntity:
			add(op.Rules, op.Patch, nil)
		case command.When: // An increment creates a missing property.
			change, _ := op.Op.(command.UpdateEntity)
			for _, a := range op.Add {
				path, patch := append(strings.Split(a.Property, "."), a.Nested...), []byte("0")
				for _, name := range slices.Backward(path[:min(len(path), command.MaxAddendDepth)]) {
					patch = jsontext.ObjectOf(jsontext.Member{Key: model.Quote(name), Value: patch})
				}
				add(change.Rules, patch, nil)
			}
		}
	}
	return objects
}

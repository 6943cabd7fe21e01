package functions

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/ext/batches"
	"github.com/trellisdb/trellis/api/internal/ext/teams"
	"github.com/trellisdb/trellis/api/internal/ext/validation"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/account"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// writeOps are the host operations that buffer writes.
var writeOps = map[string]hostOp{
	"create":     onCollection("", (*transaction).create),
	"update":     onCollection("", (*transaction).update),
	"upsert":     onCollection("", (*transaction).upsert),
	"delete":     onCollection("", (*transaction).delete),
	"add":        onCollection("", (*transaction).add),
	"connect":    onCollection("", link(entities.Direct.Connect)),
	"disconnect": onCollection("", link(entities.Direct.Disconnect)),
	"createTeam": onCollection("groups", (*transaction).createTeam),
	"setMember":  onCollection("groups", (*transaction).setMember),
	"number":     opNumber,
}

// countWrite applies the limits to one more operation or queued call of the given size.
func (tx *transaction) countWrite(size int) error {
	if len(tx.commit.Ops)+len(tx.commit.Calls) >= command.MaxBatch {
		return exceeded("a mutation can make at most %d writes", command.MaxBatch)
	}
	return tx.grow(size + 256)
}

// buffer appends an operation and counts its encoded size. Its errors end the run.
func (tx *transaction) buffer(op command.Op) error {
	encoded := command.AppendCommand(nil, &command.Command{Protocol: protocol.Newest, Op: op})
	if err := tx.countWrite(len(encoded)); err != nil {
		return err
	}
	tx.commit.Ops = append(tx.commit.Ops, op)
	return nil
}

// write runs the write sequence on an operation, buffers it and returns the resulting entity. See
// [transaction.check] for the arguments.
func (tx *transaction) write(ctx context.Context, c *collection, op command.Op, former *version, skipUnchanged bool) ([]byte, error) {
	w, err := tx.check(ctx, c, op, former, skipUnchanged)
	if err != nil {
		return nil, err
	}
	return c.render(w.next), tx.bufferChecked(c, w)
}

// bufferChecked buffers a write. Every write of an entity passes through it.
func (tx *transaction) bufferChecked(c *collection, w *checkedWrite) error {
	if len(w.ops) == 0 {
		return nil
	}
	for _, op := range w.ops {
		if err := tx.buffer(op); err != nil {
			return err
		}
	}
	next := w.next
	next.firstWrite, next.lastWrite = c.revisions, c.revisions
	if !next.deleted {
		c.revisions++
	}
	if at := slices.IndexFunc(c.versions, func(v *version) bool { return v.ID == next.ID }); at >= 0 {
		tx.decoded -= c.versions[at].footprint()
		if !c.versions[at].deleted {
			next.firstWrite = c.versions[at].firstWrite
		}
		c.versions[at] = next
	} else {
		c.versions = append(c.versions, next)
		if next.Seq != 0 {
			c.replaced = append(c.replaced, next.Seq)
		}
	}
	tx.written[writtenKey{command.ReadQuery, c.Collection}] = true
	tx.written[writtenKey{command.ReadEntity, next.ID.String()}] = true
	return nil
}

// checkBody rejects properties that a write would ignore.
func checkBody(c *collection, body []byte, isUpdate bool) error {
	if jsontext.First(body) != '{' {
		return invalid("properties must be an object")
	}
	if jsontext.IsTooDeep(body) {
		return invalid("properties must not be nested more than %d levels deep", jsontext.MaxDepth)
	}
	for m := range jsontext.Members(body) {
		name := m.Folded()
		isDropped := schema.Dropped(name) || (isUpdate && schema.DroppedOnUpdate(name))
		if isDropped || c.Secret(name) {
			return invalid("a mutation cannot write property %.100q in collection %s", m.Name(), c.Collection)
		}
	}
	return nil
}

// create buffers either all entities of a list or none.
func (tx *transaction) create(ctx context.Context, c *collection, in *request) (_ []byte, err error) {
	defer func(n int) {
		if err != nil {
			tx.numbers = tx.numbers[:n]
		}
	}(len(tx.numbers))
	if len(in.Bodies) > command.MaxBatch {
		return nil, exceeded("a mutation can make at most %d writes", command.MaxBatch)
	}
	list := make([]*checkedWrite, len(in.Bodies))
	for i, body := range in.Bodies {
		if err := checkBody(c, body, false); err != nil {
			return nil, err
		}
		if string(body) == "{}" { // A batch rejects an empty body.
			body = []byte(`{"name":null}`)
		}
		op, err := tx.data.Create(c.Type, body)
		if err != nil {
			return nil, err
		}
		if list[i], err = tx.check(ctx, c, op, nil, false); err != nil {
			return nil, err
		}
		if err := tx.run.guest.Check(); err != nil {
			return nil, err
		}
	}
	rendered := make([][]byte, len(list))
	for i, w := range list {
		if err := tx.bufferChecked(c, w); err != nil {
			return nil, err
		}
		rendered[i] = c.render(w.next)
	}
	return slices.Concat([]byte("["), bytes.Join(rendered, []byte(",")), []byte("]")), nil
}

func (tx *transaction) update(ctx context.Context, c *collection, in *request) ([]byte, error) {
	former, err := tx.require(c, in.ID)
	if err != nil {
		return nil, err
	}
	return tx.changeNamed(ctx, c, former, in)
}

// changeNamed is like [transaction.change] for a request whose name or UUID has selected former.
func (tx *transaction) changeNamed(ctx context.Context, c *collection, former *version, in *request) ([]byte, error) {
	if err := in.checkCopy(former); err != nil {
		return nil, err
	}
	if account.IsAddress(strings.TrimSpace(in.ID)) && jsontext.First(in.Body) == '{' {
		var names []string
		for m := range jsontext.Members(in.Body) {
			names = append(names, m.Name())
		}
		call := tx.data.Call(c.Type, "PUT", in.ID)
		if err := call.CheckTrustedWrite(tx.view, &command.Target{ID: former.ID}, names); err != nil {
			return nil, err
		}
	}
	return tx.change(ctx, c, former, in.Body)
}

// checkCopy rejects a copy of former whose system properties were edited, as a strict PUT does.
func (in *request) checkCopy(former *version) error {
	text, _ := jsontext.FindText(in.System, "uuid")
	id, _ := entity.ParseID(text)
	if id != former.ID {
		return nil
	}
	return entities.CheckCopy(in.System, &former.Entity)
}

// change buffers a patch of an existing entity, unless the patch changes nothing.
func (tx *transaction) change(ctx context.Context, c *collection, former *version, body []byte) ([]byte, error) {
	if err := checkBody(c, body, true); err != nil {
		return nil, err
	}
	body, err := validation.RestoreDigits(former.JSON, body, tx.run.integers)
	if err != nil {
		return nil, err
	}
	return tx.patch(ctx, c, former, body)
}

// patch is like [transaction.change] for a checked body whose numbers have their stored digits.
func (tx *transaction) patch(ctx context.Context, c *collection, former *version, body []byte) ([]byte, error) {
	op, err := tx.data.Update(c.Type, former.ID, body)
	if err != nil {
		return nil, err
	}
	writer, err := tx.writerOf(c)
	if err != nil {
		return nil, err
	}
	update := changeIn(op)
	update.Patch = withoutRespelled(writer.Paths, former.JSON, update.Patch)
	return tx.write(ctx, c, update, former, true)
}

// withoutRespelled removes the members of a patch that repeat a stored value under another
// spelling, so that a trigger can write back its entity; see [run.respelled]. Declared properties
// are kept, so that the write sequence rejects or repairs their spelling.
func withoutRespelled(paths *model.Paths, stored, patch []byte) []byte {
	current := validation.PatchedMembers(stored, patch)
	var kept jsontext.Builder
	for m := range jsontext.Members(patch) {
		_, declared := paths.Spelling(m.Name())
		old := current[m.Folded()]
		isRespelled := !declared && old.Key != nil && !bytes.Equal(old.Key, m.Key)
		if !isRespelled || !validation.EqualInJavaScript(old.Value, m.Value) || !validation.HaveSameIntegers(old.Value, m.Value) {
			kept.Key(m.Key).Raw(m.Value)
		}
	}
	return kept.Finish()
}

func (tx *transaction) upsert(ctx context.Context, c *collection, in *request) ([]byte, error) {
	_, isID := entity.ParseID(in.ID)
	if !isID && !c.Default {
		m, named := jsontext.Find(in.Body, "name")
		name, isText := m.Text()
		if !isText {
			name = string(m.Value)
		}
		if named && !casefold.Equal(name, in.ID) {
			return nil, invalid("invalid name %.100q: must be %.100q; use update to rename", name, in.ID)
		}
	}
	former, err := tx.lookup(c, in.ID)
	if err != nil {
		return nil, err
	}
	setsCreated := in.Created != nil && former == nil && isID
	if !setsCreated && !in.mayIgnoreCreated(former) {
		return nil, invalid(`property "created" can be set only by an upsert that creates an entity under a UUID`)
	}
	if former != nil {
		return tx.changeNamed(ctx, c, former, in)
	}
	if err := c.checkCreatable(in.ID); err != nil {
		return nil, err
	}
	if err := checkBody(c, in.Body, false); err != nil {
		return nil, err
	}
	body, err := tx.run.integers.Restore(in.Body)
	if err != nil {
		return nil, err
	}
	op, err := tx.data.Upsert(c.Type, in.ID, body)
	if err != nil {
		return nil, err
	}
	item := changeIn(op).Create
	if item == nil {
		return nil, invalid("a mutation cannot create %s; use an action", c.Collection)
	}
	if setsCreated {
		item.Created = *in.Created
		item.Modified = max(item.Modified, item.Created)
	}
	return tx.write(ctx, c, op, nil, false)
}

// mayIgnoreCreated reports whether an upsert that cannot set the creation time is valid. As in a
// strict PUT, the time must be absent, unchanged or part of a copy. former is nil for a new entity.
func (in *request) mayIgnoreCreated(former *version) bool {
	if in.Created == nil || in.IsCopy {
		return true
	}
	return former != nil && former.Created == *in.Created
}

func (tx *transaction) delete(ctx context.Context, c *collection, in *request) ([]byte, error) {
	former, err := tx.require(c, in.ID)
	if err != nil {
		return nil, err
	}
	op, err := tx.data.Delete(c.Type, former.ID)
	if err != nil {
		return nil, err
	}
	if hook := tx.hookOf(c); hook != nil && model.HookSeesDeletions(c.Collection) {
		if _, err := tx.runNumberedHook(ctx, c, hook, &former.Entity, nil); err != nil {
			return nil, err
		}
	}
	tx.numbers = append(tx.numbers, counterChange{deleted: former.ID})
	return nil, tx.bufferChecked(c, &checkedWrite{ops: []command.Op{op}, next: &version{Entity: entity.Entity{ID: former.ID, Seq: former.Seq}, deleted: true}})
}

// add buffers increments. It computes the sums on the view, so that get can return them, but the
// commit depends on the entity only if the function or a hook reads it. It skips a missing entity
// that a UUID identifies, because that entity has probably been deleted.
func (tx *transaction) add(ctx context.Context, c *collection, in *request) ([]byte, error) {
	if jsontext.First(in.Body) != '{' {
		return nil, invalid("add requires an object with numeric values")
	}
	addends, err := batches.ParseAdd(in.Body)
	if err != nil {
		return nil, err
	}
	if len(addends) == 0 {
		return nil, invalid("add requires at least one property")
	}
	op, err := tx.data.Add(c.Type, in.ID, addends)
	if err != nil {
		return nil, err
	}
	former, reads, err := tx.resolve(c, in.ID)
	if err != nil {
		return nil, err
	}
	if former == nil {
		if id := changeIn(op).Target.ID; !id.IsZero() {
			tx.logSkippedAdd(c.Collection, id)
			return nil, tx.record(reads...) // The add must apply if the entity exists at commit.
		}
		if err := c.checkCreatable(in.ID); err != nil {
			return nil, err
		}
	}
	if tx.hookOf(c) != nil {
		if _, err := tx.lookup(c, in.ID); err != nil {
			return nil, err
		}
	}
	var w *checkedWrite
	if former == nil && changeIn(op).Create == nil {
		err = errNotFound(c, in.ID)
	} else {
		w, err = tx.check(ctx, c, op, former, false)
	}
	if err != nil { // The error reveals the entity's state.
		recordErr := tx.record(reads...)
		return nil, cmp.Or(recordErr, err)
	}
	w.next.unread = reads
	for _, a := range addends {
		tx.decoded += 96 + 32*len(a.Nested)
	}
	return nil, tx.bufferChecked(c, w)
}

// maxLoggedSkips is the number of skipped increments that the log of one attempt lists.
const maxLoggedSkips = 20

// logSkippedAdd writes a warning to the log of the run.
func (tx *transaction) logSkippedAdd(collection string, id entity.ID) {
	tx.skippedAdds++
	switch {
	case tx.skippedAdds <= maxLoggedSkips:
		tx.run.console("warn", fmt.Sprintf("skipped add: entity %s does not exist in collection %s", id, collection))
	case tx.skippedAdds == maxLoggedSkips+1:
		tx.run.console("warn", "skipped add: further entities do not exist")
	}
}

// logSkippedSteps logs the increments whose entities were deleted between the run and its commit.
func (tx *transaction) logSkippedSteps(steps []command.Step) {
	for _, step := range steps {
		if step.Action != command.Skipped {
			continue
		}
		// The steps may be those of an earlier attempt, so their positions do not identify operations.
		for _, op := range tx.commit.Ops {
			if update, ok := command.Main(op).(command.UpdateEntity); ok && update.Target.ID == step.ID {
				tx.logSkippedAdd(update.Rules.Collection, step.ID)
				break
			}
		}
	}
}

// link returns the operation that connects or disconnects two entities. It reads neither of them.
func link(build func(entities.Direct, entities.Link) (command.Op, error)) func(*transaction, context.Context, *collection, *request) ([]byte, error) {
	return func(tx *transaction, _ context.Context, c *collection, in *request) ([]byte, error) {
		to, err := tx.collection(in.ToCollection)
		if err != nil {
			return nil, err
		}
		if !tx.data.IsCustomVerb(c.Type, casefold.String(in.Verb)) {
			return nil, invalid("%.100q is not a valid connection verb in a mutation", in.Verb)
		}
		op, err := build(tx.data, entities.Link{SourceType: c.Type, Source: in.ID, Verb: in.Verb, TargetType: to.Type, Target: in.To})
		if err != nil {
			return nil, err
		}
		tx.written[writtenKey{command.ReadEdges, casefold.String(in.Verb)}] = true
		return nil, tx.buffer(op)
	}
}

func (tx *transaction) createTeam(ctx context.Context, c *collection, in *request) ([]byte, error) {
	if err := checkBody(c, in.Body, false); err != nil {
		return nil, err
	}
	admin, hasAdmin := entity.ParseID(in.User)
	if !hasAdmin && in.User != "" {
		return nil, invalid("the admin of a team must be a user or a user's UUID (got %.100q)", in.User)
	}
	op, err := teams.CreateCommand(tx.data.Call(c.Type, "POST"), in.Body)
	if err != nil {
		return nil, err
	}
	team, err := tx.write(ctx, c, op, nil, false)
	if err != nil {
		return team, err
	}
	if hasAdmin {
		err = tx.buffer(command.SetTeamMember{Team: op.Team.ID, User: admin, Role: entity.TeamAdmin})
	}
	return team, err
}

// setMember sets the role of a team's member, or removes the member if the role is empty.
func (tx *transaction) setMember(_ context.Context, _ *collection, in *request) ([]byte, error) {
	team, isTeam := entity.ParseID(in.ID)
	user, isUser := entity.ParseID(in.User)
	if !isTeam || !isUser {
		return nil, invalid("a team and its member must be entities or UUIDs (got %.100q and %.100q)", in.ID, in.User)
	}
	tx.written[writtenKey{command.ReadEdges, entity.VerbGroups}] = true
	return nil, tx.buffer(command.SetTeamMember{Team: team, User: user, Role: in.Role})
}

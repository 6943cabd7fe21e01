package functions

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/trellisdb/trellis/api/internal/batches"
	"github.com/trellisdb/trellis/api/internal/document"
	"github.com/trellisdb/trellis/api/internal/entities"
	"github.com/trellisdb/trellis/api/internal/teams"
	"github.com/trellisdb/trellis/api/internal/validation"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/jsontext"
	"github.com/trellisdb/trellis/storage/keys"
)

// writeOps are the host operations that buffer writes.
var writeOps = map[string]hostOp{
	"create":     onCollection("", (*transaction).create),
	"update":     onCollection("", (*transaction).update),
	"upsert":     onCollection("", (*transaction).upsert),
	"delete":     onCollection("", (*transaction).delete),
	"add":        onCollection("", (*transaction).add),
	"connect":    onCollection("", link("POST")),
	"disconnect": onCollection("", link("DELETE")),
	"createTeam": onCollection("groups", (*transaction).createTeam),
	"setMember":  onCollection("groups", (*transaction).setMember),
}

// countWrite applies the limits to one more operation or queued call of the given size.
func (tx *transaction) countWrite(size int) error {
	if len(tx.commit.Ops)+len(tx.commit.Calls) >= command.MaxBatch {
		return exceeded("a mutation can make at most %d writes", command.MaxBatch)
	}
	return tx.grow(size + 256)
}

// buffer appends an operation. Its errors end the run.
func (tx *transaction) buffer(op command.Op, size int) error {
	if err := tx.countWrite(size); err != nil {
		return err
	}
	tx.commit.Ops = append(tx.commit.Ops, op)
	return nil
}

// write buffers an operation that leaves an entity as next, which the collection's hook may change.
// former is the result of the entity's lookup, or nil for a new entity.
func (tx *transaction) write(ctx context.Context, c *collection, op command.Op, size int, former, next *version) error {
	w, err := tx.check(ctx, c, op, size, former, next)
	if err != nil {
		return err
	}
	return tx.bufferChecked(c, w)
}

// bufferChecked buffers a write. Every write of an entity passes through it.
func (tx *transaction) bufferChecked(c *collection, w *checkedWrite) error {
	if len(w.ops) == 0 {
		return nil
	}
	for _, op := range w.ops {
		if err := tx.buffer(op, w.size+2*len(c.Collection)); err != nil {
			return err
		}
	}
	former, next := w.former, w.next
	if err := tx.run.guest.Charge(int64(len(next.JSON))); err != nil {
		return err
	}
	if at := slices.Index(c.versions, former); at >= 0 {
		tx.run.guest.Release(int64(len(former.JSON)))
		c.versions[at] = next
	} else {
		c.versions = append(c.versions, next)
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
	for m := range jsontext.Members(body) {
		if name := m.Folded(); schema.Dropped(name) || isUpdate && schema.DroppedOnUpdate(name) || c.Secret(name) {
			return invalid("a mutation cannot write property %.100q in collection %s", m.Name(), c.Collection)
		}
	}
	return document.CheckDistinctNames(body)
}

// created returns a new entity as the state machine will store it, except for sequence numbers.
func (tx *transaction) created(c *collection, item *command.NewEntity) (*version, error) {
	v := &version{Entity: entity.Entity{ID: item.ID, Created: item.Created, Modified: item.Modified, JSON: item.JSON}}
	s, err := tx.settingsOf(c)
	if err == nil && len(s.Model.Sequences) > 0 {
		if c.unnumbered == nil {
			c.unnumbered = map[entity.ID]bool{}
		}
		c.unnumbered[item.ID] = true
	}
	if err == nil && s.Model.Defaults != "" {
		v.JSON, err = model.Compile(s).WithDefaults(nil, v.JSON)
	}
	return v, err
}

// patched returns an entity after a patch.
func patched(c *collection, former *version, patch []byte) (*version, error) {
	next := &version{Entity: former.Entity}
	next.Modified = max(time.Now().UnixMilli(), former.Modified+1)
	var err error
	next.JSON, err = new(jsontext.Merger).Merge(former.JSON, patch, c.Required)
	return next, err
}

// create buffers either all entities of a list or none.
func (tx *transaction) create(ctx context.Context, c *collection, in *request) ([]byte, error) {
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
		op, err := tx.data.Build(c.Type, &entities.Operation{Method: "POST", Body: body})
		if err != nil {
			return nil, err
		}
		item := &op.(command.CreateEntities).Items[0]
		next, err := tx.created(c, item)
		if err != nil {
			return nil, err
		}
		if list[i], err = tx.check(ctx, c, op, len(item.JSON), nil, next); err != nil {
			return nil, err
		}
		if err := cmp.Or(tx.run.guest.Charge(2*int64(len(next.JSON))), tx.run.guest.Check()); err != nil {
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
	return tx.change(ctx, c, former, in.Body)
}

// change buffers a patch of an existing entity, unless the patch changes nothing.
func (tx *transaction) change(ctx context.Context, c *collection, former *version, body []byte) ([]byte, error) {
	if err := checkBody(c, body, true); err != nil {
		return nil, err
	}
	body, err := validation.RestoreDigits(former.JSON, body)
	if err != nil {
		return nil, err
	}
	put := &entities.Operation{Method: "PUT", Segments: []string{former.ID.String()}, Body: body}
	put.Exists = true
	op, err := tx.data.Build(c.Type, put)
	if err != nil {
		return nil, err
	}
	patch := updateIn(op).Patch
	if len(patch) == 0 {
		return c.render(former), nil
	}
	next, err := patched(c, former, patch)
	if err != nil || bytes.Equal(next.JSON, former.JSON) {
		return c.render(former), err
	}
	err = tx.write(ctx, c, op, len(patch), former, next)
	return c.render(next), err
}

// updateIn returns the update that the command of a PUT operation contains.
func updateIn(op command.Op) command.UpdateEntity {
	if when, ok := op.(command.When); ok {
		op = when.Op
	}
	return op.(command.UpdateEntity)
}

func (tx *transaction) upsert(ctx context.Context, c *collection, in *request) ([]byte, error) {
	former, err := tx.lookup(c, in.ID)
	if err != nil {
		return nil, err
	}
	if former != nil {
		return tx.change(ctx, c, former, in.Body)
	}
	if err := checkBody(c, in.Body, false); err != nil {
		return nil, err
	}
	op, err := tx.data.Build(c.Type, &entities.Operation{Method: "PUT", Segments: []string{in.ID}, Body: in.Body})
	if err != nil {
		return nil, err
	}
	update := updateIn(op)
	if update.Create == nil {
		return nil, invalid("a mutation cannot create %s; use an action", c.Collection)
	}
	next, err := tx.created(c, update.Create)
	if err != nil {
		return nil, err
	}
	err = tx.write(ctx, c, op, len(in.ID)+len(update.Patch)+len(update.Create.JSON), c.deletedVersion(next.ID), next)
	return c.render(next), err
}

// deletedVersion returns the version of an entity that the transaction has deleted, or nil.
func (c *collection) deletedVersion(id entity.ID) *version {
	if at := slices.IndexFunc(c.versions, func(v *version) bool { return v.ID == id }); at >= 0 {
		return c.versions[at]
	}
	return nil
}

func (tx *transaction) delete(ctx context.Context, c *collection, in *request) ([]byte, error) {
	former, err := tx.require(c, in.ID)
	if err != nil {
		return nil, err
	}
	op, err := tx.data.Build(c.Type, &entities.Operation{Method: "DELETE", Segments: []string{former.ID.String()}})
	if err != nil {
		return nil, err
	}
	return nil, tx.write(ctx, c, op, 0, former, &version{Entity: entity.Entity{ID: former.ID}, deleted: true})
}

// add buffers increments. It computes the sums on the view, so that get can return them, but the
// commit depends on the entity only if the function reads it.
func (tx *transaction) add(ctx context.Context, c *collection, in *request) ([]byte, error) {
	if jsontext.First(in.Body) != '{' {
		return nil, invalid("add requires an object with numeric values")
	}
	put := &entities.Operation{Method: "PUT", Segments: []string{in.ID}}
	var err error
	if put.Add, err = batches.ParseAdd(in.Body); err != nil || len(put.Add) == 0 {
		return nil, cmp.Or(err, invalid("add requires at least one property"))
	}
	op, err := tx.data.Build(c.Type, put)
	if err != nil {
		return nil, err
	}
	former, reads, err := tx.resolve(c, in.ID)
	if err != nil {
		return nil, err
	}
	base, size := former, 2*len(in.ID)+2*len(in.Body)
	if create := updateIn(op).Create; former == nil && create == nil {
		err = errNotFound(c, in.ID)
	} else if former == nil {
		base, err = tx.created(c, create)
		former = c.deletedVersion(create.ID)
	}
	var next *version
	if err == nil {
		next, err = incremented(c, base, put.Add)
	}
	if err != nil { // The error reveals the entity's state.
		return nil, cmp.Or(tx.record(reads...), err)
	}
	next.unread = reads
	return nil, tx.write(ctx, c, op, size, former, next)
}

// incremented returns an entity after increments. It mirrors the state machine's arithmetic.
func incremented(c *collection, v *version, add []command.Addend) (*version, error) {
	for i := range add {
		a := &add[i]
		path := []string{a.Property}
		if _, whole := jsontext.Find(v.JSON, a.Property); !whole {
			path = strings.Split(a.Property, ".")
		}
		top, _ := jsontext.Find(v.JSON, path[0])
		value, ok := increment(top.Value, slices.Concat(path[1:], a.Nested), a.Amount)
		if !ok {
			return nil, invalid("cannot increment property %.100s: it is not a number, or its parent is not an object", a.Path())
		}
		var err error
		if v, err = patched(c, v, model.With([]byte("{}"), path[0], value)); err != nil {
			return nil, err
		}
	}
	return v, nil
}

// increment adds an amount to the number at a path within a JSON value, which is nil if missing.
func increment(value []byte, path []string, amount string) (_ []byte, ok bool) {
	missing := value == nil || jsontext.IsEmpty(value)
	if len(path) == 0 {
		if missing {
			value = []byte("0")
		}
		x, validValue := command.ParseDecimal(string(value), command.MaxSumDigits)
		y, validAmount := command.ParseDecimal(amount, command.MaxAmountDigits)
		if !validValue || !validAmount {
			return nil, false
		}
		return []byte(x.Add(y).String()), true
	}
	if missing {
		value = []byte("{}")
	}
	if value[0] != '{' {
		return nil, false
	}
	members, folded := slices.Collect(jsontext.Members(value)), keys.Fold(path[0])
	at := slices.IndexFunc(members, func(m jsontext.Member) bool { return m.IsExactly(path[0]) })
	if at < 0 {
		at = slices.IndexFunc(members, func(m jsontext.Member) bool { return m.Is(folded) })
	}
	if at < 0 {
		at, members = len(members), append(members, jsontext.Member{Key: model.Quote(path[0])})
	}
	members[at].Value, ok = increment(members[at].Value, path[1:], amount)
	return jsontext.ObjectOf(members...), ok
}

// link returns the operation that connects or disconnects two entities. It reads neither of them.
func link(method string) func(*transaction, context.Context, *collection, *request) ([]byte, error) {
	return func(tx *transaction, _ context.Context, c *collection, in *request) ([]byte, error) {
		to, err := tx.collection(in.ToCollection)
		if err != nil {
			return nil, err
		}
		if !tx.data.IsCustomVerb(c.Type, keys.Fold(in.Verb)) {
			return nil, invalid("%.100q is not a valid connection verb in a mutation", in.Verb)
		}
		op, err := tx.data.Build(c.Type, &entities.Operation{Method: method, Segments: []string{in.ID, in.Verb, to.Collection, in.To}})
		if err != nil {
			return nil, err
		}
		tx.written[writtenKey{command.ReadEdges, keys.Fold(in.Verb)}] = true
		return nil, tx.buffer(op, len(c.Collection)+len(to.Collection)+len(in.Verb)+2*(len(in.ID)+len(in.To)))
	}
}

func (tx *transaction) createTeam(ctx context.Context, c *collection, in *request) ([]byte, error) {
	if err := checkBody(c, in.Body, false); err != nil {
		return nil, err
	}
	admin, ok := entity.ParseID(in.User)
	if !ok && in.User != "" {
		return nil, invalid("the admin of a team must be a user or a user's UUID (got %.100q)", in.User)
	}
	op, err := teams.CreateCommand(tx.data.Call(c.Type, "POST"), in.Body)
	if err != nil {
		return nil, err
	}
	team, err := tx.created(c, &op.Team)
	if err != nil {
		return nil, err
	}
	if err = tx.write(ctx, c, op, len(op.Team.JSON), nil, team); err == nil && ok {
		err = tx.buffer(command.SetTeamMember{Team: team.ID, User: admin, Role: entity.TeamAdmin}, 0)
	}
	return c.render(team), err
}

// setMember sets the role of a team's member, or removes the member if the role is empty.
func (tx *transaction) setMember(_ context.Context, _ *collection, in *request) ([]byte, error) {
	team, isTeam := entity.ParseID(in.ID)
	user, isUser := entity.ParseID(in.User)
	if !isTeam || !isUser {
		return nil, invalid("a team and its member must be entities or UUIDs (got %.100q and %.100q)", in.ID, in.User)
	}
	tx.written[writtenKey{command.ReadEdges, entity.VerbGroups}] = true
	return nil, tx.buffer(command.SetTeamMember{Team: team, User: user, Role: in.Role}, len(in.Role))
}

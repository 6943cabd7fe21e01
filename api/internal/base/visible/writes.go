package visible

import (
	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// Writes records the data that a request has written. The response may include this data even if
// the caller lacks the get permission (see
// docs/design/access-control.md#writes-do-not-grant-reads). The zero value is ready to use.
type Writes struct {
	// Patch returns the properties that the caller sent to update existing entities. It may be nil.
	Patch func() ([]byte, error)

	returned map[entity.ID]bool // entities in the outcomes of the caller's commands
	created  map[entity.ID]bool // entities that the request created
	withheld string             // property that is omitted from redacted new entities, or ""
}

// RecordOutcome records the outcome, original or replayed, of a command that ran on behalf of the
// caller. The state machine has already applied the row-level rules to its entities, except to the
// targets of removed connections and list entries.
func (w *Writes) RecordOutcome(op command.Op, out *command.Outcome) {
	switch command.Main(op).(type) {
	case command.Disconnect, command.Unlist:
		return
	}
	if w.returned == nil {
		w.returned = make(map[entity.ID]bool, len(out.Entities)+len(out.Steps))
	}
	for i := range out.Entities {
		w.returned[out.Entities[i].ID] = true
	}
	for i := range out.Steps {
		if step := &out.Steps[i]; step.Action != command.Disconnected {
			w.returned[step.ID] = true
		}
	}
}

// RecordCreated records that the request, or an earlier attempt of it, created an entity.
func (w *Writes) RecordCreated(id entity.ID) {
	if w.created == nil {
		w.created = map[entity.ID]bool{}
	}
	w.created[id] = true
}

// CopySource returns the part of a stored entity that the server may copy into the named property
// of new entities. Other users can read the copy, so the result has only the properties that guests
// can see. If the caller may read neither the source nor the new entities, the response omits the
// property.
func (r Reader) CopySource(v *storage.View, typ *schema.Type, source *query.Row, property string) (entity.Entity, error) {
	if !r.MayList(typ) && !r.May(auth.Get, typ, &source.Entity) {
		r.Writes.withheld = property
	}
	mask, err := query.Viewer{}.MaskIn(v, r.App, source.Collection)
	if err != nil {
		return entity.Entity{}, err
	}
	return masked(&source.Entity, mask).content, nil
}

// Written is like [Filter.Read], for the response to a write. If the caller lacks the get
// permission and did not create the entity, the result is [Writes.Redacted]. The read rule applies
// unless one of the caller's commands has returned the entity.
func (f *Filter) Written(row *query.Row) (Entity, error) {
	w, e := f.reader.Writes, row.Entity
	if !w.returned[e.ID] {
		ok, err := f.canSee(row)
		if err != nil {
			return Entity{}, err
		}
		if !ok {
			return Entity{}, nil
		}
	}
	created := w.created[e.ID]
	if created && w.withheld == "" {
		return masked(&e, f.mask), nil
	}
	permitted, err := f.permitsWritten(row)
	switch {
	case err != nil || permitted:
	case created:
		err = w.redactCreated(&e)
	default:
		err = w.redact(&e)
	}
	if err != nil {
		return Entity{}, err
	}
	return masked(&e, f.mask), nil
}

// permitsWritten reports whether any permission lets the caller read a written entity.
func (f *Filter) permitsWritten(row *query.Row) (bool, error) {
	if f.reader.Access.Everything() {
		return true, nil
	}
	if f.mayList == nil {
		f.mayList = new(f.reader.MayList(f.typ))
	}
	if *f.mayList || f.reader.May(auth.Get, f.typ, &row.Entity) {
		return true, nil
	}
	return f.pathGrants(row)
}

// Redacted returns an entity without its connections, and with the properties that the caller sent
// in place of the stored ones. It takes the values from the request, because a caller could
// otherwise learn a stored value by sending a change that the server ignores.
func (w *Writes) Redacted(e entity.Entity) (Entity, error) {
	if err := w.redact(&e); err != nil {
		return Entity{}, err
	}
	return masked(&e, nil), nil
}

// Truncated returns a written entity without its properties and connections, for a response whose
// read rules are unavailable. The result is zero unless a command of the caller has returned e.
func (w *Writes) Truncated(e entity.Entity) Entity {
	if !w.returned[e.ID] {
		return Entity{}
	}
	e.JSON = []byte("{}")
	e.Blob = entity.ID{}
	e.HasOut = false
	e.HasIn = false
	e.Truncated = true
	return masked(&e, nil)
}

func (w *Writes) redact(e *entity.Entity) (err error) {
	e.JSON = []byte("{}")
	e.Blob = entity.ID{}
	e.HasOut = false
	e.HasIn = false
	e.Truncated = false
	if w.Patch != nil {
		e.JSON, err = w.Patch()
	}
	return err
}

// redactCreated removes the data that the caller did not supply from a new entity.
func (w *Writes) redactCreated(e *entity.Entity) (err error) {
	e.HasOut, e.HasIn = false, false
	if w.withheld != "" {
		var removal jsontext.Builder
		removal.Name(w.withheld).Null()
		e.JSON, err = new(jsontext.Merger).Merge(e.JSON, removal.Finish(), nil)
	}
	return err
}

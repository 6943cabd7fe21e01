package records

import (
	"cmp"
	"context"
	"strings"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// Store reads and changes the replicated state. A handler passes its route.Call, which honors the
// request's consistency level and idempotency key. Other code uses [Latest].
type Store interface {
	Read(app entity.AppID, f func(*storage.View) error) error
	Run(by command.Caller, cmd command.Command) (command.Outcome, error)
}

// Latest returns a store whose reads are linearizable even if the request allows stale reads, and
// whose writes ignore the request's idempotency key.
func Latest(ctx context.Context, node cluster.Node) Store { return latest{ctx, node} }

type latest struct {
	ctx  context.Context
	node cluster.Node
}

func (l latest) Read(app entity.AppID, f func(*storage.View) error) error {
	return cluster.Read(wire.Latest(l.ctx), l.node, app, f)
}

func (l latest) Run(by command.Caller, cmd command.Command) (command.Outcome, error) {
	return cluster.Run(l.ctx, l.node, by, cmd)
}

// Get is like [Type.Read], but opens its own view.
func (t Type[T]) Get(store Store, app entity.AppID, key string) (r Record[T], err error) {
	r.Header, err = t.spec.get(store, app, key, &r.Value)
	return r, err
}

func (s spec) get(store Store, app entity.AppID, key string, value any) (h Header, err error) {
	err = store.Read(app, func(v *storage.View) (err error) {
		h, err = s.read(v, app, key, value)
		return err
	})
	return h, err
}

// Page selects records to list. The zero value selects all records of a type.
type Page struct {
	Owner entity.ID // if not zero, selects only the records of this owner
	After string    // last key of the previous page
	Limit int       // maximum number of records; 0 means no limit
}

// List returns the selected records that have not expired, sorted by key.
func (t Type[T]) List(store Store, app entity.AppID, page Page) (list []Record[T], err error) {
	err = store.Read(app, func(v *storage.View) error {
		return t.spec.scan(v, app, page, func(h *Header) error {
			list = append(list, Record[T]{Header: *h})
			return h.decode(&list[len(list)-1].Value)
		})
	})
	return list, err
}

// Scan is like [Type.List], but reads from a view and does not decode the values. It stops if visit
// returns an error.
func (t Type[T]) Scan(v *storage.View, app entity.AppID, page Page, visit func(*Header) error) error {
	return t.spec.scan(v, app, page, visit)
}

func (s spec) scan(v *storage.View, app entity.AppID, page Page, visit func(*Header) error) error {
	all := tables.Records.In(app)
	from := s.prefix
	visited := 0
	if page.After != "" {
		from += page.After + "\x00"
	}
	visitStored := func(name string, stored entity.NamedRecord) (more bool, err error) {
		key, more := strings.CutPrefix(name, s.prefix)
		if h := s.header(key, &stored); more && h.Exists() {
			visited++
			return visited != page.Limit, visit(&h)
		}
		return more, nil
	}
	if page.Owner.IsZero() {
		return tables.Scan(v, all, from, visitStored)
	}
	return tables.Scan(v, tables.OwnedRecords.In(app).Of(page.Owner), from, func(name string, _ struct{}) (bool, error) {
		stored, _, err := all.Get(v, name)
		if err != nil {
			return false, err
		}
		return visitStored(name, stored)
	})
}

// Update creates or changes a record. It reads the record, calls change, and stores the result
// unless change returns an error. After a concurrent modification, it starts again like [Retry].
//
// It returns an IllegalArgument error if the record or its key is too large or the type's limit is
// reached, and a ServiceResourceNotFound error if the owner does not exist. If a client repeats a
// request with its idempotency key, change is called again, but its result is not stored.
func (t Type[T]) Update(store Store, app entity.AppID, key string, change func(*Record[T]) error) error {
	_, err := swap(store, app, func() ([]command.RecordChange, error) {
		r, err := t.Get(store, app, key)
		if err == nil {
			err = change(&r)
		}
		if err != nil {
			return nil, err
		}
		return r.putWithinLimit(store, app, &r.Value)
	})
	return err
}

// Delete deletes a record, and reports whether it existed. It also returns true if an earlier
// attempt with the request's idempotency key has deleted the record.
func (t Type[T]) Delete(store Store, app entity.AppID, key string) (existed bool, err error) {
	return t.spec.delete(store, app, key, new(T))
}

func (s spec) delete(store Store, app entity.AppID, key string, value any) (existed bool, err error) {
	out, err := swap(store, app, func() ([]command.RecordChange, error) {
		h, err := s.get(store, app, key, value)
		existed = h.Exists()
		return []command.RecordChange{h.Remove()}, err
	})
	return existed || out.Handled > 0, err
}

// swap applies the changes that plan returns, and retries if they conflict. An error of plan is
// final, even if its code is Conflict.
func swap(store Store, app entity.AppID, plan func() ([]command.RecordChange, error)) (out command.Outcome, err error) {
	var planErr error
	err = Retry(func() (err error) {
		var changes []command.RecordChange
		changes, planErr = plan()
		if planErr == nil {
			out, err = store.Run(command.Unrestricted(), command.Command{App: app, Op: Change(changes...)})
		}
		return err
	})
	return out, cmp.Or(planErr, err)
}

// guards holds one record per limited type and owner. Every creation rewrites it, so that two
// concurrent creations cannot both take the last free slot.
var guards = declare("limit/", Unlimited)

// guardLifetime must exceed the time between reading a guard and applying the command.
const guardLifetime = time.Hour

// putWithinLimit returns the changes that store a record without exceeding the limit of its type.
func (h *Header) putWithinLimit(store Store, app entity.AppID, value any) ([]command.RecordChange, error) {
	put, err := h.put(value)
	if err != nil {
		return []command.RecordChange{put}, err
	}
	if !h.needsCount() {
		return []command.RecordChange{put}, nil
	}
	var guard Header
	count := 0
	err = store.Read(app, func(v *storage.View) (err error) {
		if guard, err = guards.read(v, app, h.spec.prefix+h.Owner.String(), new(Empty)); err != nil {
			return err
		}
		return h.spec.scan(v, app, Page{Owner: h.Owner}, func(other *Header) error {
			if other.Key != h.Key && other.Owner == h.Owner {
				count++
			}
			return nil
		})
	})
	if err != nil {
		return nil, err
	}
	if count >= h.spec.limit {
		return nil, fault.New(fault.IllegalArgument, "too many %s records (maximum %d)", strings.TrimSuffix(h.spec.prefix, "/"), h.spec.limit)
	}
	guard.Expires = time.Now().Add(guardLifetime).UnixMilli()
	guarded, err := guard.put(new(Empty))
	return []command.RecordChange{put, guarded}, err
}

// maxAttempts is the number of times that [Retry] runs a function.
const maxAttempts = 8

// Retry calls update, which must read records and then change them, until it returns something
// other than a Conflict error. It returns TooManyRequests if the conflicts persist.
func Retry(update func() error) error {
	for range maxAttempts {
		if err := update(); !fault.Is(err, fault.Conflict) {
			return err
		}
	}
	return fault.New(fault.TooManyRequests, "too many concurrent attempts; retry later")
}

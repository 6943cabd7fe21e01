package raftfsm

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// usageFixture applies metered commands to application 16.
type usageFixture struct{ functionsFixture }

func newUsageFixture(t testing.TB) *usageFixture {
	return &usageFixture{functionsFixture{fixture: newFixture(t, 3, 0)}}
}

// newUpgradedUsageFixture returns a fixture whose application is older than the counting of usage.
func newUpgradedUsageFixture(t testing.TB) *usageFixture {
	f := &fixture{t: t, state: newState(t)}
	f.machine = f.open(3, 0)
	return &usageFixture{functionsFixture{fixture: f}}
}

// as applies an operation for a user, or for an administrator if the user is zero.
func (f *usageFixture) as(user entity.ID, op command.Op) command.Outcome {
	cmd := command.Command{Time: int64(1000 + f.index), App: 16, Op: op}
	if !user.IsZero() && cmd.Kind().AllowedForUsers() {
		cmd.By = command.Caller{SubjectToRules: true, User: user}
	}
	if cmd.Kind() == command.KindCountUsage {
		cmd.App = entity.NoApp
	}
	f.log = append(f.log, entryOf(f.index+1, cmd))
	return f.apply(cmd)[0]
}

func (f *usageFixture) want(code fault.Code, user entity.ID, op command.Op) {
	f.t.Helper()
	out := f.as(user, op)
	if got := cmp.Or(out.Fault, &fault.Error{}); got.Code != code {
		f.t.Fatalf("%T: got %v, want %q", op, out.Fault, code)
	}
}

func (f *usageFixture) ok(op command.Op) {
	f.t.Helper()
	f.want("", entity.ID{}, op)
}

func (f *usageFixture) usage() (u entity.Usage, enabled bool) {
	v := f.state.View(3)
	u, enabled, err := tables.Usage.In(16).Get(v)
	if err := errors.Join(err, v.Close()); err != nil {
		f.t.Fatal(err)
	}
	return u, enabled
}

func (f *usageFixture) userUsage(user entity.ID) int64 {
	v := f.state.View(3)
	defer v.Close()
	used, _, err := tables.UserUsage.In(16).Get(v, user)
	return valueOrPanic(used, err)
}

// each calls visit for each key of one kind in the application.
func (f *usageFixture) each(kind byte, visit func(key, value []byte)) {
	b := f.state.NewBatch(3)
	lower, upper := keys.KindRange(3, 16, kind)
	if err := b.Scan(lower, upper, func(k, v []byte) bool { visit(k, v); return true }); err != nil {
		f.t.Fatal(err)
	}
}

// usageModel computes usage from the documented rules. It shares no code with the ledger.
type usageModel struct {
	*usageFixture
	rng          *rand.Rand
	reserved     map[entity.ID]bool       // whether each open blob was started while counting was enabled
	creators     map[entity.End]entity.ID // creator of each entity seen so far; zero if not recorded
	connections  map[string]entity.ID     // creator of each connection, by its key
	ids          map[entity.End]entity.ID // UUID of each entity seen so far
	bytes, files int64
	users        map[entity.ID]int64
}

// jobFile is the first blob number that the model uses for the files of jobs.
const jobFile = 300

// recount updates the model after a command. creator is the user who owns any new entities.
func (m *usageModel) recount(creator entity.ID, enabled bool) {
	m.bytes, m.files, m.users = 0, 0, map[entity.ID]int64{}
	connections := map[string]entity.ID{}
	m.each(keys.KindEdge, func(k, v []byte) {
		user, known := m.connections[string(k)]
		if !known {
			user = creator
		}
		connections[string(k)] = user
		m.bytes += 128
		m.users[user] += 128
	})
	m.connections = connections
	m.each(keys.KindEntity, func(k, v []byte) {
		collection, seq, _ := keys.DecodeEntity(k)
		end, e := entity.End{Collection: collection.Collection(), Seq: seq}, valueOrPanic(entity.DecodeRecord(v))
		if _, known := m.creators[end]; !known {
			m.creators[end], m.ids[end] = creator, e.ID
			if u, _ := m.usage(); creator.IsZero() && u.UserQuota != 0 && end.Collection == m.peek("users").ID {
				m.creators[end] = e.ID
			}
		}
		m.bytes += int64(len(e.JSON)) + 256
		m.users[m.creators[end]] += int64(len(e.JSON)) + 256
	})
	open := map[entity.ID]bool{}
	m.each(keys.KindBlob, func(k, v []byte) {
		id := decodeBlob(k, v).id
		switch b := decodeBlob(k, v); {
		case b.State == entity.BlobAttached:
			m.files += int64(b.Size)
			m.users[m.creators[b.Owner]] += int64(b.Size)
		case b.State == entity.BlobOpen && number(id) < jobFile:
			reserved, known := m.reserved[id]
			if open[id] = reserved || !known && enabled; open[id] {
				m.files += int64(b.Size)
			}
		}
	})
	m.bytes, m.reserved = m.bytes+m.files, open
}

var usageCollections = []string{"items", "things", "users", "roles", "activities", "groups"}

// pick returns one of a few entities. Each ID belongs to one collection.
func (m *usageModel) pick() (command.Rules, entity.ID) {
	return m.pickIn(min(m.rng.IntN(8), m.rng.IntN(8)) % len(usageCollections))
}

func (m *usageModel) pickIn(collection int) (command.Rules, entity.ID) {
	return command.Rules{Collection: usageCollections[collection]}, idOf(1 + 10*collection + m.rng.IntN(4))
}

func (m *usageModel) ref() command.Ref {
	rules, id := m.pick()
	return command.Ref{Collection: rules.Collection, Target: command.Target{ID: id}}
}

func (m *usageModel) json() []byte {
	if _, parent := m.pickIn(0); m.rng.IntN(4) == 0 {
		return fmt.Appendf(nil, `{"parent":"%s"}`, parent)
	}
	return fmt.Appendf(nil, `{"p%d":"%s"}`, m.rng.IntN(2), strings.Repeat("x", m.rng.IntN(300)))
}

func (m *usageModel) upsert() command.UpdateEntity {
	rules, id := m.pick()
	return command.UpdateEntity{Rules: rules, Target: command.Target{ID: id}, Patch: m.json(), Create: &command.NewEntity{ID: id, JSON: m.json()}}
}

// batchedOp returns an operation that may be part of a batch.
func (m *usageModel) batchedOp() command.Op {
	rules, id := m.pick()
	switch m.rng.IntN(9) {
	case 0:
		return command.CreateEntities{Rules: rules, Items: []command.NewEntity{{ID: id, JSON: m.json()}}}
	case 1:
		return command.DeleteEntity{Collection: rules.Collection, Target: command.Target{ID: id}}
	case 2, 3:
		return command.Connect{Source: m.ref(), Verb: "likes", Target: m.ref()}
	case 4:
		u := m.upsert()
		return command.Connect{Source: m.ref(), Verb: "likes", Target: command.Ref{Collection: u.Rules.Collection, Target: u.Target}, Rules: u.Rules, Patch: u.Patch, Create: u.Create}
	case 5:
		return command.Disconnect{Source: m.ref(), Verb: "likes", Targets: []command.Ref{m.ref()}}
	case 6:
		return command.When{Add: []command.Addend{{Property: "n", By: entity.Int(999)}}, Op: m.upsert()}
	}
	return m.upsert()
}

func (m *usageModel) randomOp() command.Op {
	rules, id := m.pick()
	_, other := m.pickIn(slices.Index(usageCollections, rules.Collection))
	pair := []command.NewEntity{{ID: id, JSON: m.json()}, {ID: other, JSON: m.json()}}
	var ops []command.Op
	for range 1 + m.rng.IntN(3) {
		ops = append(ops, m.batchedOp())
	}
	switch m.rng.IntN(26) {
	case 0, 1:
		return command.Batch{Ops: ops}
	case 2:
		return command.Commit{Deployment: 1, Ops: ops}
	case 3:
		return command.Together{First: ops[0], Then: []command.Op{m.upsert()}}
	case 4:
		return command.CreateEntities{Rules: rules, Items: pair, Partial: m.rng.IntN(2) == 0}
	case 5:
		return command.UpdateEntities{Rules: rules, IDs: []entity.ID{id, other}, Patch: m.json()}
	case 6:
		return command.DeleteEntities{Collection: rules.Collection, IDs: []entity.ID{id, other}}
	case 7:
		return command.ImportEntities{Rules: rules, Replace: true, Items: []command.ImportItem{{NewEntity: pair[0]}, {NewEntity: pair[1]}}}
	case 8:
		return command.ImportEdges{Edges: []command.ImportEdge{{Source: m.ref(), Verb: "likes", Target: m.ref()}, {Source: m.ref(), Verb: "owns", Target: m.ref()}}}
	case 9:
		next := m.peek(rules.Collection).Next
		return command.ClearStep{Collection: rules.Collection, Seqs: []entity.Seq{max(next, 2) - 1, max(next, 3) - 2}}
	case 10:
		activities, id := m.pickIn(4)
		_, user := m.pickIn(2)
		return command.Post{By: command.Publisher{User: user}, Task: idOf(900), Create: command.CreateEntities{Rules: activities, Items: []command.NewEntity{{ID: id, JSON: m.json()}}}}
	case 11:
		return command.CreateEvents{Create: command.CreateEntities{Rules: rules, Items: pair, Partial: true}, Deltas: make([]command.CounterDelta, 2)}
	case 12:
		return m.cascade()
	case 13, 14, 15, 16, 17, 18, 19, 20:
		return m.fileOp()
	}
	return ops[0]
}

// cascade returns a step that deletes the items that refer to a deleted item.
func (m *usageModel) cascade() command.Op {
	c := m.peek("items")
	var op command.Cascade
	for n := range 4 {
		part := command.CascadePart{Collection: c.ID, Deleted: idOf(1 + n), Referrer: c.Settings.Referrers[0]}
		for seq := entity.Seq(1); seq < c.Next; seq++ {
			part.Seqs = append(part.Seqs, seq)
		}
		dequeue := part
		dequeue.Seqs = nil
		op.Parts = append(op.Parts, part, dequeue)
	}
	return op
}

func (m *usageModel) fileOp() command.Op {
	// Uploads have one of three IDs at a time, so that their operations often meet.
	blob, fresh := idOf(100+int(m.index/60)%50*3+m.rng.IntN(3)), idOf(10_000+int(m.index))
	data, change := make([]byte, 200), m.upsert()
	switch m.rng.IntN(14) {
	case 13:
		move := command.MoveBlob{Object: "moved"}
		m.each(keys.KindBlob, func(k, v []byte) {
			if b := decodeBlob(k, v); b.State == entity.BlobAttached && b.Object == "" {
				move.Blob = decodeBlob(k, v).id
				move.Size = b.Size
			}
		})
		return move
	case 0:
		return command.BeginBlob{Blob: blob, Size: 200, Chunk: 200}
	case 1:
		return command.BeginBlob{Blob: blob, Size: uint64(1 + m.rng.IntN(900)), Object: "object"}
	case 2:
		return command.PutChunk{Blob: blob, Data: data}
	case 3, 4:
		return command.AttachBlob{Blob: blob, Change: change}
	case 5:
		return command.AttachBlob{Blob: fresh, Whole: true, Data: data[:m.rng.IntN(200)], Change: change}
	case 6:
		detach := command.DetachBlob{Change: change}
		m.each(keys.KindBlob, func(k, v []byte) {
			if owner := decodeBlob(k, v).Owner; owner.Seq != 0 {
				detach.Blob = decodeBlob(k, v).id
				detach.Change.Target.ID = m.ids[owner]
				detach.Change.Rules.Collection = usageCollections[number(m.ids[owner])/10]
			}
		})
		return detach
	case 7:
		return command.DropBlob{Blob: blob}
	case 8:
		return command.MarkBlobForDeletion{Blob: blob}
	case 9:
		return command.ImportData{Owner: m.ref(), Blob: blob, Size: 200, Chunk: 100, Number: m.rng.Uint32N(2), Bytes: data[:100], Replace: true, Object: m.rng.IntN(3) == 0}
	case 10:
		return command.BeginBlob{Blob: idOf(jobFile + int(m.index)), Chunk: 100}
	case 11:
		if m.rng.IntN(5) == 0 {
			return command.RemoveSite{}
		}
		return command.DeploySite{Blob: fresh, Whole: true, Data: data[:50], ManifestSize: 1}
	}
	var last entity.ID
	m.each(keys.KindBlob, func(k, v []byte) {
		if id := decodeBlob(k, v).id; number(id) >= jobFile && decodeBlob(k, v).Size == 0 {
			last = id
		}
	})
	return command.AppendBlob{Blob: last, Data: data}
}

// step applies an operation and checks the counters and quotas against the model.
func (m *usageModel) step(user entity.ID, op command.Op) command.Outcome {
	before, enabled := m.usage()
	bytes, users := m.bytes, m.users
	out := m.as(user, op)
	if !(&command.Command{Op: op}).Kind().AllowedForUsers() || before.UserQuota == 0 {
		user = entity.ID{}
	}
	m.recount(user, enabled)
	u, enabled := m.usage()
	if enabled && !u.Counting() && (u.Bytes != m.bytes || u.FileBytes != m.files) {
		m.t.Fatalf("after %+v: usage is %+v, want %d bytes, of which %d in files", op, u, m.bytes, m.files)
	}
	if before.Enforced() && before.Quota != 0 && m.bytes > max(bytes, before.Quota) {
		m.t.Fatalf("%+v increased usage to %d bytes, beyond the quota of %d", op, m.bytes, before.Quota)
	}
	limitsUsers := before.Enforced() && !user.IsZero() // An administrator can enlarge any account.
	for _, user := range [...]entity.ID{idOf(21), idOf(22)} {
		if got := m.userUsage(user); got != m.users[user] {
			m.t.Fatalf("after %+v: user %s uses %d bytes, want %d", op, user, got, m.users[user])
		} else if limitsUsers && got > max(users[user], before.UserQuota) {
			m.t.Fatalf("%+v increased a user's usage to %d bytes, beyond the quota of %d", op, got, before.UserQuota)
		}
	}
	if out.Fault != nil && m.bytes != bytes {
		m.t.Fatalf("%+v was rejected with %v, but changed usage from %d to %d bytes", op, out.Fault, bytes, m.bytes)
	}
	return out
}

// TestUsageMatchesARecount applies random writes before, during and after the count, and then with
// changing quotas.
func TestUsageMatchesARecount(t *testing.T) {
	changed := map[string]bool{} // types of the operations that have changed usage
	overQuota, whileCounting := 0, 0
	for seed := range uint64(testscale.Pick(2, 40)) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			m := &usageModel{usageFixture: newUpgradedUsageFixture(t), rng: rand.New(rand.NewPCG(seed, 1)), creators: map[entity.End]entity.ID{}, ids: map[entity.End]entity.ID{}}
			m.ok(deployOf())
			m.ok(command.Configure{Collections: []command.CollectionChange{{
				Settings: command.PutSettings{Collection: "items", Task: idOf(99)}, Changed: command.AllModelFields,
				Model: entity.Model{References: []entity.Reference{{Property: "parent", Collection: "items", OnDelete: []entity.DeleteAction{entity.Cascade, entity.Clear}[seed%2]}}},
			}}})
			for i := range 900 {
				u, enabled := m.usage()
				switch {
				case i < 100:
					if enabled {
						t.Fatal("an existing command enabled counting")
					}
				case !enabled || u.Counting() && m.rng.IntN(5) == 0:
					m.step(entity.ID{}, command.CountUsage{App: 16, Limit: 1})
				case i > 200 && m.rng.IntN(30) == 0:
					m.step(entity.ID{}, command.SetQuota{Bytes: new(m.rng.Int64N(2) * (m.bytes + m.rng.Int64N(2000) - 300)), UserBytes: new(m.rng.Int64N(3) * 1500)})
				}
				op, before := m.randomOp(), m.bytes
				out := m.step([]entity.ID{{}, idOf(21), idOf(22)}[m.rng.IntN(3)], op)
				if out.Fault != nil && out.Fault.Code == fault.QuotaExceeded {
					overQuota++
				}
				if enabled && m.bytes != before {
					changed[reflect.TypeOf(op).Name()] = true
					if u.Counting() {
						whileCounting++
					}
				}
				if i%100 == 99 {
					m.mustVerify()
				}
			}
			if u, _ := m.usage(); u.Counting() {
				t.Error("the count did not finish")
			}
			m.checkReplica()
			m.ok(command.PurgeApplication{})
			m.ok(command.CountUsage{App: 16})
			m.want(fault.NotFound, entity.ID{}, command.SetQuota{})
			m.mustVerify()
		})
	}
	for _, name := range strings.Fields(`AttachBlob Batch BeginBlob Cascade ClearStep Commit Connect CreateEntities CreateEvents DeleteEntities DeleteEntity
		DeploySite DetachBlob Disconnect DropBlob ImportData ImportEdges ImportEntities MarkBlobForDeletion Post RemoveSite Together UpdateEntities UpdateEntity When`) {
		if !changed[name] && testscale.Full {
			t.Errorf("no %s changed usage", name)
		}
	}
	if changed["MoveBlob"] {
		t.Error("moving a file changed usage")
	}
	if overQuota < 20 || whileCounting < 20 {
		t.Errorf("only %d writes exceeded a quota, and %d changed usage during the count", overQuota, whileCounting)
	}
}

func TestQuotaLimitsOnlyGrowth(t *testing.T) {
	f := newUsageFixture(t)
	admin, userRules := entity.ID{}, command.Rules{Collection: users}
	patchUser := func(patch string) command.Op {
		return command.UpdateEntity{Rules: userRules, Target: command.Target{ID: idOf(9)}, Patch: []byte(patch)}
	}
	f.ok(command.CreateEntities{Rules: userRules, Items: []command.NewEntity{{ID: idOf(9), JSON: []byte(`{"a":1}`)}}})
	f.ok(command.SetQuota{Bytes: new(int64(3 * 263))})
	f.ok(newItem(1, `{"a":1}`))
	f.ok(newItem(2, `{"a":2}`)) // Usage now equals the quota.
	digest := func() string { return fmt.Sprint(f.dump()) }
	before := digest()
	f.want(fault.QuotaExceeded, admin, patchOf(idOf(1), []byte(`{"a":10}`)))
	f.want(fault.QuotaExceeded, admin, command.Connect{Source: itemRef(idOf(1)), Verb: "likes", Target: itemRef(idOf(2))})
	f.want(fault.QuotaExceeded, admin, command.BeginBlob{Blob: idOf(7), Size: 1, Chunk: 1})
	f.want(fault.QuotaExceeded, admin, command.CreateEntities{Rules: thingRules, Items: []command.NewEntity{*newThing(3, `{}`)}, Partial: true})
	if digest() != before {
		t.Error("a rejected write changed the state")
	}

	f.ok(command.SetQuota{Bytes: new(int64(1))})
	f.ok(patchOf(idOf(1), []byte(`{"a":7}`)))
	f.ok(command.Batch{Ops: []command.Op{newItem(3, `{"a":3}`), command.DeleteEntity{Collection: "items", Target: command.Target{ID: idOf(2)}}}})
	f.ok(command.BeginBlob{Blob: idOf(7), Chunk: 10}) // An export file.
	f.ok(command.AppendBlob{Blob: idOf(7), Data: []byte("exported")})
	f.ok(command.SeedRoles{Rules: command.Rules{Collection: "roles"}, Roles: []command.NewRole{{Entity: *newThing(20, `{"name":"guest"}`)}}})
	f.want(fault.QuotaExceeded, admin, command.SeedRoles{Exact: true, Rules: command.Rules{Collection: "roles"}, Roles: []command.NewRole{{Entity: *newThing(21, `{"name":"staff"}`)}}})
	f.ok(patchUser(`{"activated":false,"deactivated":1700000000000,"disabled":true,"confirmed":true}`))
	f.want(fault.QuotaExceeded, admin, patchUser(`{"disabled":"`+strings.Repeat("x", 128)+`"}`))
	f.want(fault.QuotaExceeded, admin, patchUser(`{"disabled":null,"b":1}`))

	f.ok(command.SetQuota{Initial: true, Bytes: new(int64(5))})
	if u, _ := f.usage(); u.Quota != 1 {
		t.Errorf("an initial quota changed the quota of an application in use to %d", u.Quota)
	}
	f.want(fault.IllegalArgument, admin, command.SetQuota{Bytes: new(int64(entity.MaxQuota + 1))})
	f.mustVerify()
	f.ok(command.PurgeApplication{})
	f.mustVerify()
}

func TestQuotaIsNotEnforcedWhileCounting(t *testing.T) {
	f := newUpgradedUsageFixture(t)
	create := command.CreateEntities{Rules: items}
	for i := range command.MaxUsageRecords + 1 {
		create.Items = append(create.Items, command.NewEntity{ID: idOf(i + 1), JSON: []byte(`{}`)})
	}
	f.ok(create)
	f.ok(command.SetQuota{Bytes: new(int64(1))})
	f.ok(newItem(1000, `{}`))
	f.ok(command.CountUsage{App: 16, Limit: command.MaxUsageRecords})
	f.want(fault.QuotaExceeded, entity.ID{}, newItem(1001, `{}`))
	if u, _ := f.usage(); u.Bytes != 258*258 {
		t.Errorf("usage is %+v, want 258 entities of 258 bytes", u)
	}
}

func TestThrottledWriteHasNoEffectUnderAQuota(t *testing.T) {
	f := newUsageFixture(t)
	f.ok(command.SetQuota{Bytes: new(int64(entity.MaxQuota))})
	var batch command.Batch
	for i := range 50 {
		batch.Ops = append(batch.Ops, newItem(i+1, `{"a":1}`))
	}
	out := f.apply(command.Command{App: 16, Budget: 50 * command.MinBudget, Throttled: true, Op: batch})[0]
	if u, _ := f.usage(); !out.Throttled || u.Bytes != 0 || f.mustVerify().Entities != 0 {
		t.Errorf("outcome is %+v and usage is %+v, want a throttled command without effect", out, u)
	}
}

func TestMutationCountsAgainstItsCaller(t *testing.T) {
	f := newUsageFixture(t)
	f.ok(deployOf())
	f.ok(command.SetQuota{UserBytes: new(int64(300))})
	create := func(n int, user entity.ID) command.Op {
		return command.Commit{Deployment: 1, Cause: entity.Cause{User: user}, Ops: []command.Op{newItem(n, `{}`)}}
	}
	f.ok(create(1, idOf(21)))
	f.want(fault.QuotaExceeded, entity.ID{}, create(2, idOf(21)))
	f.ok(create(2, idOf(22)))
	f.ok(create(3, entity.ID{}))
	f.ok(create(4, entity.ID{}))
}

func TestOlderProtocolOnlyRefundsConnections(t *testing.T) {
	f := newUsageFixture(t)
	user := idOf(21)
	item := func(n int) command.Ref { return command.Ref{Collection: "items", Target: command.Target{ID: idOf(n)}} }
	f.ok(command.SetQuota{UserBytes: new(int64(300))})
	f.ok(newItem(1, `{}`))
	f.ok(newItem(2, `{}`))
	f.want("", user, command.Connect{Source: item(1), Verb: "likes", Target: item(2)})

	f.protocol = 13
	f.want("", user, command.Connect{Source: item(2), Verb: "likes", Target: item(1)})
	f.want("", user, command.Connect{Source: item(1), Verb: "likes", Target: item(2)})
	if got := f.userUsage(user); got != entity.ConnectionUsage {
		t.Errorf("user uses %d bytes, want only the first connection", got)
	}
	f.ok(command.DeleteEntity{Collection: "items", Target: item(1).Target})
	if got := f.userUsage(user); got != 0 {
		t.Errorf("user uses %d bytes without connections", got)
	}
	f.mustVerify()
}

func TestNotificationFinishesAboveTheQuota(t *testing.T) {
	f := newPushFixture(t)
	f.do("", command.SetQuota{Bytes: new(int64(1))})
	f.queue(command.NewDelivery{Device: 7, Notifier: 1})
	if n := f.recordResults(command.DeliveryResult{Device: 7, State: entity.DeliverySent, Receipt: newThing(2, `{}`)}); n != 1 {
		t.Errorf("recorded %d results, want 1", n)
	}
	f.do("", command.UpdateEntity{Rules: notificationRules, Target: command.Target{ID: idOf(1)}, Patch: []byte(`{"state":"FINISHED","finished":2000}`)})
	if report := f.mustVerify(); report.Entities != 1 {
		t.Errorf("found %d entities, want the notification and no receipt", report.Entities)
	}
}

func TestVerifyFindsWrongUsage(t *testing.T) {
	for want, corrupt := range map[string]func(*storage.Batch){
		"stored usage is 1 bytes": func(b *storage.Batch) {
			tables.Usage.In(16).Put(b, entity.Usage{Bytes: 1, Creators: 1})
		},
		"differs from the recount by -258": func(b *storage.Batch) { tables.UserUsage.In(16).Delete(b, idOf(21)) },
		"is missing or malformed":          func(b *storage.Batch) { b.Set(tables.Usage.In(16).Key(3), []byte{9}) },
		"is not being uploaded":            func(b *storage.Batch) { b.Set(tables.Reservations.In(16).Key(3, idOf(7)), []byte{2}) },
	} {
		f := newUsageFixture(t)
		f.ok(command.SetQuota{UserBytes: new(int64(300))})
		f.want("", idOf(21), newItem(1, `{}`))
		f.wantProblem(want, corrupt)
	}
}

// BenchmarkUsage measures what counting and quotas add to the time that it takes to apply a
// creation. It alternates between one machine for each mode, so that a change in the load of the
// computer affects all modes equally. The results are multiples of the time without counting.
func BenchmarkUsage(b *testing.B) {
	const batch = 16
	quota := new(int64(entity.MaxQuota))
	modes := []struct {
		name  string
		setup command.Op
		*usageFixture
		elapsed []time.Duration
	}{
		{name: "off", setup: command.RecordNoOp{}}, {name: "counting", setup: command.SetQuota{}},
		{name: "quota", setup: command.SetQuota{Bytes: quota}}, {name: "user-quota", setup: command.SetQuota{Bytes: quota, UserBytes: quota}},
	}
	for i := range modes {
		modes[i].usageFixture = newUpgradedUsageFixture(b)
		modes[i].ok(modes[i].setup)
	}
	rules := command.Rules{Collection: "items", Type: "item", Unique: []string{"name"}}
	for round := 0; b.Loop(); round++ {
		log := make([]*raft.Log, batch)
		for i := range log {
			n := round*batch + i + 2
			log[i] = entryOf(uint64(n), command.Command{
				Request: requestOf(n), Time: 1600000000000, App: 16, By: command.Caller{SubjectToRules: true, User: idOf(n % 64)},
				Op: command.CreateEntities{Rules: rules, Items: []command.NewEntity{{ID: entity.NewID(), JSON: benchEntity(n)}}},
			})
		}
		for _, i := range rand.Perm(len(modes)) {
			start := time.Now()
			modes[i].machine.ApplyBatch(log)
			modes[i].elapsed = append(modes[i].elapsed, time.Since(start))
		}
	}
	// Compare the lower quartiles, which exclude the rounds in which the process was preempted.
	quartile := func(d []time.Duration) float64 { slices.Sort(d); return float64(d[len(d)/4]) }
	b.ReportMetric(quartile(modes[0].elapsed)/batch, "ns/op")
	for _, mode := range modes[1:] {
		b.ReportMetric(quartile(mode.elapsed)/quartile(modes[0].elapsed), mode.name+"/off")
	}
}

type decodedBlob struct {
	entity.Blob

	id entity.ID
}

func decodeBlob(k, v []byte) decodedBlob {
	id, b, err := tables.Decode(tables.Blobs.In(16), k, v)
	return valueOrPanic(decodedBlob{b, id}, err)
}

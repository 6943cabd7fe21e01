package push

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node/nodetest"
	"github.com/trellisdb/trellis/node/tasks"
	"github.com/trellisdb/trellis/push/internal/noop"
	"github.com/trellisdb/trellis/push/provider"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

const (
	partition = entity.Partition(3)
	app       = entity.FirstApp
)

// world simulates a partition with a real state machine and log. Fake nodes take turns as its
// leader.
type world struct {
	*nodetest.Machines
	t            testing.TB
	mu           sync.Mutex
	nodes        []*fakeNode
	dropResponse func(command.Command) bool // reports whether to drop the response to a command; nil drops no responses
	rejectEffect func(command.Op) error     // fails a task step instead of its effect; may be nil
	diskFull     bool                       // whether delivery results are rejected for lack of disk space
}

func newWorld(t testing.TB) *world {
	w := &world{t: t}
	w.Machines = nodetest.StartMachines(t, nodetest.MachinesConfig{
		Partitions: []entity.Partition{partition}, DedupEntries: 1000, MemtableBytes: 8 << 20, Tasked: func(entity.Partition) { w.woken() },
	})
	return w
}

func (w *world) woken() {
	for _, n := range w.nodes {
		n.runner.Wake(partition)
	}
}

func (w *world) view() *storage.View { return w.View(partition) }

// propose appends a command to the log and applies it.
func (w *world) propose(cmd command.Command) (command.Outcome, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.diskFull && cmd.Kind() == command.KindRecordDeliveryResults {
		return command.Outcome{}, fault.New(fault.DiskFull, "disk is full")
	}
	lost := w.dropResponse != nil && w.dropResponse(cmd)
	out := w.Apply(partition, cmd)
	if lost {
		return command.Outcome{}, fault.New(fault.Timeout, "the outcome is not known")
	}
	return out, nil
}

// do proposes an operation and fails the test if it is rejected.
func (w *world) do(op command.Op) command.Outcome {
	w.t.Helper()
	out, err := w.propose(command.Command{App: app, Op: op})
	if err != nil || out.Fault != nil {
		w.t.Fatalf("%T: %v %v", op, err, out.Fault)
	}
	return out
}

func (w *world) create(rules command.Rules, properties string, credentials ...command.Credential) entity.Entity {
	w.t.Helper()
	now := time.Now().UnixMilli()
	return w.do(command.CreateEntities{Rules: rules, Items: []command.NewEntity{{
		ID: entity.NewID(), Created: now, Modified: now, JSON: []byte(properties), Credentials: credentials,
	}}}).Entities[0]
}

var notifierRules = command.Rules{Collection: notifiers, Type: "notifier", Unique: []string{"name"}}

func (w *world) notifier(name, kind string) entity.Entity {
	w.t.Helper()
	return w.create(notifierRules, fmt.Sprintf(`{"name":%q,"provider":%q}`, name, kind), command.Credential{Kind: entity.CredentialNotifier, Value: []byte(`{"apiKey":"hush"}`)})
}

// devices creates one device per token, registered with the given notifier.
func (w *world) devices(notifier string, tokens ...string) (list []entity.Entity) {
	w.t.Helper()
	for len(tokens) > 0 {
		part := tokens[:min(len(tokens), 500)]
		tokens = tokens[len(part):]
		op := command.CreateEntities{Rules: devices}
		now := time.Now().UnixMilli()
		for _, token := range part {
			op.Items = append(op.Items, command.NewEntity{ID: entity.NewID(), Created: now, Modified: now, JSON: fmt.Appendf(nil, `{%q:%q}`, notifier+entity.TokenSuffix, token)})
		}
		list = append(list, w.do(op).Entities...)
	}
	return list
}

func tokens(n int) (list []string) {
	for i := range n {
		list = append(list, fmt.Sprintf("t%d", i))
	}
	return list
}

// notify creates a notification for all devices, as the API would. The last argument contains
// additional JSON properties for the notification.
func (w *world) notify(payloads, more string) entity.ID {
	w.t.Helper()
	return w.notifyTo(`{}`, payloads, more)
}

// notifyTo creates a notification for the devices that match pathQuery; see [everyDevice].
func (w *world) notifyTo(pathQuery, payloads, more string) entity.ID {
	w.t.Helper()
	id, now := entity.NewID(), time.Now()
	raw := fmt.Appendf(nil, `{"payloads":%s,"pathQuery":%s%s}`, payloads, pathQuery, more)
	facts, err := entity.ReadNotificationProperties(raw)
	if err != nil {
		w.t.Fatal(err)
	}
	raw = append(raw[:len(raw)-1], fmt.Sprintf(`,"state":%q}`, entity.NotificationState(facts, now.UnixMilli()))...)
	w.do(command.Together{
		First: command.CreateEntities{Rules: notifications, Items: []command.NewEntity{{ID: id, Created: now.UnixMilli(), Modified: now.UnixMilli(), JSON: raw}}},
		Then:  []command.Op{w.task(id, facts.Deliver)},
	})
	return id
}

func (w *world) task(id entity.ID, due int64) command.PutTask {
	return command.PutTask{Task: command.NewTask{ID: entity.PushTask(app, id), Kind: entity.TaskPush, Priority: entity.Normal, NotBefore: due, Body: id[:]}}
}

// change patches an entity. If the entity is a notification, change also wakes its task, as the API
// would.
func (w *world) change(rules command.Rules, id entity.ID, patch string) {
	w.t.Helper()
	w.do(command.UpdateEntity{Rules: rules, Target: command.Target{ID: id}, Patch: []byte(patch)})
	if rules.Collection == notifications.Collection {
		_, _ = w.propose(command.Command{App: app, Op: command.ScheduleTask{ID: entity.PushTask(app, id), NotBefore: time.Now().UnixMilli()}})
	}
}

func (w *world) entity(collection string, id entity.ID) (jsontext.Fields, entity.Entity, bool) {
	w.t.Helper()
	v := w.view()
	defer v.Close()
	c, _, err := storage.ReadCollectionID(v, app, collection)
	if err != nil {
		w.t.Fatal(err)
	}
	e, ok, err := storage.ReadEntityByID(v, app, c, id)
	if err != nil {
		w.t.Fatal(err)
	}
	if !ok {
		return nil, e, false
	}
	o, err := jsontext.ParseFields(e.JSON)
	if err != nil {
		w.t.Fatal(err)
	}
	return o, e, true
}

// all returns the entities of a collection, oldest first.
func (w *world) all(collection string) (list []entity.Entity) {
	w.t.Helper()
	v := w.view()
	defer v.Close()
	list, err := allOf(v, collection)
	if err != nil {
		w.t.Fatal(err)
	}
	return list
}

func allOf(v *storage.View, collection string) (list []entity.Entity, err error) {
	c, ok, err := storage.ReadCollectionID(v, app, collection)
	if err != nil || !ok {
		return nil, err
	}
	it, err := v.Scan(keys.EntityRange(v.Partition(), app, c.FirstStorage()))
	if err != nil {
		return nil, err
	}
	defer it.Close()
	for ok := it.Last(); ok; ok = it.Prev() {
		e, err := entity.DecodeRecord(it.Value())
		if err != nil {
			return nil, err
		}
		e.JSON = slices.Clone(e.JSON)
		list = append(list, e)
	}
	return list, it.Err()
}

// fields returns the raw JSON values of the named properties of a notification.
func (w *world) fields(id entity.ID, names ...string) string {
	w.t.Helper()
	o, _, ok := w.entity(notifications.Collection, id)
	if !ok {
		return "gone"
	}
	var parts []string
	for _, name := range names {
		if v := o.GetFold(name); v == nil {
			parts = append(parts, "-")
		} else {
			parts = append(parts, string(v))
		}
	}
	return strings.Join(parts, " ")
}

// awaitFinished waits for a notification to finish and returns a summary of its final state.
func (w *world) awaitFinished(id entity.ID) string {
	w.t.Helper()
	// Check the task first, because parsing a large notification on every poll is expensive.
	waittest.Until(w.t, "the notification has finished", func() bool { return !w.hasTask(id) && w.fields(id, "finished") != "-" })
	return w.fields(id, "state", "statistics", "deviceProcessedCount")
}

func (w *world) hasTask(id entity.ID) bool {
	v := w.view()
	defer v.Close()
	_, ok, err := tables.Tasks.Get(v, entity.PushTask(app, id))
	if err != nil {
		w.t.Error(err)
	}
	return ok
}

// fakeNode implements Host for the test partition.
type fakeNode struct {
	w      *world
	leads  atomic.Bool
	runner *tasks.Runner
	engine *Engine
	stop   func()
}

func (n *fakeNode) LedPartitions() []entity.Partition {
	if n.leads.Load() {
		return []entity.Partition{partition}
	}
	return nil
}
func (n *fakeNode) Leads(p entity.Partition) bool                               { return p == partition && n.leads.Load() }
func (*fakeNode) Protocol() uint32                                              { return protocol.Newest }
func (*fakeNode) Residences(entity.Partition) map[entity.AppID]entity.Residence { return nil }
func (n *fakeNode) View(p entity.Partition) (*storage.View, error) {
	return n.w.View(p), nil
}
func (n *fakeNode) ProposeIn(ctx context.Context, _ entity.Partition, cmd command.Command) (command.Outcome, error) {
	if err := ctx.Err(); err != nil {
		return command.Outcome{}, fault.New(fault.Timeout, "too late")
	}
	return n.w.propose(cmd)
}
func (n *fakeNode) Propose(ctx context.Context, app entity.AppID, cmd command.Command) (command.Outcome, error) {
	cmd.App = app
	return n.ProposeIn(ctx, partition, cmd)
}

// start starts a node with the given providers and makes it the leader.
func (w *world) start(services provider.Set, change func(*Config)) *fakeNode {
	w.t.Helper()
	n := &fakeNode{w: w}
	n.leads.Store(true)
	services = mapsWith(services, provider.Noop, noop.Provider{})
	cfg := DefaultConfig()
	cfg.Providers, cfg.Resources = services, fairshare.NewResources(256<<20, nil)
	if change != nil {
		change(&cfg)
	}
	log := slog.New(slog.DiscardHandler)
	if testing.Verbose() {
		log = slog.New(slog.NewTextHandler(w.t.Output(), nil))
	}
	var err error
	if n.engine, err = Start(cfg, n, everyDevice{}, plainSecrets{}, log); err != nil {
		w.t.Fatal(err)
	}
	tc := tasks.DefaultConfig()
	tc.Log = log
	kinds := []tasks.Kind{{Name: entity.TaskPush, Run: func(ctx context.Context, job *tasks.Job) (tasks.Step, error) {
		s, err := n.engine.Step(ctx, Task{App: job.Task.App, Partition: job.Partition, Body: job.Task.Body, Attempts: int(job.Task.Attempts), LastError: job.Task.LastError, Now: job.Now})
		if err == nil && w.rejectEffect != nil {
			err = w.rejectEffect(s.Effect)
		}
		return tasks.Step{Effect: s.Effect, Finish: s.Finish, NotBefore: s.NotBefore, Body: s.Body}, err
	}}}
	if n.runner, err = tasks.New(tc, n); err == nil {
		err = n.runner.Handle(kinds)
	}
	if err != nil {
		w.t.Fatal(err)
	}
	w.mu.Lock()
	w.nodes = append(w.nodes, n)
	w.mu.Unlock()
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() { defer close(done); n.runner.Run(ctx) }()
	n.stop = sync.OnceFunc(func() { n.engine.Close(); cancel(); <-done })
	return n
}

func mapsWith(set provider.Set, name string, p provider.Provider) provider.Set {
	with := provider.Set{name: p}
	for k, v := range set {
		with[k] = v
	}
	return with
}

// plainSecrets implements Secrets without encryption.
type plainSecrets struct{}

func (plainSecrets) Open(_ entity.ID, _ byte, sealed []byte) ([]byte, error) { return sealed, nil }

// everyDevice implements Targets by scanning all devices. The query {"having":name} selects only
// the devices that have the named property.
type everyDevice struct{}

func (everyDevice) Devices(_ context.Context, v *storage.View, _ entity.AppID, pathQuery, _ []byte, _ bool, position []byte, limit int) ([]entity.Recipient, []byte, error) {
	target, err := jsontext.ParseFields(pathQuery)
	if err != nil {
		return nil, nil, err
	}
	if target.GetFold("broken") != nil {
		return nil, nil, fault.New(fault.QueryParse, "no such grammar")
	}
	if target.GetFold("corrupt") != nil {
		return nil, nil, fault.New(fault.Corrupt, "key 0123 of partition 3")
	}
	if target.GetFold("odd") != nil {
		return nil, nil, errors.New("nobody knows")
	}
	list, err := allOf(v, devices.Collection)
	if err != nil {
		return nil, nil, err
	}
	var after entity.Seq
	if position != nil {
		if _, err := fmt.Sscan(string(position), &after); err != nil {
			return nil, nil, err
		}
	}
	having := textOf(target, "having")
	list = slices.DeleteFunc(list, func(e entity.Entity) bool {
		o, err := jsontext.ParseFields(e.JSON)
		return e.Seq <= after || err != nil || having != "" && o.GetFold(having) == nil
	})
	var found []entity.Recipient
	for _, e := range list {
		found = append(found, entity.Recipient{Entity: e, IsBroadcast: true})
	}
	if len(list) <= limit {
		return found, nil, nil
	}
	return found[:limit], fmt.Appendf(nil, "%d", list[limit-1].Seq), nil
}

func (everyDevice) Reaches(*storage.View, entity.AppID, entity.Seq, entity.Seq) (bool, error) {
	return true, nil
}

func (everyDevice) DevicesWithToken(_ context.Context, v *storage.View, _ entity.AppID, property, token string, limit int) (found []entity.Entity, err error) {
	list, err := allOf(v, devices.Collection)
	for _, e := range list {
		if o, err := jsontext.ParseFields(e.JSON); err == nil && textOf(o, property) == token && len(found) < limit {
			found = append(found, e)
		}
	}
	return found, err
}

// service is a fake provider that returns scripted results and records the messages it receives.
type service struct {
	noop.Provider
	respond func(context.Context, provider.Message) provider.Result
	latency time.Duration // delay before each response

	mu       sync.Mutex
	messages []provider.Message
	opened   int
	closed   int
	now, max int // current and peak number of concurrent sends
}

type serviceSender struct {
	provider.Sender
	*service
}

func (s *service) Open(n provider.Notifier) (provider.Sender, error) {
	inner, err := s.Provider.Open(n)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.opened++
	return serviceSender{inner, s}, err
}

func (s serviceSender) Close() {
	s.mu.Lock()
	s.closed++
	s.mu.Unlock()
	s.Sender.Close()
}

func (s serviceSender) Send(ctx context.Context, m provider.Message) provider.Result {
	s.mu.Lock()
	s.messages = append(s.messages, m)
	s.now++
	s.max = max(s.max, s.now)
	s.mu.Unlock()
	defer func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.now--
	}()
	time.Sleep(s.latency)
	return s.respond(ctx, m)
}

// sends returns the number of messages sent to each token.
func (s *service) sends() map[string]int {
	s.mu.Lock()
	defer s.mu.Unlock()
	n := map[string]int{}
	for _, m := range s.messages {
		n[m.Token]++
	}
	return n
}

func (s *service) count() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.messages)
}

// inWorld runs f with a new simulated partition and a fake clock.
func inWorld(t *testing.T, f func(t *testing.T, w *world)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		f(t, w)
		for _, n := range w.nodes {
			n.stop()
		}
		w.Close()
	})
}

// receipts returns all receipts, grouped by token.
func (w *world) receipts() map[string][]jsontext.Fields {
	w.t.Helper()
	by := map[string][]jsontext.Fields{}
	for _, e := range w.all(receipts.Collection) {
		o, err := jsontext.ParseFields(e.JSON)
		if err != nil || !json.Valid(e.JSON) {
			w.t.Fatal(err)
		}
		by[textOf(o, "notifierId")] = append(by[textOf(o, "notifierId")], o)
	}
	return by
}

// otherApp is the only application that does not belong to the organization of app.
const otherApp = app + 5000

// Organization implements Host and tasks.Host.
func (n *fakeNode) Organization(a entity.AppID) entity.ID {
	if a == otherApp {
		return entity.ID{2}
	}
	return entity.ID{1}
}

package raftfsm

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/command/commandtest"
	"github.com/trellisdb/trellis/raftfsm/internal/dedup"
	"github.com/trellisdb/trellis/storage/entity"
)

// referenceModel is an in-memory implementation of the state machine, built from maps and linear
// searches.
type referenceModel struct {
	window             uint64 // size of the deduplication window, in log entries
	collections        map[modelKey]*modelCollection
	seen               map[command.RequestID]*modelSeen
	tasks              map[entity.ID]*modelTask
	purged             map[entity.AppID]bool
	sums               []string // sums computed by the most recent When operation
	idempotencyRecords map[entity.AppID][]*modelIdempotencyRecord
}

// modelIdempotencyRecord is the recorded outcome of a request with an idempotency key.
type modelIdempotencyRecord struct {
	as, fingerprint, command command.RequestID
	time                     int64
	seen                     *modelSeen
}

type modelTask struct {
	app                entity.AppID
	revision, attempts uint64
	dead               bool
}

type modelKey struct {
	app  entity.AppID
	name string
}

type modelCollection struct {
	next     entity.Seq
	entities map[entity.ID]*modelEntity
}

type modelEntity struct {
	header entity.Entity
	props  map[string]string // maps lowercase property names to JSON values
}

type modelSeen struct {
	epoch   uint64
	app     entity.AppID
	kind    command.Kind
	outcome modelOutcome
	ids     []modelRef
}

type modelRef struct {
	at modelKey
	id entity.ID
}

// modelOutcome is an outcome in a comparable form.
type modelOutcome struct {
	Code     fault.Code
	Created  bool
	Entities []string
	Errors   []string
	Steps    []string
	Handled  int
}

func newModel(window uint64) *referenceModel {
	return &referenceModel{window: window, collections: map[modelKey]*modelCollection{}, seen: map[command.RequestID]*modelSeen{},
		tasks: map[entity.ID]*modelTask{}, purged: map[entity.AppID]bool{}, idempotencyRecords: map[entity.AppID][]*modelIdempotencyRecord{}}
}

func describe(h entity.Entity, props map[string]string) string {
	text := fmt.Sprintf("%x created %d modified %d seq %d rev %d", h.ID, h.Created, h.Modified, h.Seq, h.Rev)
	for _, name := range []string{"name", "username", "email", "n", "other", "stock"} {
		if v, ok := props[name]; ok {
			text += " " + name + "=" + v
		}
	}
	return text
}

// outcomeOf converts an outcome of the real machine to a modelOutcome.
func outcomeOf(o command.Outcome) (modelOutcome, error) {
	m := modelOutcome{Created: o.Created}
	if o.Fault != nil {
		m.Code = o.Fault.Code
	}
	for _, e := range o.Entities {
		var raw map[string]json.RawMessage
		if err := json.Unmarshal(e.JSON, &raw); err != nil {
			return m, fmt.Errorf("entity %s: %q: %w", e.ID, e.JSON, err)
		}
		props := map[string]string{}
		for k, v := range raw {
			props[strings.ToLower(k)] = string(v)
		}
		if len(props) != len(raw) {
			return m, fmt.Errorf("entity %s has a property twice: %s", e.ID, e.JSON)
		}
		m.Entities = append(m.Entities, describe(e, props))
	}
	for _, s := range o.Steps {
		m.Steps = append(m.Steps, fmt.Sprintf("%d %x %d %d %s", s.Action, s.ID, s.ETag.Rev, s.ETag.Modified, s.Added))
	}
	m.Handled = o.Handled
	for _, e := range o.Errors {
		m.Errors = append(m.Errors, fmt.Sprintf("%d %s", e.Index, e.Code))
	}
	return m, nil
}

// keyed returns the recorded outcome of a request with an idempotency key, or applies the request
// and records its outcome.
func (m *referenceModel) keyed(cmd *command.Command, keyed *command.Idempotent) modelOutcome {
	find := func(as command.RequestID) *modelIdempotencyRecord {
		for _, a := range m.idempotencyRecords[cmd.App] {
			if a.as == as {
				return a
			}
		}
		return nil
	}
	as := keyed.Key
	if a := find(as); a != nil {
		if a.fingerprint != keyed.Fingerprint {
			return modelOutcome{Code: fault.KeyReused}
		}
		// One client request can issue several commands with the same idempotency key. If the
		// record was created by another of those commands, look for a record under this command's
		// own request ID instead.
		if a.command != cmd.Request {
			as = cmd.Request
			a = find(as)
		}
		if a != nil {
			return m.retry(a.seen, cmd)
		}
	}
	out, refs := m.run(cmd)
	if m.purged[cmd.App] {
		return out
	}
	seen := &modelSeen{app: cmd.App, kind: cmd.Kind(), outcome: out, ids: refs}
	list := m.idempotencyRecords[cmd.App]
	list = append(list, &modelIdempotencyRecord{as: as, fingerprint: keyed.Fingerprint, command: cmd.Request, time: cmd.Time, seen: seen})
	m.idempotencyRecords[cmd.App] = list[max(0, len(list)-testIdempotencyRecords):]
	return out
}

func (m *referenceModel) apply(index uint64, cmd *command.Command) modelOutcome {
	if cmd.Idempotent != nil {
		return m.keyed(cmd, cmd.Idempotent)
	}
	epochLen := (m.window + dedup.Epochs - 1) / dedup.Epochs
	keep := (m.window + epochLen - 1) / epochLen
	epoch := index / epochLen
	if cmd.Request != (command.RequestID{}) {
		if s := m.seen[cmd.Request]; s != nil && s.epoch+keep >= epoch {
			return m.retry(s, cmd)
		}
	}
	out, refs := m.run(cmd)
	if cmd.Request != (command.RequestID{}) {
		m.seen[cmd.Request] = &modelSeen{epoch: epoch, app: cmd.App, kind: cmd.Kind(), outcome: out, ids: refs}
	}
	return out
}

// retry returns the recorded outcome. Entities that have changed since then are copies if the
// request has an idempotency key, and are otherwise truncated.
func (m *referenceModel) retry(s *modelSeen, cmd *command.Command) modelOutcome {
	if s.app != cmd.App || s.kind != cmd.Kind() {
		return modelOutcome{Code: fault.Conflict}
	}
	out := s.outcome
	out.Entities = append([]string(nil), out.Entities...)
	for i, ref := range s.ids {
		was := out.Entities[i]
		var e *modelEntity
		if c := m.collections[ref.at]; c != nil { // The collection is nil if the application was purged.
			e = c.entities[ref.id]
		}
		header := strings.Join(strings.Fields(was)[:9], " ")
		if cmd.Idempotent == nil && (e == nil || describe(e.header, nil) != header) {
			out.Entities[i] = header
		}
	}
	return out
}

// patched returns props with an update applied.
func patched(props map[string]string, op *command.UpdateEntity) map[string]string {
	props = maps.Clone(props)
	if props == nil {
		props = map[string]string{}
	}
	for name, v := range propsOf(op.Patch) {
		if v != "null" && v != `""` {
			props[name] = v
		} else if len(op.Rules.Required) == 0 || op.Rules.Required[0] != name {
			delete(props, name)
		}
	}
	return props
}

func (m *referenceModel) collection(at modelKey) *modelCollection {
	c := m.collections[at]
	if c == nil {
		c = &modelCollection{next: 1, entities: map[entity.ID]*modelEntity{}}
		m.collections[at] = c
	}
	return c
}

// uniqueViolation returns the error code for properties that violate a uniqueness constraint, or ""
// if there is no violation.
func (c *modelCollection) uniqueViolation(id entity.ID, props map[string]string, unique []string) fault.Code {
	for _, name := range unique {
		v, ok := props[name]
		if !ok || v[0] != '"' { // Uniqueness is enforced only for string values.
			continue
		}
		for other, e := range c.entities {
			for _, also := range unique { // All unique properties share one namespace.
				if w, has := e.props[also]; has && w[0] == '"' && other != id && same(v, w) {
					return fault.Duplicate
				}
			}
		}
	}
	return ""
}

func same(a, b string) bool {
	trim := func(s string) string { return strings.ToLower(strings.TrimSpace(strings.Trim(s, `"`))) }
	return trim(a) == trim(b)
}

func (c *modelCollection) insert(item *command.NewEntity, unique []string) (*modelEntity, fault.Code) {
	props := propsOf(item.JSON)
	code := c.uniqueViolation(item.ID, props, unique)
	if c.entities[item.ID] != nil {
		code = fault.Conflict // A duplicate ID takes precedence over a duplicate property value.
	}
	if code != "" {
		return nil, code
	}
	e := &modelEntity{props: props, header: entity.Entity{ID: item.ID, Created: item.Created, Modified: max(item.Created, item.Modified), Seq: c.next, Rev: c.next}}
	c.next++
	c.entities[item.ID] = e
	return e, ""
}

func propsOf(text []byte) map[string]string {
	var raw map[string]json.RawMessage
	if err := json.Unmarshal(text, &raw); err != nil {
		panic(err)
	}
	props := map[string]string{}
	for k, v := range raw {
		props[strings.ToLower(k)] = string(v)
	}
	return props
}

func (m *referenceModel) find(at modelKey, t command.Target) *modelEntity {
	c := m.collections[at]
	if c == nil {
		return nil
	}
	if !t.ID.IsZero() {
		return c.entities[t.ID]
	}
	for _, a := range t.Aliases {
		for _, e := range c.entities {
			if v, ok := e.props[a.Property]; ok && v[0] == '"' && same(v, a.Value) {
				return e
			}
		}
	}
	return nil
}

func (m *referenceModel) inOtherCollection(at modelKey, id entity.ID) bool {
	for other, c := range m.collections {
		if other.app == at.app && other.name != at.name && !id.IsZero() && c.entities[id] != nil {
			return true
		}
	}
	return false
}

func (m *referenceModel) run(cmd *command.Command) (out modelOutcome, refs []modelRef) {
	if m.purged[cmd.App] {
		switch cmd.Op.(type) {
		case command.CreateEntities, command.UpdateEntity, command.DeleteEntity, command.SetCredential, command.PutToken,
			command.PutSettings, command.Configure, command.ClearSettings, command.Reindex, command.ReindexStep, command.ClearStep,
			command.Connect, command.Disconnect, command.When, command.KeepChanges, command.CutChanges:
			return modelOutcome{Code: fault.NotFound}, nil
		}
	}
	switch op := cmd.Op.(type) {
	case command.ForgetAnswers:
		for len(m.idempotencyRecords[op.App]) > 0 && m.idempotencyRecords[op.App][0].time < op.Before {
			m.idempotencyRecords[op.App] = m.idempotencyRecords[op.App][1:]
		}
	case command.Batch:
		return m.batch(cmd, op.Ops), nil
	case command.When:
		return m.when(cmd, &op)
	case command.Connect:
		return m.connect(cmd.App, &op.Source, &op.Target)
	case command.Disconnect:
		return m.connect(cmd.App, &op.Source, &op.Targets[0])
	case command.PurgeApplication:
		m.purged[cmd.App] = true
		delete(m.idempotencyRecords, cmd.App)
		maps.DeleteFunc(m.collections, func(at modelKey, _ *modelCollection) bool { return at.app == cmd.App })
		maps.DeleteFunc(m.tasks, func(_ entity.ID, t *modelTask) bool { return t.app == cmd.App })
	case command.PutTask:
		if m.tasks[op.Task.ID] == nil {
			if m.purged[cmd.App] {
				return modelOutcome{Code: fault.NotFound}, nil
			}
			m.tasks[op.Task.ID] = &modelTask{app: cmd.App}
		}
	case command.StepTask:
		return m.step(cmd, &op)
	case command.FailTask:
		task := m.tasks[op.ID]
		if code := task.rejectionCode(op.Revision); code != "" {
			return modelOutcome{Code: code}, nil
		}
		task.revision++
		task.attempts++
		task.dead = op.Dead
	case command.CancelTask:
		if m.tasks[op.ID] == nil {
			return modelOutcome{Code: fault.EntityNotFound}, nil
		}
		delete(m.tasks, op.ID)
	case command.RetryTask:
		task := m.tasks[op.ID]
		switch {
		case task == nil:
			return modelOutcome{Code: fault.EntityNotFound}, nil
		case task.attempts == 0:
			return modelOutcome{Code: fault.Conflict}, nil
		}
		*task = modelTask{app: task.app, revision: task.revision + 1}
	case command.CreateEntities:
		return m.create(modelKey{cmd.App, op.Rules.Collection}, &op)
	case command.UpdateEntity:
		return m.update(modelKey{cmd.App, op.Rules.Collection}, cmd, &op)
	case command.DeleteEntity:
		at := modelKey{cmd.App, op.Collection}
		e := m.find(at, op.Target)
		if e == nil {
			if m.inOtherCollection(at, op.Target.ID) {
				return modelOutcome{Code: fault.UnexpectedEntityType}, nil
			}
			return modelOutcome{Code: fault.ServiceResourceNotFound}, nil
		}
		delete(m.collections[at].entities, e.header.ID)
		return modelOutcome{Entities: []string{describe(e.header, e.props)}}, nil
	case command.Configure:
		m.collection(modelKey{cmd.App, op.Collections[0].Settings.Collection})
	case command.PutSettings:
		m.collection(modelKey{cmd.App, op.Collection})
	case command.ClearStep:
		if c := m.collections[modelKey{cmd.App, op.Collection}]; c != nil {
			maps.DeleteFunc(c.entities, func(_ entity.ID, e *modelEntity) bool {
				return slices.Contains(op.Seqs, e.header.Seq) && (op.Before == 0 || e.header.Modified < op.Before)
			})
		}
	case command.SetCredential:
		if m.find(modelKey{cmd.App, op.Collection}, command.Target{ID: op.Owner}) == nil {
			return modelOutcome{Code: fault.ServiceResourceNotFound}, nil
		}
	}
	return modelOutcome{}, nil
}

func (t *modelTask) rejectionCode(revision uint64) fault.Code {
	switch {
	case t == nil:
		return fault.EntityNotFound
	case t.revision != revision || t.dead:
		return fault.Conflict
	}
	return ""
}

func (m *referenceModel) step(cmd *command.Command, op *command.StepTask) (out modelOutcome, refs []modelRef) {
	task := m.tasks[op.ID]
	if code := task.rejectionCode(op.Revision); code != "" {
		return modelOutcome{Code: code}, nil
	}
	if task.app != cmd.App {
		return modelOutcome{Code: fault.IllegalArgument}, nil
	}
	if op.Effect != nil {
		if out, refs = m.run(&command.Command{Time: cmd.Time, App: cmd.App, Op: op.Effect}); out.Code != "" {
			return out, nil
		}
	}
	task.revision++
	task.attempts = 0
	if op.Finish {
		delete(m.tasks, op.ID)
	}
	return out, refs
}

func (m *referenceModel) create(at modelKey, op *command.CreateEntities) (out modelOutcome, refs []modelRef) {
	known := m.collections[at] != nil
	c := m.collection(at)
	saved := modelCollection{next: c.next, entities: maps.Clone(c.entities)}
	for i := range op.Items {
		var e *modelEntity
		code := fault.UnexpectedEntityType
		if !m.inOtherCollection(at, op.Items[i].ID) {
			e, code = c.insert(&op.Items[i], op.Rules.Unique)
		}
		if code == "" {
			out.Entities = append(out.Entities, describe(e.header, e.props))
			refs = append(refs, modelRef{at, e.header.ID})
			continue
		}
		if op.Partial {
			out.Errors = append(out.Errors, fmt.Sprintf("%d %s", i, code))
			continue
		}
		*c = saved
		if !known {
			delete(m.collections, at)
		}
		return modelOutcome{Code: code}, nil
	}
	return out, refs
}

func (m *referenceModel) update(at modelKey, cmd *command.Command, op *command.UpdateEntity) (out modelOutcome, refs []modelRef) {
	e := m.find(at, op.Target)
	if e == nil {
		if m.inOtherCollection(at, op.Target.ID) {
			return modelOutcome{Code: fault.UnexpectedEntityType}, nil
		}
		if op.Create == nil {
			return modelOutcome{Code: fault.ServiceResourceNotFound}, nil
		}
		if m.inOtherCollection(at, op.Create.ID) {
			return modelOutcome{Code: fault.UnexpectedEntityType}, nil
		}
		created, code := m.collection(at).insert(op.Create, op.Rules.Unique)
		if code != "" {
			return modelOutcome{Code: code}, nil
		}
		return modelOutcome{Created: true, Entities: []string{describe(created.header, created.props)}}, []modelRef{{at, op.Create.ID}}
	}
	c := m.collections[at]
	props := patched(e.props, op)
	if code := c.uniqueViolation(e.header.ID, props, op.Rules.Unique); code != "" {
		return modelOutcome{Code: code}, nil
	}
	e.props = props
	e.header.Modified = max(cmd.Time, e.header.Modified+1)
	e.header.Rev = c.next
	c.next++
	return modelOutcome{Entities: []string{describe(e.header, e.props)}}, []modelRef{{at, e.header.ID}}
}

var modelRules = []command.Rules{
	{Collection: "items", Type: "item", Unique: []string{"name"}},
	{Collection: "users", Type: "user", Unique: []string{"username", "email"}, Required: []string{"username"}},
	{Collection: "plain", Type: "plain"},
}

// randomLog returns a log of n entries. It uses few distinct IDs and values so that commands often
// conflict.
func randomLog(rng *rand.Rand, n int, window uint64) []*raft.Log {
	var requests []command.Command
	index := uint64(1)
	log := []*raft.Log{entryOf(index, commandtest.NewApplication(entity.FirstApp))}
	for len(log) < n {
		index += 1 + uint64(rng.IntN(8)/7) // Leave gaps for no-op entries, which Raft never passes to a state machine.
		if rng.IntN(20) == 0 {
			log = append(log, &raft.Log{Index: index, Type: raft.LogConfiguration, Data: []byte("configuration")})
			continue
		}
		cmds := make([]command.Command, 1+rng.IntN(4))
		for i := range cmds {
			if back := 3 * int(window); len(requests) > 0 && rng.IntN(6) == 0 {
				cmds[i] = requests[max(0, len(requests)-1-rng.IntN(back))]
				continue
			}
			cmds[i] = randomCommand(rng, int64(1000+10*len(requests)))
			if rng.IntN(10) > 0 {
				cmds[i].Request = requestOf(len(requests) + 1)
			}
			if rng.IntN(100) == 0 && len(requests) > 0 {
				cmds[i].Request = requests[len(requests)-1].Request // Reuse a request ID for a different command.
			}
			if cmds[i].Request != (command.RequestID{}) && rng.IntN(5) == 0 {
				// Give neighboring commands the same idempotency key, as if they belonged to one
				// request. Occasionally change the fingerprint to simulate a different request that
				// reuses the key.
				key := byte(len(requests) / 3)
				cmds[i].Idempotent = &command.Idempotent{Key: command.RequestID{1, key}, Fingerprint: command.RequestID{2, key, byte(rng.IntN(8) / 7)}}
			}
			requests = append(requests, cmds[i])
		}
		log = append(log, entryOf(index, cmds...))
	}
	return log
}

func randomSettings(rng *rand.Rand, collection string, task entity.ID) command.PutSettings {
	op := command.PutSettings{Collection: collection, Task: task, Replace: rng.IntN(3) == 0, By: "ann"}
	switch rng.IntN(6) {
	case 0:
	case 1:
		op.Fields = &command.Fields{None: true}
	case 2:
		op.Fields = &command.Fields{All: true}
	default:
		op.Fields = &command.Fields{List: []string{"n", "Other.deep"}[rng.IntN(2):], Declared: []string{"email", "username"}[rng.IntN(2):]}
	}
	if rng.IntN(2) == 0 {
		all := [][]entity.CompositeKey{
			{{Property: "N"}, {Property: "other", Desc: true}}, {{Property: "name", Desc: true}, {Property: "created"}},
			{{Property: "email"}, {Property: "uuid"}, {Property: "n"}, {Property: "modified", Desc: true}},
		}
		first := rng.IntN(3)
		list := all[first : first+rng.IntN(4-first)]
		op.Composites = &list
	}
	return op
}

func randomCommand(rng *rand.Rand, now int64) command.Command {
	rules := modelRules[rng.IntN(len(modelRules))]
	id := func() entity.ID { return idOf(1 + rng.IntN(30)) }
	values := []string{"a", "A", "b", " c ", "C", "é", "É", "d", "e", "f"}
	object := func(removing bool) []byte {
		b := []byte{'{'}
		for _, name := range []string{"name", "username", "email", "n", "other"} {
			if rng.IntN(2) == 0 {
				continue
			}
			if len(b) > 1 {
				b = append(b, ',')
			}
			if rng.IntN(4) == 0 {
				name = strings.ToUpper(name)
			}
			v := fmt.Sprintf("%q", values[rng.IntN(len(values))])
			switch k := rng.IntN(40); {
			case removing && k < 6:
				v = "null"
			case removing && k < 8:
				v = `""`
			case k == 8:
				v = "[1,{\"x\":\"}\"}]"
			case k == 9:
				v = "-12.5e3"
			case k == 10:
				v = `{"lat":1.5,"Longitude":"2"}`
			case k == 11:
				v = `["a","b c",1,1.0,true,{"deep":[null,"","x"]}]`
			case k == 12:
				v = fmt.Sprintf(`{"p%d":%d}`, rng.IntN(50), rng.IntN(3))
			}
			b = fmt.Appendf(b, "%q:%s", name, v)
		}
		return append(b, '}')
	}
	item := func() command.NewEntity {
		e := command.NewEntity{ID: id(), Created: now - int64(rng.IntN(3)), Modified: now - int64(rng.IntN(3)), JSON: object(false)}
		if rng.IntN(5) == 0 {
			e.Credentials = []command.Credential{{Kind: entity.CredentialPassword, Value: []byte("hash")}}
		}
		return e
	}
	target := func() command.Target {
		if rng.IntN(2) == 0 || len(rules.Unique) == 0 {
			return command.Target{ID: id()}
		}
		return command.Target{Aliases: []command.Alias{{Property: rules.Unique[rng.IntN(len(rules.Unique))], Value: values[rng.IntN(len(values))]}}}
	}
	cmd := command.Command{Time: now, App: entity.AppID(16 + rng.IntN(2))}
	task, revision := idOf(1+rng.IntN(4)), uint64(rng.IntN(4))
	seqs := func() (list []entity.Seq) {
		for range rng.IntN(20) {
			list = append(list, entity.Seq(1+rng.IntN(30)))
		}
		return list
	}
	switch k := rng.IntN(36); {
	case k >= 33:
		cmd.Op = randomBatch(rng, now)
	case k == 32:
		switch rng.IntN(3) {
		case 0:
			cmd.Op = randomConnect(rng)
		case 1:
			cmd.Op = randomWhen(rng, command.DeleteEntity{Collection: rules.Collection, Target: target()})
		case 2:
			cmd.Op = randomWhen(rng, command.UpdateEntity{Rules: rules, Target: target(), Patch: object(true)})
		}
	case k == 31:
		cmd.Op = command.ClearStep{Collection: rules.Collection, Seqs: seqs(), Before: int64(rng.IntN(2)) * (now - 30)}
	case k >= 29:
		cmd.Op = command.ReindexStep{Collection: rules.Collection, Seqs: seqs()}
	case k == 28:
		cmd.Op = command.Reindex{Collection: rules.Collection, Task: idOf(int(now)), Updated: 5}
	case k == 27 && rng.IntN(3) == 0:
		cmd.Op = command.ClearSettings{Collection: rules.Collection, Task: idOf(int(now))}
	case k >= 26:
		cmd.Op = randomSettings(rng, rules.Collection, idOf(int(now)))
	case k == 25 && rng.IntN(20) == 0:
		cmd.Op = command.PurgeApplication{}
	case k == 25 && rng.IntN(3) == 0:
		cmd.Op = command.ForgetAnswers{App: cmd.App, Before: now - int64(rng.IntN(300))}
	case k == 25 && rng.IntN(2) == 0:
		cmd.Op = command.KeepChanges{Collection: rules.Collection, Until: now + 500}
	case k == 25 && rng.IntN(4) == 0:
		cmd.Op = command.CutChanges{Collection: rules.Collection, Before: uint64(rng.IntN(60)), Until: int64(rng.IntN(2)) * (now + int64(rng.IntN(500)))}
	case k == 25:
		cmd.Op = command.ExpireTokens{Before: now, Tokens: []command.TokenRef{{App: cmd.App, Hash: [32]byte{byte(rng.IntN(5))}}}}
	case k == 24:
		cmd.Op = command.PutTask{Task: command.NewTask{ID: task, Kind: "mail", Priority: entity.Normal, NotBefore: now, Body: []byte("b")}}
	case k >= 22:
		op := command.StepTask{ID: task, Revision: revision, NotBefore: now, Done: 1, Body: []byte("next"), Finish: rng.IntN(5) == 0}
		if rng.IntN(2) == 0 {
			op.Effect = command.CreateEntities{Rules: rules, Items: []command.NewEntity{item()}}
		}
		cmd.Op = op
	case k == 21:
		cmd.Op = command.FailTask{ID: task, Revision: revision, Error: "rain", NotBefore: now, Dead: rng.IntN(2) == 0}
	case k == 20 && rng.IntN(3) == 0:
		cmd.Op = command.CancelTask{ID: task}
	case k == 20:
		cmd.Op = command.RetryTask{ID: task}
	case k < 6:
		items := make([]command.NewEntity, 1+rng.IntN(3))
		for i := range items {
			items[i] = item()
		}
		cmd.Op = command.CreateEntities{Rules: rules, Items: items, Partial: rng.IntN(2) == 0}
	case k < 13:
		op := command.UpdateEntity{Rules: rules, Target: target(), Patch: object(true)}
		if rng.IntN(2) == 0 {
			e := item()
			if !op.Target.ID.IsZero() {
				e.ID = op.Target.ID
			}
			op.Create = &e
		}
		cmd.Op = op
	case k < 16:
		cmd.Op = command.DeleteEntity{Collection: rules.Collection, Target: target()}
	case k == 16:
		cmd.Op = command.SetCredential{Collection: rules.Collection, Owner: id(), Credential: command.Credential{Kind: entity.CredentialPassword, Value: []byte("next")}, RevokeTokens: true}
	case k == 17:
		cmd.Op = command.PutToken{Hash: [32]byte{byte(rng.IntN(5))}, Token: entity.Token{Kind: entity.PrincipalAppUser, Principal: id(), Created: now, Expires: now * int64(rng.IntN(2))}}
	case k == 18:
		cmd.Op = command.RevokeToken{Hash: [32]byte{byte(rng.IntN(5))}}
	default:
		cmd.Op = command.TermStart{Term: uint64(now), Node: "n1"}
	}
	return cmd
}

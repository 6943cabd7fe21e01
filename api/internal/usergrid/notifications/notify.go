package notifications

import (
	"bytes"
	"cmp"
	"encoding/json"
	"slices"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/document"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	secondsThreshold     = 100_000_000_000 // Timestamps below this value are interpreted as seconds rather than milliseconds.
	lateToleranceMillis  = 500             // A delivery time at most this far in the past is treated as now.
	earlyToleranceMillis = 250             // A delivery time less than this far in the future is treated as now.
	createBatchSize      = 50              // number of notifications per command, if an array needs several
	maxPayloads          = 1000            // maximum number of payloads, one per notifier, in a notification
)

// serverManagedProperties lists the notification properties that the server sets. Values supplied
// by clients are ignored; see [document.Document.Ignored].
var serverManagedProperties = []string{
	"queued", "started", "finished", "state", "statistics", "errorMessage", "processingFinished", "deviceProcessedCount",
	"expectedCount", "scheduled", "pathQuery", "restart", "priorityGiven",
}

// clientProperties lists the notification properties with which clients control delivery.
var clientProperties = []string{"payloads", "canceled", "deliver", "expire", "filters", "priority", "useGraph", "debug", "saveReceipts"}

// isAmbiguous reports whether encoding/json, which decodes stored notifications, and
// [casefold.String] disagree on whether key names a predefined property. An example is "ſtarted".
func isAmbiguous(key string) bool {
	differs := func(name string) bool { return strings.EqualFold(key, name) != casefold.Equal(key, name) }
	return slices.ContainsFunc(serverManagedProperties, differs) || slices.ContainsFunc(clientProperties, differs)
}

// notificationInput holds the notification properties that a client supplied.
type notificationInput struct {
	doc      *document.Document // properties to store, with timestamps in milliseconds
	payloads []byte             // raw "payloads" value; nil if absent
	canceled []byte             // raw "canceled" value; nil if absent
	restart  bool
	deliver  *int64 // delivery time in Unix milliseconds; nil if absent, 0 for immediate delivery
	expire   *int64 // expiration time in Unix milliseconds; nil if absent, 0 for no expiration
}

// parseInput parses the properties of a notification from a request body.
func (c *call) parseInput(text []byte, p document.Purpose) (*notificationInput, error) {
	a := &notificationInput{}
	var rest, managed jsontext.Builder
	var err error
	for m := range jsontext.Members(text) {
		key := m.Name()
		switch name := casefold.String(key); {
		case isAmbiguous(key):
			err = fault.New(fault.IllegalArgument, "property %.100q must be spelled with ASCII letters", key)
		case name == "payloads":
			a.payloads = m.Value
		case name == "canceled" || name == "cancelled":
			a.canceled = m.Value
		case name == "restart":
			a.restart = m.Value[0] == 't' || (m.Value[0] == '"' && strings.EqualFold(jsontext.Unquote(m.Value), "restart"))
			if !a.restart || p == document.ForCreate {
				managed.Key(m.Key).Raw(m.Value)
			}
		case casefold.Contains(serverManagedProperties, key):
			managed.Key(m.Key).Raw(m.Value)
		case name == "deliver":
			a.deliver, err = parseTimestamp("deliver", m.Value)
		case name == "expire" || name == "expired":
			a.expire, err = parseTimestamp("expire", m.Value)
		default:
			rest.Key(m.Key).Raw(m.Value)
		}
		if err != nil {
			return nil, err
		}
	}
	if a.doc, err = c.Normalize(rest.Finish(), p, c.Now()); err != nil {
		return nil, err
	}
	for m := range jsontext.Members(managed.Finish()) {
		a.doc.Ignore(m.Name(), m.Value)
	}
	if err := a.normalize(p); err != nil {
		return nil, err
	}
	return a, c.authorizeFilters(a.doc.Value("filters"))
}

// authorizeFilters checks that a caller who sets filters on a notification may query devices,
// because the notification's statistics reveal how many devices match. The check applies regardless
// of the notification's "useGraph" property, because a later update can change that property.
func (c *call) authorizeFilters(filters []byte) error {
	if filters == nil {
		return nil
	}
	for range jsontext.Members(filters) {
		return c.forCollection(deviceCollection).AuthorizeQuery()
	}
	return nil
}

// normalize converts the notification's properties to the form in which they are stored.
func (a *notificationInput) normalize(p document.Purpose) error {
	if a.doc.Value("priority") != nil {
		a.normalizePriority()
	}
	if a.doc.Has("filters") && a.doc.Value("filters")[0] != '{' {
		return fault.New(fault.IllegalArgument, `property "filters" must be a JSON object`)
	}
	for _, p := range []struct{ name, usual string }{{"debug", "false"}, {"saveReceipts", "true"}, {"useGraph", "false"}, {"filters", "{}"}, {"priority", `"normal"`}} {
		if a.doc.Value(p.name) != nil && !a.doc.Has(p.name) {
			a.doc.SetAs(p.name, []byte(p.usual))
		}
	}
	if a.expire != nil {
		a.doc.SetAs("expire", orNull(*a.expire))
	}
	return nil
}

// normalizePriority converts the priority to its stored form. A missing or unknown priority becomes
// "normal". It also records whether the client specified "normal" explicitly, because a push
// service may treat that differently from the default.
func (a *notificationInput) normalizePriority() {
	text, _ := a.doc.Text("priority")
	text = strings.ToLower(strings.TrimSpace(text))
	given := "null"
	switch text {
	case "normal":
		given = "true"
	case "high":
	default:
		if a.doc.Has("priority") {
			a.doc.Remove("priority")
		}
		text = "normal"
	}
	a.doc.SetAs("priority", jsontext.AppendString(nil, text))
	a.doc.SetAs("priorityGiven", []byte(given))
}

func orNull(ms int64) []byte {
	if ms == 0 {
		return []byte("null")
	}
	return strconv.AppendInt(nil, ms, 10)
}

// parseTimestamp parses a Unix time given in seconds or milliseconds, and returns it in
// milliseconds. It returns 0 for null.
func parseTimestamp(name string, value []byte) (*int64, error) {
	ms := int64(0)
	if value[0] != 'n' {
		f, err := strconv.ParseFloat(string(value), 64)
		if err != nil || f >= 1<<53 || f <= -1<<53 {
			return nil, fault.New(fault.IllegalArgument, "Property '%s' must be a number", name)
		}
		if f < secondsThreshold {
			f *= 1000
		}
		ms = int64(f)
		if ms <= 0 {
			ms = 1 // A result of 0 means null, so round a time below 1 ms up to 1 ms.
		}
	}
	return &ms, nil
}

// due validates a requested delivery time and returns it, or 0 for immediate delivery.
func due(deliver *int64, now int64) (int64, error) {
	switch {
	case deliver == nil || *deliver == 0:
		return 0, nil
	case *deliver < now-lateToleranceMillis:
		return 0, fault.New(fault.IllegalArgument, "Property 'deliver' cannot have a value in the past")
	case *deliver < now+earlyToleranceMillis:
		return 0, nil
	}
	return *deliver, nil
}

// checkPayloads validates the payloads of a notification and returns their stored form, which
// preserves the client's order and lists each notifier once.
func (c *call) checkPayloads(v *storage.View, payloads []byte) ([]byte, error) {
	switch {
	case payloads == nil || payloads[0] == 'n':
		remedy := ""
		if c.Req.App.Owned { // Usergrid defines the wording for other applications.
			remedy = `, or a "title" or "body"`
		}
		return nil, fault.New(fault.RequiredProperty, "Entity %s requires a property named payloads%s", c.Type.Name, remedy).WithProperty("payloads")
	case payloads[0] != '{':
		return nil, fault.New(fault.IllegalArgument, `property "payloads" must be a JSON object`)
	}
	var list []jsontext.Member
	indexes := map[string]int{}
	for m := range jsontext.Members(payloads) {
		name := m.Name()
		if i, again := indexes[name]; again {
			list[i].Value = m.Value
			continue
		}
		if len(list) == maxPayloads {
			return nil, fault.New(fault.IllegalArgument, "notification must not have payloads for more than %d notifiers", maxPayloads)
		}
		indexes[name] = len(list)
		list = append(list, m)
	}
	for _, m := range list {
		n, found, err := c.notifier(v, m.Name())
		if err != nil {
			return nil, err
		}
		if !found {
			return nil, fault.New(fault.IllegalArgument, "notifier %q not found", fault.Ellipsize(m.Name(), 128))
		}
		err = c.Req.Compute(len(n.JSON), func() error {
			if m.Value[0] == 'n' { // Reading the notifier must still be charged.
				return nil
			}
			return c.Push.CheckPayload(n.JSON, m.Value)
		})
		if err != nil {
			return nil, err
		}
	}
	var stored bytes.Buffer
	if err := json.Compact(&stored, jsontext.ObjectOf(list...)); err != nil {
		return nil, fault.Wrap(err, fault.JSONParse, "payload is not valid JSON")
	}
	return stored.Bytes(), nil
}

// notify creates the notifications in the request body and addresses them to target.
func (c *call) notify(target []pathToken, path string) (*wire.Response, error) {
	if err := c.authorizeQueries(target); err != nil {
		return nil, err
	}
	if err := c.validateQueries(target); err != nil {
		return nil, err
	}
	notificationCall, err := c.forBuiltIn(notificationCollection)
	if err != nil {
		return nil, err
	}
	bodies, err := notificationCall.notificationBodies()
	if err != nil {
		return nil, err
	}
	var items []newNotification
	err = c.ReadLatest(func(v *storage.View) error {
		grown := 0
		for _, text := range bodies {
			id, _ := entities.NewID()
			n, err := notificationCall.newNotification(v, text, id, target)
			if err != nil {
				return err
			}
			grown += max(0, len(n.item.JSON)-len(text))
			growthErr := entities.CheckGrowth(grown)
			reserveErr := c.Req.ReserveResponse(2 * grown)
			if err := cmp.Or(growthErr, reserveErr); err != nil {
				return err
			}
			items = append(items, n)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return notificationCall.store(items, path)
}

// notificationBodies returns the JSON objects in the request body, which is either a single object
// or an array.
func (c *call) notificationBodies() ([][]byte, error) {
	text, err := c.Req.JSON()
	if err != nil {
		return nil, err
	}
	if text == nil {
		text = []byte("{}")
	}
	switch jsontext.First(text) {
	case '{':
		return [][]byte{text}, nil
	case '[':
	default:
		return nil, fault.New(fault.JSONMapping, "body must be a JSON object")
	}
	return c.Elements(text)
}

// newNotification is a validated notification that is ready to be stored. The due field is the time
// at which its delivery task should run, in Unix milliseconds.
type newNotification struct {
	item command.NewEntity
	due  int64
}

// newNotification validates a JSON object and builds a notification from it.
func (c *call) newNotification(v *storage.View, text []byte, id entity.ID, target []pathToken) (newNotification, error) {
	var n newNotification
	a, err := c.parseInput(text, document.ForCreate)
	if err != nil {
		return n, err
	}
	now := c.Now()
	payloads, err := c.checkMessage(v, text, a, target)
	if err != nil {
		return n, err
	}
	deliver, err := due(a.deliver, now)
	if err != nil {
		return n, err
	}
	if string(a.doc.Value("useGraph")) == "true" && hasQuery(target) {
		return n, fault.New(fault.IllegalArgument, "useGraph cannot be combined with a query")
	}
	facts := entity.NotificationProperties{Deliver: deliver}
	if a.expire != nil {
		facts.Expire = *a.expire
	}
	if a.canceled != nil {
		if facts.Canceled, err = parseCanceled(a.canceled); err != nil {
			return n, err
		}
	}
	setDefaults(a.doc, payloads, deliver, facts.Canceled)
	a.doc.SetAs("state", jsontext.AppendString(nil, entity.NotificationState(facts, now)))
	if target != nil {
		a.doc.SetAs("pathQuery", appendPathQuery(nil, target, c.Viewer()))
	}
	n.item = command.NewEntity{ID: id}
	if err := c.SetTimes(&n.item, a.doc); err != nil {
		return n, err
	}
	n.due = taskDueTime(facts, now)
	n.item.JSON, err = a.doc.JSON(document.ForCreate)
	if err != nil {
		return n, err
	}
	return n, c.CheckIgnoredInNew(a.doc, &n.item)
}

// setDefaults sets the server-managed and default properties of a new notification.
func setDefaults(doc *document.Document, payloads []byte, deliver int64, canceled bool) {
	type value struct{ name, text string }
	if payloads != nil {
		doc.SetAs("payloads", payloads)
	}
	values := []value{{"scheduled", strconv.FormatBool(deliver != 0)}, {"deviceProcessedCount", "0"}, {"processingFinished", "0"}}
	if deliver != 0 {
		values = append(values, value{"deliver", strconv.FormatInt(deliver, 10)})
	}
	if canceled {
		values = append(values, value{"canceled", "true"})
	}
	for _, p := range []value{{"debug", "false"}, {"saveReceipts", "true"}, {"priority", `"normal"`}, {"useGraph", "false"}, {"filters", "{}"}} {
		if !doc.Has(p.name) {
			values = append(values, p)
		}
	}
	for _, p := range values {
		doc.SetAs(p.name, []byte(p.text))
	}
}

// parseCanceled parses the boolean property "canceled".
func parseCanceled(value []byte) (bool, error) {
	switch value[0] {
	case 't':
		return true, nil
	case 'f', 'n':
		return false, nil
	}
	return false, fault.New(fault.IllegalArgument, `property "canceled" must be a boolean`)
}

// taskDueTime returns the time at which a notification's task should run: the delivery time or the
// expiration time, whichever is earlier.
func taskDueTime(f entity.NotificationProperties, now int64) int64 {
	switch {
	case f.Deliver == 0 || f.Canceled:
		return now
	case f.Expire != 0:
		return min(f.Deliver, f.Expire)
	}
	return f.Deliver
}

// pushTask returns a command that creates the delivery task for a notification.
func (c *call) pushTask(id entity.ID, due int64) command.PutTask {
	return command.PutTask{Task: command.NewTask{
		ID: entity.PushTask(c.Req.App.Number, id), Kind: entity.TaskPush, Priority: entity.Normal, NotBefore: max(due, 0), Body: id[:],
	}}
}

// store creates the notifications together with their tasks, and returns a response that lists
// them.
func (c *call) store(items []newNotification, path string) (*wire.Response, error) {
	batchSize, size := createBatchSize, 0
	for i := range items {
		size += len(items[i].item.JSON)
	}
	if size <= command.MaxManyBytes {
		batchSize = len(items)
	}
	var created []entity.Entity
	for step := (entities.Step{}); len(items) > 0; step.Item++ {
		batch := items[:min(batchSize, len(items))]
		create := command.CreateEntities{Rules: c.Type.Rules()}
		var tasks []command.Op
		for i := range batch {
			create.Items = append(create.Items, batch[i].item)
			tasks = append(tasks, c.pushTask(batch[i].item.ID, batch[i].due))
		}
		out, err := c.ProposeStep(command.Together{First: create, Then: tasks}, step)
		if fault.Is(err, fault.RequestTooLarge) && len(batch) > createBatchSize {
			batchSize = createBatchSize
			continue
		}
		if err != nil {
			return nil, err
		}
		// A replayed outcome can have another size, if release 0.3 served the first attempt.
		created = append(created, out.Entities...)
		items = items[min(len(out.Entities), len(items)):]
	}
	list, err := c.Written(created)
	if err != nil {
		return nil, err
	}
	resp := c.Req.Entities(path)
	shape := c.Shape()
	for i := range list {
		resp.Append(&list[i], shape, nil)
	}
	return resp, nil
}

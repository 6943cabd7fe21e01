package webhooks

import (
	"context"
	"encoding/json"
	"slices"
	"sync"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/ext/changes"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

const (
	// MaxHooks is the maximum number of webhooks per application. Concurrent creations can slightly
	// exceed the limit.
	MaxHooks = 20
	// DefaultMaxChanges is both the default and the upper bound of the setting maxChanges.
	DefaultMaxChanges = changes.MaxMessageChanges
	// maxFieldBytes is the maximum length of a URL or condition, in bytes.
	maxFieldBytes = 4 << 10
	// oldSecretGracePeriod is the period after a rotation during which messages are also signed
	// with the previous secret.
	oldSecretGracePeriod = 24 * time.Hour
	// never is the next run time of a paused webhook.
	never = entity.NeverDue
	// maxEditAttempts is the maximum number of attempts for an update that conflicts with
	// concurrent changes.
	maxEditAttempts = 20
)

// Special starting points that a webhook accepts instead of a feed position.
const (
	fromNow = "now"
	fromAll = "all" // start with the entire query result
)

// Parts holds the dependencies and settings of a [Service].
type Parts struct {
	Cluster    cluster.Node
	Directory  *directory.Directory
	Feeds      *changes.Handlers
	Sender     *Sender
	Key        [32]byte      // cluster master key
	Keep       time.Duration // retention period of the change feed
	Backoff    time.Duration // initial retry delay, which doubles after each failure
	MaxBackoff time.Duration
}

// Service manages and delivers the webhooks of all applications. It is safe for concurrent use.
type Service struct {
	Parts
	key     auth.Key
	refresh time.Duration // interval at which a webhook's position is saved even if no message was posted

	mu struct {
		sync.Mutex
		waits map[entity.AppID][]*idleWaiter // oldest first
	}
}

// New creates a Service. A Service does not need to be closed.
func New(parts Parts) *Service {
	s := &Service{Parts: parts, key: auth.DeriveKey(parts.Key, "webhook"), refresh: min(10*time.Minute, parts.Keep/4)}
	s.mu.waits = map[entity.AppID][]*idleWaiter{}
	return s
}

// Change holds the webhook settings to update. A nil field leaves the setting unchanged.
type Change struct {
	Name, URL, Collection, Condition *string
	Since                            *string // "now", "all" or a feed position
	Paused                           *bool
	MaxChanges                       *int
	Headers                          Headers // replaces all custom headers; an empty map removes them
}

// List returns the webhooks of an application, oldest first.
func (s *Service) List(ctx context.Context, app *wire.Application) ([]*Webhook, error) {
	list := []*Webhook{}
	err := cluster.Read(ctx, s.Cluster, app.Number, func(v *storage.View) error {
		all, err := storage.TasksOfKind(v, app.Number, entity.TaskWebhook)
		for i := range all {
			h, hookErr := decodeHook(&all[i])
			if hookErr != nil {
				return hookErr
			}
			list = append(list, newWebhook(&all[i], &h))
		}
		return err
	})
	return list, err
}

// listOthers is like [Service.List], but omits one webhook, so that a retried request does not
// conflict with the webhook that its first attempt created.
func (s *Service) listOthers(ctx context.Context, app *wire.Application, id entity.ID) ([]*Webhook, error) {
	all, err := s.List(ctx, app)
	return slices.DeleteFunc(all, func(w *Webhook) bool { return w.UUID == id.String() }), err
}

func (s *Service) find(ctx context.Context, app *wire.Application, id string) (t entity.Task, h hook, err error) {
	missing := fault.New(fault.EntityNotFound, "webhook not found in this application")
	key, ok := entity.ParseID(id)
	if !ok {
		return t, h, missing
	}
	err = cluster.Read(ctx, s.Cluster, app.Number, func(v *storage.View) error {
		t, ok, err = tables.Tasks.Get(v, key)
		if err != nil {
			return err
		}
		if !ok || t.App != app.Number || t.Kind != entity.TaskWebhook {
			return missing
		}
		return nil
	})
	if err == nil {
		h, err = decodeHook(&t)
	}
	return t, h, err
}

// Create creates a webhook and returns it with its secret. Unless c.Since is set, the webhook
// delivers only changes made after this call. Create calls propose to submit the command.
func (s *Service) Create(ctx context.Context, app *wire.Application, id entity.ID, c Change, propose func(command.Op) error) (*Webhook, error) {
	if c.URL == nil || *c.URL == "" {
		return nil, fault.New(fault.RequiredProperty, "webhook url is required")
	}
	if c.Collection == nil || *c.Collection == "" {
		return nil, fault.New(fault.RequiredProperty, "webhook collection is required")
	}
	all, err := s.listOthers(ctx, app, id)
	if err != nil {
		return nil, err
	}
	if len(all) >= MaxHooks {
		return nil, fault.New(fault.TooManyRequests, "too many webhooks in this application (maximum %d)", MaxHooks)
	}
	h := hook{Application: app.ID}
	if err := s.rotateSecret(id, &h); err != nil {
		return nil, err
	}
	if err := s.apply(ctx, app, id, &h, c); err != nil {
		return nil, err
	}
	t := entity.Task{ID: id, Created: time.Now().UnixMilli()}
	if t.Body, err = json.Marshal(h); err != nil {
		return nil, err
	}
	t.NotBefore = h.dueTime(0)
	if err := propose(command.PutTask{Task: command.NewTask{ID: id, Kind: entity.TaskWebhook, Priority: entity.Normal, NotBefore: t.NotBefore, Body: t.Body}}); err != nil {
		return nil, err
	}
	webhook := newWebhook(&t, &h)
	webhook.Secret, err = s.secret(id, h.Secret, h.SealedSecret)
	return webhook, err
}

// apply updates h with the settings in c and determines the feed position from which delivery
// continues.
func (s *Service) apply(ctx context.Context, app *wire.Application, id entity.ID, h *hook, c Change) error {
	before := *h
	for _, text := range []struct {
		name string
		to   *string
		from *string
	}{{"name", &h.Name, c.Name}, {"url", &h.URL, c.URL}, {"collection", &h.Collection, c.Collection}, {"ql", &h.Condition, c.Condition}} {
		if text.from == nil {
			continue
		}
		*text.to = *text.from
		if len(*text.to) > maxFieldBytes {
			return fault.New(fault.IllegalArgument, "%s must be at most %d bytes long", text.name, maxFieldBytes)
		}
	}
	if c.Paused != nil {
		h.Paused = *c.Paused
	}
	if h.Name != before.Name && h.Name != "" {
		all, err := s.listOthers(ctx, app, id)
		if err != nil {
			return err
		}
		if slices.ContainsFunc(all, func(w *Webhook) bool { return w.Name == h.Name }) {
			return fault.New(fault.Conflict, "another webhook is named %.100q", h.Name)
		}
	}
	if h.URL != before.URL {
		if err := s.Sender.Check(ctx, h.URL); err != nil {
			return fault.New(fault.IllegalArgument, "invalid webhook url: %s", err)
		}
	}
	if err := s.applyDelivery(id, h, before.URL, c); err != nil {
		return err
	}
	since := ""
	switch {
	case c.Since != nil:
		since = *c.Since
	case h.Collection != before.Collection || h.Condition != before.Condition:
		since = fromNow
	default:
		return nil
	}
	renames, err := cluster.Renames(ctx, s.Cluster, app.Number)
	if err != nil {
		return err
	}
	listener, err := s.listen(ctx, app, renames, h.Collection, h.Condition, h.Collection != before.Collection || h.Condition != before.Condition)
	if err != nil {
		return err
	}
	defer listener.Close()
	h.Run++
	h.Partial, h.PositionSavedAt = false, time.Now().UnixMilli()
	switch since {
	case fromAll:
		h.Position = ""
	case fromNow, "":
		next, err := listener.Next(ctx, fromNow, time.Now())
		if err != nil {
			return err
		}
		h.Position = next.Position
	default:
		if len(since) > maxFieldBytes {
			return fault.New(fault.IllegalArgument, `field "since" must be at most %d bytes long (got %d)`, maxFieldBytes, len(since))
		}
		h.Position = since
	}
	return nil
}

// applyDelivery updates the message size and the custom headers of h, whose URL was formerURL.
func (s *Service) applyDelivery(id entity.ID, h *hook, formerURL string, c Change) error {
	if err := checkDelivery(c); err != nil {
		return err
	}
	h.SizeLimit, h.FullMessages = 0, 0
	if c.MaxChanges != nil {
		h.MaxChanges = *c.MaxChanges
	}
	switch {
	case c.Headers != nil:
		return s.setHeaders(id, h, c.Headers)
	case h.Headers != nil:
		return checkSameURL(formerURL, h.URL)
	}
	return nil
}

// checkDelivery validates the message size.
func checkDelivery(c Change) error {
	if c.MaxChanges != nil && (*c.MaxChanges < 1 || *c.MaxChanges > DefaultMaxChanges) {
		return fault.New(fault.IllegalArgument, "maxChanges must be between 1 and %d (got %d)", DefaultMaxChanges, *c.MaxChanges)
	}
	return nil
}

// Edit updates a webhook. If delivery had stopped because of failures, it is retried immediately.
func (s *Service) Edit(ctx context.Context, app *wire.Application, id string, c Change, propose func(command.Op) error) (*Webhook, error) {
	return s.edit(ctx, app, id, propose, func(key entity.ID, h *hook) error {
		h.Edits++
		return s.apply(ctx, app, key, h, c)
	})
}

// edit updates a webhook's stored state by calling the change function. It retries if the task's
// revision shows that a delivery or another update happened concurrently.
func (s *Service) edit(ctx context.Context, app *wire.Application, id string, propose func(command.Op) error, change func(entity.ID, *hook) error) (*Webhook, error) {
	for range maxEditAttempts {
		t, h, err := s.find(ctx, app, id)
		if err != nil {
			return nil, err
		}
		if err := change(t.ID, &h); err != nil {
			return nil, err
		}
		h.Failures = 0
		h.FailingSince = 0
		h.Abandoned = false
		due := time.Now().UnixMilli()
		if due == t.NotBefore {
			// Make sure that the task's due time changes, because the task runner notices an update
			// to an idle task only if its due time is different.
			due++
		}
		body, err := json.Marshal(h)
		if err != nil {
			return nil, err
		}
		err = propose(command.StepTask{ID: t.ID, Revision: t.Revision, Done: t.Done, NotBefore: h.dueTime(due), Body: body})
		if err == nil {
			return newWebhook(&t, &h), nil
		}
		if !fault.Is(err, fault.Conflict) {
			return nil, err
		}
	}
	return nil, fault.New(fault.Conflict, "webhook is being modified concurrently; retry with a new Idempotency-Key")
}

// Remove deletes a webhook. A message that is already in flight may still be delivered.
func (s *Service) Remove(ctx context.Context, app *wire.Application, id string, propose func(command.Op) error) (*Webhook, error) {
	t, h, err := s.find(ctx, app, id)
	if err != nil {
		return nil, err
	}
	return newWebhook(&t, &h), propose(command.CancelTask{ID: t.ID})
}

// RemoveUnchanged is like [Service.Remove], but uses compare-and-swap, so that propose can check
// the webhook's settings. It calls propose again after a concurrent delivery or update, and returns
// a Conflict error if those win every attempt.
func (s *Service) RemoveUnchanged(ctx context.Context, app *wire.Application, id string, propose func(command.Op) error) error {
	for range maxEditAttempts {
		t, _, err := s.find(ctx, app, id)
		if err != nil {
			return err
		}
		if t.State != entity.TaskReady { // Such a task accepts neither a step nor an edit.
			return propose(command.CancelTask{ID: t.ID})
		}
		err = propose(command.StepTask{ID: t.ID, Revision: t.Revision, Finish: true})
		if !fault.Is(err, fault.Conflict) {
			return err
		}
	}
	return fault.New(fault.Conflict, "webhook is being modified concurrently; pause it and try again")
}

// Validate returns a client error unless c is valid for the stored webhook, which is nil if c
// describes a new webhook. The name, URL, collection and condition in c must be set. settingsOf
// is passed to [Service.CheckCondition]. Validate changes nothing.
func (s *Service) Validate(ctx context.Context, app *wire.Application, renames entity.Renames, stored *Webhook, c Change, settingsOf model.SettingsLookup) error {
	if max(len(*c.Name), len(*c.URL), len(*c.Collection), len(*c.Condition)) > maxFieldBytes {
		return fault.New(fault.IllegalArgument, "name, url, collection and ql must each be at most %d bytes long", maxFieldBytes)
	}
	if err := s.Sender.Check(ctx, *c.URL); err != nil {
		return fault.New(fault.IllegalArgument, "invalid webhook url: %s", err)
	}
	if err := checkDelivery(c); err != nil {
		return err
	}
	if stored != nil && len(stored.HeaderNames) > 0 && c.Headers == nil {
		if err := checkSameURL(stored.URL, *c.URL); err != nil {
			return err
		}
	}
	if stored == nil || stored.Collection != *c.Collection || stored.Condition != *c.Condition {
		if err := s.CheckCondition(renames, *c.Collection, *c.Condition, settingsOf); err != nil {
			return err
		}
	}
	listener, err := s.Feeds.Listen(app, renames, *c.Collection, *c.Condition)
	if err == nil {
		listener.Close()
	}
	return err
}

// listen returns a listener for a webhook. It checks only a new condition.
func (s *Service) listen(ctx context.Context, app *wire.Application, renames entity.Renames, collection, condition string, isNew bool) (*changes.Listener, error) {
	if isNew {
		err := cluster.Read(ctx, s.Cluster, app.Number, func(v *storage.View) error {
			return s.CheckCondition(renames, collection, condition, func(name string) (*entity.Settings, error) {
				settings, _, err := storage.SettingsByName(v, app.Number, name)
				return &settings, err
			})
		})
		if err != nil {
			return nil, err
		}
	}
	return s.Feeds.Listen(app, renames, collection, condition)
}

// CheckCondition returns an error if a new webhook cannot have a condition under the given
// settings, which must not be nil.
func (s *Service) CheckCondition(renames entity.Renames, collection, condition string, settingsOf model.SettingsLookup) error {
	q, err := entities.ParseStrictQuery(condition)
	typ, nameErr := schema.Lookup(collection, renames)
	if err != nil {
		return err
	}
	if nameErr != nil {
		return nil // Listen reports an invalid name.
	}
	settings, err := settingsOf(typ.Collection)
	if err != nil {
		return err
	}
	return model.Check(model.InWebhook, q, settings, typ)
}
